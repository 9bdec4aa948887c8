//! The reasons for which a source compares a captured table with its database, and the result of such a comparison.
//!
//! Some changes are not in the log of the database, such as a dropped partition, or everything that happened while a
//! replication slot was lost. The source then reads the table a second time, compares it with its topic, and publishes
//! only the rows that differ. `VERIFY SOURCE` does the same, but can just count them. The comparison itself is in
//! `connector/database`.

use daybook_types::TableVersion;
use serde::{Deserialize, Serialize};

use crate::source::TableName;

/// Why the rows of a table are copied a second time. If several reasons apply, the later variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ComparisonReason {
    /// A user has asked for a report, so the differences are only counted. With every other reason, they are published.
    Report,
    Request,
    Columns,
    /// The source's options, or its publication, select other rows or values.
    Options,
    Partitions,
    /// It has another name or key, another table has taken its name, or it is captured again after an interruption.
    Replaced,
    /// Some changes were not available, or the table was stopped.
    MissedChanges,
    /// The database has lost transactions in a failover or a restore.
    OtherHistory,
}

impl ComparisonReason {
    /// Whether the stored rows are out of date. Changes are then held back until the difference is published, because
    /// applying them to these rows would give a state that the table never had.
    pub fn holds_changes(self) -> bool {
        self > Self::Request
    }

    /// A clause that can follow "because".
    pub fn text(self) -> &'static str {
        match self {
            Self::Report | Self::Request => "a user has requested it",
            Self::Columns => "its columns have changed",
            Self::Options => "the selection of its rows or columns has changed",
            Self::Partitions => "its partitions have changed",
            Self::Replaced => "other rows have replaced those in its topic",
            Self::MissedChanges => "the source has missed some of its changes",
            Self::OtherHistory => "the database has failed over or was restored",
        }
    }
}

/// How the topic of a table differed from the database, at one position of the database's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDifference {
    pub table: TableName,
    /// The columns that the table had in the database.
    pub version: TableVersion,
    /// The number of rows in the database.
    pub rows: u64,
    pub missing: u64,
    pub extra: u64,
    /// Without a key, a changed row counts as one missing and one extra row.
    pub different: u64,
    /// A few of each kind: the key as JSON, or the row if the table has no key.
    pub examples: Vec<(RowDifference, String)>,
    /// Why the topic does not show which rows its readers have. The counts then describe only the topic, and a repair
    /// writes all rows.
    pub uncertainty: Option<String>,
    pub is_published: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowDifference {
    /// Only the database has the row.
    Missing,
    /// Only the topic has the row.
    Extra,
    Different,
}

impl TableDifference {
    pub fn count(&self) -> u64 {
        self.missing + self.extra + self.different
    }
}
