//! The *progress* of a MySQL source: everything that it needs to continue after a restart.
//!
//! It has the ids of the captured transactions, and for each table its columns and how far its copy has come. It is
//! stored as JSON, atomically with the records, and changes only between transactions.
//!
//! A table has a `Phase`: its rows are being copied to its topic, the source only follows its changes, it is being
//! compared, or it is stopped. A *comparison* is a second copy, of which only the differences to the topic are
//! published. A copy reads *chunks* of rows in key order. A *step* is one atomic write of records and progress to the
//! log.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, Lineage, TableName};
use daybook_database::{CopyPosition, Phase, TableEvent, TableState, TrackedTables, read_progress};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::failover_check::History;
use crate::gtid::GtidSet;
use crate::numbered_columns::NumberedColumns;

type Tables = TrackedTables<TableName, TableProgress>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MySqlProgress {
    pub captured: GtidSet,
    /// Fingerprints of captured transactions, by which the source notices that the server was restored or has failed
    /// over.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// The position before the oldest XA transaction that is prepared and has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reread_after: Option<GtidSet>,
    #[serde(serialize_with = "write_tables", deserialize_with = "read_tables")]
    pub tables: Tables,
    /// To which tables and columns each option of the source applies after renames. [`Lineage::write_with`] stores it.
    #[serde(default, skip_serializing)]
    pub lineage: Lineage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableProgress {
    #[serde(rename = "n")]
    pub columns: NumberedColumns,
    /// The fingerprint of the options that determine the records.
    #[serde(rename = "o")]
    pub options: u32,
    /// How many copies the user has requested.
    #[serde(rename = "a")]
    pub asked: usize,
    #[serde(rename = "c", default, skip_serializing_if = "Phase::is_following")]
    pub phase: Phase<PendingCopy>,
    /// The fingerprint of the foreign keys that can change its rows.
    #[serde(rename = "f", default, skip_serializing_if = "is_zero")]
    pub cascades: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingCopy {
    /// A copy begins by invalidating all earlier records. Until then, a first copy omits changes.
    pub has_begun: bool,
    /// The key of the last copied row, as SQL literals.
    pub after: Vec<String>,
    pub rows: u64,
    /// Whether the last chunk was read. It is not stored: a first copy ends with that chunk, and a restart begins a
    /// second copy again anyway.
    #[serde(skip)]
    pub is_read: bool,
}

impl MySqlProgress {
    pub fn read(stored: &[u8]) -> Result<Self, CaptureError> {
        let progress = read_progress(stored, |progress: &mut Self| &mut progress.tables)?;
        Ok(Self { lineage: Lineage::of_progress(stored), ..progress })
    }

    /// Copies the table beside its topic, and publishes the difference. A first copy that has not ended starts again
    /// instead. The caller decides whether `snapshot = 'never'` forbids it, and then announces the tables.
    pub fn compare(&mut self, name: &TableName, reason: ComparisonReason) {
        self.tables.apply(name, TableEvent::Outdated(reason));
    }

    /// Copies the *outbox*, the table whose rows become events, from its beginning. Its earlier events stay valid.
    pub fn copy_outbox(&mut self, name: &TableName) {
        self.tables.apply(name, TableEvent::NoRecords);
        self.tables.move_copy(name, |copy| copy.has_begun = true);
    }

    pub fn write(&self) -> Bytes {
        self.lineage.write_with(self).into()
    }

    /// Encodes the progress that is stored with a step. See [`TrackedTables::write_for_step`].
    pub fn write_for_step(&self) -> Bytes {
        self.tables.write_for_step(self, &self.lineage)
    }
}

impl TableProgress {
    /// Whether it will get a copy that has not begun.
    pub fn awaits_replacement(&self) -> bool {
        self.phase.is_stopped() || self.phase.copy().is_some_and(|copy| !copy.has_begun)
    }
}

impl TableState for TableProgress {
    type Position = PendingCopy;

    fn phase(&self) -> &Phase<PendingCopy> {
        &self.phase
    }

    fn phase_mut(&mut self) -> &mut Phase<PendingCopy> {
        &mut self.phase
    }
}

impl CopyPosition for PendingCopy {
    fn rows(&self) -> u64 {
        self.rows
    }

    fn is_read(&self) -> bool {
        self.is_read
    }

    /// A chunk is read only when the binlog has reached its snapshot.
    fn is_settled(&self) -> bool {
        self.is_read
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn write_tables<S: Serializer>(tables: &Tables, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(tables.written().into_iter().map(|(name, progress)| (&name.schema, &name.table, progress)))
}

fn read_tables<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tables, D::Error> {
    Ok(Vec::deserialize(deserializer)?
        .into_iter()
        .map(|(schema, table, progress)| (TableName { schema, table }, progress))
        .collect::<BTreeMap<_, _>>()
        .into())
}
