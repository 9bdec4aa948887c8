//! Follows `ALTER TABLE` while the PostgreSQL source runs.
//!
//! The change stream omits the statement. It only *describes* the table again before its next change, with the names
//! and types of its columns. The source needs the permanent number of each column, which only the catalog has, and the
//! catalog can already be several migrations ahead of the stream.
//!
//! For example, the stream describes `(id, cost)`, and the catalog has `id` as column 1 and `price` as column 2. If it
//! has never had other columns, the only *reading* of the description is `[1, 2]`: `cost` was renamed later. After
//! drops and additions, several readings can fit.
//!
//! A description is *doubtful* if no reading can be chosen, or if it has an earlier key or type than the table has now.
//! Its changes are then skipped, and the table is *compared*: it is copied again, and its topic gets the difference.
//! The description is tried again when the stream has reached the time of the catalog. That time is `altered_before` in
//! the table's *known* definition, which the source stores in its `progress` for a restart. The known definition holds
//! for all transactions that commit after that WAL position.
//!
//! These are methods of [`Assembly`] (`assemble_transactions.rs`), which turns the stream into records. It calls
//! `numbered_table` for each description, and `changed_table` for each change. The main loop calls `follow_tables`
//! after each check of the catalog. Setting `is_catalog_stale` requests such a check, and setting `has_column_change`
//! makes the writer update the SQL tables with the next *step*, which is one atomic write of the source.
//!
//! Invariant: no change is emitted under a doubtful description, unless its table cannot be compared.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use daybook_connector_statements::source::{ComparisonReason, SnapshotMode, TableName, Treatment};
use daybook_database::{Column, ColumnOf, TableEncoding, Value};
use daybook_types::UpstreamColumns;
use pg_walstream::ColumnInfo;
use tracing::warn;

use super::Assembly;
use super::children::Relation;
use crate::source::catalog::{self, AttributeKind, CatalogTable, Identity};
use crate::source::column_changes::{KnownColumn, KnownTable, have_same_text};
use crate::source::column_numbers::{self, StreamedColumn};
use crate::source::copy_query::becomes_visible;
use crate::source::copy_with_changes::ChangeDecision;
use crate::source::locks::{self, Access};
use crate::source::{CaptureError, table};

#[derive(Debug, Default)]
pub(super) struct Migrations {
    /// For each table, the numbers of the last description that had only one reading.
    numbers: HashMap<u32, Vec<u32>>,
    /// The doubtful descriptions, each with the commit position after which it is tried again.
    doubts: HashMap<u32, (Relation, u64)>,
    /// The tables that are no longer captured, each with the position before which the stream can have its changes.
    removed: HashMap<u32, (KnownTable, u64)>,
    /// The tables that were altered since the last check of all tables.
    altered: BTreeSet<u32>,
    /// The columns that this check has found, for the next step.
    pub described: Vec<(Arc<str>, Arc<UpstreamColumns>)>,
    /// The tables that need a comparison, which `snapshot = 'never'` forbids.
    uncompared: BTreeSet<u32>,
}

impl Assembly {
    /// Takes the columns and partitions that a check of the catalog has found in all tables. Returns warnings.
    pub fn follow_tables(&mut self) -> Result<Vec<String>, CaptureError> {
        let tables = std::mem::take(&mut self.tables);
        for table in tables.values() {
            self.follow_table(table);
            self.follow_treatments(table);
            self.follow_generated_columns(table)?;
            let Some(progress) = self.progress.tables.get_mut(&table.oid) else { continue };
            // A partition that has had changes was dropped before any check saw it, so the topic still has its rows.
            if std::mem::take(&mut progress.unchecked_partitions).iter().any(|oid| !table.partitions.contains_key(oid))
            {
                self.compare_altered(table.oid, &table.name, ComparisonReason::Partitions);
            }
        }
        self.tables = tables;
        self.note_full_partitions();

        for oid in std::mem::take(&mut self.migrations.altered) {
            self.describe_altered(oid)?;
        }

        let Migrations { numbers, uncompared, .. } = &mut self.migrations;
        numbers.retain(|oid, _| self.tables.contains_key(oid));
        uncompared
            .retain(|oid| self.progress.tables.reason(oid).is_none_or(|reason| reason == ComparisonReason::Report));
        let warning = |CatalogTable { name, .. }: &CatalogTable| {
            format!(
                "{name} was altered, and its rows can be wrong because of snapshot = 'never': ALTER SOURCE … COPY TABLE {name}"
            )
        };
        Ok(uncompared.iter().filter_map(|oid| self.tables.get(oid)).map(warning).collect())
    }

    /// Removes the progress of the tables that are not `captured`. The stream can still have changes of them, which
    /// need their keys. So their definitions stay in `removed` until the stream has passed the present end of the WAL.
    pub fn retain_tables(&mut self, captured: &BTreeMap<u32, CatalogTable>) -> Result<(), CaptureError> {
        let lsn = self.progress.lsn;
        self.migrations.removed.retain(|_, (_, end)| lsn < *end);
        for oid in Vec::from_iter(self.progress.tables.keys().copied().filter(|oid| !captured.contains_key(oid))) {
            self.has_column_change = true;
            if let Some(known) = self.progress.tables.remove(&oid).and_then(|table| table.known) {
                self.migrations.removed.insert(oid, (known, self.connection.wal_end()?));
            }
        }
        self.generated.retain_tables(|oid| captured.contains_key(&oid) || self.migrations.removed.contains_key(&oid));
        Ok(())
    }

    /// The known columns and key of a table whose capture begins. If it was captured before, its records keep their
    /// keys.
    pub(super) fn known_at_beginning(&mut self, table: &CatalogTable) -> KnownTable {
        if self.comparison_inputs.has_records(&self.source.topic_of(&table.name)) {
            self.migrations.altered.insert(table.oid);
        }
        self.progress.known(table.oid).cloned().unwrap_or_else(|| KnownTable::of(table))
    }

    /// Turns a description of the stream into a table with numbered columns, and notes whether it is doubtful.
    pub(super) fn numbered_table(&mut self, oid: u32, relation: Relation) -> Result<TableEncoding, CaptureError> {
        let is_visible = self.wait_for_catalog(oid)?;
        let present = self.present_table(oid)?;
        let commit_lsn = self.open.as_ref().map_or(0, |open| open.commit_lsn);
        let numbers = present.as_ref().filter(|_| is_visible).and_then(|now| self.numbers(now, &relation, commit_lsn));

        let removed = self.migrations.removed.get(&oid).map(|(known, _)| known);
        let known = self.progress.known(oid).or(removed);
        let has_unusable_key = present.as_ref().is_some_and(|table| table.has_unusable_key);
        let column = |(position, streamed): (usize, &ColumnInfo)| {
            // Without a reading, the name is the best guess for a table that cannot be compared.
            let by_name = || known?.number_of(&streamed.name);
            let number = numbers.as_ref().map(|numbers| numbers[position]).or_else(by_name);
            // `key_field` is the name of a key column in the keys of records, which a rename does not change. If the
            // stream does not mark the key, the known key counts.
            let key_field = known.and_then(|known| known.key.get(&number?));
            let is_key =
                if marks_key(relation.identity) { streamed.is_key() && !has_unusable_key } else { key_field.is_some() };
            let now = known.and_then(|known| known.column(number?)).filter(|now| now.type_oid == streamed.type_id);
            ColumnOf {
                name: streamed.name.to_string(),
                type_oid: streamed.type_id,
                shape: self.types.shape(streamed.type_id),
                is_key,
                number: number.unwrap_or_default(),
                key_field: key_field.cloned(),
                missing_value: now.and_then(|now| now.missing_value.clone()).map(String::into_bytes),
            }
        };
        let table =
            self.logged_table(oid, relation.name.clone(), relation.columns.iter().enumerate().map(column).collect());

        self.migrations.doubts.remove(&oid);
        if let (Some(known), Some(present)) = (known, &present) {
            let is_older = commit_lsn <= known.altered_before;
            // The rows need not have been unique before the table got its present key.
            let predates_key = !marks_key(relation.identity) && commit_lsn <= known.key_added_before;
            let differs = || !fits(&table, known, &table::treatments(&self.source, present));
            if numbers.is_none() || predates_key || (is_older && differs()) {
                self.migrations.doubts.insert(oid, (relation, known.altered_before.max(commit_lsn)));
            }
        }
        Ok(table)
    }

    /// The table for a change of the open transaction. `None` if the change is not captured, or a copy will include it.
    pub(super) fn changed_table(&mut self, oid: u32, lsn: u64) -> Result<Option<Arc<TableEncoding>>, CaptureError> {
        let (Some((relation, retry_after)), Some(open)) = (self.migrations.doubts.get(&oid), &self.open) else {
            return Ok(self.table(oid));
        };
        let xid = open.xid;
        if open.commit_lsn > *retry_after {
            let Relation { name, identity, columns } = relation.clone();
            self.migrations.doubts.remove(&oid);
            self.describe(oid, name, identity, &columns, lsn)?;
        }

        // `self.table` returns `None` for a table that a mask keeps from being published. That can be a mistake while
        // its columns are in doubt, so this reads the description directly.
        let table = self.described.get(&oid).cloned().flatten();
        let Some(table) =
            table.filter(|_| self.migrations.doubts.contains_key(&oid) && self.progress.tables.is_running(&oid))
        else {
            return Ok(self.table(oid));
        };
        let is_left = self.source.takes(&table.name)
            && (self.is_left_to_copy(oid, xid) || self.compare_altered(oid, &table.name, ComparisonReason::Columns));
        if !is_left {
            return Ok(self.table(oid));
        }
        // The change is skipped, so the next snapshot of the copy must see this transaction.
        self.must_be_seen(oid, xid);
        Ok(None)
    }

    /// Whether all that the transaction has changed in the table reaches its topic only through a copy.
    pub(super) fn is_left_to_copy(&self, oid: u32, xid: u32) -> bool {
        let tables = &self.progress.tables;
        tables.reason(&oid).is_none_or(ComparisonReason::holds_changes)
            && tables.copy(&oid).is_some_and(|copying| copying.decision(xid) == ChangeDecision::Leave)
    }

    /// A transaction is streamed shortly before other sessions see it. Returns whether the catalog has all that the open
    /// one has done to the table.
    fn wait_for_catalog(&mut self, oid: u32) -> Result<bool, CaptureError> {
        match (locks::check_free(&mut self.connection, &[oid], Access::Read), &self.open) {
            (Err(error), Some(open)) if locks::is_timeout(&error) => becomes_visible(&mut self.connection, open.xid),
            (checked, _) => checked.map(|()| true),
        }
    }

    /// Returns the table as it is now, and updates its progress. `None` if it was dropped or is a partition.
    fn present_table(&mut self, oid: u32) -> Result<Option<CatalogTable>, CaptureError> {
        if self.withholding.granted(oid).is_none_or(|table| !table.can_be_captured) {
            return Ok(None);
        }
        if let Some(checked) = self.tables.get(&oid)
            && catalog::are_unchanged(&mut self.connection, &BTreeSet::from([oid]), &self.tables)?
        {
            return Ok(Some(checked.clone()));
        }

        let Some(mut table) = catalog::table(&mut self.connection, oid)? else { return Ok(None) };
        table.allow_unique_key(&self.source);
        table.add_generated_columns(&self.source);
        self.is_catalog_stale = true;
        if !self.progress.tables.contains_key(&oid) {
            // Another session published the table since the last check.
            let progress = self.begin(&table)?;
            self.progress.tables.insert(oid, progress);
        }
        self.follow_table(&table);
        self.follow_generated_columns(&table)?;
        Ok(Some(table))
    }

    /// The column number of each streamed column, or `None` if no reading can be chosen.
    fn numbers(&mut self, present: &CatalogTable, relation: &Relation, commit_lsn: u64) -> Option<Vec<u32>> {
        let oid = present.oid;
        let known = self.progress.known(oid)?;
        if self.children.is_parent(oid) {
            // Each child has its own numbers, so its columns were matched with those of the parent by their names.
            let numbers = relation.columns.iter().map(|column| known.number_of(&column.name).unwrap_or_default());
            return known.columns.iter().all(|column| column.altered_before < commit_lsn).then(|| numbers.collect());
        }

        let streamed = Vec::from_iter(relation.columns.iter().map(|column| StreamedColumn {
            name: &column.name,
            type_oid: column.type_id,
            length: self.types.length(column.type_id),
        }));
        let granted = self.withholding.granted(oid)?;
        let previous = self.migrations.numbers.entry(oid).or_default();
        let reading = column_numbers::read(
            &known.columns,
            |number| granted.is_published(number),
            previous,
            commit_lsn,
            &streamed,
        );
        // A reading is remembered for the next description only if no copy is running. After a rewrite or a new
        // publication, the rules of `column_numbers` need not hold for the changes that the new copy includes.
        let is_reliable = self.progress.tables.copy(&oid).is_none();
        let only = reading.as_ref().filter(|reading| reading.is_only && is_reliable);
        *previous = only.map(|reading| reading.numbers.clone()).unwrap_or_default();
        reading.map(|reading| reading.numbers)
    }

    /// Updates the known definition of a table from the catalog, and compares the table if its records can be wrong.
    fn follow_table(&mut self, table: &CatalogTable) {
        let before = self.progress.known(table.oid);
        let (next, reason) = match before {
            Some(before) => before.follow(table, self.source.skip.truncate),
            None => (KnownTable::of(table), None),
        };
        if before == Some(&next) {
            return;
        }

        let has_other_columns = before.is_none_or(|before| before.columns != next.columns);
        let has_new_key_index = before.is_some_and(|before| before.key_added_before != next.key_added_before);
        let has_other_key = before.is_some_and(|before| before.key != next.key);
        if has_other_key && !table.unique_columns.is_empty() {
            self.describe_again(table.oid);
        }
        let Some(progress) = self.progress.tables.get_mut(&table.oid) else { return };
        progress.extents.retain(|number, _| table.column(*number).is_some());
        progress.known = Some(next);
        self.has_column_change = true;
        self.migrations.altered.extend(has_other_columns.then_some(table.oid));

        // A running copy must begin again in two cases. Its *pieces*, the ranges of keys that it has read, need one
        // order of the key. And all rows of a comparison need the same columns.
        let running = progress.phase.reason();
        let copying = progress.phase.copy().filter(|copying| !copying.pieces.is_empty());
        let has_other_order = copying.is_some_and(|copying| has_new_key_index || copying.key != table.key_numbers());
        if has_other_order || (has_other_columns && running.is_some()) {
            self.progress.compare(table.oid, running.unwrap_or(ComparisonReason::Columns));
        }
        if let Some(reason) = reason {
            self.compare_altered(table.oid, &table.name, reason);
        }
    }

    /// Repeats the last description of a table before its next change. A mask decides whether a unique index is the key,
    /// so that key can change without a new description in the stream.
    fn describe_again(&mut self, oid: u32) {
        if let Some(relation) = self.children.last_description(oid) {
            self.migrations.doubts.entry(oid).or_insert_with(|| (relation.clone(), 0));
        }
    }

    /// Compares a table if a column has another *treatment* than before, which is to publish, mask or omit it. A grant
    /// can cause that, or a new name that an option mentions.
    fn follow_treatments(&mut self, table: &CatalogTable) {
        let treatments = table::treatments(&self.source, table);
        let Some(known) = self.progress.tables.get_mut(&table.oid).and_then(|progress| progress.known.as_mut()) else {
            return;
        };
        let mut has_changed = false;
        for column in known.columns.iter_mut().filter(|column| column.kind != AttributeKind::Dropped) {
            let now = treatments.get(&column.number).copied().unwrap_or(Treatment::Omit) as u8;
            has_changed |= column.treatment.replace(now).is_some_and(|before| before != now);
        }
        if has_changed {
            self.has_column_change = true;
            self.migrations.altered.insert(table.oid);
            self.compare_altered(table.oid, &table.name, ComparisonReason::Options);
        }
    }

    /// Reports the present columns with the next step, because older rows need the values of the new ones.
    fn describe_altered(&mut self, oid: u32) -> Result<(), CaptureError> {
        let present = self.tables.get(&oid).filter(|table| self.source.takes(&table.name) && !self.is_stopped(oid));
        let Some(present) = present else { return Ok(()) };
        self.types.learn(&mut self.connection, present.columns.iter().map(|column| column.type_oid))?;
        let table = table::of_catalog(&self.source, &self.types, &self.progress, present);
        if !table.is_withheld {
            let missing =
                table.columns.iter().map(|column| column.missing_value.as_deref().map_or(Value::Null, Value::Text));
            self.measure(&table, &Vec::from_iter(missing));
            self.migrations.described.push((table.topic, table.upstream));
            self.has_column_change = true;
        }
        Ok(())
    }

    /// Schedules a comparison of the table. Returns `false` if the source does not capture its rows, or may not copy
    /// them.
    fn compare_altered(&mut self, oid: u32, name: &TableName, reason: ComparisonReason) -> bool {
        if !self.source.takes(name) {
            return false;
        }
        if self.source.snapshot == SnapshotMode::Never {
            if self.migrations.uncompared.insert(oid) {
                warn!(source = self.source.name, table = %name, "the table was altered, but snapshot = 'never' prevents copying its rows");
                self.is_catalog_stale = true;
            }
            return false;
        }
        self.progress.compare(oid, reason);
        true
    }
}

/// Whether the stream shows which columns are the key. Otherwise it marks all of them, or none.
fn marks_key(identity: Identity) -> bool {
    matches!(identity, Identity::Default | Identity::Index)
}

/// Whether a streamed table has the present key, and the present type and treatment of each column that still exists.
fn fits(streamed: &TableEncoding, known: &KnownTable, treatments: &BTreeMap<u32, Treatment>) -> bool {
    let is_as_now = |column: &Column| {
        let treatment = table::treatment_of(column);
        let has_type = |now: &KnownColumn| have_same_text(now.type_oid, column.type_oid);
        treatments
            .get(&column.number)
            .is_none_or(|now| *now == treatment && known.column(column.number).is_none_or(has_type))
    };
    let key = BTreeSet::from_iter(streamed.columns.iter().filter(|column| column.is_key).map(|column| column.number));
    key.iter().eq(known.key.keys()) && streamed.columns.iter().all(is_as_now)
}
