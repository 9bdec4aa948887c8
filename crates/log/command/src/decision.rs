//! What the main shard tells a data shard to do.
//!
//! A data shard stores the records of some partitions, but decides nothing. It keeps a new batch *staged*, without
//! offsets. The main shard makes each change to its own copy of the partition, which has no records, and queues a
//! *decision* such as "append the oldest staged batch at offset 100". The data shard then *places* the decisions: it
//! carries them out in order. `spread.rs` has the commands for these steps.
//!
//! The tags are part of the disk format: never change or reuse one.
//!
//! The *main shard* is the replicated log that all members have, and a *data shard* is a further Raft group on some of
//! them. An operator can *abandon* a data shard that is lost, whose partitions then continue elsewhere without their
//! records.

use daybook_types::codec::Codec;
use daybook_types::{
    BatchNumber, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};

use crate::append::SizedBatch;
use crate::declare::EstimatedSize;
use crate::{AppendBatch, CompactedTo, CreateTopic, MemberId};

/// A change that the main shard has already made to its own copy of the partitions. A data shard cannot refuse it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub enum Decision {
    /// Appends the oldest staged batch.
    #[codec(tag = 0)]
    Append(Stamp),
    /// Drops the oldest staged batch, which was refused or repeated.
    #[codec(tag = 1)]
    Discard,
    /// Appends a batch that was proposed to the main shard.
    #[codec(tag = 2)]
    Inline {
        #[codec(with = SizedBatch)]
        append: AppendBatch,
        stamp: Stamp,
    },
    /// Ends a transaction in one partition.
    #[codec(tag = 3)]
    Marker { partition: PartitionId, producer: ProducerId, epoch: ProducerEpoch, commits: bool, stamp: Stamp },
    /// Creates or updates a topic, without opening a partition.
    #[codec(tag = 4)]
    Topic(CreateTopic),
    /// Replaces the broker configs that are defaults for topics.
    #[codec(tag = 5)]
    Defaults(Vec<(String, String)>),
    /// Creates an empty partition that begins at `from`.
    #[codec(tag = 6)]
    Open { partition: PartitionId, from: Offset },
    /// Advances the start of a partition.
    #[codec(tag = 7)]
    Trim { partition: PartitionId, to: Offset },
    /// `grace_ms` is the topic's `delete.retention.ms`.
    #[codec(tag = 8)]
    Compact { compacted: CompactedTo, time: TimestampMs, grace_ms: i64 },
    /// Deletes a topic with its partitions.
    #[codec(tag = 9)]
    Delete(TopicId),
    /// Extends a partition to `stamp.offset` with batches without records, because these offsets were abandoned.
    #[codec(tag = 10)]
    Fill { partition: PartitionId, stamp: Stamp },
    /// The shard continues from `replica` alone, which carries this out while it is closed. It is never placed by an entry.
    /// `ordered` and `term` are the values that the main shard had before.
    #[codec(tag = 11)]
    Recover { replica: MemberId, ordered: BatchNumber, term: Term },
}

/// The values that the main shard has assigned to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct Stamp {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    /// The time of the entry in the main shard.
    pub time: TimestampMs,
    /// Whether `time` replaces the timestamps of the records.
    pub log_append_time: bool,
}

impl Decision {
    /// The approximate size in memory. The size in an entry is not larger.
    pub fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 80;
        let variable = match self {
            Self::Inline { append, .. } => append.bytes(),
            Self::Topic(topic) => topic.bytes() + 8 * topic.configs.len(),
            Self::Defaults(configs) => configs.iter().map(|(name, value)| name.len() + value.len() + 8).sum(),
            _ => 0,
        };
        FIXED_BYTES + variable
    }
}
