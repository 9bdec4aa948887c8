//! The target `TOPIC`: a topic of this cluster. One command appends the records and stores the position.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_command::{AppendBatch, CreateTopic, Derivation, DerivedFrom, NoteDerivation, SinkChange, TopicRefusal};
use daybook_record::{BatchBuilder, Compression, partition_of_key};
use daybook_relation::{RecordEncoder, refuse_validating_topic};
use daybook_shards::ShardClient;
use daybook_sink_target::{
    Contents, Epoch, RefusedRow, SinkBatch, SinkMode, SinkPosition, StoredRow, Target, TargetError, TargetSpec,
    WriteVersion, check_owner,
};
use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId, TopicName};
use daybook_view::{SinkFeed, SinkPlan};
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::progress::{SinkLog, from_json, to_json};
use crate::records::{self, NewRecord, stable_end};

pub(crate) const OPTIONS: &[&str] = &["topic", "partitions", "format", "overwrite"];

const PARTITIONS_MAX: i32 = 1000;
/// Below the default of `max.partition.fetch.bytes`. A larger record gets a batch of its own.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// Upserts beyond this size are appended before their commit.
const ENTRY_BYTES: usize = 8 * 1024 * 1024;
/// Appends must be in the entry of their position.
const ENTRY_BYTES_MAX: usize = 96 * 1024 * 1024;
/// More than the header of a batch and the lengths in a record.
const RECORD_OVERHEAD_BYTES: usize = 96;

pub(crate) struct TopicTarget {
    spec: TargetSpec,
    log: SinkLog,
    encoder: RecordEncoder,
    epoch: Epoch,
    stored: StoredPosition,
    record_bytes_max: usize,
    pending: BTreeMap<PartitionIndex, Vec<BatchBuilder>>,
    /// What the current scan has not read yet.
    unread: Vec<(PartitionId, Range<Offset>)>,
}

#[derive(Serialize, Deserialize)]
struct StoredPosition {
    topic: TopicId,
    /// Their number at the first write, so that a key never moves to another partition.
    partitions: i32,
    position: Option<SinkPosition>,
}

/// Creates the topic if needed, and checks that the sink with the current name `sink` and these `inputs` may write to it.
pub(crate) async fn prepare(
    shard: &ShardClient,
    sink: &str,
    spec: &TargetSpec,
    inputs: &[TopicId],
) -> Result<RecordEncoder, Fault> {
    let name = name_of(spec);
    let format = daybook_relation::schema_type_of_option(spec.options.get("format").unwrap_or("json"))
        .map_err(TargetError::Invalid)?;
    if spec.is_records && spec.options.get("format").is_some() {
        return Err(TargetError::invalid(
            "FROM TOPIC copies records unchanged; to convert them, read a table over the topic",
        )
        .into());
    }

    let catalog = shard.catalog();
    let refused = |cause| Err(TargetError::Invalid(format!("topic \"{name}\" {cause}; choose another topic")).into());
    match catalog.topic(name) {
        _ if catalog.is_reserved(name) => return refused("is reserved for an internal topic"),
        _ if shard.capturing_source(name.to_owned()).is_some() => return refused("is captured by a source"),
        _ if shard.definitions().is_sql_only(name) => return refused("belongs to a table with a unique index"),
        Some(topic) if topic.settings.mirror_of.is_some() => return refused("is a read-only mirror"),
        Some(topic) if inputs.contains(&topic.id) => return refused("is an input of the sink itself"),
        Some(topic) if topic.settings.streams => return refused("is an event topic"),
        Some(topic) if topic.settings.is_compacted() && spec.mode == SinkMode::Append && spec.key.is_empty() => {
            return refused("is compacted, and the sink has no key");
        }
        Some(topic) => protect_records(shard, sink, spec, topic.id).await?,
        None => create(shard, spec).await?,
    }
    Ok(RecordEncoder::of_rows(shard, name, format, spec.schema.fields()).await?)
}

/// The position is read last, because a running sink stores it together with its first records.
async fn protect_records(shard: &ShardClient, sink: &str, spec: &TargetSpec, topic: TopicId) -> Result<(), Fault> {
    let is_filled = |partition| shard.partition(partition).into_iter().any(|ends| ends.start_offset < ends.end_offset);
    let has_records = shard.cut_of(&[topic]).partitions().any(|(partition, _)| is_filled(partition));

    let stored: Option<StoredPosition> = from_json(&shard.sink(sink.to_owned()).position)?;
    let owner = stored.is_some_and(|stored| stored.topic == topic).then_some(spec.name.as_str());
    Ok(check_owner(spec, &format!("topic \"{}\"", name_of(spec)), owner, async { Ok(has_records) }).await?)
}

async fn create(shard: &ShardClient, spec: &TargetSpec) -> Result<(), Fault> {
    let partitions = spec.options.parsed("partitions")?.unwrap_or(1);
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Err(TargetError::Invalid(format!("the option partitions must be from 1 to {PARTITIONS_MAX}")).into());
    }

    let name = TopicName::new(name_of(spec)).map_err(TargetError::invalid)?;
    let configs =
        Vec::from_iter((spec.mode == SinkMode::Upsert).then(|| ("cleanup.policy".to_owned(), "compact".to_owned())));
    let applied = shard.propose(CreateTopic { id: TopicId(uuid::Uuid::new_v4()), name, partitions, configs }).await?;
    shard.wait_applied(applied.lsn).await;
    match applied.answer {
        Ok(()) | Err(TopicRefusal::Exists { .. }) => Ok(()),
        Err(refusal) => Err(TargetError::invalid(refusal).into()),
    }
}

/// What an erasure needs to know about the records that the sink is about to write.
fn derived_from(shard: &ShardClient, plan: &SinkPlan) -> DerivedFrom {
    let (mut from, derivation) = match &plan.feed {
        SinkFeed::View(keyed) => (keyed.view.derived_from(Derivation::Rows), Derivation::Rows),
        _ => (DerivedFrom::default(), Derivation::Copy),
    };

    let catalog = shard.catalog();
    for topic in plan.topics.iter().filter_map(|id| catalog.topic_by_id(*id)) {
        from.add(topic.name.as_str(), derivation, shard.applied());
    }
    from
}

fn name_of(spec: &TargetSpec) -> &str {
    spec.options.get("topic").unwrap_or(&spec.name)
}

fn deleted() -> TargetError {
    TargetError::unavailable("the topic was deleted, and will be created again")
}

impl TopicTarget {
    pub async fn connect(log: SinkLog, spec: TargetSpec, plan: &SinkPlan) -> Result<Self, Fault> {
        let encoder = prepare(&log.shard, &log.name, &spec, &plan.topics).await?;
        let catalog = log.shard.catalog();
        let topic = catalog.topic(name_of(&spec)).ok_or_else(deleted)?;

        let from = derived_from(&log.shard, plan);
        if !topic.derived_from.includes(&from) {
            log.shard.propose(NoteDerivation { topic: topic.id, from }).await?;
        }

        let stored = StoredPosition { topic: topic.id, partitions: topic.partitions, position: None };
        let (epoch, pending, unread) = Default::default();
        Ok(Self {
            spec,
            log,
            encoder,
            epoch,
            stored,
            record_bytes_max: topic.settings.max_message_bytes,
            pending,
            unread,
        })
    }

    /// For each row, its record or why it has none.
    fn records(&self, batch: &SinkBatch) -> Result<Vec<Result<NewRecord, String>>, TargetError> {
        let rows = 0..batch.deletes.len();
        if self.spec.is_records {
            return Ok(rows.map(|row| Ok(records::of_row(&batch.rows, row))).collect());
        }

        let (keys, values, time) = (batch.json_of(&self.spec.key)?, batch.json()?, self.log.shard.now());
        let has_key = self.spec.mode == SinkMode::Upsert || !self.spec.key.is_empty();
        let record = |row: usize| {
            let key = has_key.then(|| keys.object(row)).transpose().map_err(|error| error.to_string())?;
            let json =
                (!batch.deletes[row]).then(|| values.object(row)).transpose().map_err(|error| error.to_string())?;
            let value = json
                .as_ref()
                .map(|json| self.encoder.value(json.as_bytes()))
                .transpose()
                .map_err(|error| error.message)?;
            Ok(NewRecord {
                time,
                key: key.map(Bytes::from),
                value: value.map(|value| value.into_owned().into()),
                headers: Vec::new(),
            })
        };
        Ok(rows.map(record).collect())
    }

    /// Records without a key stay in the order of the partition `origin`.
    fn push(&mut self, record: &NewRecord, origin: PartitionIndex) -> Result<(), String> {
        let headers = record.headers.iter().flat_map(|(name, value)| value.iter().chain([name]));
        let bytes = RECORD_OVERHEAD_BYTES
            + record.key.iter().chain(&record.value).chain(headers).map(Bytes::len).sum::<usize>();
        if bytes > self.record_bytes_max && record.value.is_some() {
            return Err(format!(
                "the record has {bytes} bytes; raise the topic's max.message.bytes from {}",
                self.record_bytes_max
            ));
        }

        let count = self.stored.partitions;
        let index = record.key.as_ref().map_or(PartitionIndex(origin.0 % count), |key| partition_of_key(key, count));
        let batches = self.pending.entry(index).or_default();
        let open = batches.pop_if(|batch| batch.bytes() + bytes <= BATCH_BYTES_MAX.min(self.record_bytes_max));

        let mut batch = open.unwrap_or_else(|| BatchBuilder::new(Compression::None));
        batch.push(record.time, record.key.as_deref(), record.value.as_deref(), &record.headers);
        batches.push(batch);
        Ok(())
    }

    async fn limit_pending(&mut self) -> Result<(), TargetError> {
        let bytes: usize = self.pending.values().flatten().map(BatchBuilder::bytes).sum();
        match self.spec.mode {
            SinkMode::Upsert if bytes > ENTRY_BYTES => Ok(self.append().await?),
            SinkMode::Append if bytes > ENTRY_BYTES_MAX => Err(TargetError::Invalid(format!(
                "one read of the input gives more than {} MiB of records; make the query return less",
                ENTRY_BYTES_MAX >> 20
            ))),
            _ => Ok(()),
        }
    }

    async fn append(&mut self) -> Result<(), Fault> {
        self.log
            .shard
            .catalog()
            .topic_by_id(self.stored.topic)
            .map_or(Ok(()), |topic| refuse_validating_topic(topic))?;

        let mut batches = Vec::new();
        for (index, builders) in std::mem::take(&mut self.pending) {
            for builder in builders {
                batches.push(AppendBatch {
                    partition: PartitionId { topic: self.stored.topic, index },
                    batch: builder.build()?,
                });
            }
        }
        self.log
            .update(SinkChange::Append { epoch: self.epoch.0, position: to_json(&self.stored), batches })
            .await
            .map(drop)
    }
}

#[async_trait]
impl Target for TopicTarget {
    /// The log already refuses lower epochs.
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.epoch = epoch;
        let stored: Option<StoredPosition> = from_json(&self.log.stored().position)?;
        if let Some(stored) = stored.filter(|stored| stored.topic == self.stored.topic) {
            self.stored = stored;
        }
        Ok(self.stored.position.clone())
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        let catalog = self.log.shard.catalog();
        let settings = &catalog.topic_by_id(self.stored.topic).ok_or_else(deleted)?.settings;
        self.record_bytes_max = settings.max_message_bytes;

        let mut refused = Vec::new();
        for (row, record) in self.records(batch)?.into_iter().enumerate() {
            let pushed = record.and_then(|record| match record.key {
                None if settings.is_compacted() => Err("the topic is compacted, and the record has no key".to_owned()),
                _ => self.push(&record, batch.origins.get(row).map_or(PartitionIndex(0), |origin| origin.partition)),
            });
            refused.extend(pushed.err().map(|reason| RefusedRow { row, reason }));
        }
        self.limit_pending().await.map(|()| refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.stored.position = Some(position.clone());
        Ok(self.append().await?)
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.log.shard.catalog().topic_by_id(self.stored.topic).map(drop).ok_or_else(deleted)
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        Some(self)
    }
}

#[async_trait]
impl Contents for TopicTarget {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        if restart {
            let cut = self.log.shard.cut_of(&[self.stored.topic]);
            self.unread = cut.partitions().map(|(partition, cut)| (partition, Offset(0)..stable_end(cut))).collect();
        }
        let Some((partition, offsets)) = self.unread.iter_mut().find(|(_, offsets)| !offsets.is_empty()) else {
            return Ok(None);
        };

        let chunk = records::read(&self.log.shard, *partition, offsets.clone(), usize::MAX)
            .map_err(TargetError::unavailable)?;
        offsets.start = chunk.next;

        // A tombstone of this sink would not reach a key that another writer has put into another partition.
        let rows = chunk
            .records
            .records
            .into_iter()
            .filter_map(|record| Some(StoredRow { id: record.key?, value: record.value }));
        Ok(Some(rows.filter(|row| partition_of_key(&row.id, self.stored.partitions) == partition.index).collect()))
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        let row_of = |record: NewRecord| Some(StoredRow { id: record.key?, value: record.value });
        Ok(self.records(batch)?.into_iter().map(|record| row_of(record.ok()?)).collect())
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let keys = batch.json_of(&self.spec.key)?;
        Ok((0..batch.rows.num_rows()).map(|row| keys.object(row).ok().map(Bytes::from)).collect())
    }

    async fn remove(&mut self, ids: &[Bytes], _: WriteVersion) -> Result<(), TargetError> {
        let time = self.log.shard.now();
        for id in ids {
            let tombstone = NewRecord { time, key: Some(id.clone()), value: None, headers: Vec::new() };
            self.push(&tombstone, PartitionIndex(0)).map_err(TargetError::Invalid)?;
        }
        self.limit_pending().await
    }
}
