//! A [`Sample`] is everything that one member has measured at one time: the load of its topics, the lag of their
//! readers, what is stuck, and which reader feeds which topic.
//!
//! The sampler creates one every few seconds. Metrics, system tables and the HTTP API all present it. Rates are per
//! second.
//!
//! A *reader* is anything that follows a log, such as a consumer group, a view or a sink. A [`Stuck`] item is a record
//! that a reader cannot get past (`PoisonRecord`), an open transaction, messages that were set aside as undeliverable
//! (`ParkedMessages`), a failing source whose replication slot keeps WAL in its database (`IdleSlot`), another failed
//! reader, or a table or a view that is far behind (`SlowReader`).

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Reader, ReaderKind};

/// How SQL reaches the sampler, which runs in another process. Both calls block, and the caller checks the rights.
pub trait Distances: Send + Sync {
    fn sample(&self) -> io::Result<Arc<Sample>>;

    fn frequent_keys(&self, topic: &str) -> io::Result<Vec<FrequentKey>>;
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub time_ms: i64,
    pub node: NodeLoad,
    /// By name.
    pub topics: Vec<TopicLoad>,
    /// Worst first.
    pub readers: Vec<Reader>,
    pub stuck: Vec<Stuck>,
    /// The flows of data other than those in [`Reader::topics`].
    pub flows: Vec<Flow>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeLoad {
    pub disk_size_bytes: Option<u64>,
    pub disk_available_bytes: Option<u64>,
    /// Old segments move from the disk to object storage.
    pub has_bucket: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicLoad {
    pub name: String,
    pub has_streams: bool,
    pub bytes: u64,
    pub write_rate: f64,
    pub write_bytes_rate: f64,
    /// By number.
    pub partitions: Vec<PartitionLoad>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PartitionLoad {
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
    pub bytes: u64,
    /// Records per second.
    pub write_rate: f64,
    /// Bytes per second.
    pub write_bytes_rate: f64,
    /// The time since the oldest retained record was written.
    pub oldest_seconds: Option<f64>,
}

/// A key among the recent records of a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FrequentKey {
    /// Its first 256 bytes, as text or as `\x` and hexadecimal digits.
    pub key: String,
    pub partition: i32,
    /// Its fraction of the sampled records of the topic.
    pub share: f64,
    /// Records per second.
    pub write_rate: f64,
}

/// Something that does not continue until an operator acts. No field quotes a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stuck {
    pub kind: StuckKind,
    /// `None` for a transaction.
    pub reader_kind: Option<ReaderKind>,
    pub name: String,
    pub subject: Subject,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    pub seconds: Option<f64>,
    pub problem: String,
    /// For a POSIX shell.
    pub command: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StuckKind {
    PoisonRecord,
    OpenTransaction,
    ParkedMessages,
    IdleSlot,
    FailedReader,
    SlowReader,
}

/// What a user must be allowed to describe in order to see an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    Group(String),
    Subscription { group: String, category: String, topic: String },
    Table { name: String, topic: String, has_row_security: bool },
    View { name: String, has_row_security: bool },
    Sink(String),
    Transaction(String),
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    pub from: FlowEnd,
    pub to: FlowEnd,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlowEnd {
    Topic(String),
    Reader(ReaderKind, String),
}

impl Sample {
    pub fn topic(&self, name: &str) -> Option<&TopicLoad> {
        self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok().map(|index| &self.topics[index])
    }

    /// The topics with the highest write rate first, and then the largest.
    pub fn busiest_topics(&self) -> Vec<&TopicLoad> {
        let mut topics = Vec::from_iter(&self.topics);
        topics.sort_by(|left, right| right.write_rate.total_cmp(&left.write_rate).then(right.bytes.cmp(&left.bytes)));
        topics
    }
}

impl TopicLoad {
    /// The write rate of the busiest partition, divided by the average. `None` without writes.
    pub fn skew(&self) -> Option<f64> {
        let busiest = self.partitions.iter().map(|partition| partition.write_rate).fold(0.0, f64::max);
        (self.write_rate > 0.0).then(|| busiest * self.partitions.len() as f64 / self.write_rate)
    }
}

impl StuckKind {
    pub const ALL: [Self; 6] = [
        Self::PoisonRecord,
        Self::OpenTransaction,
        Self::ParkedMessages,
        Self::IdleSlot,
        Self::FailedReader,
        Self::SlowReader,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::PoisonRecord => "poison_record",
            Self::OpenTransaction => "open_transaction",
            Self::ParkedMessages => "parked_messages",
            Self::IdleSlot => "idle_slot",
            Self::FailedReader => "failed_reader",
            Self::SlowReader => "slow_reader",
        }
    }
}
