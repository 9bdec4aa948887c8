//! The request and the answer with which a member reads a partition from the replica of a data shard
//! (`docs/formats/replica-reads.md`).
//!
//! Only three members store such a partition, but queries and views run on all. The request also says how far the
//! reader's main shard has come, so that the replica can tell whether it is behind.
//!
//! A *data shard* is a Raft group that stores the records of some partitions. The *main shard*, which every member has,
//! assigns their offsets. A request asks for batches, for the first record at a time, for the latest timestamp, for
//! *summaries* (batches without their records), or for the *layout* (how the records are stored).

use std::ops::Range;

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Reader};
use daybook_types::{DecisionNumber, Offset, PartitionId, TimestampMs};

use crate::{BatchRange, BatchSummary, PartitionLayout};

const FORMAT_VERSION: u8 = 1;

/// A request to a replica, with what the main shard of the reader has applied.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct ReplicaRead {
    pub(crate) partition: PartitionId,
    /// How many *decisions*, such as appends and trims, the main shard has made for the data shard to repeat.
    pub(crate) decided: DecisionNumber,
    /// The start and the end of the partition.
    pub(crate) held: Range<Offset>,
    pub(crate) kind: ReadKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub(crate) enum ReadKind {
    #[codec(tag = 0)]
    Batches { offsets: Range<Offset>, bytes_max: usize },
    #[codec(tag = 1)]
    AtTime(TimestampMs),
    #[codec(tag = 2)]
    MaxTime,
    #[codec(tag = 3)]
    Summaries(Offset),
    #[codec(tag = 4)]
    Layout,
}

/// The answer to a [`ReplicaRead`], or the reason why the replica cannot read its storage.
#[derive(Debug, PartialEq, Eq)]
pub struct ReplicaAnswer(pub(crate) Result<ReadValue, String>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadValue {
    Unavailable,
    /// The partition was deleted, or the offset was trimmed.
    Removed,
    Batches(BatchRange),
    Time(Option<(Offset, TimestampMs)>),
    Summaries(Vec<BatchSummary>),
    Layout(PartitionLayout),
}

impl ReadKind {
    /// Whether the reader prefers no answer to waiting.
    pub fn is_statistic(&self) -> bool {
        matches!(self, Self::Summaries(_) | Self::Layout)
    }
}

impl ReplicaAnswer {
    /// Makes the reader ask another replica.
    pub fn unavailable() -> Self {
        Self(Ok(ReadValue::Unavailable))
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| match &self.0 {
            Err(cause) => {
                out.u8(0);
                out.text(cause);
            }
            Ok(ReadValue::Unavailable) => out.u8(1),
            Ok(ReadValue::Removed) => out.u8(2),
            Ok(ReadValue::Batches(range)) => {
                out.u8(3);
                out.put(range);
            }
            Ok(ReadValue::Time(None)) => out.u8(4),
            Ok(ReadValue::Time(Some(found))) => {
                out.u8(5);
                out.put(found);
            }
            Ok(ReadValue::Summaries(batches)) => {
                out.u8(6);
                batches.iter().for_each(|batch| out.put(batch));
            }
            Ok(ReadValue::Layout(layout)) => {
                out.u8(7);
                out.put(layout);
            }
        })
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
            let value = match from.u8()? {
                0 => return Ok(Self(Err(from.text()?))),
                1 => ReadValue::Unavailable,
                2 => ReadValue::Removed,
                3 => ReadValue::Batches(from.get()?),
                4 => ReadValue::Time(None),
                5 => ReadValue::Time(Some(from.get()?)),
                6 => ReadValue::Summaries(from.list_to_end(Reader::get)?),
                7 => ReadValue::Layout(from.get()?),
                tag => return Err(DecodeError::UnknownTag { tag }),
            };
            Ok(Self(Ok(value)))
        })
    }
}
