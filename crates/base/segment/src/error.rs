//! The errors of reading segment files, and of opening them at a start.
//!
//! A damage error names the file, the byte and the first offset that cannot be read, so that a repair and an operator
//! know what is affected. `Removed` is not damage: the partition was removed, because its topic was deleted.

use std::path::PathBuf;

use daybook_record::BatchError;
use daybook_types::{FaultKind, Offset, TimestampMs};
use daybook_world::DiskError;
use thiserror::Error;

/// Why records can't be read.
#[derive(Debug, Error)]
pub enum ReadError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// `file` is damaged from byte `at`. `offset` is the first offset that cannot be read.
    #[error("{} is damaged at byte {at}, offset {offset}: {damage}", file.display())]
    Damaged { file: PathBuf, at: u64, offset: Offset, damage: Damage },
    #[error("the partition was removed")]
    Removed,
}

/// The kind of damage.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Damage {
    #[error("{0}")]
    Batch(BatchError),
    #[error("the file ends there, but {end} bytes were written")]
    Short { end: u64 },
    #[error("a batch of {batch_bytes} bytes extends past the written data")]
    Overlong { batch_bytes: usize },
    #[error("a batch has base offset {found} where {expected} was expected")]
    Order { found: Offset, expected: Offset },
    #[error("the last batch ends at offset {found}, the segment at {expected}")]
    End { found: Offset, expected: Offset },
    #[error("the largest timestamp is {found}, but {expected} was recorded")]
    Timestamp { found: TimestampMs, expected: TimestampMs },
    #[error("the index entry's checksum is wrong")]
    EntryCrc,
    #[error("the index entry is out of order")]
    EntryOrder,
    #[error("the index entry does not point to its batch")]
    EntryTarget,
    #[error("the index ends with an incomplete entry")]
    EntryPart,
}

impl ReadError {
    /// Whether stored bytes are wrong, missing or unreadable.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => daybook_world::is_damage(&error.source),
            Self::Damaged { .. } => true,
            Self::Removed => false,
        }
    }

    pub fn kind(&self) -> FaultKind {
        match self {
            // A damaged object in the bucket.
            Self::Disk(error) if error.source.kind() == std::io::ErrorKind::InvalidData => FaultKind::Corrupt,
            Self::Disk(_) => FaultKind::RetryLater,
            Self::Damaged { .. } => FaultKind::Corrupt,
            Self::Removed => FaultKind::Reject,
        }
    }
}

/// Why a partition's files cannot be restored to the state of a checkpoint.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{} is missing, but the checkpoint records {end} bytes for it", file.display())]
    Missing { file: PathBuf, end: u64 },
    #[error("{} ends at byte {bytes}, but the checkpoint records {end} bytes for it", file.display())]
    Short { file: PathBuf, bytes: u64, end: u64 },
}

impl RestoreError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Disk(_) => FaultKind::RetryLater,
            Self::Missing { .. } | Self::Short { .. } => FaultKind::Corrupt,
        }
    }
}
