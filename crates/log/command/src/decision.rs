//! What the main shard tells a data shard to do. The tags are part of the disk format: never change or reuse one.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{
    BatchNumber, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};

use crate::declare::Body;
use crate::{AppendBatch, CompactedTo, CreateTopic, MemberId};

/// A change that the main shard has already made to its own copy of the partitions. A data shard cannot refuse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Appends the oldest staged batch.
    Append(Stamp),
    /// Drops the oldest staged batch, which was refused or repeated.
    Discard,
    /// Appends a batch that was proposed to the main shard.
    Inline { append: AppendBatch, stamp: Stamp },
    /// Ends a transaction in one partition.
    Marker { partition: PartitionId, producer: ProducerId, epoch: ProducerEpoch, commits: bool, stamp: Stamp },
    /// Creates or updates a topic, without opening a partition.
    Topic(CreateTopic),
    /// Replaces the broker configs that are defaults for topics.
    Defaults(Vec<(String, String)>),
    /// Creates an empty partition that begins at `from`.
    Open { partition: PartitionId, from: Offset },
    /// Advances the start of a partition.
    Trim { partition: PartitionId, to: Offset },
    /// `grace_ms` is the topic's `delete.retention.ms`.
    Compact { compacted: CompactedTo, time: TimestampMs, grace_ms: i64 },
    /// Deletes a topic with its partitions.
    Delete(TopicId),
    /// Extends a partition to `stamp.offset` with batches without records, because these offsets were abandoned.
    Fill { partition: PartitionId, stamp: Stamp },
    /// The shard continues from `replica` alone, which carries this out while it is closed. It is never placed by an entry.
    /// `ordered` and `term` are the values that the main shard had before.
    Recover { replica: MemberId, ordered: BatchNumber, term: Term },
}

/// The values that the main shard has assigned to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Writes the layout that commands and checkpoints share.
    pub fn write(&self, out: &mut Writer) {
        match self {
            Self::Append(stamp) => {
                out.u8(0);
                stamp.write(out);
            }
            Self::Discard => out.u8(1),
            Self::Inline { append, stamp } => {
                out.u8(2);
                out.partition(append.partition);
                out.sized(|out| out.rest(append.batch.clone()));
                stamp.write(out);
            }
            Self::Marker { partition, producer, epoch, commits, stamp } => {
                out.u8(3);
                out.partition(*partition);
                out.i64(producer.0);
                out.i16(epoch.0);
                out.bool(*commits);
                stamp.write(out);
            }
            Self::Topic(topic) => {
                out.u8(4);
                topic.write(out);
            }
            Self::Defaults(configs) => {
                out.u8(5);
                out.count(configs.len());
                configs.iter().flat_map(|(name, value)| [name, value]).for_each(|text| out.text(text));
            }
            Self::Open { partition, from } => {
                out.u8(6);
                out.partition(*partition);
                out.i64(from.0);
            }
            Self::Trim { partition, to } => {
                out.u8(7);
                out.partition(*partition);
                out.i64(to.0);
            }
            Self::Compact { compacted, time, grace_ms } => {
                out.u8(8);
                compacted.write(out);
                out.i64(time.0);
                out.i64(*grace_ms);
            }
            Self::Delete(topic) => {
                out.u8(9);
                out.topic(*topic);
            }
            Self::Fill { partition, stamp } => {
                out.u8(10);
                out.partition(*partition);
                stamp.write(out);
            }
            Self::Recover { replica, ordered, term } => {
                out.u8(11);
                replica.write(out);
                out.u64(ordered.0);
                out.u64(term.0);
            }
        }
    }

    pub fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            0 => Self::Append(Stamp::read(from)?),
            1 => Self::Discard,
            2 => Self::Inline {
                append: AppendBatch { partition: from.partition()?, batch: from.slice()? },
                stamp: Stamp::read(from)?,
            },
            3 => Self::Marker {
                partition: from.partition()?,
                producer: ProducerId(from.i64()?),
                epoch: ProducerEpoch(from.i16()?),
                commits: from.bool()?,
                stamp: Stamp::read(from)?,
            },
            4 => Self::Topic(CreateTopic::read(from)?),
            5 => Self::Defaults(from.list(|from| Ok((from.text()?, from.text()?)))?),
            6 => Self::Open { partition: from.partition()?, from: Offset(from.i64()?) },
            7 => Self::Trim { partition: from.partition()?, to: Offset(from.i64()?) },
            8 => Self::Compact {
                compacted: CompactedTo::read(from)?,
                time: TimestampMs(from.i64()?),
                grace_ms: from.i64()?,
            },
            9 => Self::Delete(from.topic()?),
            10 => Self::Fill { partition: from.partition()?, stamp: Stamp::read(from)? },
            11 => Self::Recover {
                replica: MemberId::read(from)?,
                ordered: BatchNumber(from.u64()?),
                term: Term(from.u64()?),
            },
            tag => return Err(DecodeError::UnknownTag { tag }),
        })
    }
}

impl Stamp {
    fn write(&self, out: &mut Writer) {
        out.i64(self.offset.0);
        out.i32(self.epoch.0);
        out.i64(self.time.0);
        out.bool(self.log_append_time);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            offset: Offset(from.i64()?),
            epoch: LeaderEpoch(from.i32()?),
            time: TimestampMs(from.i64()?),
            log_append_time: from.bool()?,
        })
    }
}
