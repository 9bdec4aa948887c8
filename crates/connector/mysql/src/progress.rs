//! What a source needs to continue. It is stored as JSON with every step, and changes only between transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, Lineage, TableName};
use daybook_database::{Comparisons, TableState, TrackedTables, read_progress};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::failover_check::History;
use crate::gtid::GtidSet;

type Tables = TrackedTables<TableName, TableProgress>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub captured: GtidSet,
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// The position before the oldest XA transaction that is prepared and has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reread_after: Option<GtidSet>,
    #[serde(serialize_with = "write_tables", deserialize_with = "read_tables")]
    pub tables: Tables,
    /// The tables whose `copy` is a second copy.
    #[serde(default, skip_serializing_if = "Comparisons::is_empty")]
    pub comparisons: Comparisons<TableName>,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub lineage: Lineage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableProgress {
    /// The fingerprint of the key that the records have.
    #[serde(rename = "k")]
    pub key: u32,
    /// The fingerprint of the options that determine the records.
    #[serde(rename = "o")]
    pub options: u32,
    /// How many copies the user has requested.
    #[serde(rename = "a")]
    pub asked: usize,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<PendingCopy>,
    /// The fingerprint of the foreign keys that can change its rows.
    #[serde(rename = "f", default, skip_serializing_if = "is_zero")]
    pub cascades: u32,
    /// Whether its changes are omitted and its rows are not read.
    #[serde(rename = "stopped", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    /// Whether it had all rows before it stopped, so that its next copy is a comparison.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_complete: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingCopy {
    /// The copy will begin by invalidating all earlier records. Until then, a first copy omits changes.
    pub replaces: bool,
    /// The key of the last copied row, as SQL literals.
    pub after: Vec<String>,
    pub rows: u64,
}

impl Progress {
    pub fn read(stored: &[u8]) -> Result<Self, CaptureError> {
        read_progress(stored, |progress: &mut Self| &mut progress.tables).map(Self::restarted)
    }

    /// Copies the table beside its topic, and publishes the difference. A first copy that has not ended starts again
    /// instead. The caller decides whether `snapshot = 'never'` forbids it, and then announces the tables.
    pub fn compare(&mut self, name: &TableName, reason: ComparisonReason) {
        // A stopped table is compared when it continues.
        let Some(table) = self.tables.get_mut(name).filter(|table| !table.is_stopped) else { return };
        if table.copy.is_none() || self.comparisons.reason(name).is_some() {
            self.comparisons.add(name.clone(), reason);
        }
        table.restart_copy(true);
    }

    /// Encodes the progress that is stored with a step. See [`TrackedTables::write_for_step`].
    pub fn write(&self, may_append: bool) -> Bytes {
        self.tables.write_for_step(self, may_append)
    }

    /// The rows of a second copy are lost in a restart, and so are the callers that wait for reports.
    fn restarted(mut self) -> Self {
        for (name, _) in self.comparisons.iter() {
            self.tables.get_mut(name).into_iter().for_each(|table| table.restart_copy(true));
        }
        for name in self.comparisons.take_reports() {
            self.tables.get_mut(&name).into_iter().for_each(|table| table.copy = None);
        }
        self
    }
}

impl TableProgress {
    pub fn is_complete(&self) -> bool {
        self.copy.is_none() && !self.is_stopped
    }

    /// Whether it has rows to copy, and may be read.
    pub fn has_work(&self) -> bool {
        self.copy.is_some() && !self.is_stopped
    }

    pub fn awaits_replacement(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.replaces)
    }

    pub fn restart_copy(&mut self, replaces: bool) {
        self.copy = Some(PendingCopy { replaces: replaces || self.awaits_replacement(), ..PendingCopy::default() });
    }
}

impl TableState for TableProgress {
    fn has_all_rows(&self) -> bool {
        self.is_complete()
    }

    fn is_busy(&self) -> bool {
        self.has_work()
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
