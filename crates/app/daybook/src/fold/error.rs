//! Why a *fold* cannot be registered or read. A fold is a function of the embedding program that computes a stored
//! state for each key from the events of a category.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The *position* of an event is its number in the order of all events. A *scavenge* removes deleted
//! events from the disk.

use std::path::{Path, PathBuf};

use daybook_event_store::ReadError;
use daybook_types::{FaultKind, Position};
use thiserror::Error;

use super::{FOLDS_MAX, NAME_BYTES_MAX};

/// An error of a fold. If it has stopped the fold, every read returns it, and the name can be registered again.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum FoldError {
    #[error("{name:?} is not a valid name of a fold; use 1 to {NAME_BYTES_MAX} lower-case letters, digits, _ and -")]
    Name { name: String },
    #[error(
        "{category:?} is not a category with its own topic; use the part of the stream names before the first -, which \
         must be a valid topic name and must not begin with _"
    )]
    Category { category: String },
    #[error(
        "stream {stream} is stored in topic {topic}, but this fold reads only topic {category}; give its streams names \
         such as {category}-17"
    )]
    OtherStream { stream: String, topic: String, category: String },
    #[error("fold {name} is running; clone its handle, or use another name")]
    Running { name: String },
    #[error("{FOLDS_MAX} folds are running, which is the maximum; combine some of them")]
    TooMany,
    /// The code of the fold has returned an error, has panicked, or has returned a key that is too long.
    #[error("fold {name} has failed at the event at position {position}: {cause}; fix the fold and register it again")]
    Failed { name: String, position: Position, cause: String },
    /// A state cannot be encoded or decoded, or is too large.
    #[error("the state of key {key:?} in fold {name} {cause}")]
    State { name: String, key: String, cause: String },
    #[error(
        "fold {name} needs the event at position {position}, which retention or a scavenge has removed; register the \
         earlier version of the fold if its state still exists, or accept the loss with Fold::allow_missing_events"
    )]
    MissingEvent { name: String, position: Position },
    #[error("cannot read the events of a fold: {cause}; remove the cause and register the fold again")]
    Read { cause: String, kind: FaultKind },
    #[error("cannot use the state of a fold in {}: {cause}; check the disk and try again", path.display())]
    Storage { path: PathBuf, cause: String },
    #[error("the work of a fold was interrupted: {cause}")]
    Interrupted { cause: String },
    #[error("the fold has stopped because its Daybook was closed; open the directory and register the fold again")]
    Closed,
}

impl FoldError {
    /// What the caller should do next.
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Name { .. }
            | Self::Category { .. }
            | Self::OtherStream { .. }
            | Self::Running { .. }
            | Self::TooMany
            | Self::Failed { .. }
            | Self::State { .. }
            | Self::MissingEvent { .. } => FaultKind::Reject,
            Self::Read { kind, .. } => *kind,
            Self::Storage { .. } | Self::Interrupted { .. } => FaultKind::RetryLater,
            Self::Closed => FaultKind::Closed,
        }
    }

    pub(super) fn storage(path: &Path, cause: impl ToString) -> Self {
        Self::Storage { path: path.to_owned(), cause: cause.to_string() }
    }
}

impl From<ReadError> for FoldError {
    fn from(error: ReadError) -> Self {
        Self::Read { cause: error.to_string(), kind: error.kind() }
    }
}
