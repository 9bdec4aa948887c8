//! Follows `ALTER TABLE` in the binlog, so that the source knows which columns each table had at the position that it
//! is reading.
//!
//! MySQL's *catalog* (`information_schema`) shows only the present, which can be several migrations later. So the
//! source keeps its own [`NumberedColumns`] for each table, in `progress`, the state that is stored for a restart.
//!
//! For example, [`Capture`], the running source, reads `ALTER TABLE orders ADD note text` at position 400:
//!
//! 1. [`Capture::alter_columns`] adds `note` to the known columns, without a type.
//! 2. After the transaction, the source reads the catalog. [`Capture::define_columns`] takes the type from there, and
//!    notes that the binlog now ends at 900.
//! 3. At position 900, the source has read every statement that this catalog can show. [`Capture::confirm_columns`]
//!    checks that the known columns agree with it.
//!
//! If a step finds that values can have changed, it gets a `ComparisonReason`, of which the highest counts. The table
//! is then *compared*: it is copied again, and its topic gets the difference. That also happens after a *misfit*, which
//! is a statement or a description in the binlog that contradicts the known columns. With `snapshot = 'never'`, the
//! source starts no comparison by itself.
//!
//! Invariant: a copy begins only when the binlog has reached the catalog, so both have the same names for its columns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, SnapshotMode, TableName};
use tracing::info;

use super::Capture;
use crate::binlog::FilePosition;
use crate::numbered_columns::{Misfit, NumberedColumns};
use crate::records::{RowFormat, is_outbox};
use crate::statement::{AlteredColumns, ColumnClause};
use crate::table_definitions::CatalogTable;

/// What remains to be checked about the columns of the tables.
#[derive(Default)]
pub(super) struct ColumnChecks {
    /// The catalog can show statements up to this position. `None` once the columns were confirmed there.
    catalog_end: Option<FilePosition>,
    /// Whether a statement has changed columns since the catalog was read.
    has_statement: bool,
    /// The tables whose columns have proved wrong since then.
    doubted: BTreeSet<TableName>,
    /// For each table, the last description in the binlog that did not fit. It causes only one comparison.
    misfits: BTreeMap<TableName, Vec<u8>>,
}

impl ColumnChecks {
    /// Whether the catalog describes the tables at the position in the binlog.
    pub fn are_confirmed(&self) -> bool {
        self.catalog_end.is_none()
    }

    /// Notes that the binlog describes a table with other columns than the known ones. Returns whether that is new.
    pub fn note_misfit(&mut self, name: &TableName, definition: &[u8]) -> bool {
        let is_new = self.misfits.insert(name.clone(), definition.to_vec()).as_deref() != Some(definition);
        self.doubted.extend(is_new.then(|| name.clone()));
        is_new
    }

    /// Call it for each statement that can change the columns or the key of a table.
    pub fn forget_misfit(&mut self, name: &TableName) {
        self.misfits.remove(name);
    }
}

impl Capture {
    /// Follows a statement in the binlog. An `ALTER TABLE` ends its transaction, after which the catalog is read.
    pub(super) fn alter_columns(&mut self, text: &str, database: &str) {
        let Some(AlteredColumns { table, clauses }) = AlteredColumns::parse(text, database) else { return };
        let name = TableName { schema: self.stored_name(table.schema), table: self.stored_name(table.table) };
        let Some(mut columns) = self.columns_of(&name).cloned() else { return };

        // If the statement is not understood or does not fit, the columns stay as they are until they are checked
        // against the catalog. Its effect on the values is unknown, so the table is compared.
        let mut reason = match clauses.as_deref().ok_or(Misfit).and_then(|clauses| columns.alter(clauses)) {
            Ok(reason) => reason,
            Err(Misfit) => {
                self.column_checks.doubted.insert(name.clone());
                Some(ComparisonReason::Columns)
            }
        };

        let is_renamed_or_dropped = |clause: &&ColumnClause| clause.old.is_some() && clause.old != clause.new;
        for clause in clauses.iter().flatten().filter(is_renamed_or_dropped) {
            // Foreign keys are followed by the names of their columns, so one that uses either name can miss rows.
            clause.old.iter().chain(&clause.new).for_each(|column| self.doubt_cascades_by(&name, column));
            // A grant stays with the name, so the records can lose or gain the values of this column.
            if self.catalog.tables.get(&name).is_some_and(|table| table.has_only_column_grants) {
                reason = reason.max(Some(ComparisonReason::Options));
            }
        }
        self.column_checks.has_statement |= self.columns_of(&name) != Some(&columns);
        self.set_columns(&name, columns, reason);
    }

    /// Takes what a new reading of the catalog shows about columns. `is_other` is whether they can have changed.
    pub(super) async fn define_columns(&mut self, is_other: bool) -> Result<(), CaptureError> {
        let doubted = std::mem::take(&mut self.column_checks.doubted);
        if std::mem::take(&mut self.column_checks.has_statement) || is_other || !doubted.is_empty() {
            self.column_checks.catalog_end = Some(self.connection.binlog_end().await?);
        }

        let altered = self.progress.tables.iter().filter(|(_, table)| table.columns.awaits_definitions());
        for (name, mut columns) in Vec::from_iter(altered.map(|(name, table)| (name.clone(), table.columns.clone()))) {
            let reason = columns.define(self.catalog.tables.get(&name).map(Arc::as_ref));
            self.set_columns(&name, columns, reason);
        }

        // With `snapshot = 'never'`, no comparison holds the changes of the doubted tables back until the binlog
        // reaches the catalog. So they take the catalog's columns at once, which are the best that is known.
        if self.source.snapshot == SnapshotMode::Never {
            doubted.iter().for_each(|name| self.confirm_table(name));
        }
        self.confirm_columns();
        Ok(())
    }

    /// Checks all tables against the catalog, if the binlog has just reached it. Call it between transactions.
    pub(super) fn confirm_columns(&mut self) {
        let position = self.binlog.position;
        if self.column_checks.catalog_end.take_if(|end| position >= *end).is_some() {
            Vec::from_iter(self.catalog.tables.keys().cloned()).iter().for_each(|name| self.confirm_table(name));
        }
    }

    pub(super) fn columns_of(&self, name: &TableName) -> Option<&NumberedColumns> {
        self.progress.tables.get(name).map(|table| &table.columns)
    }

    /// The format of copied rows.
    pub(super) fn copied_format(&self, table: &CatalogTable) -> RowFormat {
        table.format(&self.source, self.columns_of(&table.name))
    }

    /// The format of the table at the position in the binlog, without the columns whose types are not known yet.
    pub(super) fn current_format(&self, name: &TableName) -> Option<RowFormat> {
        let columns = self.columns_of(name)?;
        Some(columns.table(name).format(&self.source, Some(columns)))
    }

    fn confirm_table(&mut self, name: &TableName) {
        let (Some(mut columns), Some(table)) = (self.columns_of(name).cloned(), self.catalog.tables.get(name)) else {
            return;
        };
        let reason = columns.confirm(table);
        self.set_columns(name, columns, reason);
    }

    /// Stores the new columns of a table, and discards what was derived from the old ones: its descriptions in the
    /// binlog (`mapped`), the snapshot of its copy, and the index of its rows for following foreign keys (`cascades`).
    ///
    /// With a `reason`, the table is compared, unless it is the *outbox*, whose rows become events.
    fn set_columns(&mut self, name: &TableName, columns: NumberedColumns, reason: Option<ComparisonReason>) {
        if reason.is_none() && self.columns_of(name) == Some(&columns) {
            return;
        }
        let Some(table) = self.progress.tables.get_mut(name) else { return };
        table.columns = columns;
        // The phase says whether a copy still has rows to read, and whether a comparison already holds changes back.
        let is_copied = table.phase.has_rows_to_read();
        let is_held = table.phase.holds_changes();

        self.mapped.clear();
        self.copier.discard_snapshot_of(name);
        self.cascades.discard_index(name);
        // These flags make the writer update the SQL tables, and the main loop store the new state of the tables.
        self.output.has_column_change = true;
        self.monitor.must_announce_tables = true;

        if is_outbox(&self.source, name) {
            // Its events do not depend on the key, but the order of its copy does.
            if is_copied && reason == Some(ComparisonReason::Replaced) {
                self.progress.copy_outbox(name);
            }
            return;
        }

        // The writer gets the new columns with the next records, unless a mask or a grant withholds the whole table.
        if let Some(RowFormat { table, .. }) = self.current_format(name).filter(|format| !format.table.is_withheld) {
            self.output.described.push((table.topic, table.upstream));
        }

        let may_copy = self.source.snapshot == SnapshotMode::Initial;
        if reason.is_some() && !is_held {
            info!(source = self.source.name, table = %name, may_copy, "the table was altered");
        }
        // A running comparison starts again even without a new reason. Its index for cascades was just discarded, and
        // had the rows of the second copy, which cannot be loaded from the topic.
        if let Some(reason) = reason.filter(|_| may_copy).or(self.progress.tables.reason(name)) {
            self.progress.compare(name, reason);
        }
    }
}
