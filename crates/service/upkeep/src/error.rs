//! The errors that interrupt retention or compaction.
//!
//! None of them loses data, because that work can stop at any point and is repeated later. Some are not failures at
//! all, such as a stop of the node or the loss of the leadership, which `is_end` recognizes.

use daybook_command::ProposeError;
use daybook_handle::ReadError;
use daybook_record::BatchError;
use daybook_types::{Offset, PartitionId};
use daybook_world::DiskError;
use thiserror::Error;

use crate::rewrite::{Stopped, TakeoverError};

#[derive(Debug, Error)]
pub enum CleanerError {
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Query(#[from] daybook_handle::QueryError),
    #[error("the keys of a table can't be decoded: {cause}")]
    Keys { cause: String },
    #[error(transparent)]
    Segment(#[from] daybook_segment::ReadError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("a batch can't be read: {0}")]
    Batch(#[from] BatchError),
    #[error(
        "the batch at offset {offset} of partition {partition} has more keys than the key map can hold; raise cleaner.key_map_bytes_max"
    )]
    MapTooSmall { partition: PartitionId, offset: Offset },
    #[error("segments of partition {partition} are being rewritten by another task")]
    Busy { partition: PartitionId },
    #[error("rewriting a segment needs {need} bytes, but only {free} are free; free disk space first")]
    NoRoom { need: u64, free: u64 },
}

impl CleanerError {
    /// Whether this is a normal end and not a failure: a stop was requested, or the shard has closed.
    pub fn is_end(&self) -> bool {
        matches!(
            self,
            Self::Stopped(_)
                | Self::Propose(ProposeError::Closed | ProposeError::NotLeader)
                | Self::Takeover(
                    TakeoverError::Stopped(_) | TakeoverError::Propose(ProposeError::Closed | ProposeError::NotLeader)
                )
        )
    }
}
