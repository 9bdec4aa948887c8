//! Another Kafka cluster. Each transaction writes records and the position (`docs/sinks/kafka.md`, decision 97).
//!
//! The transactional id stops the previous writer. The epoch in the position keeps an old leader from taking the id back.

mod connect;
mod position;
mod records;
mod schema;
mod send;

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_kafka_client::{ClientError, Cluster, TopicPartition, TopicView, TransactionalProducer};
use daybook_record::{BatchBuilder, Compression};
use daybook_relation::RecordEncoder;
use daybook_sink_target::{
    Contents, Epoch, RefusedRow, SinkBatch, SinkMode, SinkPosition, StoredRow, Target, TargetError, TargetKind,
    TargetSpec, WriteVersion, check_owner,
};
use daybook_types::{FaultKind, Offset, PartitionIndex};

use self::position::StoredPosition;
use self::records::{OutgoingRecord, now, records_of};

pub(crate) const KIND: TargetKind = TargetKind {
    names: &["kafka"],
    options: &[
        "topic",
        "partitions",
        "replication_factor",
        "compression",
        "position_topic",
        "transactional_id",
        "overwrite",
        "format",
    ],
    address_options: &["brokers", "tls", "sasl_mechanism", "user", "registry_url", "registry_user"],
    secret_options: &["password", "token", "registry_password"],
    targets,
    connect: |spec| Box::pin(connect::connect(spec)),
};

/// A transactional id counts as a target, because using it stops the producer that has it now.
fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    let given = ["position_topic", "transactional_id"].into_iter().filter_map(|name| spec.options.get(name));
    Ok([spec.options.required("topic")?].into_iter().chain(given).map(str::to_owned).collect())
}

/// Readers wait this long for the transaction of a sink that has no successor. It is Kafka's default.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

struct Kafka {
    spec: TargetSpec,
    cluster: Cluster,
    topic: TopicView,
    /// How many partitions receive records.
    partitions: i32,
    positions: TopicPartition,
    transactional_id: String,
    compression: Compression,
    encoder: RecordEncoder,
    /// Both are set by `claim`.
    producer: Option<TransactionalProducer>,
    epoch: Epoch,
    /// A load can take longer than a transaction may, so each of its writes is committed.
    is_loading: bool,
    unscanned: Vec<(TopicPartition, Range<Offset>)>,
}

#[async_trait]
impl Target for Kafka {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        let started = TransactionalProducer::start(&mut self.cluster, &self.transactional_id, TRANSACTION_TIMEOUT_MS);
        self.producer = Some(started.await.map_err(failure)?);
        self.epoch = epoch;

        let stored = StoredPosition::read(&mut self.cluster, &self.positions, &self.topic.name).await?;
        if let Some(newer) = stored.as_ref().filter(|stored| stored.epoch > epoch) {
            return Err(TargetError::Fenced(newer.epoch));
        }

        let stored = self.check_owner(stored).await?;

        // Added partitions are not used: a key that moved would keep its old value in its old partition.
        if let Some(stored) = stored.as_ref().filter(|_| self.spec.mode == SinkMode::Upsert) {
            self.partitions = stored.partitions.clamp(1, self.partitions);
        }

        let position = stored.and_then(|stored| stored.position);
        self.commit_with(position.clone()).await?;
        Ok(position)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        self.send(records_of(&self.spec, &self.encoder, batch, self.partitions)?).await
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.check_idle().await?;
        self.is_loading = false;
        self.commit_with(Some(position.clone())).await
    }

    async fn begin_load(&mut self, _version: WriteVersion) -> Result<(), TargetError> {
        self.is_loading = true;
        self.commit_with(None).await
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        let TopicView { name, id, .. } = &self.topic;
        if self.cluster.topic(name, false).await.map_err(failure)?.id != *id {
            return Err(TargetError::Unavailable(format!("topic {name} was created again")));
        }
        Ok(())
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        (self.spec.mode == SinkMode::Upsert).then_some(self)
    }
}

#[async_trait]
impl Contents for Kafka {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        if restart {
            self.unscanned.clear();
            for index in 0..self.partitions {
                let partition = TopicPartition::new(&self.topic.name, PartitionIndex(index));
                let offsets = self.cluster.offset_range(&partition).await.map_err(failure)?;
                self.unscanned.push((partition, offsets));
            }
        }

        self.unscanned.retain(|(_, offsets)| !offsets.is_empty());
        let Some((partition, offsets)) = self.unscanned.last_mut() else { return Ok(None) };
        let records = self.cluster.read_committed(partition, &mut offsets.start).await.map_err(failure)?;
        Ok(Some(
            records.into_iter().filter_map(|record| Some(StoredRow { id: record.key?, value: record.value })).collect(),
        ))
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        let records = records_of(&self.spec, &self.encoder, batch, self.partitions)?
            .into_iter()
            .map(|outgoing| outgoing.record.ok());
        Ok(records
            .map(|record| record.and_then(|record| Some(StoredRow { id: record.key?, value: record.value })))
            .collect())
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let keys = batch.json_of(&self.spec.key)?;
        Ok((0..batch.rows.num_rows()).map(|row| keys.object(row).ok().map(Bytes::from)).collect())
    }

    async fn remove(&mut self, ids: &[Bytes], _version: WriteVersion) -> Result<(), TargetError> {
        let tombstones = ids.iter().map(|key| OutgoingRecord::tombstone(key.clone(), self.partitions)).collect();
        self.send(tombstones).await?.pop().map_or(Ok(()), |refused| Err(TargetError::Invalid(refused.reason)))
    }
}

impl Kafka {
    /// Returns `stored`, unless it describes an earlier topic with the same name.
    async fn check_owner(&mut self, stored: Option<StoredPosition>) -> Result<Option<StoredPosition>, TargetError> {
        let stored = stored.filter(|stored| stored.topic_id == self.topic.id.0.to_string());
        let (spec, place) = (self.spec.clone(), format!("topic {}", self.topic.name));

        let has_records = async { Ok(self.scan(true).await?.is_some()) };
        check_owner(&spec, &place, stored.as_ref().map(|stored| stored.sink.as_str()), has_records).await?;
        Ok(stored)
    }

    async fn commit_with(&mut self, position: Option<SinkPosition>) -> Result<(), TargetError> {
        let topic_id = self.topic.id.0.to_string();
        let stored = StoredPosition {
            sink: self.spec.owner(),
            epoch: self.epoch,
            topic_id,
            partitions: self.partitions,
            position,
        };
        let value = serde_json::to_vec(&stored).map_err(TargetError::invalid)?;
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(now(), Some(self.topic.name.as_bytes()), Some(&value), &[]);

        let producer = self.producer.as_mut().ok_or_else(not_claimed)?;
        let batches = BTreeMap::from([(self.positions.partition, batch)]);
        let mut refused = producer.send(&mut self.cluster, &self.positions.topic, batches).await.map_err(failure)?;
        match refused.pop_first() {
            Some((_, error)) => Err(failure(error)),
            None => producer.commit(&mut self.cluster).await.map_err(failure),
        }
    }
}

fn not_claimed() -> TargetError {
    TargetError::unavailable("the sink has not claimed its transactional id")
}

/// A fenced producer connects again, because a timeout also fences it. `claim` then finds out whether it was replaced.
fn failure(error: ClientError) -> TargetError {
    // OFFSET_OUT_OF_RANGE, and the errors of a producer whose state the broker has expired or aborted.
    let needs_new_start = error.code().is_some_and(|code| matches!(code.0, 1 | 45 | 48 | 49 | 59 | 120));
    match error.kind() {
        FaultKind::Reject | FaultKind::Corrupt if !needs_new_start => TargetError::invalid(error),
        _ => TargetError::unavailable(error),
    }
}
