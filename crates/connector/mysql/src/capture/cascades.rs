//! Computes the changes that foreign keys make in MySQL, and adds them to the transaction that caused them.
//!
//! Suppose that `items` refers to `orders` with `ON DELETE CASCADE`. If the application deletes order 7, InnoDB also
//! deletes its items, but the binlog has only the order. The source must find these items itself:
//!
//! 1. Each deleted or updated row of a *parent* table gives one [`Firing`] for each foreign key that acts on it.
//! 2. The firing searches the rows of the *child* table in an index. That index is built from the child's topic when a
//!    cascade first needs it, and then gets every record that the source emits.
//! 3. Each row that is found becomes a record. It can be a parent too, and its firings run before the next row, as in
//!    InnoDB.
//!
//! The *plan* lists the foreign keys that the source can follow, and a `key: usize` is a position in `plan.keys`. It
//! comes from the catalog, which can be ahead of the binlog. So a table is *compared* when the keys that lead to it
//! change: it is copied again, and its topic gets the difference. To notice that, `progress`, the state that is stored
//! for a restart, has a fingerprint of these keys for each table.
//!
//! A table that is being compared has a `reason`, which decides what its index needs. A `Report` only counts
//! differences, and a `Request` is a user's repair. During both, changes still reach the topic. Every other reason
//! *holds* the changes back, so only the new copy has current rows, and the index is built from that.
//!
//! [`Capture`], the running source, calls [`Capture::cascade`] after each binlog event with rows, and
//! [`Capture::plan_cascades`] after it has read the catalog.
//!
//! Invariant: if the rows that a cascade passes through are not all known, every table that it can reach from there
//! (`plan.tables_after`) is compared. The transaction gets the effect `MissesRows` for these tables, which starts the
//! comparisons when it ends. Parents are copied before their children, so that this does not repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, KnownDifference, SnapshotMode, TableName};
use daybook_database::{Cells, IndexKey, Record, RowIndex, RowSearch, TableEncoding, Value};
use tracing::{info, warn};

use super::Capture;
use super::transactions::Transaction;
use crate::binlog::event::{Change, Rows};
use crate::binlog_bytes::Input;
use crate::foreign_keys::{Action, Cascades, NOT_FOLLOWED};
use crate::numbered_columns::is_same_name;
use crate::records::{RowBuffer, RowFormat};
use crate::statement::Effect;
use crate::table_definitions::CatalogTable;

/// The memory for the indexes of one source. Each takes at most half of what the others have left.
const MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// InnoDB refuses a statement whose cascade is deeper than 15.
const DEPTH_MAX: usize = 32;

#[derive(Default)]
pub(super) struct CascadeState {
    plan: Arc<Cascades>,
    /// Whether a table has stopped since the plan was made.
    pub is_outdated: bool,
    /// The rows of the child tables. A table gets its index when a cascade first needs it.
    indexes: BTreeMap<TableName, ChildIndex>,
    pub differences: Vec<(String, KnownDifference)>,
    pub warnings: Vec<String>,
}

struct ChildIndex {
    rows: RowIndex,
    format: Arc<RowFormat>,
    keys: Vec<IndexKey>,
    /// Whether it was built during a repair that a user has requested. A repair publishes records that the index does
    /// not get, so the index is discarded when that comparison ends.
    is_for_repair: bool,
}

/// The effect of one changed row of a parent table through one foreign key.
struct Firing {
    key: usize,
    /// The values that the affected rows of the child have in the columns of the foreign key.
    old: Cells,
    /// The new values of some of these columns. `None` deletes the rows.
    assignments: Option<Vec<(String, Option<Vec<u8>>)>>,
    depth: usize,
    search: Option<(RowSearch, Arc<RowFormat>)>,
}

impl CascadeState {
    /// Applies change records to the table's index, if it has one. The caller must pass every change, in order.
    pub fn note(&mut self, name: &TableName, records: &[Record]) {
        let Some(index) = self.indexes.get_mut(name) else { return };
        if let Err(error) = records.iter().try_for_each(|record| index.rows.note(record)) {
            warn!(table = %name, %error, "discarded the index of a table");
            self.discard_index(name);
        }
    }

    /// Applies a copied row to the table's index. `reason` says why the table is being compared, and is `None` in a
    /// first copy.
    pub fn note_copied(&mut self, name: &TableName, reason: Option<ComparisonReason>, record: &Record) {
        let is_published = match reason {
            Some(ComparisonReason::Report) => false,
            // During a repair, the index already has the rows of the topic. A copied row with a key replaces its old
            // version there, but one without a key would be in the index twice.
            Some(ComparisonReason::Request) => record.key.is_some(),
            _ => true,
        };
        if is_published {
            self.note(name, std::slice::from_ref(record));
        }
    }

    pub fn discard_index(&mut self, name: &TableName) {
        self.indexes.remove(name);
    }

    /// For each followed foreign key that the table has as a child, the columns by which its index is searched.
    fn index_keys(&self, name: &TableName) -> Vec<IndexKey> {
        let cascades = self.plan.of_child(name).iter().map(|at| &self.plan.keys[*at]);
        cascades.map(|of| of.key.columns.iter().cloned().zip(of.collations.iter().copied()).collect()).collect()
    }
}

impl Capture {
    /// Makes a new plan, and compares the tables whose foreign keys have changed. It also collects warnings about the
    /// tables whose topics can differ from the database. Call it between transactions, after the catalog was read or a
    /// table has stopped.
    pub(super) fn plan_cascades(&mut self) {
        let Self { source, catalog, progress, cascades, .. } = self;
        let is_running = |name: &TableName| progress.tables.is_running(name);
        cascades.plan = Arc::new(Cascades::new(source, catalog, is_running));
        cascades.is_outdated = false;

        let outdated = cascades.indexes.iter().filter(|(name, index)| cascades.index_keys(name) != index.keys);
        for name in Vec::from_iter(outdated.map(|(name, _)| name.clone())) {
            cascades.discard_index(&name);
        }

        // If the foreign keys that lead to a table have changed, the source does not know at which position in the
        // binlog that happened. It may have computed cascades with the wrong keys, so the table is compared.
        let known = progress.tables.iter().filter(|(name, _)| catalog.tables.contains_key(*name));
        let changed = known.filter(|(name, table)| table.cascades != cascades.plan.fingerprint(source, name));
        for name in Vec::from_iter(changed.map(|(name, _)| name.clone())) {
            let is_unpublished = progress.tables.reason(&name).is_none_or(ComparisonReason::holds_changes);
            let Some(table) = progress.tables.get_mut(&name) else { continue };
            table.cascades = cascades.plan.fingerprint(source, &name);

            let will_be_copied = table.awaits_replacement() && is_unpublished;
            if cascades.plan.is_followed(&name) && !will_be_copied && source.snapshot == SnapshotMode::Initial {
                progress.compare(&name, ComparisonReason::MissedChanges);
                self.monitor.must_announce_tables = true;
            }
        }

        let missed = cascades.plan.warnings().map(|warning| (warning, KnownDifference::Cascades));
        let collated = catalog.collation_warnings(source);
        let all = missed.chain(collated.map(|warning| (warning, KnownDifference::Collation)));
        let (differences, warnings) =
            all.map(|((name, warning), kind)| ((source.topic_of(name), kind), warning)).unzip();
        cascades.differences = differences;
        cascades.warnings = warnings;
    }

    /// Records that the children of a stopped table, at any depth, miss its cascades, even if it continues before the
    /// next plan.
    pub(super) fn interrupt_cascades(&mut self, stopped: &TableName) {
        let plan = Arc::clone(&self.cascades.plan);
        plan.of_parent(stopped).iter().for_each(|key| self.interrupt_key(*key));
        self.cascades.is_outdated = true;
    }

    /// Call it when a column gets or loses a name. The plan has the names of the catalog, so a key that uses this name
    /// can miss its rows. The next plan therefore compares the tables that it leads to.
    pub(super) fn doubt_cascades_by(&mut self, table: &TableName, column: &str) {
        let plan = &self.cascades.plan;
        let is_in = |names: &[String]| names.iter().any(|name| is_same_name(name, column));
        let as_parent = plan.of_parent(table).iter().filter(|at| is_in(&plan.keys[**at].key.parent_columns));
        let as_child = plan.of_child(table).iter().filter(|at| is_in(&plan.keys[**at].key.columns));
        Vec::from_iter(as_parent.chain(as_child).copied()).into_iter().for_each(|key| self.interrupt_key(key));
    }

    /// Invalidates the stored fingerprints of all tables that `key` can change. The next plan then finds them
    /// different, and compares those tables whose cascades it can follow.
    fn interrupt_key(&mut self, key: usize) {
        let plan = &self.cascades.plan;
        for name in plan.tables_after(key).chain([&plan.keys[key].key.child]) {
            self.progress.tables.get_mut(name).into_iter().for_each(|table| table.cascades = NOT_FOLLOWED);
        }
    }

    /// Applies the cascades that the rows of a binlog event cause. These rows must already be in the transaction.
    pub(super) async fn cascade(&mut self, open: &mut Transaction, rows: &Rows<'_>) -> Result<(), CaptureError> {
        let mut pending = self.logged_firings(rows)?;
        // `pending` is a stack, and the first logged row must fire first.
        pending.reverse();

        while let Some(firing) = pending.pop() {
            let key = firing.key;
            if let Err(error) = self.change_next_row(open, firing, &mut pending).await {
                let child = self.cascades.plan.keys[key].key.child.clone();
                self.cascades.discard_index(&child);
                self.stop_table(&child, error)?;
            }
        }
        Ok(())
    }

    /// If the binlog has a statement instead of the changed rows, its cascades are unknown too. This adds the tables
    /// that they can reach to `effects`.
    pub(super) fn add_missed_cascades(&self, effects: &mut BTreeSet<(TableName, Effect)>) {
        let plan = &self.cascades.plan;
        let parents = effects.iter().filter(|(_, effect)| *effect == Effect::WritesRows);
        let keys = Vec::from_iter(parents.flat_map(|(name, _)| plan.of_parent(name)).copied());
        for key in keys {
            mark_for_comparison(plan, plan.tables_after(key).chain([&plan.keys[key].key.child]), effects);
        }
    }

    /// Prepares the index of a table for its copy, which begins now.
    pub(super) async fn begin_indexed_copy(&mut self, table: &CatalogTable) -> Result<(), CaptureError> {
        let name = &table.name;
        let reason = self.progress.tables.reason(name);
        if reason == Some(ComparisonReason::Report) {
            return Ok(());
        }

        self.cascades.discard_index(name);
        match reason.filter(|_| !self.cascades.plan.of_child(name).is_empty()) {
            // Changes go to the topic and to the copy, so the index needs the rows of both.
            Some(ComparisonReason::Request) if table.key().next().is_some() => self.load_index(name).await?,
            Some(reason) if reason.holds_changes() => {
                let index = self.new_index(name, table.rows_about)?;
                self.cascades.indexes.extend(index.map(|index| (name.clone(), index)));
            }
            _ => {}
        }
        Ok(())
    }

    /// Discards the indexes that have too many old rows. Call it between transactions. The index of a table that is
    /// being compared stays, because it cannot be loaded from the topic.
    pub(super) fn discard_overgrown_indexes(&mut self) {
        let tables = &self.progress.tables;
        self.cascades.indexes.retain(|name, index| !index.rows.is_overgrown() || tables.reason(name).is_some());
    }

    /// Whether a cascade can reach the table through another one that is still to be copied.
    pub(super) fn waits_for_other_copy(&self, name: &TableName) -> bool {
        let has_work =
            |other: &TableName| self.progress.tables.get(other).is_some_and(|table| table.phase.has_rows_to_read());
        self.cascades.plan.intermediates(name).any(|other| other != name && has_work(other))
    }

    /// Whether a cascade could pass through the rows of the table that are not copied yet, to others that are.
    pub(super) fn needs_single_chunk(&self, name: &TableName) -> bool {
        self.progress.tables.reason(name).is_none_or(ComparisonReason::holds_changes)
            && self.cascades.plan.intermediates(name).any(|other| other == name)
    }

    /// The firings of the rows in a binlog event. There are none if the event lacks columns, or if its session had
    /// `foreign_key_checks = 0`, with which InnoDB applies no cascades.
    fn logged_firings(&self, rows: &Rows<'_>) -> Result<Vec<Firing>, CaptureError> {
        let plan = &self.cascades.plan;
        let mut firings = Vec::new();
        let format = self.mapped.get(&rows.table_id).and_then(|mapped| mapped.format.as_ref());
        let Some(format) = format.filter(|_| rows.is_full && rows.checks_foreign_keys) else { return Ok(firings) };
        let mut keys = plan.of_parent(&format.table.name).iter().map(|at| &plan.keys[*at].key);
        let has_action = match rows.change {
            Change::Insert => false,
            Change::Update => keys.any(|key| key.on_update.is_some()),
            Change::Delete => keys.any(|key| key.on_delete.is_some()),
        };

        let mut input = Input(&rows.images);
        let mut first = RowBuffer::default();
        let mut second = RowBuffer::default();
        while has_action && !input.is_empty() {
            let before = first.read_logged(format, &mut input)?;
            let after = match rows.change {
                Change::Update => Some(second.read_logged(format, &mut input)?),
                _ => None,
            };
            firings.extend(firings_of(plan, &format.table, &before, after.as_deref(), 1));
        }
        Ok(firings)
    }

    /// Applies a firing to the next row of the child. If there is such a row, the firing returns to the stack
    /// `pending`, below the firings that this change causes.
    async fn change_next_row(
        &mut self,
        open: &mut Transaction,
        mut firing: Firing,
        pending: &mut Vec<Firing>,
    ) -> Result<(), CaptureError> {
        let plan = Arc::clone(&self.cascades.plan);
        let name = &plan.keys[firing.key].key.child;
        let Some(key_index) = plan.of_child(name).iter().position(|key| *key == firing.key) else { return Ok(()) };
        if firing.search.is_none() {
            self.prepare_index(open, &firing).await?;
            let search =
                |index: &ChildIndex| Some((index.rows.search(key_index, &firing.old)?, Arc::clone(&index.format)));
            firing.search = self.cascades.indexes.get(name).and_then(search);
        }

        let Some((mut search, format)) = firing.search.take() else { return Ok(()) };
        // A deeper cascade can have discarded or replaced the index.
        let Some(index) = self.cascades.indexes.get_mut(name).filter(|index| Arc::ptr_eq(&index.format, &format))
        else {
            mark_for_comparison(&plan, plan.tables_after(firing.key).chain([name]), &mut open.changes.effects);
            return Ok(());
        };
        let Some(row) = index.rows.next_row(&mut search)? else {
            return index.rows.finish(&search, key_index, &firing.changed(&firing.old).unwrap_or_default());
        };

        let changed = firing.changed(&row);
        let depth = firing.depth;
        firing.search = Some((search, Arc::clone(&format)));
        pending.push(firing);
        if changed.as_ref() == Some(&row) {
            return Ok(());
        }

        let before = values_of(&format.table, &row);
        let after = changed.as_ref().map(|row| values_of(&format.table, row));
        self.write_cascaded(open, &format, &before, after.as_deref()).await;
        pending.extend(firings_of(&plan, &format.table, &before, after.as_deref(), depth + 1).into_iter().rev());
        Ok(())
    }

    /// Makes sure that the child table of a firing has a current index, if that is possible.
    ///
    /// The index is not built if the table is stopped or its copy has not begun (`awaits_replacement`), because that
    /// copy will include the cascade. Nor is it built if the table has already missed a cascade in this transaction, or
    /// if its topic is out of date. If the index is missing or lacks rows, the tables that can miss changes get
    /// `MissesRows`.
    async fn prepare_index(&mut self, open: &mut Transaction, firing: &Firing) -> Result<(), CaptureError> {
        let plan = Arc::clone(&self.cascades.plan);
        let name = &plan.keys[firing.key].key.child;
        let Transaction { changes, gtid, .. } = open;
        // The open snapshot of a copy may lack this cascade. The index has only rows that are already copied, so the
        // source cannot tell which rows of the snapshot are out of date, and discards it.
        if self.copier.snapshot_of(name).is_some_and(|snapshot| snapshot.may_lack(gtid, changes.is_xa)) {
            self.copier.discard_snapshot_of(name);
        }

        let Some(table) = self.progress.tables.get(name) else { return Ok(()) };
        let reason = self.progress.tables.reason(name);
        let is_held = reason.is_some_and(ComparisonReason::holds_changes);
        // During a report or a repair, the topic still gets all changes, so it has all rows.
        let has_all_rows = table.phase.is_complete() || (reason.is_some() && !is_held);
        let is_missed = firing.depth > DEPTH_MAX || changes.effects.contains(&(name.clone(), Effect::MissesRows));
        let will_be_copied = table.phase.is_stopped() || (table.awaits_replacement() && !has_all_rows);

        let is_from_ended_repair =
            |index: &ChildIndex| index.is_for_repair && reason != Some(ComparisonReason::Request);
        if will_be_copied || is_missed || self.cascades.indexes.get(name).is_some_and(is_from_ended_repair) {
            self.cascades.discard_index(name);
        }
        if !(will_be_copied || is_missed || is_held || self.cascades.indexes.contains_key(name)) {
            self.load_index(name).await?;
            let topic = self.source.topic_of(name);
            let unsent = changes.batch.records.iter().filter(|record| *record.topic == *topic);
            unsent.for_each(|record| self.cascades.note(name, std::slice::from_ref(record)));
        }

        let has_index = self.cascades.indexes.contains_key(name);
        if !has_index && !will_be_copied {
            changes.effects.insert((name.clone(), Effect::MissesRows));
        }
        if !has_index || !has_all_rows {
            mark_for_comparison(&plan, plan.tables_after(firing.key), &mut changes.effects);
        }
        Ok(())
    }

    /// Reads the topic, with all records that were emitted before the batch of the open transaction. The table gets no
    /// index if its topic may lack rows.
    async fn load_index(&mut self, name: &TableName) -> Result<(), CaptureError> {
        // The topic must have all earlier records. So send those that are waiting, and wait until the log has them.
        if self.output.due().is_some() {
            self.output.flush(&self.progress).await;
        }
        self.output.proposed().await;
        self.context.progress().await?;

        let topic = self.source.topic_of(name);
        let records = RowIndex::records_of(&self.context, &topic);
        let estimate = self.catalog.tables.get(name).map_or(0, |table| table.rows_about);
        let Some(index) = self.new_index(name, records.max(estimate))? else { return Ok(()) };

        info!(source = self.source.name, table = %name, records, "reading the topic of a table, to follow its foreign keys");
        if let Some(rows) = index.rows.load(&self.context, &self.source, &index.format.table).await? {
            self.cascades.indexes.insert(name.clone(), ChildIndex { rows, ..index });
        }
        Ok(())
    }

    fn new_index(&self, name: &TableName, rows: u64) -> Result<Option<ChildIndex>, CaptureError> {
        let is_defined = self.columns_of(name).is_some_and(|columns| columns.are_all_defined());
        let Some(format) = self.current_format(name).filter(|_| is_defined) else { return Ok(None) };
        let used: usize = self.cascades.indexes.values().map(|index| index.rows.memory_bytes()).sum();
        let keys = self.cascades.index_keys(name);

        let memory_bytes_max = MEMORY_BYTES_MAX.saturating_sub(used) / 2;
        let shapes = format.table.columns.iter().map(|column| (column.name.clone(), column.shape.clone())).collect();
        let rows = RowIndex::new(&self.context.temporary_files, shapes, keys.clone(), rows, memory_bytes_max)?;
        let is_for_repair = self.progress.tables.reason(name) == Some(ComparisonReason::Request);
        Ok(Some(ChildIndex { rows, format: Arc::new(format), keys, is_for_repair }))
    }
}

impl Firing {
    /// `None` if the row is deleted.
    fn changed(&self, row: &Cells) -> Option<Cells> {
        let assignments = self.assignments.as_ref()?;
        let mut row = row.clone();
        for (column, value) in assignments {
            match value {
                Some(value) => row.insert(column.clone(), value.clone()),
                None => row.remove(column),
            };
        }
        Some(row)
    }
}

/// `after` is `None` for a deletion. InnoDB compares bytes here, so a key that only changes its case fires too.
fn firings_of(
    plan: &Cascades,
    parent: &TableEncoding,
    before: &[Value<'_>],
    after: Option<&[Value<'_>]>,
    depth: usize,
) -> Vec<Firing> {
    let fire = |at: &usize| {
        let key = &plan.keys[*at].key;
        let action = if after.is_some() { key.on_update } else { key.on_delete }?;
        let columns = key.columns.iter().zip(&key.parent_columns);

        let is_changed = |(_, name): &(&String, &String)| {
            after.is_none_or(|after| value_of(parent, after, name) != value_of(parent, before, name))
        };
        columns.clone().find(is_changed)?;
        let old = columns.clone().map(|(own, name)| Some((own.clone(), value_of(parent, before, name)?.to_vec())));
        let old = old.collect::<Option<Cells>>()?;

        let assignments = match (action, after) {
            (Action::SetNull, _) => Some(key.columns.iter().map(|own| (own.clone(), None)).collect()),
            (Action::Cascade, Some(after)) => {
                let assign =
                    |(own, name): (&String, &String)| (own.clone(), value_of(parent, after, name).map(Vec::from));
                Some(columns.filter(is_changed).map(assign).collect())
            }
            (Action::Cascade, None) => None,
        };
        Some(Firing { key: *at, old, assignments, depth, search: None })
    };
    plan.of_parent(&parent.name).iter().filter_map(fire).collect()
}

fn value_of<'a>(table: &TableEncoding, row: &[Value<'a>], name: &str) -> Option<&'a [u8]> {
    match row.get(table.columns.iter().position(|column| column.name == name)?)? {
        Value::Text(text) => Some(*text),
        _ => None,
    }
}

fn values_of<'a>(table: &TableEncoding, row: &'a Cells) -> Vec<Value<'a>> {
    table.columns.iter().map(|column| row.get(&column.name).map_or(Value::Null, |text| Value::Text(text))).collect()
}

/// Marks `tables` for a comparison. It omits those whose cascades the source does not follow at all: their queries have
/// a notice anyway, and their comparison might never end.
fn mark_for_comparison<'a>(
    plan: &Cascades,
    tables: impl Iterator<Item = &'a TableName>,
    effects: &mut BTreeSet<(TableName, Effect)>,
) {
    effects.extend(tables.filter(|name| plan.is_followed(name)).map(|name| (name.clone(), Effect::MissesRows)));
}
