//! The state that a capture needs to resume. It is stored as JSON with every step, so all but `tables` must be small.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_connector_statements::source::{ComparisonReason, CopyingRows, DatabaseSource, Lineage, SourceTable};
use daybook_database::{Comparisons, TableState, TrackedTables, read_progress};
use serde::{Deserialize, Serialize};

use crate::source::CaptureError;
use crate::source::catalog::CatalogTable;
use crate::source::column_changes::Layout;
use crate::source::copy_with_changes::Copying;
use crate::source::failover_check::History;
use crate::source::numeric_and_array_types::Extent;
use crate::source::transaction_visibility::Snapshot;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The database cluster's identifier.
    pub system: String,
    /// Whether the slot was created. While this is false, an existing slot belongs to this source and has not been read
    /// yet.
    pub has_slot: bool,
    /// All transactions committed before this upstream WAL position are captured.
    pub lsn: u64,
    #[serde(default)]
    pub history: History,
    /// Keyed by oid, so that a table that is dropped and recreated counts as a new table.
    pub tables: TrackedTables<u32, TableProgress>,
    /// Partitions whose attachment is visible in this snapshot are already handled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Snapshot>,
    /// The tables whose `copying` is a second copy.
    #[serde(default, skip_serializing_if = "Comparisons::is_empty")]
    pub comparisons: Comparisons<u32>,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub lineage: Lineage,
    /// The oids of the tables that the user may not select as a whole. Some were dropped, which is why they are stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limited: Vec<u32>,
    /// Whether a copy still needs its key and its first transaction, which come with the next check of the catalog.
    #[serde(skip)]
    pub has_new_copies: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableProgress {
    /// The fingerprint of the last emitted name and columns; 0 if none was emitted.
    #[serde(rename = "c", default, skip_serializing_if = "is_zero")]
    pub described: u32,
    /// The oid of the table's publication entry, which changes if the table is removed and added again; 0 if not yet
    /// checked.
    #[serde(rename = "e", default, skip_serializing_if = "is_zero")]
    pub entry: u32,
    /// Only rows of which this is true are published.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// `None`: its rows are copied, or were not asked for.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<Copying>,
    /// How many times the user has requested a new copy.
    #[serde(rename = "a", default, skip_serializing_if = "is_zero")]
    pub asked: u32,
    /// The fingerprint of its topic and of its withheld columns.
    #[serde(rename = "h", default, skip_serializing_if = "is_zero")]
    pub treatment: u32,
    /// The definition of the table at the last check.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// The oids of partitions that have had changes, but did not exist at the last check.
    #[serde(rename = "p", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unchecked_partitions: BTreeSet<u32>,
    /// The fingerprint of its children at the last check; 0 if it had none.
    #[serde(rename = "i", default, skip_serializing_if = "is_zero")]
    pub children: u32,
    /// By column name; only those that differ from the default.
    #[serde(rename = "x", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extents: BTreeMap<String, Extent>,
    /// Whether its changes are omitted and its rows are not read.
    #[serde(rename = "stopped", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    /// Whether it had all rows before it stopped, so that its next copy is a comparison.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_complete: bool,
}

impl TableProgress {
    /// Whether no rows remain to be copied.
    pub fn is_complete(&self) -> bool {
        !self.is_stopped && self.copying.as_ref().is_none_or(Copying::is_read)
    }
}

impl TableState for TableProgress {
    fn has_all_rows(&self) -> bool {
        self.is_complete()
    }

    fn is_busy(&self) -> bool {
        !self.is_stopped && self.copying.is_some()
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Progress {
    /// Decodes stored progress. The input is empty before the first step.
    pub fn read(kept: &Bytes) -> Result<Self, CaptureError> {
        read_progress(kept, |progress: &mut Self| &mut progress.tables).map(Self::restarted)
    }

    /// Copies the table beside its topic, and publishes the difference. A first copy that has not ended starts again
    /// instead. The caller decides whether `snapshot = 'never'` forbids it.
    pub fn compare(&mut self, oid: u32, reason: ComparisonReason) {
        // A stopped table is compared when it continues.
        let Some(table) = self.tables.get_mut(&oid).filter(|table| !table.is_stopped) else { return };
        if table.is_complete() || self.comparisons.reason(&oid).is_some() {
            self.comparisons.add(oid, reason);
        }
        table.copying = Some(Copying::default());
        self.has_new_copies = true;
    }

    /// Whether the first copy of a table has ended, so that the table can be compared. Until then, the stream can have
    /// changes that the first copy includes, and a comparison would publish them again.
    pub fn is_past_first_copy(&self, oid: u32) -> bool {
        self.tables.get(&oid).is_some_and(|table| table.copying.is_none()) || self.comparisons.reason(&oid).is_some()
    }

    /// Whether the second copy of a table equals the table at `lsn`.
    pub fn is_copied(&self, oid: u32) -> bool {
        self.tables.get(&oid).and_then(|table| table.copying.as_ref()).is_some_and(Copying::is_settled)
    }

    /// The status of each of `tables` that the source has begun to capture.
    pub fn statuses(&self, source: &DatabaseSource, tables: &BTreeMap<u32, CatalogTable>) -> Vec<SourceTable> {
        let status = |table: &CatalogTable| {
            let known = self.tables.get(&table.oid)?;
            let is_shown = |copying: &&Copying| match self.comparisons.reason(&table.oid) {
                Some(reason) => reason != ComparisonReason::Report,
                None => !copying.is_read(),
            };
            let copied = known.copying.as_ref().filter(is_shown).map(|copying| copying.rows);
            let copied = copied.filter(|_| !known.is_stopped);
            let copying = copied.map(|copied| CopyingRows { copied, of_about: table.rows_about.max(copied) });
            Some(SourceTable { name: table.name.clone(), topic: source.topic_of(&table.name), copying, stop: None })
        };
        tables.values().filter_map(status).collect()
    }

    pub fn write(&self) -> Bytes {
        serde_json::to_vec(self).expect("maps of plain values become JSON").into()
    }

    /// Encodes the progress that is stored with a step. See [`TrackedTables::write_for_step`].
    pub fn write_for_step(&self) -> Bytes {
        self.tables.write_for_step(self, true)
    }

    /// The rows of a second copy are lost in a restart, and so are the callers that wait for reports.
    fn restarted(mut self) -> Self {
        for (oid, _) in self.comparisons.iter() {
            if let Some(copying) = self.tables.get_mut(oid).and_then(|table| table.copying.as_mut()) {
                copying.pieces = Vec::new();
                copying.rows = 0;
            }
        }
        for oid in self.comparisons.take_reports() {
            self.tables.get_mut(&oid).into_iter().for_each(|table| table.copying = None);
        }
        self
    }
}
