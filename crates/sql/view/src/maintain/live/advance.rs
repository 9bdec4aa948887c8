//! Updates a table or view by one *step*: reads its new input up to a later LSN, runs the operators of its query, and
//! publishes the changes of the result. `pass.rs` chooses that LSN, the *goal*, and calls `advance`.
//!
//! Readers must see a step all at once, but its size has no limit. It can be one record, or the first read of a topic
//! with a billion records. It must fit in memory in both cases, and a crash must not discard hours of work.
//!
//! For example, a step with 3 records collects them in a `StepBuffer`, runs the operators once, and publishes one
//! change. A step with a million records runs them whenever the buffer is full, by default about 60 times. When the
//! changes of the result use too much memory, it applies them early as a *part*, and can store a checkpoint. The
//! `phase` is then no longer `Exact`, and until the step ends, queries can only read a copy of the earlier rows.
//!
//! `advance` does this:
//!
//! 1. It sets the clock, and finishes any *deferred input* from the last checkpoint. That is input which an operator
//!    has kept for a later run, because its output would have been too large.
//! 2. It reads the changes of the tables and views that this one reads (its *upstreams*), and then the new records of
//!    each partition, up to the end offsets in `goal.cut`.
//! 3. It retracts the events of streams that were deleted or truncated (`hidden_events.rs`).
//! 4. It raises the watermarks, and runs the operators until no more rows are due, such as those of closed time
//!    windows. The watermarks come last, because the records of this step can be older than them.
//! 5. It applies the remaining changes, and makes the goal readable.
//!
//! The methods belong to `Live`, an open table or view. They move data from its `input`, which has the position in the
//! log, through its `state`, which has the operators (the *dataflow*), to its `output`, which readers see.
//!
//! Invariants: at each checkpoint, the dataflow has received exactly the input up to the position. If a restart could
//! not repeat a step exactly, that step is stored before the views and sinks of this relation can see it.

use std::time::Instant;

use daybook_dataflow::{Input, SourceId, Work, ZBatch};
use daybook_handle::{VisibleError, VisibleRecords};
use daybook_record::DecodedRecords;
use daybook_table::LastRecords;
use daybook_types::{Lsn, Offset, PartitionId};
use parking_lot::Mutex;

use super::Live;
use super::input::NewRecords;
use super::state::Unstored;
use crate::maintain::upstream::Feed;
use crate::relation::Stop;
use crate::relation::links::Role;
use crate::resources::wake_ups::TICK;
use crate::state::step::{Goal, StepBuffer, WithheldRow};
use crate::types::phase::Phase;
use crate::types::run_error::{RunError, relation_failed, step_failed};
use crate::types::status::ViewState;
use crate::types::unavailable_input::next_available;

/// The approximate memory that a changed row needs in addition to its values, once it is applied to the result.
const APPLIED_ROW_BYTES: usize = 64;
/// A table passes over its new records several times. So few of them stay in the processor's cache meanwhile, and the
/// next ones reuse their memory.
const PIECE_RECORDS_MAX: usize = 512;

impl Live<'_> {
    /// Takes a step to `goal`. `feeds` has the input from each upstream table or view. It is empty if there is none, or
    /// if only the clock has advanced.
    pub(super) fn advance(&mut self, goal: Goal<'_>, feeds: Vec<Feed>) -> Result<(), RunError> {
        self.apply_erasures()?;
        let mut step = StepBuffer::default();
        let began = Instant::now();
        self.state.begin_step(goal.cut.lsn);
        let changed = self.input.new_records(goal.cut)?;
        self.output.begin_step(&self.input.sink_marks, self.input.position().lsn, goal);
        if !self.phase.is_exact() || goal.skips_lsns {
            self.input.measure(goal.cut, self.phase, &mut step);
        }

        self.state.set_clock(goal.cut.time);
        self.drain_restored_operators(goal, &mut step)?;
        for (number, feed) in feeds.into_iter().enumerate() {
            self.read_upstream(goal, number, feed, &mut step)?;
        }
        for new in &changed {
            self.read_partition(goal, new, &mut step)?;
            self.input.read_all(new);
            self.state.note_unstored(Unstored::Changes);
        }

        self.follow_hidden_events(goal, &mut step)?;

        let has_new_times = self.state.set_watermarks(goal.cut.time, self.input.watermarks_at(goal.cut.lsn));
        if has_new_times || !step.inputs.is_empty() || !step.withheld.is_empty() || !self.state.has_stepped() {
            self.run_operators(goal, &mut step)?;
        }
        self.finish_backlog(goal, &mut step)?;
        self.input.note_ends(changed.iter().map(|new| (new.partition, new.to.end)));

        // A step that has filled its buffer is slow because of its input, and combining such steps would save nothing.
        if step.reservation.is_none() {
            self.pace.note_step(began.elapsed());
        }

        // Each scan of a table copies the rows that are not stored yet. So a large step stores them before it ends.
        if self.context.shared.is_table
            && !self.phase.is_exact()
            && self.state.dirty_bytes() > self.context.options.live_dirty_bytes_max
        {
            self.publish_part(goal, &mut step)?;
            self.checkpoint()?;
        }
        self.publish_step(goal, step)
    }

    /// Publishes `lsn` when the inputs have no new records up to it.
    pub(super) fn publish_progress(&mut self, lsn: Lsn) {
        if !self.phase.is_exact() {
            return;
        }

        let from = self.input.position().lsn;
        let time = self.input.position().time;
        self.inherit_failures(from, lsn.max(from));
        if lsn > from {
            self.input.reach(lsn, time);
            self.output.publish_progress(lsn);
        }
    }

    /// Runs the dataflow until it has processed everything that is due at the clock and the watermarks of the goal.
    ///
    /// At midnight, or when many windows close, that can be the whole state. Each run takes a part, which limits the memory.
    fn finish_backlog(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        while self.state.dataflow().has_backlog() {
            self.drain_operators(goal, step)?;
            if self.context.is_stopping() && !self.phase.is_exact() {
                return Err(self.stop_mid_step());
            }

            self.state.note_unstored(Unstored::Changes);
            self.run_operators(goal, step)?;
        }
        Ok(())
    }

    /// Runs the dataflow until no operator has deferred input, and publishes the changes whenever they are large. The
    /// dataflow must have received exactly the input up to the position.
    pub(super) fn drain_operators(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        self.publish_if_large(goal, step)?;
        while self.state.dataflow().has_deferred_input() {
            if self.context.is_stopping() {
                return Err(self.stop_mid_step());
            }

            let earlier = step.changes.len();
            self.state.note_unstored(Unstored::Changes);
            self.run_operators(goal, step)?;
            // The input does not limit the number of these rows, and millions of narrow ones have few bytes.
            step.changes_bytes += step.changes[earlier..].iter().map(ZBatch::len).sum::<usize>() * APPLIED_ROW_BYTES;
            self.publish_if_large(goal, step)?;
            self.fit_memory_share()?;
        }
        Ok(())
    }

    /// Processes the deferred input of the checkpoint from which the view has opened.
    ///
    /// If that input needs too much memory, no later correction of the data can reach it. Only a new build helps then.
    fn drain_restored_operators(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        if !self.state.dataflow().has_deferred_input() {
            return Ok(());
        }

        let is_retry = self.input.position().lsn < *self.context.earliest_step_end.lock();
        match self.drain_operators(goal, step) {
            Err(RunError::OutOfMemory(reason)) if is_retry && self.reads_only_stored_rows() => {
                Err(RunError::Reload(reason))
            }
            finished => finished,
        }
    }

    /// Whether the view reads only tables and other views. It can then be built again from their rows without a loss.
    fn reads_only_stored_rows(&self) -> bool {
        self.context.compiled.reads_stored_tables && self.context.compiled.inputs.is_empty()
    }

    /// Passes the input of one upstream relation to the dataflow.
    fn read_upstream(
        &mut self,
        goal: Goal<'_>,
        number: usize,
        feed: Feed,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        if !self.phase.is_exact() {
            step.of += feed.snapshot_rows();
        }

        let context = self.context;
        let reading = self.input.upstreams_mut().begin_reading(number, feed);
        let history = reading.run(context, |change, read| {
            self.input.upstreams_mut().note_read(number, read);
            self.consume(goal, number, change, step)
        })?;

        // The view now follows another history of this upstream. After a restart, the earlier one can be gone, so the
        // last checkpoint is no longer enough to continue.
        if self.input.upstreams_mut().end_reading(number, history, goal.cut.lsn) {
            self.state.note_unstored(Unstored::OnlyCopy);
        }
        Ok(())
    }

    /// Adds one change of the upstream with the index `number` to the step, and runs the dataflow if the input is full.
    fn consume(
        &mut self,
        goal: Goal<'_>,
        number: usize,
        change: ZBatch,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        // The upstream view was corrected, so the rows that were published for this LSN are wrong too.
        if self.phase.is_exact() && goal.cut.lsn <= self.input.position().lsn {
            self.publish_part(goal, step)?;
        }

        step.input_bytes += change.rows.get_array_memory_size();
        step.records += change.len();
        step.done += change.len() as u64;
        self.state.note_unstored(Unstored::Changes);

        let change = self.input.upstreams_mut().consume(number, change)?;
        let reached_us = || self.input.watermarks_at(self.input.position().lsn).collect();
        self.input.upstreams().check_final_rows(number, &change, reached_us)?;

        step.inputs.push((self.input.source_of_upstream(number), Input::Changes(change)));
        if self.is_input_full(step) {
            self.run_operators(goal, step)?;
            self.drain_operators(goal, step)?;
        }
        Ok(())
    }

    /// Reads the new records of one partition. A first read takes their rows from the column cache where it can.
    fn read_partition(&mut self, goal: Goal<'_>, new: &NewRecords, step: &mut StepBuffer) -> Result<(), RunError> {
        let shard = &self.context.shard;
        let Some(ranges) = self.input.cached_ranges(new) else {
            return self.read_records(
                goal,
                new,
                (shard.visible(new.partition, &new.from, &new.to), new.from.end),
                step,
            );
        };

        for (mut offsets, rows) in ranges {
            if let Some(mut reader) = rows.and_then(|rows| self.input.open_chunk(new, rows)) {
                while self.input.read_chunk(new, &mut reader, step)? {
                    self.run_operators_if_full(goal, new, reader.next_offset(), step)?;
                }
                offsets.start = reader.next_offset();
            }

            let visible = shard.visible_in(new.partition, offsets.clone(), &new.to);
            self.read_records(goal, new, (visible, offsets.start), step)?;
        }
        Ok(())
    }

    /// Reads the records of `new` that `visible` returns. They begin at `read_to`.
    fn read_records(
        &mut self,
        goal: Goal<'_>,
        new: &NewRecords,
        (mut visible, mut read_to): (VisibleRecords, Offset),
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        let context = self.context;
        while let Some(records) = next_available(&mut visible, &|| context.is_stopping())? {
            let records = match records {
                Err(VisibleError::Trimmed { wanted, start, .. })
                    if context.shared.is_table && self.phase.was_exact() =>
                {
                    let from = self.input.pass_removed(new, [wanted, start])?;
                    visible = context.shard.visible(new.partition, &from, &new.to);
                    read_to = read_to.max(start);
                    continue;
                }
                records => records.map_err(|error| self.input.unreadable(error, self.phase))?,
            };
            self.input.handle_missed(visible.take_missed(), new, read_to, self.phase, step)?;
            let Some(next) = records.next_offset() else { continue };
            read_to = read_to.max(next);

            step.done += records.count();
            match self.state.records().cloned() {
                Some(table) => {
                    for piece in records.into_pieces(PIECE_RECORDS_MAX) {
                        self.apply_records(&table, goal, new.partition, piece, step)?;
                    }
                }
                None => self.input.decode(new.partition, &records, step)?,
            }
            self.run_operators_if_full(goal, new, next, step)?;
        }
        self.input.handle_missed(visible.take_missed(), new, read_to, self.phase, step)
    }

    /// Runs the dataflow if the step has enough input. It has all records of `new` before `next`.
    fn run_operators_if_full(
        &mut self,
        goal: Goal<'_>,
        new: &NewRecords,
        next: Offset,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        if !self.is_input_full(step) {
            return Ok(());
        }

        self.run_operators(goal, step)?;
        self.input.read_up_to(new, next);
        self.drain_operators(goal, step)?;
        if self.context.is_stopping() { Err(self.stop_mid_step()) } else { Ok(()) }
    }

    /// Passes the changes of the rows of a table to the dataflow, which only combines them.
    fn apply_records(
        &mut self,
        table: &Mutex<LastRecords>,
        goal: Goal<'_>,
        partition: PartitionId,
        records: DecodedRecords,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        step.records += records.count() as usize;
        step.input_bytes += records.expanded_bytes;
        let mut batch = table.lock().decode(records, partition.index).map_err(relation_failed)?;
        self.context.reject(|| self.context.shared.name(), batch.rejected());

        loop {
            let change = table.lock().apply_part(&mut batch).map_err(relation_failed)?;
            let Some(change) = change else {
                let duplicates = table.lock().duplicates_in(&batch);
                self.context.reject(|| self.context.shared.name(), &duplicates);
                return Ok(());
            };
            step.inputs.push((SourceId(0), Input::Changes(change)));

            // A truncation is one record, but can remove millions of rows. So each of its parts runs the dataflow.
            if batch.is_in_truncation() {
                self.run_operators(goal, step)?;
                self.drain_operators(goal, step)?;
            }
        }
    }

    /// Whether the dataflow must run. The size of the input counts after its expansion.
    pub(super) fn is_input_full(&self, step: &StepBuffer) -> bool {
        step.records >= self.context.options.chunk_records
            || step.input_bytes >= self.context.memory.step_bytes_max() / 4
    }

    /// Runs the operators over the buffered input, records the failing rows, and buffers the changes of the result.
    pub(super) fn run_operators(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        let _measured = self.context.measure(Work::Result);
        let is_partial = self.is_input_full(step) || self.state.dataflow().has_deferred_input();
        if !step.inputs.is_empty() {
            self.changed_at = Some(Instant::now());
        }
        step.records = 0;
        step.input_bytes = 0;
        let changes = self.state.step(std::mem::take(&mut step.inputs)).map_err(|error| match error {
            RunError::OutOfMemory(reason) if self.needs_new_state(is_partial) => RunError::Reload(reason),
            error => error,
        })?;

        let offsets = std::mem::take(&mut step.offsets);
        let failures = self.state.take_failures();
        if let Some(first) = failures.iter().find(|failure| failure.weight > 0).filter(|_| !self.context.is_temporary) {
            self.context.shared.note_failing_row(first.sqlstate);
        }
        for failure in failures {
            let record = failure.origin.and_then(|(source, origin)| self.input.record_of(source, origin, &offsets));
            let affected = self.state.dataflow().affected_by_failure(&failure).map_err(step_failed)?;
            self.output.add_failure(failure, &affected, record)?;
        }
        for WithheldRow { source, values, failure, record } in std::mem::take(&mut step.withheld) {
            let affected = self.state.dataflow().affected_by_input(source, &values).map_err(step_failed)?;
            if !affected.is_empty() {
                self.output.add_failure(failure, &affected, Some(record))?;
            }
        }

        // These records have not replaced the row of their key, because a record in another partition counts as later.
        let outranked = self.state.take_outranked()?;
        // They are not reported for a step that skips LSNs, because it reads the partitions one after another, and not
        // in the order of the writes.
        if !goal.skips_lsns {
            self.input.reject_outranked(outranked);
        }
        self.output.buffer(changes, step)
    }

    /// Whether to build the view again after a lack of memory, because further retries could fail even with corrected data.
    ///
    /// If the input `is_partial`, the correction can be in the rest of it. If the view has failing rows, its state can
    /// have more rows of an endless recursion than one step can retract.
    fn needs_new_state(&self, is_partial: bool) -> bool {
        let is_retry = self.phase.was_exact() && self.input.position().lsn < *self.context.earliest_step_end.lock();
        let has_failing_rows =
            self.context.shared.states.read().as_deref().is_some_and(|published| published.failing.count() > 0);
        self.reads_only_stored_rows() && is_retry && (is_partial || has_failing_rows)
    }

    /// Applies the buffered changes as a part if the step uses too much memory. The dataflow must have received exactly
    /// the input up to the position, because a checkpoint can follow.
    pub(super) fn publish_if_large(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        self.output.freeze(goal)?;
        step.reservation.get_or_insert_with(|| self.context.memory.begin_large_step());
        let bytes_max = self.context.memory.step_bytes_max() / 2;
        let dirty_bytes = self.input.dirty_bytes() + self.state.dirty_bytes();
        let definition = &self.context.definition;
        let options = &self.context.options;
        // A step in parts ends the retained history, so one that the option `retain` covers gets more memory.
        let retained_bytes = if definition.keeps_every_lsn { definition.retain.bytes } else { 0 };
        let retained_bytes = retained_bytes.min(options.memory_bytes_max / 4);
        if self.phase.is_exact()
            && step.changes_bytes <= bytes_max.max(retained_bytes)
            && dirty_bytes <= options.dirty_bytes_max.min(bytes_max).max(2 * retained_bytes)
        {
            return Ok(());
        }

        self.publish_part(goal, step)?;
        self.checkpoint_if_due()
    }

    /// Applies part of a step. Only a frozen state is readable until the step completes.
    fn publish_part(&mut self, goal: Goal<'_>, step: &mut StepBuffer) -> Result<(), RunError> {
        let _measured = self.context.measure(Work::Result);
        self.output.publish_part(goal, step, self.input.position().lsn, self.phase)?;
        self.phase = self.phase.within_step();

        let done = step.done.min(step.of);
        let of = step.of;
        self.context.shared.set_state(match self.phase {
            Phase::Building => ViewState::Backfilling { done, of },
            Phase::Exact | Phase::MidStep => ViewState::CatchingUp { done, of },
        });
        if self.ticked.elapsed() >= TICK {
            self.tick();
        }
        Ok(())
    }

    /// Completes the step and makes the view readable at its goal.
    fn publish_step(&mut self, goal: Goal<'_>, step: StepBuffer) -> Result<(), RunError> {
        let _measured = self.context.measure(Work::Result);
        let shared = &self.context.shared;
        self.input.compare_with_others(self.phase)?;
        if self.phase == Phase::Building {
            self.context.end_first_build()?;
            // Without a checkpoint, a restart would have to build the view again from input that can be gone by then.
            self.state.note_unstored(Unstored::OnlyCopy);
        }

        let after = self.input.position().lsn;
        let lsn = goal.cut.lsn;
        assert!(
            !matches!(shared.links().role, Role::Replaced { at, .. } if at <= lsn),
            "a view learns of its replacement before it reaches that LSN"
        );
        self.output.note_failures(lsn)?;
        self.inherit_failures(after, lsn);
        self.input.reach(lsn, goal.cut.time);
        let phase = std::mem::replace(&mut self.phase, Phase::Exact);

        // After a crash, such a step could end elsewhere or have other pieces, so it is stored before readers learn of it.
        let is_repeatable = phase.is_exact() && !goal.skips_lsns;
        let is_stored_first = phase.was_exact() && !is_repeatable && shared.held_after().is_some();
        // After a step in parts that must be stored first, the rows stay unreadable until `reveal`.
        let is_readable = phase.is_exact() || !is_stored_first;
        self.output.publish_step(goal, step, (after, self.input.position()), (phase, is_readable))?;
        if is_stored_first {
            self.checkpoint()?;
            self.output.reveal();
        }
        self.output.end_step();

        // Set the state before publishing the position, so that waiters see a live view.
        if shared.status.state() != ViewState::Live {
            shared.status.set_state(ViewState::Live);
            self.tick();
        }
        shared.lsn.send_replace(lsn);
        Ok(())
    }

    /// Ends a step early because the relation was asked to stop. In an orderly shutdown, it first stores the parts that
    /// were applied, so that the next start continues from there.
    pub(super) fn stop_mid_step(&mut self) -> RunError {
        let is_closing = self.context.shared.requests.stop() == Stop::Close;
        if is_closing
            && !self.phase.is_exact()
            && let Err(error) = self.checkpoint()
        {
            return error;
        }
        RunError::Stopped
    }
}
