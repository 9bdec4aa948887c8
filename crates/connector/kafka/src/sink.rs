//! `INTO KAFKA`: the target that writes the rows of a sink to topics of another cluster
//! (`docs/reference/sinks/kafka.md`).
//!
//! One Kafka transaction has the records of all tables and the *position* of the sink, so each row is written once. The
//! position says how far the sink has read its input. It is a record in a separate, compacted topic.
//!
//! A new connection stops the previous writer by taking its transactional id. That is not enough, because a former
//! leader could take the id back. So the position also has the *epoch*, which numbers the connections of the sink. A
//! writer takes the id, reads the position, stops if it finds a higher epoch, and commits its own epoch before any
//! record.
//!
//! These steps are the *claim*. A *load* sends all rows again. For upserts, the runtime first reads the topic back
//! through [`Contents`], so that it writes only the differences.

mod connect;
mod end_offsets;
mod position;
mod records;
mod schema;
mod send;
mod session;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::sink::{
    Contents, Delivery, Epoch, PositionOption, RefusedRow, ServerOption, SinkBatch, SinkMode, SinkPosition, StoredRow,
    Target, TargetError, TargetKind, TargetSpec, WriteVersion, check_owner,
};
use daybook_kafka_client::{ClientError, Cluster, TopicPartition, TopicView};
use daybook_record::{BatchBuilder, Compression};
use daybook_table::RecordEncoder;
use daybook_types::{FaultKind, Offset, PartitionIndex};
use tokio::sync::Mutex;

use self::end_offsets::EndOffsets;
use self::position::StoredPosition;
use self::records::{OutgoingRecord, now, records_of};
use self::session::Session;

pub const KIND: TargetKind = TargetKind {
    names: &["kafka"],
    keeps_earlier_rows: true,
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
    tuning_options: &["partitions", "replication_factor", "compression", "overwrite", "format"],
    address_options: &["brokers", "tls", "sasl_mechanism", "user", "registry_url", "registry_user"],
    server_options: &[ServerOption::Url("registry_url"), ServerOption::Hosts("brokers")],
    location_options: &[],
    position_option: Some(PositionOption { name: "position_topic", target: "topic", address: "brokers" }),
    secret_options: &["password", "token", "registry_password"],
    name_target: connect::name_target,
    targets,
    local_path: |_| None,
    connect: |specs| Box::pin(connect::connect(specs)),
    sign_in: |spec| Box::pin(connect::sign_in(spec)),
};

/// A transactional id counts as a target, because using it stops the producer that has it now.
fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    let given = ["position_topic", "transactional_id"].into_iter().filter_map(|name| spec.options.get(name));
    Ok([spec.options.required("topic")?].into_iter().chain(given).map(str::to_owned).collect())
}

/// Begins every default transactional id.
const ID_PREFIX: &str = "daybook-";

/// The topic of one table.
struct Kafka {
    spec: TargetSpec,
    session: Arc<Mutex<Session>>,
    topic: TopicView,
    /// How many partitions receive records.
    partitions: i32,
    positions: TopicPartition,
    compression: Compression,
    encoder: RecordEncoder,
    /// Set by `claim`.
    epoch: Epoch,
    /// The offset after the sink's last record in each partition. An earlier end shows that the topic has lost records.
    written: EndOffsets,
    /// What [`Contents::scan`] has not read yet.
    unscanned: Vec<(TopicPartition, Range<Offset>)>,
}

#[async_trait]
impl Target for Kafka {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.epoch = epoch;
        let mut session = self.session.lock().await;
        session.start().await?;

        let mut stored = self.claimable_position(&mut session.cluster).await?;
        if let Some(id) =
            stored.as_ref().and_then(|stored| stored.other_writer(&self.spec.owner(), &session.transactional_id))
        {
            session.fence(id).await?;
            stored = self.claimable_position(&mut session.cluster).await?;
        }

        // Added partitions are not used: a key that moved would keep its old value in its old partition.
        if let Some(stored) = stored.as_ref().filter(|_| self.spec.mode == SinkMode::Upsert) {
            self.partitions = stored.partitions.clamp(1, self.partitions);
        }

        self.written = stored.as_ref().map(|stored| stored.written.clone()).unwrap_or_default();
        self.written.check(&mut session.cluster, &self.topic).await?;

        let position = stored.and_then(|stored| stored.position);
        self.send_position(&mut session, position.clone()).await?;
        session.commit().await?;
        Ok(position)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        self.send(records_of(&self.spec, &self.encoder, batch, self.partitions)?, &batch.order_keys).await
    }

    /// The transaction ends after all tables have added their positions.
    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        let mut session = self.session.lock().await;
        self.check_topic_id(&mut session.cluster).await?;
        self.send_position(&mut session, Some(position.clone())).await
    }

    async fn begin_load(&mut self, _version: WriteVersion) -> Result<(), TargetError> {
        self.written.loss = None;
        let mut session = self.session.lock().await;
        self.send_position(&mut session, None).await
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        let mut session = self.session.lock().await;
        self.check_topic_id(&mut session.cluster).await?;
        self.written.check(&mut session.cluster, &self.topic).await
    }

    fn take_loss(&mut self) -> Option<String> {
        self.written.loss.take()
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        (self.spec.mode == SinkMode::Upsert).then_some(self)
    }

    fn delivery(&self) -> Delivery {
        Delivery { publishes_long_loads: true, ..Delivery::default() }
    }
}

#[async_trait]
impl Contents for Kafka {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        let mut session = self.session.lock().await;
        session.commit_long_load().await?;
        if restart {
            self.unscanned = self.offset_ranges(&mut session.cluster).await?;
        }

        self.unscanned.retain(|(_, offsets)| !offsets.is_empty());
        let Some((partition, offsets)) = self.unscanned.last_mut() else { return Ok(None) };
        let records = session.cluster.read_committed(partition, &mut offsets.start).await.map_err(failure)?;
        Ok(Some(
            records.into_iter().filter_map(|record| Some(StoredRow { id: record.key?, value: record.value })).collect(),
        ))
    }

    /// For each row, what a scan would return after it was written.
    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        // A load that finds only equal rows calls no other method, so its transaction must be committed here before it
        // times out.
        self.session.lock().await.commit_long_load().await?;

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
        self.send(tombstones, &[]).await?.pop().map_or(Ok(()), |refused| Err(TargetError::Invalid(refused.reason)))
    }
}

impl Kafka {
    async fn check_topic_id(&self, cluster: &mut Cluster) -> Result<(), TargetError> {
        let TopicView { name, id, .. } = &self.topic;
        if cluster.topic(name, false).await.map_err(failure)?.id != *id {
            return Err(TargetError::Unavailable(format!("topic {name} was created again")));
        }
        Ok(())
    }

    /// Reads the position, and fails unless this epoch of this sink may write the topic.
    async fn claimable_position(&self, cluster: &mut Cluster) -> Result<Option<StoredPosition>, TargetError> {
        let stored = StoredPosition::read(cluster, &self.positions, &self.topic.name).await?;
        if let Some(newer) = stored.as_ref().filter(|stored| stored.epoch > self.epoch) {
            return Err(TargetError::Fenced(newer.epoch));
        }
        self.check_owner(cluster, stored).await
    }

    /// Returns `stored`, unless it describes an earlier topic with the same name.
    async fn check_owner(
        &self,
        cluster: &mut Cluster,
        stored: Option<StoredPosition>,
    ) -> Result<Option<StoredPosition>, TargetError> {
        let stored = stored.filter(|stored| stored.topic_id == self.topic.id.0.to_string());
        let location = format!("topic {}", self.topic.name);

        let has_records = async { Ok(self.offset_ranges(cluster).await?.iter().any(|(_, range)| !range.is_empty())) };
        check_owner(&self.spec, &location, stored.as_ref().map(|stored| stored.sink.as_str()), has_records).await?;
        Ok(stored)
    }

    async fn offset_ranges(&self, cluster: &mut Cluster) -> Result<Vec<(TopicPartition, Range<Offset>)>, TargetError> {
        let mut ranges = Vec::new();
        for index in 0..self.partitions {
            let partition = TopicPartition::new(&self.topic.name, PartitionIndex(index));
            let offsets = cluster.offset_range(&partition).await.map_err(failure)?;
            ranges.push((partition, offsets));
        }
        Ok(ranges)
    }

    /// Adds the position to the open transaction.
    async fn send_position(&self, session: &mut Session, position: Option<SinkPosition>) -> Result<(), TargetError> {
        if self.spec.mode == SinkMode::Upsert && position.as_ref().is_none_or(|position| position.is_loading) {
            session.loading_topics.insert(self.topic.name.clone());
        } else {
            session.loading_topics.remove(&self.topic.name);
        }

        let topic_id = self.topic.id.0.to_string();
        let stored = StoredPosition {
            sink: self.spec.owner(),
            epoch: self.epoch,
            transactional_id: session.transactional_id.clone(),
            topic_id,
            partitions: self.partitions,
            position,
            written: self.written.clone(),
        };
        let value = serde_json::to_vec(&stored).map_err(TargetError::invalid)?;
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(now(), Some(self.topic.name.as_bytes()), Some(&value), &[]);

        let batches = BTreeMap::from([(self.positions.partition, batch)]);
        let mut refused = session.send(&self.positions.topic, batches).await?;
        refused.pop_first().map_or(Ok(()), |(_, error)| Err(failure(error)))
    }
}

/// A fenced producer connects again, because a timeout also fences it. `claim` then finds out whether it was replaced.
fn failure(error: ClientError) -> TargetError {
    // OFFSET_OUT_OF_RANGE, and the errors of a producer whose state the broker has expired or aborted.
    let needs_new_start = error.code().is_some_and(|code| matches!(code.0, 1 | 45 | 48 | 49 | 59 | 120));
    match error.kind() {
        FaultKind::Reject | FaultKind::Corrupt if !needs_new_start => TargetError::invalid(error.sentence_with_code()),
        _ => TargetError::unavailable(error.sentence_with_code()),
    }
}
