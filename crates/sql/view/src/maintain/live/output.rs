//! Applies the changes that the operators of a table or view have computed to everything that readers see: the rows,
//! their indexes, the `window` of recent changes, and the list of rows for which the query fails.
//!
//! These parts must always agree with each other, so they are in one value, `State`, behind one lock. `LiveOutput`
//! changes it in *steps*, each of which takes the relation to a later LSN (its `goal`).
//!
//! For example, a write at LSN 105 raises a total from 10 to 12. Under one write lock, `publish_step` replaces that
//! row, updates the indexes, appends the change to the window, and sets the LSN to 105. A step with a million changes
//! does not fit in memory. So `freeze` first gives queries a copy of the earlier rows, and `publish_part` applies one
//! part after another. The rows stay unreadable (`is_exact` is false) until `publish_step` adds the last part.
//!
//! The view of a sink that only appends rows keeps no result. Its changes go to an `outbox` instead, until the sink has
//! delivered them. `Marks` has the LSNs at which that sink ends its batches.
//!
//! `advance.rs` calls these methods during a step, and `store.rs` calls those for checkpoints and for freeing memory.
//!
//! Invariant: readers see either all changes of a step or none.

mod erasure;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use daybook_dataflow::{AffectedRows, Dataflow, Failure, ZBatch};
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::Lsn;
use parking_lot::{MappedRwLockReadGuard, MappedRwLockWriteGuard};

use crate::history::{Change, Shortened, Window, new_history};
use crate::maintain::index_builder::IndexBuilder;
use crate::maintain::run_context::RunContext;
use crate::maintain::sink_marks::Marks;
use crate::plan::compiled::with_output_types;
use crate::relation::Stop;
use crate::relation::failure_history::FailureHistory;
use crate::state::State;
use crate::state::chunks::RelationChunks;
use crate::state::failing_rows::{FailingRecord, FailingRows};
use crate::state::index::{IndexKey, Indexes};
use crate::state::result::ResultRows;
use crate::state::sink_outbox::Outbox;
use crate::state::step::{Goal, StepBuffer};
use crate::state::table::StoredTable;
use crate::store::checkpoint::{COLUMNS, CheckpointSummary, FAILURES, HISTORY, IDENTITY, REJECTED, RESULT};
use crate::store::row_codec::{EncodedChanges, RowCodec};
use crate::types::columns::encode_schema;
use crate::types::phase::Phase;
use crate::types::position::Position;
use crate::types::run_error::{RunError, cannot_encode, lost, state_failed};

const IS_OPEN: &str = "the view is open while it is followed";

pub(super) struct LiveOutput<'a> {
    context: &'a RunContext,
    codec: Arc<RowCodec>,
    index_builder: IndexBuilder,
    chunks: Arc<RelationChunks>,
    /// Where the removal of dropped values continues.
    dropped_cursor: Bytes,
    /// Whether it has changed since the last call of [`Self::take_changed`].
    has_changed: bool,
    has_stored_columns: bool,
}

impl<'a> LiveOutput<'a> {
    /// Publishes the rows of a checkpoint at `lsn`. `rows` has those that the earlier run had in memory.
    pub fn open(
        context: &'a RunContext,
        (tables, meta): (&Tables, &KvTable),
        dataflow: &Dataflow,
        (lsn, progress): (Lsn, CheckpointSummary),
        (table, rows): (Option<StoredTable>, Option<ResultRows>),
    ) -> Result<Self, RunError> {
        let codec =
            context.compiled.codec(&context.compiled.schema(dataflow), dataflow.key()).map_err(cannot_encode)?;
        let has_dropped_values = table.as_ref().is_some_and(|table| table.identity.dropped_values.is_some());
        let codec = Arc::new(codec.with_dropped_values(has_dropped_values));

        let result = tables.table(RESULT).map_err(state_failed)?;
        let bytes_max = context.memory.claim(progress.result_bytes as usize);
        let result = match rows.filter(|_| !has_dropped_values) {
            Some(rows) => rows.continued(),
            None => ResultRows::open(result, &codec, progress.rows as i64, progress.result_bytes, bytes_max)
                .map_err(lost)?,
        };
        let is_exact = progress.phase.is_exact();
        let (mut window, held) =
            Window::open(context.definition.retain, context.options.held_bytes_max, tables, &codec, (lsn, is_exact))?;

        let stored_history = meta.get(HISTORY).map_err(lost)?.and_then(|mut bytes| bytes.try_get_u64().ok());
        let view_history = stored_history.unwrap_or_else(new_history);

        let erased = table.as_ref().map(|table| table.identity.erased);
        window.erased_at = erased.unwrap_or_default();
        let cache = &context.options.column_cache;
        let chunks = RelationChunks::open(cache, &context.compiled.all_inputs, meta, &codec, progress, erased)?;

        let published = State {
            tables: tables.clone(),
            codec: Arc::clone(&codec),
            result,
            outbox: context
                .definition
                .has_outbox
                .then(|| Outbox::open(tables, meta, codec.schema(), context.definition.sorts_by_cause))
                .transpose()?,
            indexes: Indexes::open(tables, &codec)?,
            wide_ranges: Default::default(),
            chunks: Arc::clone(&chunks),
            window,
            held,
            combined_bytes_max: context.options.memory_bytes_max / 4,
            failing: FailingRows::open(tables)?,
            lsn,
            is_exact,
            view_history,
            table,
        };
        let mut failures = FailureHistory::open(meta.get(FAILURES).map_err(lost)?, context.definition.skips_errors)?;
        // If the table was written again, a new column can be unfit in rows of any age.
        if let Some(table) = published.table.as_ref().filter(|_| is_exact) {
            // `Lsn(0)` makes such rows count as unfit at all earlier LSNs.
            failures.note_unfit_rows(table, Lsn(0), lsn);
        }
        *context.shared.status.failures() = failures;
        context.shared.states.publish(published);
        Ok(Self {
            context,
            codec,
            index_builder: IndexBuilder::default(),
            dropped_cursor: Bytes::new(),
            chunks,
            has_changed: false,
            has_stored_columns: false,
        })
    }

    /// Call it before a step from the LSN `after` to `goal`.
    pub fn begin_step(&self, marks: &Marks, after: Lsn, goal: Goal<'_>) {
        if let Some((marks, mut outbox)) = marks.of_own_sink().zip(self.outbox()) {
            outbox.begin_step(marks, after, goal);
        }
    }

    /// Forgets the rows that the sink of the view has delivered. Returns whether the store has so many of them that another
    /// checkpoint should remove them at once.
    pub fn forget_delivered(&mut self, marks: &Marks) -> bool {
        let Some((marks, mut outbox)) = marks.of_own_sink().zip(self.outbox()) else { return false };
        self.has_changed |= outbox.forget(marks.delivered);
        outbox.has_more_removals()
    }

    /// Decides whether the view must stay at `lsn`, because too many rows wait for its sink. It always advances to a
    /// mark, which the sink sets only after it has delivered its batch.
    pub fn waits_for_sink(&mut self, marks: &Marks, lsn: Lsn, may_wait: bool) -> bool {
        self.forget_delivered(marks);
        let Some((marks, mut outbox)) = marks.of_own_sink().zip(self.outbox()) else { return false };
        let is_full = outbox.bytes() > self.context.options.held_bytes_max as u64;
        let must_wait = may_wait && is_full && marks.lsns.last().is_none_or(|mark| *mark <= lsn);
        let has_waited = std::mem::replace(&mut outbox.is_blocking, must_wait);
        drop(outbox);

        let shared = &self.context.shared;
        if must_wait && !has_waited && daybook_handle::is_new_error(&format_args!("outbox of {}", shared.name())) {
            tracing::warn!(
                view = %shared.name(),
                "the rows that wait for a sink exceed sql.held_changes_bytes_max, so its query waits until they are delivered"
            );
        }
        must_wait
    }

    /// Adds changes of the result to those that `step` will publish.
    pub fn buffer(&self, changes: ZBatch, step: &mut StepBuffer) -> Result<(), RunError> {
        if !changes.is_empty() {
            step.changes_bytes += changes.rows.get_array_memory_size();
            step.changes.push(with_output_types(changes, self.codec.schema()).map_err(cannot_encode)?);
        }
        Ok(())
    }

    pub fn add_failure(
        &mut self,
        failure: Failure,
        affected: &[AffectedRows],
        record: Option<FailingRecord>,
    ) -> Result<(), RunError> {
        self.has_changed = true;
        self.write().failing.add(failure, affected, record)
    }

    /// Extends the history of its own failures to `lsn`. Call this before `lsn` is published.
    pub fn note_failures(&self, lsn: Lsn) -> Result<(), RunError> {
        let shared = &self.context.shared;
        let mut published = self.write();
        published.table.iter().for_each(|table| shared.status.failures().note_unfit_rows(table, lsn, lsn));
        shared.note_failures(&mut published.failing, lsn)
    }

    /// Keeps the present rows readable during the large step to `goal`. Call it before the step changes them.
    pub fn freeze(&self, goal: Goal<'_>) -> Result<(), RunError> {
        let context = self.context;
        let has_queries = !context.is_temporary && !context.definition.has_outbox;
        let published = self.read();
        if !has_queries || !published.is_exact || goal.cut.lsn <= published.lsn || context.shared.states.is_in_step() {
            return Ok(());
        }

        let frozen = published.frozen()?;
        drop(published);
        context.shared.states.begin_step(frozen, context.all_topics(), goal.cut.lsn);
        Ok(())
    }

    /// Call it when the rows are readable after a step.
    pub fn end_step(&self) {
        let states = &self.context.shared.states;
        if !states.is_in_step() {
            return;
        }

        // New queries must see the writes of clients, so only the state before a step of a source remains useful.
        if self.context.compiled.has_captured_input() { states.end_step() } else { states.clear_frozen() }
    }

    /// Completes a step that began after the LSN `after`, and ends at `position`. `phase` is that before this call.
    /// Unless `is_readable`, the rows stay unreadable until [`Self::reveal`].
    pub fn publish_step(
        &mut self,
        goal: Goal<'_>,
        step: StepBuffer,
        (after, position): (Lsn, &Position),
        (phase, is_readable): (Phase, bool),
    ) -> Result<(), RunError> {
        let changes = self.combine(step.changes, goal)?;
        self.has_changed |= !changes.batch.is_empty() || !phase.is_exact();
        // Such a change leaves the window at once, or removes most other changes from it.
        let bytes = changes.batch.rows.get_array_memory_size() + size_of_val(&*changes.batch.weights);
        if phase == Phase::MidStep || bytes > self.context.definition.retain.bytes / 2 {
            self.context.shared.hold_large_step(after);
            self.freeze(goal)?;
        }

        let lsn = goal.cut.lsn;
        let batch = changes.batch.clone();
        let change = Arc::new(Change { lsn, time: goal.cut.time, after, skips_lsns: goal.skips_lsns, batch });
        let mut published = self.apply(&changes)?;
        if !phase.is_exact() {
            published.window.end_step(&change);
        } else if !change.batch.is_empty() || goal.skips_lsns {
            published.window.cache_encoded(lsn, &changes.rows);
            published.window.pinned = self.context.shared.pinned.lsns();
            published.window.push(change);
        }

        published.lsn = lsn;
        published.is_exact = is_readable;
        published.table.iter_mut().for_each(|table| table.publish(position));
        Ok(())
    }

    pub fn reveal(&self) {
        let mut published = self.write();
        assert_eq!(published.result.dirty_bytes(), 0, "a step that cannot be repeated is stored before it is read");
        published.is_exact = true;
    }

    /// Applies a part of a step that began after the LSN `after`. The rows are unreadable until the step completes.
    pub fn publish_part(
        &mut self,
        goal: Goal<'_>,
        step: &mut StepBuffer,
        after: Lsn,
        phase: Phase,
    ) -> Result<(), RunError> {
        let changes = self.combine(std::mem::take(&mut step.changes), goal)?;
        step.changes_bytes = 0;
        self.has_changed = true;
        self.context.shared.hold_large_step(after);

        let mut published = self.apply(&changes)?;
        published.chunks.set_between_parts(true);
        let lsn = goal.cut.lsn;
        let piece = Change { lsn, time: goal.cut.time, after, skips_lsns: goal.skips_lsns, batch: changes.batch };
        match phase {
            // The step corrects the rows of an LSN that is already published.
            Phase::Exact if lsn <= after => {
                self.context.shared.states.clear_frozen();
                published.window.restart(lsn);
                published.view_history = new_history();
            }
            Phase::Exact => published.window.begin_step(piece),
            Phase::Building | Phase::MidStep => published.window.continue_step(lsn, Some(piece)),
        }
        Ok(())
    }

    /// Makes the unchanged rows readable at `lsn`.
    pub fn publish_progress(&self, lsn: Lsn) {
        self.write().lsn = lsn;
        self.context.shared.lsn.send_replace(lsn);
    }

    /// Does a part of the work to create and drop indexes. Returns false if there is none.
    pub fn maintain_indexes(&mut self, wanted: &[Arc<IndexKey>]) -> Result<bool, RunError> {
        let has_worked = self.index_builder.maintain(&self.context.shared, wanted)?;
        self.has_changed |= self.index_builder.take_completed();
        Ok(has_worked)
    }

    pub fn is_filling_index(&self) -> bool {
        self.index_builder.is_filling()
    }

    /// Does a part of the work to remove the values of dropped columns. Returns false if there is none.
    pub fn remove_dropped_values(&mut self) -> Result<bool, RunError> {
        let removal = self.read().table.as_ref().and_then(|table| table.identity.dropped_values.clone());
        let Some(removal) = removal else { return Ok(false) };

        let tables = self.read().tables.clone();
        let rest = removal.remove_part(&tables, &self.codec, &mut self.dropped_cursor)?;
        if rest.is_none() {
            tracing::info!(table = %self.context.shared.name(), "removed the values of dropped columns");
        }
        if let Some(table) = &mut self.write().table {
            table.identity.dropped_values = rest;
        }
        self.has_changed = true;
        Ok(true)
    }

    /// Removes the changes that are no longer needed. Call it in each tick.
    pub fn trim_changes(&mut self) {
        let shared = &self.context.shared;
        if shared.states.has_frozen() {
            shared.states.trim_frozen(shared.held_after(), &shared.pinned.lsns(), &shared.shard);
        }
        self.has_changed |= self.context.shared.trim_changes(self.context.now());
    }

    /// Whether it has something to store, or changes to remove when its readers have advanced.
    pub fn has_work(&self) -> bool {
        self.has_changed || self.read().window.held.bytes() > 0 || self.context.shared.states.has_frozen()
    }

    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed) | self.chunks.take_changed()
    }

    /// The size of what is not stored yet.
    pub fn dirty_bytes(&self) -> usize {
        let unevictable_bytes = self.unevictable_bytes();
        let published = self.read();
        unevictable_bytes + published.result.dirty_bytes() + published.window.dirty_bytes()
    }

    /// The memory of the rows.
    pub fn row_bytes(&self) -> usize {
        self.read().result.bytes()
    }

    pub fn history_bytes(&self) -> usize {
        self.read().window.memory_bytes()
    }

    /// The memory that only a checkpoint frees.
    pub fn unevictable_bytes(&self) -> usize {
        let published = self.read();
        published.indexes.dirty_bytes
            + published.failing.dirty_bytes()
            + published.outbox.as_ref().map_or(0, Outbox::dirty_bytes)
    }

    /// The memory of the changes that the chunks lack.
    pub fn chunk_bytes(&self) -> usize {
        self.chunks.memory_bytes()
    }

    /// Has those changes written to the cache if they are many, and gives up chunks if they exceed `bytes_max`.
    pub fn maintain_chunks(&self, bytes_max: usize) {
        self.chunks.maintain(&self.context.shared, bytes_max);
        self.chunks.keep_indexes(&self.context.shared, true);
    }

    /// Has the chunks of a table written when a load has ended, or when its search indexes have changed.
    pub fn notice_load(&self) {
        self.chunks.notice_load(&self.context.shared);
        self.chunks.keep_indexes(&self.context.shared, false);
    }

    /// Frees the memory of the changes that are stored.
    pub fn evict_history(&self) {
        self.write().window.evict();
    }

    /// Frees the memory of the rows that are stored.
    pub fn evict_rows(&self) {
        self.write().result.evict();
    }

    /// The number of rows, and their size.
    pub fn size(&self) -> (u64, u64) {
        let published = self.read();
        (published.result.count(), published.result.total_bytes())
    }

    /// The caller must commit `batch` and call [`Self::committed`], or drop this value.
    pub fn commit_into(
        &self,
        meta: &KvTable,
        progress: CheckpointSummary,
        batch: &mut TablesBatch,
    ) -> Result<(), RunError> {
        let is_last = self.context.shared.requests.stop() == Stop::Close;
        self.chunks.commit_into(meta, progress, is_last, batch)?;
        self.outbox().map_or(Ok(()), |mut outbox| outbox.commit_into(meta, batch))?;

        let published = self.read();
        published.result.commit_into(batch).map_err(state_failed)?;
        published.indexes.commit_into(batch)?;
        published.failing.commit_into(batch)?;
        if let Some(table) = &published.table {
            let mut failures = self.context.shared.status.failures();
            if failures.is_before_erasure(table) {
                failures.note_unfit_rows(table, published.lsn, published.lsn);
            }
            drop(failures);

            batch.put(meta, IDENTITY, table.identity.encode()).map_err(state_failed)?;
            Shortened::commit_into(published.window.shortened, meta, batch)?;
        } else if !self.has_stored_columns {
            batch.put(meta, COLUMNS, encode_schema(self.codec.schema())?).map_err(state_failed)?;
        }
        published.window.commit_into(&published.tables, (&self.codec, &published.held), batch)?;

        batch.put(meta, HISTORY, published.view_history.to_be_bytes()).map_err(state_failed)?;
        batch.put(meta, FAILURES, self.context.shared.status.failures().encode()).map_err(state_failed)?;
        batch.put(meta, REJECTED, self.context.shared.status.rejected().encode()).map_err(state_failed)
    }

    pub fn committed(&mut self) {
        self.chunks.committed();
        self.has_changed = false;
        self.has_stored_columns = true;
        let mut published = self.write();
        published.result.committed();
        published.outbox.iter_mut().for_each(Outbox::committed);
        published.indexes.committed();
        published.window.committed();
        published.failing.committed();
    }

    /// Returns the change of the stored rows. If the view has an outbox, that takes all changes instead.
    fn combine(&self, mut changes: Vec<ZBatch>, goal: Goal<'_>) -> Result<EncodedChanges, RunError> {
        if let Some(mut outbox) = self.outbox() {
            changes.drain(..).try_for_each(|change| outbox.add(&change, goal.cut.time))?;
        }
        self.codec.combine(changes).map_err(cannot_encode)
    }

    fn outbox(&self) -> Option<MappedRwLockWriteGuard<'a, Outbox>> {
        let published = self.context.definition.has_outbox.then(|| self.write())?;
        MappedRwLockWriteGuard::try_map(published, |published| published.outbox.as_mut()).ok()
    }

    /// Changes the rows and the indexes, and leaves them unreadable.
    fn apply(&self, changes: &EncodedChanges) -> Result<MappedRwLockWriteGuard<'a, State>, RunError> {
        let hold = self.context.shared.held_after();
        let mut guard = self.write();
        let published = &mut *guard;
        published.window.held.hold = hold;

        // If the step fails here, readers must not see a part of it.
        published.is_exact = false;
        published.chunks.set_between_parts(false);
        published.result.apply(&changes.rows, &changes.batch.weights)?;
        published.wide_ranges.note_changes(changes.batch.len());
        published.chunks.apply(&changes.rows, &changes.batch.weights);
        published.indexes.update((&published.result, &*self.codec), &changes.batch.rows, &changes.rows, None)?;
        Ok(guard)
    }

    fn read(&self) -> MappedRwLockReadGuard<'a, State> {
        self.context.shared.states.read().expect(IS_OPEN)
    }

    fn write(&self) -> MappedRwLockWriteGuard<'a, State> {
        self.context.shared.states.write().expect(IS_OPEN)
    }
}

impl Drop for LiveOutput<'_> {
    /// The store is about to be opened again, replaced or removed.
    fn drop(&mut self) {
        self.context.shared.states.clear_frozen();
    }
}
