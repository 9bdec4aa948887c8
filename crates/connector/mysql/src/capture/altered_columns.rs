//! Compares a table with the database only if a statement that defines its columns can have changed their values.

use daybook_connector_statements::source::{ComparisonReason, SnapshotMode};
use tracing::info;

use super::Capture;
use crate::records::is_outbox;
use crate::table_definitions::Catalog;

impl Capture {
    /// Notes what has changed since the last reading of the catalog. Call it before the keys of the tables are checked.
    pub(super) fn note_column_changes(&mut self, catalog: &Catalog) {
        self.harmless.note(&self.catalog, catalog);

        for (name, table) in &catalog.tables {
            if let Some(old) = self.catalog.tables.get(name).filter(|old| old.columns != table.columns)
                && let Some(progress) = self.progress.tables.get_mut(name)
                && progress.key == old.key_fingerprint()
                && table.keeps_keys_of(old)
            {
                progress.key = table.key_fingerprint();
            }
        }
    }

    /// Decides about the statement that has just ended. The catalog must show it.
    pub(super) fn check_altered_columns(&mut self) {
        let Some((name, clauses)) = self.altered.take() else { return };
        let is_captured = self.progress.tables.contains_key(&name) && !is_outbox(&self.source, &name);
        if self.harmless.account_for(&name, &clauses) || !is_captured {
            return;
        }

        let may_copy = self.source.snapshot == SnapshotMode::Initial;
        info!(source = self.source.name, table = %name, may_copy, "the table was altered");
        if may_copy {
            self.progress.compare(&name, ComparisonReason::Columns);
        }
    }
}
