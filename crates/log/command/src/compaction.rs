//! The commands of log compaction, which keeps only the latest record of each key.
//!
//! Rewriting files takes too long for apply. So the leader proposes only an offset, with `CompactedTo`. From that entry
//! on, readers must expect that superseded records below the offset are gone, and each member removes them from its own
//! files in the background.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::ops::Range;

use daybook_types::codec::Codec;
use daybook_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// Below `to`, only the latest record of each key is guaranteed to remain. Each member removes the earlier records from
/// its files at its own pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct CompactedTo {
    pub partition: PartitionId,
    pub to: Offset,
    /// The offset up to which the files are already compacted. No aborted records remain below it.
    pub done_to: Offset,
}

/// A topic with several partitions remembers the LSN of each append, so that tables can order the records of different
/// partitions. This command forgets the LSNs of appends whose records compaction has all removed.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ForgetAppends {
    pub partition: PartitionId,
    /// Each range covers whole appends.
    pub offsets: Vec<Range<Offset>>,
}

/// How far a partition is to be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct CompactionBounds {
    /// Below this offset, only the latest record of each key must be kept.
    pub to: Offset,
    /// Below this offset, tombstones and transaction markers may also be removed: their grace period has expired.
    pub tombstones_below: Offset,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionRefusal {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("the topic of partition {partition} is not compacted")]
    Policy { partition: PartitionId },
    #[error("partition {partition} can be compacted up to offset {end}, not to {asked}")]
    OutOfRange { partition: PartitionId, asked: Offset, end: Offset },
}

impl EstimatedSize for CompactedTo {}

impl EstimatedSize for ForgetAppends {
    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.offsets[..])
    }
}
