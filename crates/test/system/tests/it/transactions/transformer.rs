//! Consume, transform, produce: reads committed records from one partition, writes one output record for each, and
//! commits the group's offset in the same transaction.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_test_history::transactions::{Consumed, Isolation, Plan};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use crate::transactions::campaign::{CampaignContext, PARTITIONS_PER_TOPIC, TEST_TIMEOUT};
use crate::transactions::client::{self, is_transient};
use crate::transactions::instance::{After, Instance};

const TIMEOUT_MS: u32 = 20_000;
const CALL: Duration = Duration::from_secs(1);
/// How long to wait for the next record of a transaction.
const NEXT_RECORD_TIMEOUT: Duration = Duration::from_millis(20);

pub struct Transformer {
    shared: Arc<CampaignContext>,
    transactional_id: u32,
    /// The input partition.
    partition: usize,
    consumer: BaseConsumer,
    rng: StdRng,
}

impl Transformer {
    pub fn new(shared: &Arc<CampaignContext>, transactional_id: u32, partition: usize, seed: u64) -> Self {
        let consumer = client::consumer(&shared.bootstrap, Isolation::Committed);
        let rng = StdRng::seed_from_u64(seed ^ u64::from(transactional_id) << 32);
        Self { shared: Arc::clone(shared), transactional_id, partition, consumer, rng }
    }

    /// Runs until the campaign ends.
    pub fn run(mut self) -> Result<(), String> {
        while !self.shared.is_over() {
            // Opening this instance ends any transaction that the previous one left open.
            let instance = Instance::open(&self.shared, self.transactional_id, TIMEOUT_MS)?;
            while !self.shared.is_over() && self.work(&instance)? != After::Gone {}
        }
        Ok(())
    }

    /// Resumes at the group's offset and runs until a transaction fails to commit.
    fn work(&mut self, instance: &Instance) -> Result<After, String> {
        let mut next = self.resume()?;
        while !self.shared.is_over() {
            let offsets = self.poll(next)?;
            let Some(last) = offsets.last() else { continue };
            next = last + 1;
            let plan = if self.rng.random_bool(0.85) { Plan::Commit } else { Plan::Abort };
            let transaction = instance.begin(plan)?;
            let outputs: Vec<_> =
                offsets.iter().map(|_| PARTITIONS_PER_TOPIC + self.rng.random_range(0..PARTITIONS_PER_TOPIC)).collect();
            let consumed = Consumed { partition: self.partition, offsets };
            // Offsets before records or after them: both are allowed.
            let is_whole = match self.rng.random_bool(0.5) {
                true => {
                    instance.consume(transaction, &self.consumer, consumed)? && instance.write(transaction, outputs)
                }
                false => {
                    instance.write(transaction, outputs) && instance.consume(transaction, &self.consumer, consumed)?
                }
            };
            let after = match plan {
                Plan::Commit if is_whole => instance.commit(transaction)?,
                _ => instance.abort(transaction)?,
            };
            if after != (After::Continues { committed: true }) {
                return Ok(after);
            }
        }
        Ok(After::Continues { committed: true })
    }

    /// Fetches the group's offset and moves the consumer there.
    fn resume(&self) -> Result<i64, String> {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let offset = loop {
            match self.shared.group_offset(&self.consumer, self.partition, CALL) {
                Ok(offset) => break offset,
                Err(error) if is_transient(&error) && Instant::now() < deadline => {}
                Err(error) => return Err(format!("asking for the group's offset: {error}")),
            }
        };
        let (topic, in_topic) = self.shared.topic_partition(self.partition);
        let from = offset.map_or(Offset::Beginning, Offset::Offset);
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(topic, in_topic, from).unwrap();
        self.consumer.unassign().map_err(|error| error.to_string())?;
        self.consumer.assign(&assignment).map_err(|error| error.to_string())?;
        Ok(offset.unwrap_or(0))
    }

    /// Offsets of some records from `next` on; none if none come.
    fn poll(&mut self, next: i64) -> Result<Vec<i64>, String> {
        let mut offsets = Vec::new();
        let wanted = self.rng.random_range(1..8);
        while offsets.len() < wanted {
            match self.consumer.poll(NEXT_RECORD_TIMEOUT) {
                Some(Ok(message)) if message.offset() >= next => offsets.push(message.offset()),
                // This record was fetched before the consumer moved.
                Some(Ok(_)) => {}
                Some(Err(KafkaError::PartitionEOF(_))) | None => break,
                Some(Err(error)) if is_transient(&error) => {}
                Some(Err(error)) => return Err(format!("consuming: {error}")),
            }
        }
        Ok(offsets)
    }
}
