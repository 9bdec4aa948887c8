//! Reads a materialized view or a stored table for a sink that sends upserts, or for a *changelog*, which is the sink
//! that writes each change of a view to a topic.
//!
//! # The problem
//!
//! A relation publishes its changes as rows with weights. A target needs something else: for each key, the row to store
//! or a deletion. The key of the sink can differ from that of the relation, and the relation continues to advance while
//! the sink reads.
//!
//! # How a sink reads
//!
//! 1. A new sink *loads* its target with the rows that `scan` returns for one LSN.
//! 2. `changed_keys` lists the steps after the position of the sink, and `read_keys` extracts the keys that they touch.
//!    A sink of upserts combines all steps. A changelog gets each step separately, unless it is far behind.
//! 3. `rows` looks up each key in the latest rows, through an index if the two keys differ. It then undoes the changes
//!    after the wanted LSN, so that all rows of a batch belong to the same LSN.
//!
//! For example, a sink is at LSN 100. The row `(7, 'new')` becomes `(7, 'paid')` at LSN 103, and `(7, 'sent')` at
//! LSN 108. For a batch that ends at LSN 105, the only changed key is 7. The lookup finds `(7, 'sent')`, undoes the
//! change at 108, and returns `(7, 'paid')`. A key without a row gets the count 0, and the sink deletes it.
//!
//! The relation lists its recent changes in `published.window`. A *step* is one update of the relation, and has one
//! `Piece`, or several if it is large. A relation that is behind combines several writes in one step, and so *skips*
//! their LSNs. If it no longer has the changes after the position, or has skipped an LSN whose rows the target may
//! have, the methods fail with `TooOld` or `Skipped`. The sink must then load its target again.

use std::sync::Arc;

use datafusion::arrow::array::{Array, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{interleave, take_record_batch};
use datafusion::arrow::error::ArrowError;
use daybook_connector_statements::sink::SinkDefinition;
use daybook_dataflow::ZBatch;
use daybook_query::SqlError;
use daybook_sql_catalog::CatalogItem;
use daybook_types::{Lsn, TimestampMs};
use daybook_value::{JsonRows, JsonStyle};
use hashbrown::{HashMap, HashSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::description::values_from;
use super::keys::{RowKey, RowKeys, batch_of};
use crate::history::{HistoryGap, Piece};
use crate::read::handle::ViewHandle;
use crate::read::scan::ResumableRows;
use crate::relation::cursor::{Changes, Cursor, Obstacle, Reader};
use crate::relation::links::Role;
use crate::state::State;
use crate::store::row_codec::RowCodec;
use crate::switch::passes_erasures;
use crate::types::error::SnapshotError;
use crate::types::run_error::RunError;

/// A lookup ends with the key that reaches this size.
const LOOKUP_BYTES: usize = 8 * 1024 * 1024;
/// A changelog that is further behind combines the steps, because the lookups for one step undo all later ones.
const STEPS_MAX: usize = 128;
const UNKNOWN_KEY_REMEDY: &str =
    "the sink cannot delete that row in its target. Send all current rows with ALTER SINK … RELOAD";

/// Gives a sink the changed keys of a view or a table, and the rows of those keys. All methods block.
/// [`SnapshotError::NotYet`] means that the caller should wait for the view.
pub struct KeyedView {
    pub view: ViewHandle,
    pub(super) keys: RowKeys,
    /// Encodes rows, and computes the keys under which the result or the index stores them.
    codec: RowCodec,
    uses_index: bool,
    cursor: Cursor,
    /// Whether the sink can never send all rows instead of changes.
    skips_load: bool,
    /// See [`Self::read_every_step`].
    reads_every_step: bool,
    /// A *captured* table is copied by a source. After a migration, it can have NULL in place of the values of a column
    /// until this LSN. `None` if it still has.
    values_from: Option<Lsn>,
    /// The first LSN at which all columns that have replaced other columns have their values. The steps before it are
    /// combined, because a reader would take their NULL for the value of the former column.
    successors_from: Lsn,
    /// The steps before this LSN are inherited, and have only the keys of their rows.
    whole_from: Lsn,
    /// For a captured table, the first LSN at which each column has its values.
    columns_from: Option<Vec<Lsn>>,
    /// The codec that the relation had when its changes were last read. It gets another whenever it opens its state.
    opening: Option<Arc<RowCodec>>,
    /// Whether the next changes must include all *unfit* keys, whose rows are wrong because a value does not fit its
    /// column. The scan of a load can lack the rows of those keys.
    begins_load: bool,
}

/// The keys that any step up to `lsn` has changed, even if a later one has changed them back.
#[derive(Clone)]
pub struct ChangedKeys {
    pub lsn: Lsn,
    /// The keys that [`KeyedView::read_keys`] has read, and that the caller has not taken yet. Each has the number of
    /// rows that it has gained since it was last taken.
    pub keys: HashMap<RowKey, i64>,
    pub has_steps: bool,
    unread: std::vec::IntoIter<Piece>,
    /// For a changelog, the hashes of the keys of the earlier parts.
    earlier: HashSet<u128>,
    /// Set if this one change has the new rows of all keys.
    only_change: Option<Piece>,
}

/// One row for each of the first keys of a lookup.
pub struct KeyRows {
    pub rows: RecordBatch,
    /// How many different rows have the key. With none, the other columns are NULL. For a multiset or a changelog,
    /// equal rows count too, and the row is the one with the greatest JSON text.
    pub counts: Vec<usize>,
}

impl KeyRows {
    /// A key with more rows than an index returns has at least this count.
    pub const TOO_MANY: usize = usize::MAX / 2;
}

/// The changes after the LSN of a lookup, with a hash of each row's key. The next lookup need not encode them again.
#[derive(Default)]
pub struct LaterKeys(Vec<(Piece, Vec<u64>)>);

/// What a lookup copies while it holds the view's lock.
#[derive(Default)]
struct Found {
    /// The current rows, with their multiplicities.
    rows: HashMap<Box<[u8]>, i64>,
    counts: Vec<usize>,
    later: Vec<Piece>,
}

impl KeyedView {
    pub(super) fn new(
        sink: &SinkDefinition,
        view: ViewHandle,
        keys: RowKeys,
        stored: &CatalogItem,
    ) -> Result<Self, SqlError> {
        let uses_index = !keys.include(view.key().as_deref());
        let mut codec = RowCodec::of_relation(Arc::clone(keys.schema()), view.key(), view.shared.table.as_deref());
        if uses_index {
            codec = codec.and_then(|codec| codec.with_key(Some(keys.columns().to_vec())));
        }
        let codec = codec.map_err(|error| SqlError::unsupported(error.to_string()))?;

        let successors_from = values_from(stored, |column| !column.predecessors.is_empty()).unwrap_or_default();
        let columns_from = stored.captured().zip(view.shared.table.as_deref()).and_then(|(captured, table)| {
            table.columns.iter().map(|column| captured.values_from(column.id)).collect::<Option<Vec<_>>>()
        });
        let values_from = values_from(stored, |_| true);
        Ok(Self {
            view,
            keys,
            codec,
            uses_index,
            cursor: Cursor::new(Reader::Sink { id: sink.id, passes_erasures: passes_erasures(sink) }, None),
            skips_load: sink.skips_load(),
            whole_from: Lsn(0),
            reads_every_step: false,
            values_from,
            successors_from,
            columns_from,
            opening: None,
            begins_load: false,
        })
    }

    /// Whether it is a captured table that lacks the values of a column. Its definition changes when it has them.
    pub fn awaits_values(&self) -> bool {
        self.values_from.is_none()
    }

    /// Makes [`Self::changed_keys`] return each step separately, however far the reader is behind.
    pub fn read_every_step(&mut self) {
        self.reads_every_step = true;
    }

    /// Asks the relation to become readable at exactly `lsn`, which must be applied.
    pub fn request(&self, lsn: Lsn) {
        self.view.shared.stop_at(lsn);
        self.view.shared.request(lsn);
    }

    /// Whether it is a table that still has the rows of `lsn`, up to which [`Self::changed_keys`] has read. This does not
    /// wake the table, so that a sink pays little for its idle tables.
    pub fn is_unchanged_after(&self, lsn: Lsn) -> bool {
        let shared = &self.view.shared;
        let guard = shared.states.read();
        let Ok(published) = self.readable(guard.as_deref(), lsn) else { return false };

        let has_no_records =
            published.table.as_ref().is_some_and(|table| !shared.shard.may_have_changed(table.identity.topic, lsn));
        let has_same_state = self.opening.as_ref().is_some_and(|codec| Arc::ptr_eq(codec, &published.codec));
        has_no_records
            && has_same_state
            && self.changes_after(published, lsn).is_ok_and(|mut later| later.pieces.next().is_none())
    }

    /// Whether the relation has passed `lsn` within one step, so that it cannot be read there.
    pub fn has_skipped(&self, lsn: Lsn) -> Result<bool, SnapshotError> {
        let guard = self.view.shared.states.read();
        Ok(self.readable(guard.as_deref(), lsn)?.window.pieces_after(lsn).is_err())
    }

    /// The first LSN from `lsn_min` on after which all changes are available.
    pub fn earliest(&self, lsn_min: Lsn) -> Result<Lsn, SnapshotError> {
        let lsn_min = lsn_min.max(self.view.shared.named_since());
        let guard = self.view.shared.states.read();
        Ok(match self.readable(guard.as_deref(), lsn_min)?.window.pieces_after(lsn_min).err() {
            None => lsn_min,
            Some(HistoryGap::Before { oldest }) => oldest,
            Some(HistoryGap::Skipped { after, .. }) => after,
        })
    }

    /// Whether the reader needs every step. It then also waits while the view has *failing rows*, which are input rows
    /// for which its query raises an error.
    pub fn is_changelog(&self) -> bool {
        self.keys.is_changelog()
    }

    /// A number that identifies the result of the view. Views with the same identity have the same keys and rows at the
    /// same LSN, on every member. For a table, [`Self::columns_version`] must be the same too.
    pub fn identity(&self) -> u64 {
        let report = self.view.shared.status.details().report;
        let fingerprint = if self.view.is_table() { 0 } else { report.fingerprint };
        self.identity_of([fingerprint, report.missed.checksum])
    }

    /// What [`Self::identity`] has returned for the results that a sink at `lsn` can have, and whose changes lead to this one
    /// without other columns in between.
    pub fn earlier_identities(&self, lsn: Lsn) -> Vec<u64> {
        let switches = self.cursor.switches_after(&self.view.shared, lsn);
        let summaries = switches.iter().rev().map_while(|switch| Some(&switch.changes.as_ref()?.summary));
        let with_same_columns = summaries.take_while(|summary| summary.common_columns.is_none());
        with_same_columns.flat_map(|summary| &summary.earlier_results).map(|result| self.identity_of(*result)).collect()
    }

    /// Fails with [`SnapshotError::NotYet`] while the difference to an earlier input is being computed.
    pub fn check_switches(&self) -> Result<(), SnapshotError> {
        let shared = &self.view.shared;
        let switches = shared.lineage.path(&shared.state_name, self.cursor.reader().sink(), Lsn(0));
        let pending = switches.into_iter().find(|switch| switch.changes.is_none());
        match pending {
            Some(switch) => Err(shared.refusal(switch.subject.at)),
            None => Ok(()),
        }
    }

    /// Fails if the changes that this member has do not continue the rows of `lsn`.
    pub fn check_changes_after(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        let shared = &self.view.shared;
        shared.request(shared.shard.applied());
        let guard = shared.states.read();
        self.changes_after(self.readable(guard.as_deref(), lsn)?, lsn).map(drop)
    }

    /// Whether the changes up to `lsn` are only sent together with later ones, so that the sink cannot commit that LSN.
    pub fn combines_steps_at(&self, lsn: Lsn) -> bool {
        lsn < self.whole_from
    }

    /// `result` has the fingerprint of a view, and the checksum of the records that it has missed.
    fn identity_of(&self, result: [u64; 2]) -> u64 {
        let parts = result.into_iter().chain(self.keys.columns().iter().map(|column| self.key_column_id(*column)));
        xxh3_64(&Vec::from_iter(parts.chain(self.table_version()).flat_map(u64::to_be_bytes)))
    }

    /// Identifies the ids and types of a table's columns, and how they are read. 0 for a view.
    pub fn columns_version(&self) -> u64 {
        let published = self.view.shared.states.read();
        published.as_deref().and_then(|published| published.table.as_ref()).map_or(0, |table| table.decoding)
    }

    /// Whether the rows that a sink has read at `lsn`, with the columns `version`, are still those of that LSN if each
    /// added column gets its *value for older rows*. That is what the column has in the rows that existed before it,
    /// usually its default.
    pub fn has_same_rows_as(&self, version: u64, lsn: Lsn) -> bool {
        let guard = self.view.shared.states.read();
        let Ok(published) = self.readable(guard.as_deref(), lsn) else { return false };
        let mut earlier = published.table.iter().flat_map(|table| &table.identity.earlier_decodings);
        let Some(&(_, checked_at)) = earlier.find(|(decoding, _)| *decoding == version) else { return false };

        if lsn <= checked_at {
            return true;
        }

        // The migration has checked only the rows up to `checked_at`, and the sink had read further, which is usual
        // after a crash. So the changes in between are checked here.
        let Ok(later) = published.window.pieces_after(checked_at) else { return false };
        let unchecked = Vec::from_iter(later.take_while(|piece| piece.lsn <= lsn));
        drop(guard);
        unchecked.iter().all(|piece| self.has_only_older_values(piece, checked_at))
    }

    /// Whether `piece` has only the value for older rows in each column that was added or changed after `since`. Only a
    /// captured table knows those columns.
    fn has_only_older_values(&self, piece: &Piece, since: Lsn) -> bool {
        let (Some(columns_from), Some(table)) = (&self.columns_from, &self.view.shared.table) else { return false };
        let Ok(change) = self.load(piece) else { return false };

        (0..columns_from.len()).filter(|at| columns_from[*at] > since).all(|at| {
            let Some(older) = table.value_of_older_rows(at).map(|older| older.to_data()) else { return false };
            let values = change.rows.column(at);
            (0..values.len()).all(|row| values.slice(row, 1).to_data() == older)
        })
    }

    /// Identifies a column of the key: in a view by its position, and in a table by its id, because a migration can
    /// move it. The type of a table's column is included, because the stored keys of parked rows depend on it.
    fn key_column_id(&self, column: usize) -> u64 {
        let of_table = self.view.shared.table.as_ref().and_then(|table| table.columns.get(column));
        of_table.map_or(column as u64, |column| xxh3_64(format!("{} {}", column.id, column.data_type).as_bytes()))
    }

    /// For a table, a hash of its creation and its last erasure. A view needs none, because an erasure replaces it.
    fn table_version(&self) -> Option<u64> {
        let shared = &self.view.shared;
        let erased = shared.states.read().as_deref()?.table.as_ref()?.identity.erased;
        Some(xxh3_64(format!("{} {erased}", shared.links().origin).as_bytes()))
    }

    /// The latest LSN at which keys can be looked up, which is at least `lsn_min`.
    pub fn latest(&self, lsn_min: Lsn) -> Result<Lsn, SnapshotError> {
        let shared = &self.view.shared;
        self.readable(shared.states.read().as_deref(), lsn_min.max(shared.named_since())).map(|published| published.lsn)
    }

    /// Prepares for a new load. The changes that are read afterwards must continue the present state of the relation.
    pub fn restart(&mut self) {
        self.begins_load = true;
        let published = self.view.shared.states.read();
        self.cursor.history = published.as_deref().filter(|published| published.is_exact).map(State::history);
    }

    /// The rows from `cursor` on, in batches of up to `rows_max`. Their LSN is at least `lsn_min`: the latest, or for a
    /// changelog the earliest that is retained.
    pub fn scan(&self, lsn_min: Lsn, cursor: &[u8], rows_max: usize) -> Result<ResumableRows, SnapshotError> {
        let shared = &self.view.shared;
        let lsn_min = lsn_min.max(self.values_from.unwrap_or_default());
        let latest = self.latest(lsn_min)?;
        if self.is_changelog() {
            let oldest = shared
                .states
                .read()
                .as_deref()
                .map_or(latest, |published| published.window.first_after_erasure(published.window.oldest()));
            if let Ok(snapshot) = self.view.scan_from(oldest.max(lsn_min).max(shared.named_since()), cursor, rows_max)
                && self.check_failure(snapshot.lsn).is_ok()
            {
                return Ok(snapshot);
            }
        }

        self.check_failure(latest)?;
        self.view.scan_from(latest, cursor, rows_max)
    }

    /// Finds the keys that have changed after `after` and up to `lsn`. Returns one item, or one for each step if the
    /// reader needs single steps.
    ///
    /// The target may already have rows of the LSN `sent`, and of any LSN up to `sent_before`. If a step has skipped
    /// one of these, its changes do not show all keys that must be corrected, so this fails.
    pub fn changed_keys(
        &mut self,
        after: Lsn,
        lsn: Lsn,
        [sent_before, sent]: [Lsn; 2],
    ) -> Result<Vec<ChangedKeys>, SnapshotError> {
        let shared = &self.view.shared;
        let guard = shared.states.read();
        let published = self.readable(guard.as_deref(), lsn)?;
        // If the view has failing rows at `lsn`, a changelog waits for a later step without them.
        let lsn = if self.is_changelog() { published.lsn } else { lsn };
        let Changes { pieces, switched_at, whole_from } = self.changes_after(published, after)?;
        // The sink has chosen its LSN before the switch.
        if let Some(at) = switched_at.filter(|at| after < lsn && lsn < *at) {
            return Err(shared.replaced(at));
        }
        let changes = Vec::from_iter(pieces.take_while(|piece| piece.lsn <= lsn));

        // After a crash, a switch knows only the stored changes. An idle table need not store that it has none.
        let last = if shared.is_table { changes.last().map_or(Lsn(0), |last| last.lsn) } else { lsn };
        if self.skips_load && !shared.is_stored_at(last) {
            return Err(shared.refusal(lsn));
        }
        self.whole_from = self.whole_from.max(whole_from);
        self.cursor.follow(published, &[]);
        self.opening = Some(Arc::clone(&published.codec));

        // A changelog still gets the steps from before a failure.
        let first = changes.first().filter(|_| self.is_changelog()).map_or(lsn, |first| first.lsn);
        self.check_failure(lsn).or_else(|_| self.check_failure(first))?;
        drop(guard);

        // The first test finds a step that began before `sent_before`, and the second one a step across `sent`.
        let skips_sent = |step: &Piece| step.after < sent_before || step.after < sent && sent < step.lsn;
        if let Some(step) = changes.iter().find(|step| step.skips_lsns && skips_sent(step)) {
            return Err(shared.history_gap_error(sent, HistoryGap::Skipped { before: step.after, after: step.lsn }));
        }

        // The row of a single step is unknown if an inherited value does not fit the present type of its column.
        let inherited = changes.iter().rev().filter_map(|piece| Some((piece, piece.inherited.as_ref()?.summary.end)));
        let mut separate = inherited.filter(|(_, end)| self.reads_every_step && *end > self.whole_from);
        if let Some((_, end)) = separate.find(|(piece, _)| self.load(piece).is_err()) {
            self.whole_from = end;
        }

        let ends = self.ends_of_steps(&changes, lsn);
        let mut pieces = changes.into_iter().peekable();
        let has_new_rows = self.reads_every_step && !self.uses_index && !self.keys.counts_rows();
        let step = |end: Lsn| {
            let has_new_rows = has_new_rows && end > self.successors_from.max(self.whole_from);
            let unread = Vec::from_iter(std::iter::from_fn(|| pieces.next_if(|piece| piece.lsn <= end)));
            ChangedKeys {
                lsn: end,
                keys: HashMap::new(),
                // If a step is a single change, its rows can be taken from that change without a lookup. The last step
                // is excluded, because the caller can add keys to it that the change does not have.
                only_change: unread.first().filter(|_| has_new_rows && unread.len() == 1 && end < lsn).cloned(),
                has_steps: !unread.is_empty(),
                unread: unread.into_iter(),
                earlier: HashSet::new(),
            }
        };
        let mut steps = Vec::from_iter(ends.into_iter().map(step));

        // A key can become unfit or fit without a change of its row, so those keys are added to each step.
        let mut from = after;
        for step in steps.iter_mut().filter(|_| !self.is_changelog()) {
            let unfit = self.unfit_keys(from, step.lsn, self.begins_load && from == after);
            step.keys.extend(unfit.map_err(|error| shared.unreadable(error))?.into_iter().map(|key| (key, 0)));
            if !step.keys.is_empty() {
                step.only_change = None;
            }
            from = step.lsn;
        }
        self.begins_load = false;
        Ok(steps)
    }

    /// Reads further keys, until `changed` has at least `keys_max` or all. A key that was taken can come again,
    /// except in a changelog.
    pub fn read_keys(&self, changed: &mut ChangedKeys, keys_max: usize) -> Result<(), SnapshotError> {
        while changed.keys.len() < keys_max
            && let Some(piece) = changed.unread.next()
        {
            let unreadable = |error| self.view.shared.unreadable(error);
            let change = self.view.shared.load(&piece, self.keys.columns()).map_err(|error| match error {
                RunError::UnfitValue(cause) => {
                    SnapshotError::Unfit { reason: format!("{cause}; {UNKNOWN_KEY_REMEDY}") }
                }
                error => self.view.shared.unreadable(error),
            })?;
            let ZBatch { rows, weights } = &change.batch;
            for (key, weight) in self.keys.of(rows).map_err(unreadable)?.into_iter().zip(weights) {
                if changed.earlier.is_empty() || !changed.earlier.contains(&xxh3_128(&key)) {
                    *changed.keys.entry(key).or_default() += weight;
                }
            }
        }

        if self.is_changelog() && !changed.unread.as_slice().is_empty() {
            changed.earlier.extend(changed.keys.keys().map(|key| xxh3_128(key)));
        }
        Ok(())
    }

    /// The LSNs up to `latest` at which the reader looks up its keys.
    fn ends_of_steps(&self, changes: &[Piece], latest: Lsn) -> Vec<Lsn> {
        if !self.is_changelog() && !self.reads_every_step {
            return vec![latest];
        }

        let mut ends = Vec::from_iter(changes.iter().map(|piece| piece.lsn).chain([latest]));
        ends.dedup();
        ends.retain(|lsn| *lsn >= self.successors_from.max(self.whole_from).min(latest));
        ends.retain(|lsn| self.check_failure(*lsn).is_ok());
        if ends.len() > STEPS_MAX && !self.reads_every_step { ends.split_off(ends.len() - 1) } else { ends }
    }

    /// The rows at `at` of as many of the distinct `keys` as fit into a batch, and at least of the first.
    pub fn rows(&self, at: Lsn, keys: &[RowKey], later: &mut LaterKeys) -> Result<KeyRows, SnapshotError> {
        let unreadable = |error| self.view.shared.unreadable(error);
        let deleted = self.keys.to_rows(keys).map_err(unreadable)?;
        let found = self.find(at, &deleted)?;
        later.update(&found.later, self).map_err(unreadable)?;
        self.assemble(keys, &deleted, found, later).map_err(unreadable)
    }

    /// Like [`Self::rows`] at the LSN of `step`, for keys that it has changed.
    pub fn rows_of_step(
        &self,
        step: &ChangedKeys,
        keys: &[RowKey],
        later: &mut LaterKeys,
    ) -> Result<KeyRows, SnapshotError> {
        match &step.only_change {
            Some(change) => self.added_rows(change, keys).map_err(|error| self.view.shared.unreadable(error)),
            None => self.rows(step.lsn, keys, later),
        }
    }

    /// Takes the rows from the change itself, because a lookup would have to undo all later changes.
    fn added_rows(&self, piece: &Piece, keys: &[RowKey]) -> Result<KeyRows, ArrowError> {
        let change = self.load(piece)?;
        let encoded = self.codec.encode(&change.rows)?;
        let rows = change.weights.iter().enumerate().map(|(row, weight)| (encoded.row(row).into(), *weight));

        let found = Found { rows: rows.collect(), counts: vec![0; keys.len()], later: Vec::new() };
        self.assemble(keys, &self.keys.to_rows(keys)?, found, &LaterKeys::default())
    }

    /// What a lookup of these scanned rows would return at the LSN of the scan. `None` if rows can share a key,
    /// or are too large for one batch.
    pub fn scanned(&self, rows: &RecordBatch) -> Option<KeyRows> {
        if self.uses_index || self.keys.counts_rows() {
            return None;
        }

        let rows = batch_of(self.keys.schema(), rows.columns().to_vec(), rows.num_rows()).ok()?;
        let is_small = rows.get_array_memory_size() <= LOOKUP_BYTES;
        is_small.then(|| KeyRows { counts: vec![1; rows.num_rows()], rows })
    }

    /// Copies the latest rows of the first `keys`, and lists the changes after `at`. Both are read under one lock, so
    /// they agree.
    fn find(&self, at: Lsn, keys: &RecordBatch) -> Result<Found, SnapshotError> {
        let shared = &self.view.shared;
        let storage_keys = self.codec.encode(keys).map_err(|error| shared.unreadable(error))?;

        let guard = shared.states.read();
        let published = self.readable(guard.as_deref(), at)?;
        let later = self.changes_after(published, at)?;
        if at < later.whole_from {
            return Err(shared.replaced(later.whole_from));
        }
        let mut found = Found { later: later.pieces.collect(), ..Found::default() };
        let mut bytes = 0;
        while found.counts.len() < keys.num_rows() && bytes < LOOKUP_BYTES {
            let storage_key = storage_keys.storage_key(found.counts.len());
            let rows = if self.uses_index {
                published
                    .indexes
                    .rows(&published.result, self.keys.columns(), &storage_key)
                    .map_err(|error| shared.unreadable(error))?
            } else {
                Some(published.result.get(&storage_key).map_err(|error| shared.unreadable(error))?.into_owned())
            };

            found.counts.push(if rows.is_some() { 0 } else { KeyRows::TOO_MANY });
            found.rows.extend(rows.into_iter().flatten().inspect(|(row, _)| bytes += row.len()));
        }
        Ok(found)
    }

    /// Undoes the `later` changes in the `found` rows, and picks one row for each key. `deleted` has a row for each key
    /// whose other columns are NULL, which is used if the key has no row.
    fn assemble(
        &self,
        keys: &[RowKey],
        deleted: &RecordBatch,
        found: Found,
        later: &LaterKeys,
    ) -> Result<KeyRows, ArrowError> {
        let Found { mut rows, mut counts, .. } = found;
        let wanted: HashMap<&[u8], usize> = keys.iter().map(|key| &**key).zip(0..counts.len()).collect();

        // A row that only shares the hash of a wanted key is ignored below.
        let hashes: HashSet<u64> = wanted.keys().map(|key| xxh3_64(key)).collect();
        for (piece, of_rows) in &later.0 {
            let undone = Vec::from_iter((0..of_rows.len()).filter(|row| hashes.contains(&of_rows[*row])));
            if undone.is_empty() {
                continue;
            }

            let change = self.load(piece)?;
            let indexes = UInt32Array::from_iter_values(undone.iter().map(|row| *row as u32));
            let encoded = self.codec.encode(&take_record_batch(&change.rows, &indexes)?)?;
            for (at, row) in undone.into_iter().enumerate() {
                *rows.entry(encoded.row(at).into()).or_default() -= change.weights[row];
            }
        }

        let rows = Vec::from_iter(rows.iter().filter(|(_, count)| **count > 0));
        let present = self.codec.decode(rows.iter().map(|(row, _)| &***row))?;
        // Each pair is an argument of `interleave`: 0 selects a row of `deleted`, and 1 a row of `present`.
        let mut picked = Vec::from_iter((0..counts.len()).map(|key| (0, key)));
        for (row, key) in self.keys.of(&present)?.iter().enumerate() {
            let Some(&key) = wanted.get(&**key) else { continue };
            let (source, other) = picked[key];
            if source == 0 || self.is_changelog() && json_text(&present, row)? > json_text(&present, other)? {
                picked[key] = (1, row);
            }
            counts[key] += if self.keys.counts_rows() { *rows[row].1 as usize } else { 1 };
        }

        let pairs = deleted.columns().iter().zip(present.columns());
        let columns = pairs.map(|(deleted, present)| interleave(&[&**deleted, &**present], &picked));
        Ok(KeyRows { rows: batch_of(self.keys.schema(), columns.collect::<Result<_, _>>()?, counts.len())?, counts })
    }

    /// Fails unless it has the values of all columns.
    fn load(&self, piece: &Piece) -> Result<ZBatch, ArrowError> {
        let change = self.view.shared.load(piece, &Vec::from_iter(0..self.keys.schema().fields().len()));
        change.map(|change| change.batch.clone()).map_err(|error| ArrowError::ExternalError(Box::new(error)))
    }

    /// Returns `published` if keys can be looked up in it at `at`. Fails if the view was replaced, if it has not
    /// reached that LSN, or if the index for the key of the sink is incomplete.
    fn readable<'k>(&self, published: Option<&'k State>, at: Lsn) -> Result<&'k State, SnapshotError> {
        let shared = &self.view.shared;
        if let Role::Replaced { at, .. } = shared.links().role {
            return Err(shared.replaced(at));
        }
        // An erasure removes rows from the retained changes too. A load before its LSN could not continue with the
        // later changes, so the relation counts as not readable until it has passed that LSN.
        let published = published.filter(|published| published.window.erased_at <= published.lsn);
        shared.readable(
            published.filter(|published| !self.uses_index || published.indexes.is_complete(self.keys.columns())),
            at,
        )
    }

    /// The changes after `lsn`. Fails if they do not continue what the target has.
    fn changes_after<'p>(
        &self,
        published: &'p State,
        lsn: Lsn,
    ) -> Result<Changes<impl Iterator<Item = Piece> + use<'p>>, SnapshotError> {
        let shared = &self.view.shared;
        self.cursor.changes_after(shared, published, self.keys.columns(), lsn).map_err(|obstacle| match obstacle {
            Obstacle::Pending => shared.refusal(lsn.next()),
            Obstacle::Gap(gap) => shared.history_gap_error(lsn, gap),
        })
    }
}

fn json_text(rows: &RecordBatch, row: usize) -> Result<String, ArrowError> {
    let columns = Vec::from_iter(0..rows.num_columns());
    let text = JsonRows::new(&rows.slice(row, 1), &columns, JsonStyle::Changelog).and_then(|rows| rows.object(0));
    text.map_err(|error| ArrowError::CastError(error.to_string()))
}

impl ChangedKeys {
    /// Whether it has no keys, also after [`KeyedView::read_keys`].
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.unread.as_slice().iter().all(|piece| piece.is_empty)
    }

    /// Whether the relation has skipped LSNs in one of these steps. Call it before [`KeyedView::read_keys`].
    pub fn skips_lsns(&self) -> bool {
        self.unread.as_slice().iter().any(|piece| piece.skips_lsns)
    }
}

impl LaterKeys {
    /// Makes the list match `pieces`. It keeps the hashes of the pieces that it already has, and computes the others.
    fn update(&mut self, pieces: &[Piece], view: &KeyedView) -> Result<(), ArrowError> {
        let is_same = |old: &Piece, new: &Piece| match (&old.rows, &new.rows) {
            (Some(old), Some(new)) => Arc::ptr_eq(old, new),
            _ => old.location == new.location,
        };
        let passed = pieces.first().and_then(|first| self.0.iter().position(|(old, _)| is_same(old, first)));
        self.0.drain(..passed.unwrap_or(0));
        let known = self.0.iter().zip(pieces).take_while(|((old, _), new)| is_same(old, new)).count();
        self.0.truncate(known);

        for piece in &pieces[known..] {
            let hashes = view.keys.of(&view.load(piece)?.rows)?.iter().map(|key| xxh3_64(key)).collect();
            self.0.push((piece.clone(), hashes));
        }
        Ok(())
    }
}

impl ViewHandle {
    /// The time of the first change after `lsn`, or `Some(None)` if there is none. `None` if that is no longer known.
    pub fn first_change_after(&self, lsn: Lsn) -> Option<Option<TimestampMs>> {
        let published = self.shared.states.read();
        if let Some(outbox) = &published.as_deref()?.outbox {
            return Some(outbox.first_time_after(lsn));
        }
        let mut pieces = published.as_deref().filter(|published| published.is_exact)?.window.pieces_after(lsn).ok()?;
        Some(pieces.find(|piece| !piece.is_empty).map(|piece| piece.time))
    }
}
