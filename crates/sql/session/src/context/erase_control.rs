//! The interface through which the statement `ERASE` asks the node to erase records.
//!
//! An erasure removes records, usually those of one person, from all copies. The session only finds the keys or offsets
//! of the rows that match the condition. The node carries out the erasure, and implements [`EraseControl`] for that.

use async_trait::async_trait;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::{Lsn, TopicId};
use daybook_view::erasure::SelectedRecords;
use serde::{Deserialize, Serialize};

/// Checks and begins erasures.
#[async_trait]
pub trait EraseControl: Send + Sync {
    /// Returns when the erasure is in the log. The caller has checked the rights.
    async fn erase(&self, records: RecordsToErase) -> Result<ErasedRecords, SqlError>;
}

/// The records of one topic, and the options of the statement. It has nothing of the condition.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordsToErase {
    pub user: String,
    pub topic: String,
    pub topic_id: TopicId,
    pub found: SelectedRecords,
    /// The views that are built again although a part of their input is gone.
    pub rebuild: Vec<String>,
    /// The views that keep the erased data.
    pub keep: Vec<String>,
    /// Whether the earlier backups in object storage are deleted as soon as possible.
    pub now: bool,
    /// Whether the user states that the database from which a source copies the rows no longer has them.
    pub assume_deleted: bool,
    pub dry_run: bool,
}

/// What an erasure does.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErasedRecords {
    /// Names the erasure. `None` after a dry run.
    pub lsn: Option<Lsn>,
    /// The number of records in each topic, beginning with that of the table.
    pub records: Vec<(String, u64)>,
    /// Each is `place: effect`, or a remark about the topic of the table.
    pub effects: Vec<String>,
}

impl ErasedRecords {
    /// The error of the statement for a `cause` that is worded for `daybook erase`.
    pub fn refusal(cause: &str) -> SqlError {
        let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, cause);
        if cause.contains("--rebuild") {
            error.with_hint("in ERASE, write WITH (rebuild = 'view') or WITH (keep = 'view')")
        } else if cause.contains("--assume-deleted") {
            error.with_hint("in ERASE, write WITH (assume_deleted)")
        } else if cause.contains("erase fields") {
            error.with_hint("use daybook erase with --key or --fields, or a table that has the key of the records")
        } else {
            error
        }
    }
}
