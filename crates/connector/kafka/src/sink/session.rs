//! The connections and the Kafka transaction that all tables of one sink share.
//!
//! Each table has its own topic, but they use one transactional producer, so consumers see the changes of all tables at
//! once. A *load*, which sends all rows of a table, can last longer than a broker allows for a transaction. The session
//! then commits its records in parts. These commits have no position, so they must not include the changes of a table
//! that is already loaded: after a fault, the sink would send those again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use daybook_connector_api::sink::TargetError;
use daybook_kafka_client::{ClientError, Cluster, TopicPartition, TransactionalProducer};
use daybook_record::BatchBuilder;
use daybook_types::{Offset, PartitionIndex};

use super::failure;

/// Readers wait this long for the transaction of a sink that has no successor. It is Kafka's default.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
/// A quarter of the timeout, which leaves time for a slow batch.
const LOAD_TRANSACTION_AGE_MAX: Duration = Duration::from_secs(15);

pub(super) struct Session {
    pub cluster: Cluster,
    pub transactional_id: String,
    /// The topics whose load has not ended.
    pub loading_topics: BTreeSet<String>,
    /// Whether the open transaction of an earlier writer has kept the sink from reading the stored progress of a table
    /// while it connected. The other tables then do not wait for theirs.
    pub has_hidden_position: bool,
    producer: Option<TransactionalProducer>,
    transaction_began: Option<Instant>,
    /// Whether the open transaction has records of a topic whose load has ended.
    needs_position: bool,
}

impl Session {
    pub fn new(cluster: Cluster, transactional_id: String) -> Self {
        Self {
            cluster,
            transactional_id,
            loading_topics: BTreeSet::new(),
            has_hidden_position: false,
            producer: None,
            transaction_began: None,
            needs_position: false,
        }
    }

    /// Takes the transactional id, unless another table has done that.
    pub async fn start(&mut self) -> Result<(), TargetError> {
        if self.producer.is_none() {
            let id = self.transactional_id.clone();
            self.producer = Some(self.fence(&id).await?);
        }
        Ok(())
    }

    /// Stops the producer that has this id, and returns its successor.
    pub async fn fence(&mut self, id: &str) -> Result<TransactionalProducer, TargetError> {
        TransactionalProducer::start(&mut self.cluster, id, TRANSACTION_TIMEOUT_MS).await.map_err(failure)
    }

    /// Call it before rows are sent to `topic`.
    pub fn note_records(&mut self, topic: &str) {
        self.needs_position |= !self.loading_topics.contains(topic);
    }

    /// Returns the batches that were refused because of their records.
    pub async fn send(
        &mut self,
        topic: &str,
        batches: BTreeMap<PartitionIndex, BatchBuilder>,
    ) -> Result<BTreeMap<PartitionIndex, ClientError>, TargetError> {
        let producer = self.producer.as_mut().ok_or_else(not_claimed)?;
        self.transaction_began.get_or_insert_with(Instant::now);
        producer.send(&mut self.cluster, topic, batches).await.map_err(failure)
    }

    /// The offsets of the last batch that the broker has accepted for `partition`.
    pub fn last_offsets(&self, partition: &TopicPartition) -> Option<Range<Offset>> {
        self.producer.as_ref()?.last_offsets(partition)
    }

    pub async fn commit(&mut self) -> Result<(), TargetError> {
        let producer = self.producer.as_mut().ok_or_else(not_claimed)?;
        self.transaction_began = None;
        self.needs_position = false;
        producer.commit(&mut self.cluster).await.map_err(failure)
    }

    /// Commits the records of a load before the broker aborts them. The runtime commits a load into a topic that has
    /// records only at its end, which can be later than a transaction may last. If the transaction needs a position,
    /// the runtime commits it in time.
    pub async fn commit_long_load(&mut self) -> Result<(), TargetError> {
        let is_old = self.transaction_began.is_some_and(|began| began.elapsed() >= LOAD_TRANSACTION_AGE_MAX);
        if is_old && !self.needs_position && !self.loading_topics.is_empty() { self.commit().await } else { Ok(()) }
    }
}

fn not_claimed() -> TargetError {
    TargetError::unavailable("the sink has not claimed its transactional id")
}
