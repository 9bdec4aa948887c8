//! The errors of the WAL, with one type each for changing, opening and reading it.
//!
//! They distinguish a disk that fails or is full from `Damage`, which means that stored bytes are wrong. A damage
//! report names the file, the byte and the LSN, so that an operator can see what is lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use daybook_types::{FaultKind, Lsn};
use daybook_world::DiskError;
use thiserror::Error;

/// Why a change to the log was not made durable. After a failed write or sync, all waiting and later changes get the
/// same error until the log is reopened.
#[derive(Clone, Debug, Error)]
#[error(transparent)]
pub struct Failure(Arc<FailureCause>);

/// What stopped the change.
#[derive(Debug, Error)]
pub enum FailureCause {
    /// A write, an fdatasync or a change of a name failed; the error has verb and path.
    #[error("the log no longer accepts writes: {0}")]
    Disk(#[from] DiskError),
    /// An entry needed by this call is damaged. The log remains usable.
    #[error(transparent)]
    Damage(#[from] Damage),
    /// It was closed.
    #[error("the log is closed")]
    Closed,
}

impl Failure {
    pub fn kind(&self) -> FaultKind {
        match *self.0 {
            FailureCause::Disk(_) => FaultKind::RetryLater,
            FailureCause::Damage(_) => FaultKind::Corrupt,
            FailureCause::Closed => FaultKind::Closed,
        }
    }

    /// Whether freeing disk space and restarting fixes the failure.
    pub fn is_disk_full(&self) -> bool {
        matches!(&*self.0, FailureCause::Disk(error) if error.is_full())
    }

    pub fn cause(&self) -> &FailureCause {
        &self.0
    }
}

impl<E: Into<FailureCause>> From<E> for Failure {
    fn from(cause: E) -> Self {
        Self(Arc::new(cause.into()))
    }
}

/// Stored bytes that differ from those written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{} is damaged at byte {byte}{}: {reason}", file.display(), lsn.map(|lsn| format!(" (LSN {lsn})")).unwrap_or_default())]
pub struct Damage {
    pub file: PathBuf,
    /// Position of the first invalid data.
    pub byte: u64,
    /// LSN of the first unreadable entry, if known.
    pub lsn: Option<Lsn>,
    pub reason: DamageReason,
}

/// How the damage was detected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DamageReason {
    #[error("no segment header")]
    SegmentHeader,
    #[error("the file ends there, but should have {expected_bytes} bytes")]
    CutShort { expected_bytes: u64 },
    #[error(
        "a record that was durable is missing or damaged, according to {} at byte {proof_byte}",
        proof_file.display()
    )]
    RecordLost { proof_file: PathBuf, proof_byte: u64 },
    #[error("the checksum does not match")]
    Checksum,
    #[error("a complete record is not valid at this position")]
    WrongPosition,
    #[error("too many possible records follow a damaged record to decide whether a durable one is lost")]
    Undecidable,
    #[error("another segment has the same records")]
    SegmentTwice,
    #[error("there is a hard state but no segment")]
    SegmentsGone,
}

/// Why a log can't be opened or scanned. Nothing on disk was changed.
#[derive(Debug, Error)]
pub enum OpenError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Damage(#[from] Damage),
    #[error("{} has format version {version}, this program supports {known}; use a newer version of daybook", file.display())]
    Version { file: PathBuf, version: u32, known: u32 },
}

impl OpenError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Disk(_) => FaultKind::RetryLater,
            Self::Damage(_) => FaultKind::Corrupt,
            Self::Version { .. } => FaultKind::Reject,
        }
    }
}

/// Why entries can't be read.
#[derive(Debug, Error)]
pub enum ReadError {
    #[error("LSN {from} is no longer available; the log begins after {purged}")]
    Purged { from: Lsn, purged: Lsn },
    #[error(transparent)]
    Damage(#[from] Damage),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl ReadError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Purged { .. } => FaultKind::Reject,
            Self::Damage(_) => FaultKind::Corrupt,
            Self::Disk(_) => FaultKind::RetryLater,
        }
    }
}

impl Damage {
    pub(crate) fn new(file: &Path, byte: u64, lsn: Option<Lsn>, reason: DamageReason) -> Self {
        Self { file: file.to_owned(), byte, lsn, reason }
    }
}
