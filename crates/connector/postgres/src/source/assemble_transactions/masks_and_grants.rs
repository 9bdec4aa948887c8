//! Keeps the PostgreSQL source from publishing values that its options mask or omit, or that its user may not select.
//!
//! The options name tables and columns as they were called once. If `email` is masked and then renamed to `contact`,
//! the mask must follow. The *lineage* records to which tables and columns each option applies now. It is part of
//! `progress`, the state that is stored for a restart, and `source` has a copy beside the options.
//!
//! The catalog can already say `contact` while the stream still has changes with `email`. So the columns of a change
//! are matched by their positions. Each gets a *treatment*, which is to publish, mask or omit it. If it is unclear what
//! may be published, the table is *withheld*: it stops until the user names it in an option, or grants a right.
//!
//! These are methods of [`Assembly`] (`assemble_transactions.rs`), which turns the stream into records. Each check of
//! the catalog calls `observe_tables`, which updates the lineage. When the stream *describes* a table, which lists its
//! columns before its changes, `observe_if_changed` first makes the lineage current. `logged_table` then assigns the
//! treatments, and the result is kept in `described` for the changes that follow.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::sync::Arc;

use daybook_connector_statements::source::{ComparisonReason, DatabaseSource, SnapshotMode, TableName, Treatment};
use daybook_database::{ColumnOf, Obstacles, TableEncoding, can_stop_alone, fingerprint};

use super::Assembly;
use crate::source::catalog::CatalogTable;
use crate::source::copy_query::becomes_visible;
use crate::source::dialect::DIALECT;
use crate::source::inheritance::TABLE_OID;
use crate::source::progress::PostgresProgress;
use crate::source::table::definition_of;
use crate::source::table_facts::{self, GrantedTable, GrantedTables};
use crate::source::{CaptureError, slot};

/// How many dropped tables [`PostgresProgress::limited`] keeps. That lists the tables for which the user has had only
/// column grants. The stream can still have changes of them, whose grants can no longer be checked.
const DROPPED_LIMITED_MAX: usize = 256;

/// The names and grants of all tables of the database, by oid, as they were last read.
#[derive(Debug)]
pub(crate) struct Withholding {
    tables: GrantedTables,
    /// The oids of the tables whose grants were checked, including those that were dropped since.
    checked: BTreeSet<u32>,
    /// The end of the database's log when this capture found that a mask was removed. The mask applies until the stream
    /// has reached it, because the option may have been corrected for a rename that is still ahead.
    release_lsn: Option<u64>,
}

impl Withholding {
    pub fn new(progress: &PostgresProgress) -> Self {
        Self { tables: GrantedTables::new(), checked: progress.tables.keys().copied().collect(), release_lsn: None }
    }

    pub fn granted(&self, oid: u32) -> Option<&GrantedTable> {
        self.tables.get(&oid)
    }
}

impl Assembly {
    /// Updates the lineage from the catalog. Returns warnings.
    pub fn observe_tables(&mut self) -> Result<Vec<String>, CaptureError> {
        if self.withholding.release_lsn.is_none() && self.progress.lineage.awaits_release(&self.source) {
            self.withholding.release_lsn = Some(slot::look(&mut self.connection, &self.source.slot)?.1);
        }
        let has_caught_up = self.withholding.release_lsn.is_some_and(|lsn| self.progress.lsn >= lsn);

        // Each part needs the lineage that the one before has updated. First skip the tables of extensions and sinks,
        // then follow the renamed tables, which decides what the options select, and then follow the masks.
        let tables = table_facts::read(&mut self.connection, &self.source, None)?;
        table_facts::skip_tables(&tables, &self.source, &mut self.progress);
        self.progress.follow_names(&self.source.with_lineage(self.progress.lineage.clone()), &tables);
        table_facts::take_names(&tables, &mut self.tables);
        let source = self.source.with_lineage(self.progress.lineage.clone());
        let facts = table_facts::for_source(&tables, &source, &self.progress);
        self.progress.lineage.observe(&source, &facts, has_caught_up);

        // Keep only the newest of the dropped tables. The loop adds the existing ones again.
        let limited = &mut self.progress.limited;
        limited.retain(|oid| !tables.contains_key(oid));
        limited.drain(..limited.len().saturating_sub(DROPPED_LIMITED_MAX));
        for oid in facts.iter().filter(|table| table.is_selected).map(|table| table.id) {
            self.withholding.checked.insert(oid);
            limited.extend(tables.get(&oid).filter(|table| !table.has_table_grant).map(|_| oid));
        }

        let has_new_lineage = self.progress.lineage != self.source.lineage;
        if has_new_lineage {
            self.source = Arc::new(self.source.with_lineage(self.progress.lineage.clone()));
            self.has_column_change = true;
            // A name can have another topic now.
            self.reported = None;
        }
        if has_new_lineage || tables != self.withholding.tables {
            self.withholding.tables = tables;
            self.treat_described_again();
        }
        Ok(self.source.withholding_warnings(&facts))
    }

    /// Gives the tables the names that [`Self::observe_tables`] has found.
    pub fn take_names(&self, tables: &mut BTreeMap<u32, CatalogTable>) {
        table_facts::take_names(&self.withholding.tables, tables);
    }

    /// All tables of the database, as [`Self::observe_tables`] has found them.
    pub fn observed_tables(&self) -> &GrantedTables {
        &self.withholding.tables
    }

    pub(super) fn observed_name(&self, oid: u32) -> Option<TableName> {
        self.withholding.tables.get(&oid).map(|table| table.facts.name.clone())
    }

    /// The name under which the changes of a table are captured, or `None` if they are not.
    pub(super) fn captured_name(&self, oid: u32, streamed: TableName) -> Option<TableName> {
        // A table that was filled under an excluded name, and is a partition now, reaches only the topic of its root.
        let is_partition = self.withholding.tables.get(&oid).is_some_and(|table| !table.can_be_captured);
        if is_partition && self.source.excludes(&streamed) {
            return None;
        }

        let name = self.progress.name_of_changes(&self.source, &self.withholding.tables, oid, streamed);
        name.filter(|name| self.source.takes(name) || self.source.is_outbox(name))
    }

    /// The tables that stay stopped until the user names them in an option, or grants a right.
    pub fn withheld_tables<'t>(&self, tables: impl Iterator<Item = &'t CatalogTable>) -> Obstacles {
        let obstacle = |table: &CatalogTable| self.obstacle(self.withholding.tables.get(&table.oid)?);
        tables.filter_map(|table| Some((table.name.clone(), obstacle(table)?))).collect()
    }

    /// Schedules a second copy of each table whose topic or whose masked and omitted columns have changed. That copy
    /// corrects the earlier records.
    pub fn compare_treated_otherwise(&mut self) {
        let mut changed = Vec::new();
        for table in self.tables.values().filter(|table| self.source.takes(&table.name)) {
            let treatment = treatment_fingerprint(&self.source, table);
            if self.progress.tables.get(&table.oid).is_some_and(|known| known.treatment != treatment) {
                self.progress.tables.entry(table.oid).or_default().treatment = treatment;
                changed.push(table.oid);
            }
        }

        self.has_column_change |= !changed.is_empty();
        changed.retain(|_| self.source.snapshot == SnapshotMode::Initial);
        changed.iter().for_each(|oid| self.progress.compare(*oid, ComparisonReason::Options));
    }

    /// Updates the lineage if the catalog has other facts about the table than before. It then sets `is_catalog_stale`,
    /// so that the main loop checks all tables before the next transactions become visible.
    ///
    /// Call it for each description in the change stream, which follows every change of a table or of its grants.
    pub(super) fn observe_if_changed(&mut self, oid: u32) -> Result<(), CaptureError> {
        // A transaction is streamed shortly before other sessions see it. Most first descriptions follow no change.
        let may_be_changed = self.described.contains_key(&oid) || !self.withholding.tables.contains_key(&oid);
        if let Some(open) = self.open.as_ref().filter(|_| may_be_changed) {
            becomes_visible(&mut self.connection, open.xid)?;
        }

        if table_facts::read(&mut self.connection, &self.source, Some(oid))?.get(&oid)
            != self.withholding.tables.get(&oid)
        {
            self.observe_tables()?;
            self.is_catalog_stale = true;
            // A table that has become a partition can make its parent wait for a decision of the user, so all are
            // checked.
            for table in Vec::from_iter(self.described.values().flatten().cloned()) {
                self.stop_if_withheld(&table)?;
            }
        }
        Ok(())
    }

    /// Assigns a treatment to each of the `columns` with which the stream has described a table, and returns how its
    /// rows become records.
    pub(super) fn logged_table(&self, oid: u32, name: TableName, columns: Vec<ColumnOf>) -> TableEncoding {
        let names = Vec::from_iter(columns.iter().map(|column| column.name.as_str()));
        let treatments = match self.withholding.tables.get(&oid) {
            Some(table) => {
                // The source adds `tableoid` to a table with children. It has no position in the table, and is always
                // published.
                let own = Vec::from_iter(names.iter().copied().filter(|name| *name != TABLE_OID));
                let mut by_position =
                    self.source.lineage.treatments_by_position(&table.as_published(), &own, &table.denied);
                if let Some(position) = names.iter().position(|name| *name == TABLE_OID) {
                    by_position.insert(position, Treatment::Publish);
                }
                let granted = |(treatment, name)| if table.may_select(name) { treatment } else { Treatment::Omit };
                by_position.into_iter().zip(names.iter().copied()).map(granted).collect()
            }
            // The table was dropped. An empty list withholds only what the options say. If its grants are unknown,
            // everything is omitted.
            None if self.was_granted(oid) => Vec::new(),
            None => vec![Treatment::Omit; names.len()],
        };
        TableEncoding::treated(&self.source, &DIALECT, oid, name, columns, &treatments)
            .with_numbering(self.progress.numbering(oid))
    }

    /// Stops a captured table whose changes cannot be published as the stream describes them.
    pub(super) fn stop_if_withheld(&mut self, table: &TableEncoding) -> Result<(), CaptureError> {
        let is_running = self.tables.contains_key(&table.oid) && !self.is_stopped(table.oid);
        let Some(current) = self.withholding.tables.get(&table.oid).filter(|_| table.is_withheld && is_running) else {
            return Ok(());
        };
        let error = self.obstacle(current).unwrap_or_else(|| table.withheld_error());
        self.stop_table(table.oid, error)
    }

    /// Keeps the changes of an excluded partition out of the topic of its `root`. Call it before each change of a table.
    ///
    /// The stream reports the change of a partition as one of its root, but describes the partition directly before its
    /// first change. The catalog does not suffice, because the partition can have been detached or renamed since. So
    /// the changes of the root are left to a comparison, which reads the partitions that it has by then.
    pub(super) fn withhold_excluded_partition(&mut self, root: u32) -> Result<(), CaptureError> {
        let Some(oid) = self.last_described.filter(|oid| *oid != root) else { return Ok(()) };
        let parent = self.tables.get(&root).filter(|table| table.is_partitioned && !self.is_stopped(root));
        let (Some(parent), Some(partition)) = (parent, self.children.last_description(oid)) else { return Ok(()) };

        // The stream names only the partition that has the row, so an excluded table above it shows only in the catalog.
        let tables = &self.withholding.tables;
        let upwards = successors(tables.get(&oid), |table| tables.get(table.facts.parents.first()?));
        let present = Vec::from_iter(upwards.map(|table| &table.facts));
        let is_excluded = present.iter().any(|table| self.source.excludes_member(&parent.name, &table.name));
        let was_excluded = self.source.excludes_member(&parent.name, &partition.name);

        if can_stop_alone(&self.source, &parent.name, true) {
            if was_excluded || is_excluded {
                self.progress.compare(root, ComparisonReason::Partitions);
                self.is_catalog_stale = true;
            }
            return Ok(());
        }

        // No comparison can replace the changes, so they are published only if the partition has left the exclusion.
        let is_released = !is_excluded && present.iter().any(|table| table.id == root);
        if was_excluded && !is_released {
            return Err(self.source.excluded_member_error(&parent.name, &partition.name).into());
        }
        Ok(())
    }

    /// Why the table must stay stopped: its user lacks a grant, or it is unclear what may be published.
    fn obstacle(&self, table: &GrantedTable) -> Option<CaptureError> {
        table.missing_grant(&self.source).or_else(|| Some(self.source.withholding_obstacle(&table.facts)?.into()))
    }

    /// Whether the user could select all columns of a table that was dropped since. The source's own publications have
    /// only tables that it has checked.
    fn was_granted(&self, oid: u32) -> bool {
        (self.source.owns_publication || self.withholding.checked.contains(&oid))
            && !self.progress.limited.contains(&oid)
    }

    /// Applies the present names, masks and grants to the stored descriptions, because the stream does not repeat them.
    fn treat_described_again(&mut self) {
        for table in Vec::from_iter(self.described.values().flatten().cloned()) {
            let columns = table.columns.iter().map(definition_of);
            let name = self.captured_name(table.oid, table.name.clone());
            let treated = name.map(|name| self.logged_table(table.oid, name, columns.collect()));
            self.described.insert(table.oid, treated.map(Arc::new));
        }
    }
}

/// A hash of the topic of a table and the treatments of its columns. 0 if all columns are published to the default
/// topic.
pub(super) fn treatment_fingerprint(source: &DatabaseSource, table: &CatalogTable) -> u32 {
    let key = table.key();
    let is_key = |name: &str| key.iter().any(|column| column.name == name);
    let columns = Vec::from_iter(table.columns.iter().map(|column| (column.name.as_str(), is_key(&column.name))));
    let summary = source.treatment_summary(table.oid, &table.name, &columns);
    if summary.is_empty() { 0 } else { fingerprint(&summary) }
}
