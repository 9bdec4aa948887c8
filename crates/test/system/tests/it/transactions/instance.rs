//! A transactional producer and the responses to its commits and aborts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_test_history::transactions::{Consumed, Ending, Plan};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use crate::transactions::campaign::{CampaignContext, TEST_TIMEOUT};
use crate::transactions::client::{self, Deliveries, Remedy, remedy};

/// The timeout of one call, after which it is retried.
const CALL: Duration = Duration::from_secs(1);

pub struct Instance {
    shared: Arc<CampaignContext>,
    number: usize,
    producer: BaseProducer<Deliveries>,
}

/// Whether the producer can continue after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum After {
    Continues { committed: bool },
    Gone,
}

impl Instance {
    /// Acquires a transactional id, retrying across kills.
    pub fn open(shared: &Arc<CampaignContext>, transactional_id: u32, timeout_ms: u32) -> Result<Self, String> {
        let number = shared.recorder.instance(transactional_id);
        let producer = client::producer(&shared.bootstrap, transactional_id, timeout_ms, &shared.recorder);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while let Err(error) = producer.init_transactions(CALL) {
            let remedy = remedy("taking a transactional id", &error)?;
            if remedy != Remedy::Retry || Instant::now() > deadline {
                return Err(format!("a transactional id can't be taken: {error}"));
            }
        }
        shared.recorder.initialised(number);
        Ok(Self { shared: Arc::clone(shared), number, producer })
    }

    /// A transaction's number.
    pub fn begin(&self, plan: Plan) -> Result<usize, String> {
        self.producer.begin_transaction().map_err(|error| format!("beginning: {error}"))?;
        Ok(self.shared.recorder.begin(self.number, plan))
    }

    /// Sends one record per partition and waits for delivery. Returns false if delivery is uncertain.
    pub fn write(&self, transaction: usize, partitions: impl IntoIterator<Item = usize>) -> bool {
        for partition in partitions {
            let id = self.shared.recorder.send(transaction, partition);
            let (topic, in_topic) = self.shared.topic_partition(partition);
            let value = id.value();
            let record =
                BaseRecord::<(), _, _>::with_opaque_to(topic, Box::new(id)).partition(in_topic).payload(&value);
            if self.producer.send(record).is_err() {
                self.shared.recorder.take_back(id);
                return false;
            }
        }
        self.producer.flush(TEST_TIMEOUT).is_ok() && self.shared.recorder.are_delivered(transaction)
    }

    /// Makes the group's offset part of the transaction. False if it may not be.
    pub fn consume(&self, transaction: usize, consumer: &BaseConsumer, consumed: Consumed) -> Result<bool, String> {
        let (topic, in_topic) = self.shared.topic_partition(consumed.partition);
        let mut offsets = TopicPartitionList::new();
        let next = consumed.next().expect("something was consumed");
        offsets.add_partition_offset(topic, in_topic, Offset::Offset(next)).unwrap();
        let group = consumer.group_metadata().expect("the consumer has a group");
        self.shared.recorder.consume(transaction, consumed);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while let Err(error) = self.producer.send_offsets_to_transaction(&offsets, &group, CALL) {
            if remedy("sending offsets", &error)? != Remedy::Retry || Instant::now() > deadline {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Retries the commit until it is answered.
    pub fn commit(&self, transaction: usize) -> Result<After, String> {
        self.commit_within(transaction, TEST_TIMEOUT)
    }

    /// Retries the commit for at most `patience`.
    pub fn commit_within(&self, transaction: usize, patience: Duration) -> Result<After, String> {
        let recorder = &self.shared.recorder;
        let asked = recorder.tick();
        recorder.end(transaction, Ending::Unknown { asked });
        let deadline = Instant::now() + patience;
        let after = loop {
            let Err(error) = self.producer.commit_transaction(CALL.min(patience)) else {
                recorder.end(transaction, Ending::Committed { asked, answered: recorder.tick() });
                break After::Continues { committed: true };
            };
            match remedy("committing", &error)? {
                Remedy::Retry if Instant::now() < deadline => {}
                Remedy::Retry => break After::Gone,
                Remedy::Abort => return self.abort(transaction),
                Remedy::Fenced => {
                    recorder.end(transaction, Ending::Refused { asked, answered: recorder.tick() });
                    break After::Gone;
                }
            }
        };
        recorder.over();
        Ok(after)
    }

    pub fn abort(&self, transaction: usize) -> Result<After, String> {
        let recorder = &self.shared.recorder;
        let deadline = Instant::now() + TEST_TIMEOUT;
        let after = loop {
            let Err(error) = self.producer.abort_transaction(CALL) else {
                recorder.end(transaction, Ending::Aborted { answered: recorder.tick() });
                break After::Continues { committed: false };
            };
            // librdkafka may try to end a transaction that never reached the server.
            let is_unheard = error.rdkafka_error_code() == Some(RDKafkaErrorCode::InvalidTransactionalState)
                && !recorder.is_any_delivered(transaction);
            if is_unheard || remedy("aborting", &error)? != Remedy::Retry || Instant::now() > deadline {
                break After::Gone;
            }
        };
        recorder.over();
        Ok(after)
    }

    /// Exits without ending the transaction.
    pub fn leave(self) {
        self.shared.recorder.over();
    }
}
