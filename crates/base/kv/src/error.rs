//! The errors of the *index store*, the key-value store in which checkpoints save all state other than records.
//!
//! Callers react differently to a full disk, to damaged files and to other failures. For example, a member replaces a
//! damaged store by a snapshot. The methods here derive that from the errors of the engine.

use std::error::Error as _;
use std::io;
use std::path::PathBuf;

use daybook_types::FaultKind;
use thiserror::Error;

use crate::Space;

#[derive(Debug, Error)]
pub enum KvError {
    #[error("another process has the index store in {} open", dir.display())]
    Locked { dir: PathBuf },
    #[error("the index store in {} has a format version that this program does not support", dir.display())]
    Version { dir: PathBuf },
    #[error("can't open the index store in {}: {source}", dir.display())]
    Open { dir: PathBuf, source: fjall::Error },
    /// The engine panicked while reading its files.
    #[error("the index store in {} is damaged; the storage engine gave no details", dir.display())]
    Unreadable { dir: PathBuf },
    #[error("can't read the index store, space {space}: {source}")]
    Read { space: Space, source: fjall::Error },
    #[error("the index store has a malformed entry in space {space}: {cause}")]
    Malformed { space: Space, cause: String },
    /// Earlier commits are intact. Whether this batch was stored is known only after reopening the store.
    #[error("can't commit to the index store: {source}")]
    Commit { source: fjall::Error },
    #[error("can't rewrite the index store: {source}")]
    Rewrite { source: fjall::Error },
}

impl KvError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Locked { .. } | Self::Version { .. } => FaultKind::Reject,
            Self::Unreadable { .. } | Self::Malformed { .. } => FaultKind::Corrupt,
            Self::Open { source, .. } | Self::Read { source, .. } | Self::Rewrite { source } => match is_damage(source)
            {
                true => FaultKind::Corrupt,
                false => FaultKind::RetryLater,
            },
            // After a failed write or fsync the engine refuses further writes.
            Self::Commit { .. } => FaultKind::Closed,
        }
    }

    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        let source = match self {
            Self::Open { source, .. }
            | Self::Read { source, .. }
            | Self::Commit { source }
            | Self::Rewrite { source } => source,
            _ => return false,
        };
        io_cause(source)
            .is_some_and(|cause| matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }
}

/// Whether an error of a read or of opening is caused by the content of the files.
pub(crate) fn is_damage(error: &fjall::Error) -> bool {
    // The engine seeks to positions that it has read, so a short file causes an invalid argument.
    io_cause(error).is_none_or(|cause| daybook_world::is_damage(cause) || cause.kind() == io::ErrorKind::InvalidInput)
}

/// The I/O error that caused an engine error, if any.
fn io_cause(error: &fjall::Error) -> Option<&io::Error> {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref() {
            return Some(io);
        }
        cause = error.source();
    }
    None
}
