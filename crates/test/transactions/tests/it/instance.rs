//! A producer that has a transactional id, and what it is told when it ends transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_transactions::{Consumed, Ending, Plan};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use crate::campaign::{Shared, TEST_TIMEOUT};
use crate::client::{self, Deliveries, Remedy, remedy};

/// One call; where it gets no answer in this time, it is made again.
const CALL: Duration = Duration::from_secs(1);

pub struct Instance {
    shared: Arc<Shared>,
    number: usize,
    producer: BaseProducer<Deliveries>,
}

/// Whether the producer can go on after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum After {
    Continues { committed: bool },
    Gone,
}

impl Instance {
    /// Takes a transactional id. Comes back when it has it, over any kills.
    pub fn open(shared: &Arc<Shared>, transactional_id: u32, timeout_ms: u32) -> Result<Self, String> {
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

    /// Sends a record to each of the places, and waits until they are there. False if they may not be.
    pub fn write(&self, transaction: usize, places: impl IntoIterator<Item = usize>) -> bool {
        for place in places {
            let id = self.shared.recorder.send(transaction, place);
            let (topic, partition) = self.shared.topic_partition(place);
            let value = id.value();
            let record =
                BaseRecord::<(), _, _>::with_opaque_to(topic, Box::new(id)).partition(partition).payload(&value);
            if self.producer.send(record).is_err() {
                self.shared.recorder.take_back(id);
                return false;
            }
        }
        self.producer.flush(TEST_TIMEOUT).is_ok() && self.shared.recorder.are_delivered(transaction)
    }

    /// Makes the group's offset part of the transaction. False if it may not be.
    pub fn consume(&self, transaction: usize, consumer: &BaseConsumer, consumed: Consumed) -> Result<bool, String> {
        let (topic, partition) = self.shared.topic_partition(consumed.place);
        let mut offsets = TopicPartitionList::new();
        let next = consumed.next().expect("something was consumed");
        offsets.add_partition_offset(topic, partition, Offset::Offset(next)).unwrap();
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

    /// Asks for the end until it is answered.
    pub fn commit(&self, transaction: usize) -> Result<After, String> {
        self.commit_within(transaction, TEST_TIMEOUT)
    }

    /// Asks for the end as long as `patience` lasts.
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
            // librdkafka asks for the end of what the server may never have heard of.
            let is_unheard = error.rdkafka_error_code() == Some(RDKafkaErrorCode::InvalidTransactionalState)
                && !recorder.is_any_delivered(transaction);
            if is_unheard || remedy("aborting", &error)? != Remedy::Retry || Instant::now() > deadline {
                break After::Gone;
            }
        };
        recorder.over();
        Ok(after)
    }

    /// Goes without a word.
    pub fn leave(self) {
        self.shared.recorder.over();
    }
}
