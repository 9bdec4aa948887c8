//! The errors that callers of this crate get: when the views cannot start, when a table or view cannot be read at an
//! LSN, and when a subscription ends. The errors that a running view handles itself are in `run_error.rs`.

use std::io;
use std::path::PathBuf;

use daybook_types::Lsn;
use thiserror::Error;

/// Why views can't be started.
#[derive(Debug, Error)]
pub enum ViewsError {
    #[error("can't {verb} {}: {source}", path.display())]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("can't start a thread: {0}")]
    Thread(io::Error),
}

/// Why a view can't be read as of an LSN.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum SnapshotError {
    /// The view has not reached the LSN yet, but will.
    #[error("view \"{view}\" is at LSN {lsn}, not yet at {wanted} ({state})")]
    NotYet { view: String, wanted: Lsn, lsn: Lsn, state: String },
    #[error("view \"{view}\" keeps its changes back to LSN {oldest}, not to {wanted}")]
    TooOld { view: String, wanted: Lsn, oldest: Lsn },
    /// The view was behind and skipped the LSN by processing many entries in one step.
    #[error(
        "view \"{view}\" was behind and skipped from LSN {before} to {after} in one step; it can be read as of these \
         LSNs, but not as of {wanted}"
    )]
    Skipped { view: String, wanted: Lsn, before: Lsn, after: Lsn },
    /// It stopped; the reason says what to do.
    #[error("view \"{view}\" is stalled: {reason}")]
    Stalled { view: String, reason: String },
    /// Its query fails over a row at this LSN. The view continues to advance.
    #[error("view \"{view}\" has failing rows: {reason}")]
    Failing {
        view: String,
        reason: String,
        /// Whether the cause is in a table or view that it reads. Its own option `on_error` then has no effect.
        is_inherited: bool,
    },
    /// The reader needs a value of a table that does not fit its column. The reason quotes no value.
    #[error("{reason}")]
    Unfit { reason: String },
    #[error("view \"{view}\" was replaced at LSN {at}")]
    Replaced { view: String, at: Lsn },
    #[error("view \"{view}\" was dropped")]
    Dropped { view: String },
    #[error("can't read view \"{view}\": {cause}")]
    Unreadable { view: String, cause: String },
}

/// Why a subscription ends.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum SubscriptionError {
    #[error(
        "the subscription fell behind: it is at LSN {at}, and view \"{view}\" keeps its changes from LSN {resume} on; subscribe again \
         as of LSN {resume} or later, or from a snapshot"
    )]
    FellBehind { view: String, at: Lsn, resume: Lsn },
    #[error("an erasure has removed rows of \"{view}\", so the subscription cannot continue; subscribe again")]
    Erased { view: String },
    #[error(
        "the changes of table \"{table}\" at LSN {lsn} are too large for the subscription; subscribe again, and use \
         smaller transactions or raise sql.view_memory_bytes_max"
    )]
    TooLarge { table: String, lsn: Lsn },
    #[error("the subscription cannot continue: {reason}")]
    ColumnChanged { reason: String },
    #[error(transparent)]
    View(#[from] SnapshotError),
}
