//! The Kafka producer behind `daybook produce`.
//!
//! It chooses the partition of each record, collects the records in one batch for each partition (a *lane*), and sends
//! a batch when it is full. It uses an idempotent producer if it can, so that a retry stores nothing twice. After a
//! failure, it can tell the user which lines were written.

use anyhow::{Context, bail};
use daybook_client::output::counted;
use daybook_kafka_client::{
    Acks, ClientError, Cluster, KafkaCode, ProducerIdentity, TopicView, WireError, partition_of_key,
};
use daybook_record::{BatchBuilder, Compression, Record, RecordHeader, sequence_plus};
use daybook_types::{PartitionIndex, TimestampMs};
use serde::Serialize;

/// The same as librdkafka's default. A limit is needed because a topic of the event store, whose keys name streams of
/// events, refuses a batch with too many different keys.
const BATCH_RECORDS_MAX: usize = 10_000;

#[derive(Debug)]
pub struct WriterOptions {
    pub acks: Acks,
    pub compression: Compression,
    /// `None`: chosen by key, or round-robin without a key.
    pub partition: Option<PartitionIndex>,
    pub batch_bytes: usize,
    /// Applies to every record.
    pub headers: Vec<RecordHeader>,
}

/// Summary of the writes to a partition.
#[derive(Debug, Serialize)]
pub struct PartitionEnd {
    partition: i32,
    records: u64,
    /// `None` if the server did not report it.
    last_offset: Option<i64>,
}

#[derive(Debug)]
struct Lane {
    partition: PartitionIndex,
    batch: Option<BatchBuilder>,
    /// The first line for this partition that is not acknowledged, counting from 1.
    first_open_line: Option<u64>,
    next_sequence: i32,
    records: u64,
    last_offset: Option<i64>,
}

#[derive(Debug)]
pub struct RecordWriter<'a> {
    cluster: &'a mut Cluster,
    topic: String,
    options: WriterOptions,
    /// `None` with acks 0, where nothing is retried, or if the server does not support idempotence.
    identity: Option<ProducerIdentity>,
    /// By partition.
    lanes: Vec<Lane>,
    /// Where records without a key go until that batch is sent.
    current: usize,
    /// Lines that were added to a batch.
    lines: u64,
}

impl<'a> RecordWriter<'a> {
    pub async fn open(cluster: &'a mut Cluster, topic: &TopicView, options: WriterOptions) -> anyhow::Result<Self> {
        if let Some(PartitionIndex(index)) = options.partition
            && !topic.partitions.iter().any(|p| p.partition.0 == index)
        {
            bail!("topic {} has no partition {index}; its partition count is {}", topic.name, topic.partitions.len());
        }
        let identity = match options.acks {
            Acks::All => match cluster.init_producer().await {
                Err(ClientError::Wire(WireError::Unsupported { .. })) => None,
                identity => Some(identity?),
            },
            Acks::None | Acks::Leader => None,
        };
        let lanes = topic.partitions.iter().map(|p| Lane {
            partition: p.partition,
            batch: None,
            first_open_line: None,
            next_sequence: 0,
            records: 0,
            last_offset: None,
        });
        let lanes = lanes.collect();
        Ok(Self { cluster, topic: topic.name.clone(), options, identity, lanes, current: 0, lines: 0 })
    }

    pub async fn write(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> anyhow::Result<()> {
        let count = i32::try_from(self.lanes.len()).context("counting partitions")?;
        let at = match (self.options.partition, key) {
            (Some(partition), _) => usize::try_from(partition.0)?,
            (None, Some(key)) => usize::try_from(partition_of_key(key, count).0)?,
            (None, None) => self.current,
        };
        self.push(at, now(), key, value, None).await
    }

    /// Writes `record` to `partition` with its own timestamp and headers.
    pub async fn copy(&mut self, partition: PartitionIndex, record: &Record) -> anyhow::Result<()> {
        let at = self.lanes.iter().position(|lane| lane.partition == partition);
        let at =
            at.with_context(|| format!("topic {} has no partition {partition}; add partitions first", self.topic))?;
        self.push(at, record.timestamp, record.key.as_deref(), record.value.as_deref(), Some(&record.headers)).await
    }

    async fn push(
        &mut self,
        at: usize,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: Option<&[RecordHeader]>,
    ) -> anyhow::Result<()> {
        let bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let is_full =
            |batch: &BatchBuilder| batch.bytes() + bytes > self.options.batch_bytes || batch.len() >= BATCH_RECORDS_MAX;
        if self.lanes[at].batch.as_ref().is_some_and(is_full) {
            self.send(at).await?;
        }
        let lane = &mut self.lanes[at];
        let compression = self.options.compression;
        let identity = self.identity;
        let sequence = lane.next_sequence;
        let batch = lane.batch.get_or_insert_with(|| {
            let builder = BatchBuilder::new(compression);
            match identity {
                Some(identity) => builder.producer(identity.id, identity.epoch, sequence),
                None => builder,
            }
        });
        batch.push(timestamp, key, value, headers.unwrap_or(&self.options.headers));
        self.lines += 1;
        lane.first_open_line.get_or_insert(self.lines);
        Ok(())
    }

    /// Sends everything gathered.
    pub async fn flush(&mut self) -> anyhow::Result<()> {
        for at in 0..self.lanes.len() {
            self.send(at).await?;
        }
        Ok(())
    }

    async fn send(&mut self, at: usize) -> anyhow::Result<()> {
        let lane = &mut self.lanes[at];
        let Some(batch) = lane.batch.take() else { return Ok(()) };
        let count = i32::try_from(batch.len()).context("counting a batch's records")?;
        let bytes = batch.build().context("building a batch")?;
        let base = self.cluster.produce(&self.topic, lane.partition, self.options.acks, &bytes).await?;
        lane.first_open_line = None;
        lane.next_sequence = sequence_plus(lane.next_sequence, count);
        lane.records += u64::from(count.unsigned_abs());
        lane.last_offset = base.filter(|base| base.0 >= 0).map(|base| base.0 + i64::from(count) - 1);
        if at == self.current {
            self.current = (self.current + 1) % self.lanes.len();
        }
        Ok(())
    }

    /// Says which lines were written before `error`, so that the user can continue.
    pub fn describe_progress(&self, error: &anyhow::Error) -> String {
        let written: u64 = self.lanes.iter().map(|lane| lane.records).sum();
        if self.options.acks == Acks::None {
            return format!("stopped with {} sent without acknowledgement", counted(written, "line"));
        }
        let next = self.lanes.iter().filter_map(|lane| lane.first_open_line).min().unwrap_or(self.lines + 1);
        let mut text = format!("stopped with {} written; continue at line {next}", counted(written, "line"));
        // Partitions are sent separately, so lines after the first unwritten one can already be stored.
        if written >= next {
            text += &format!(", which repeats {} of other partitions", counted(written + 1 - next, "line"));
        }
        let is_unknown = |error: &ClientError| error.may_pass() && error.code() != Some(KafkaCode::KAFKA_STORAGE_ERROR);
        if error.downcast_ref().is_some_and(is_unknown) {
            text += " (the last batch was not acknowledged, but may have been written)";
        }
        text
    }

    /// Returns the total number of records written, and a summary for each partition written to.
    pub fn finish(self) -> (u64, Vec<PartitionEnd>) {
        let written = self.lanes.into_iter().filter(|lane| lane.records > 0).map(|lane| PartitionEnd {
            partition: lane.partition.0,
            records: lane.records,
            last_offset: lane.last_offset,
        });
        let written: Vec<_> = written.collect();
        (written.iter().map(|end| end.records).sum(), written)
    }
}

fn now() -> TimestampMs {
    TimestampMs(chrono::DateTime::<chrono::Utc>::from(std::time::SystemTime::now()).timestamp_millis())
}
