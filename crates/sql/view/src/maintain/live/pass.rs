//! Decides at which LSNs a table or view stops while it catches up with the log.
//!
//! A relation advances in *steps*, which are atomic updates, and can be read only at the LSNs that no step has skipped.
//! One step for each write would keep every LSN readable, but a relation that is far behind would then never catch up.
//! A view that reads other tables and views (its *upstreams*) can also stop only where all of them can be read.
//!
//! For example, a view is at LSN 100, its topic has changed at 103 and 107, and the log is at 110. It takes a step to
//! 103 and one to 107, and then publishes 110 without running its operators. If the topic had changed 5,000 times, one
//! step would go directly to the latest LSN.
//!
//! The job of the relation calls `catch_up` whenever it wakes. One such call is a *pass*, and does this:
//!
//! 1. It checks that the relation may advance: its `links` to its inputs match the current catalog, the columns that it
//!    reads exist, and its sink does not have too many undelivered rows.
//! 2. It asks the log for a `Cut`, which has the end offsets of the partitions, at each later LSN at which an input
//!    topic or a watermark has changed.
//! 3. If the view has upstreams, it adds the LSNs at which they have changed, and stops at the last LSN that all of
//!    them have reached (`catch_up_within_limits`). A `Span` names one upstream, and the LSNs at which it is the input.
//! 4. If these steps are few and fast enough (`pace.rs`), it has `advance.rs` take them one by one. It adds a step
//!    wherever the clock makes a row enter or leave.
//! 5. Otherwise it takes one step that skips LSNs. That ends where a sink ends a batch (a *mark*), at an LSN for which
//!    a reader waits, or else at the latest LSN.
//!
//! After a restart, a relation with readers skips nothing until it has reached the LSN at which it was opened
//! (`repeats_steps`). One of its readers can have stored a position at any of those LSNs, and needs to find it again.
//!
//! The methods belong to `Live`, an open relation, whose `input` has its position in the log. Its `phase` is exact
//! unless it is in its first build or in the middle of a large step.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use daybook_dataflow::Work;
use daybook_handle::{Cut, PartitionCut};
use daybook_types::{Lsn, PartitionId, TopicId};

use super::Live;
use crate::maintain::upstream::{Span, next_readable};
use crate::relation::links::{Links, Role};
use crate::state::step::Goal;
use crate::types::position::before;
use crate::types::run_error::RunError;
use crate::types::status::ViewState;

/// The remedy for a view whose table has lost a column or its key.
const RESTORE_OR_REPLACE: &str = "The view keeps its state, and continues if the table gets that again. Otherwise change \
    it with CREATE OR REPLACE MATERIALIZED VIEW";

impl Live<'_> {
    /// Advances to the log's current position. Returns false if there was nothing to do.
    pub(super) fn catch_up(&mut self) -> Result<bool, RunError> {
        let has_moved = self.follow_inputs()?;
        // The sink has delivered more rows than one checkpoint could remove from the store, so another one follows.
        if self.output.forget_delivered(&self.input.sink_marks) {
            return self.checkpoint().map(|()| true);
        }
        let Some(links) = self.context.shared.current_links() else { return Ok(has_moved) };

        let _measured = self.context.measure(Work::Result);
        Ok(self.output.maintain_indexes(&links.indexes)? || self.output.remove_dropped_values()? || has_moved)
    }

    fn follow_inputs(&mut self) -> Result<bool, RunError> {
        let _measured = self.context.measure(Work::Input);
        let applied = self.context.shard.applied();
        self.state.check_damage()?;
        self.apply_erasures()?;
        self.checkpoint_if_input_trimmed()?;
        self.input.find_topics(|| self.state.records().map(|records| records.lock().topic()))?;

        let topics: Vec<TopicId> = self.input.topics().collect();
        let steps_max = self.single_steps_max();
        let Some(links) = self.context.shared.current_links() else { return Ok(false) };
        if !self.can_read_columns(&links, applied)? || !self.input.are_events_indexed() {
            return Ok(false);
        }

        let can_step = self.phase.is_exact() && self.input.position().lsn >= *self.context.earliest_step_end.lock();
        // Asking for one cut more than the limit shows whether the limit is exceeded.
        let cuts = if can_step { self.input.next_cuts(steps_max + 1) } else { None };

        if let Some(has_more) = self.interruption(&links) {
            return Ok(has_more);
        }
        // An erasure replaces the view by a new state, and can switch to it only while both states advance. So a view
        // with erased rows does not wait for its sink.
        let is_erasing = self.context.shared.registration.has_erased_rows();
        let may_wait = self.phase.is_exact() && matches!(links.role, Role::Current { .. }) && !is_erasing;
        if self.output.waits_for_sink(&self.input.sink_marks, self.input.position().lsn, may_wait) {
            return Ok(false);
        }

        let cuts = cuts.map(|cuts| if cuts.len() > steps_max { self.with_sink_batch_ends(cuts) } else { cuts });
        if !self.input.upstreams().is_empty() || matches!(links.role, Role::Replaced { .. }) {
            return self.catch_up_within_limits(&links, applied, cuts, steps_max);
        }

        match cuts.filter(|cuts| cuts.len() <= steps_max || self.input.repeats_steps()) {
            Some(cuts) => {
                for (taken, cut) in cuts.iter().enumerate() {
                    if self.context.is_stopping() || self.should_combine(cuts.len() - taken) {
                        return Ok(true);
                    }
                    self.follow_clock(cut.lsn)?;
                    self.advance(Goal { cut, skips_lsns: false }, Vec::new())?;
                    self.checkpoint_if_due()?;
                }
                if cuts.len() <= steps_max {
                    self.follow_clock(applied.next())?;
                    self.publish_progress(applied);
                }
                Ok(!cuts.is_empty())
            }
            None => {
                let cut = self.input.next_stop(self.phase).unwrap_or_else(|| self.context.shard.cut_of(&topics));
                if let Some(has_more) = self.interruption(&links) {
                    return Ok(has_more);
                }
                let cut = self.input.sink_batch_ends(cut.lsn, self.phase).next().unwrap_or(cut);

                // Only its records can change the rows of a table. So its step skips nothing if it covers a single LSN,
                // or if no partition has changed. A view can also change with the clock, so its step always counts as
                // skipping.
                let is_unchanged = |(id, to): (PartitionId, &PartitionCut)| self.input.position().partition(id) == *to;
                let is_one_step = cut.lsn == self.input.position().lsn.next() || cut.partitions().all(is_unchanged);
                let skips_lsns = !self.context.shared.is_table || !self.phase.is_exact() || !is_one_step;
                if self.phase.was_exact() && skips_lsns {
                    tracing::info!(view = %self.context.shared.name(), from = %self.input.position().lsn, to = %cut.lsn, "view skips to the latest position");
                }
                self.advance(Goal { cut: &cut, skips_lsns }, Vec::new())?;
                Ok(true)
            }
        }
    }

    /// Call it after cuts were read, because they can include an entry that has changed the definitions or added a mark.
    /// `None` if the pass can continue with `links`. Otherwise it says whether the next pass can begin at once.
    fn interruption(&mut self, links: &Arc<Links>) -> Option<bool> {
        let has_marks = self.input.sink_marks.refresh(&self.context.shared);
        match self.context.shared.current_links() {
            Some(current) if Arc::ptr_eq(&current, links) => (!has_marks).then_some(false),
            current => Some(current.is_some()),
        }
    }

    /// How many waiting steps the relation takes one by one. The work of a table depends only on the number of records.
    fn single_steps_max(&self) -> usize {
        let options = &self.context.options;
        let time = options.time_behind_max.filter(|_| !self.context.shared.is_table);
        match time.map(|time| self.pace.steps_within(time)) {
            Some(steps) if steps < options.steps_behind_max && !self.input.repeats_steps() => steps,
            _ => options.steps_behind_max,
        }
    }

    /// Whether the steps of this pass have been so slow that the pass should end, and let the next one combine the
    /// `remaining` steps.
    fn should_combine(&self, remaining: usize) -> bool {
        remaining > self.single_steps_max() && !self.input.repeats_steps()
    }

    /// Whether the columns that the view reads exist, and have their values at `applied`. Reports a stall while one is gone.
    fn can_read_columns(&mut self, links: &Links, applied: Lsn) -> Result<bool, RunError> {
        let shared = &self.context.shared;
        let columns = &links.columns;
        let had_lacked = std::mem::replace(&mut self.lacks_column, columns.obstacle.is_some());
        match &columns.obstacle {
            _ if self.context.is_stopping() => return Ok(false),
            Some(reason) if self.context.is_temporary => return Err(RunError::Stalled(reason.clone())),
            Some(reason) => {
                let explained = format!("{reason}. {RESTORE_OR_REPLACE}");
                if !matches!(&shared.status.state(), ViewState::Stalled { reason } if *reason == explained) {
                    tracing::error!(view = %shared.name(), %reason, "view stalled");
                    shared.stall_for_input(explained);
                }
            }
            None if had_lacked => {
                shared.set_state(if self.phase.is_exact() { ViewState::Live } else { ViewState::Opening });
            }
            None => {}
        }

        let last = if let Role::Replaced { at, .. } = links.role { before(at) } else { applied };
        if !columns.are_readable_at(last) {
            return Ok(false);
        }

        let mut earliest_step_end = self.context.earliest_step_end.lock();
        *earliest_step_end = columns.values_from.max(*earliest_step_end);
        drop(earliest_step_end);
        self.input.follow_migrations(columns).map(|()| true)
    }

    /// Adds the cut of each mark to `cuts`, so that a step ends there.
    ///
    /// If a view is far behind, the log can have forgotten the watermarks of old entries. The sink stores those of its
    /// marks. Without a step at the mark, a time window that was closed there would close later, in the wrong batch.
    fn with_sink_batch_ends(&self, mut cuts: Vec<Cut>) -> Vec<Cut> {
        let end = cuts.last().map(|last| last.lsn).unwrap_or_default();
        cuts.extend(self.input.sink_batch_ends(end, self.phase));
        cuts.sort_by_key(|cut| cut.lsn);
        cuts.dedup_by_key(|cut| cut.lsn);
        cuts
    }

    /// Does the pass of a view that cannot simply go as far as the log, because it reads other relations or was
    /// replaced. Returns whether the view has advanced.
    ///
    /// `cuts` are the cuts of its topics after the position, or `None` if the log no longer knows them. If there are
    /// more than `steps_max`, the list can be incomplete.
    fn catch_up_within_limits(
        &mut self,
        links: &Links,
        applied: Lsn,
        cuts: Option<Vec<Cut>>,
        steps_max: usize,
    ) -> Result<bool, RunError> {
        if links.upstreams.len() != self.input.upstreams().len() {
            return Err(RunError::Stalled("a table that it reads no longer exists".to_owned()));
        }
        let spans = self.input.upstreams().spans(links, self.input.position().lsn);
        if self.reflect_stalls(&spans) {
            return Ok(false);
        }

        // A step may end from `first` to `last`. All upstreams have got as far as `reached`.
        let (own_first, own_last) = self.own_limits(links, applied, &spans);
        let last = spans.iter().map(|span| span.last).fold(own_last.min(applied), Lsn::min);
        let earliest_step_end = last.min(*self.context.earliest_step_end.lock());
        let first = spans.iter().map(|span| span.first).fold(own_first.max(earliest_step_end), Lsn::max);
        let reached = spans.iter().map(|span| *span.view.lsn.borrow()).fold(last, Lsn::min);
        // An idle upstream advances only on request. If this view asked again after each answer, both would stay busy
        // for as long as any topic is written.
        let requested = *self.context.shared.interest.requested.borrow();
        if reached < last && (!self.phase.is_exact() || self.input.position().lsn < requested.max(first)) {
            spans.iter().for_each(|span| span.view.request(last));
        }
        let mut reached = self.input.upstreams_mut().common_lsn(&spans, reached, last);
        if reached < first {
            return Ok(false);
        }

        let from = self.input.position().lsn;
        // Without single steps, the view skips to the first of these targets that works: the LSN from which it can
        // repeat its steps after a restart, `first` if the changes of an upstream do not lead there, an LSN for which a
        // reader waits, and finally `reached`.
        let Some(steps) = self.steps_up_to(&mut reached, &spans, cuts, steps_max) else {
            if let Some(lsn) = self.input.first_repeatable_lsn(self.phase).filter(|lsn| (first..=reached).contains(lsn))
                && self.skip_to(lsn, &spans)?
            {
                return Ok(true);
            }

            let resumes = self.phase.is_exact()
                && self.input.upstreams().changes(&spans, from, first).is_none()
                && self.skip_to(first, &spans)?;
            if resumes || self.skip_to_awaited(first.max(from.next())..reached, &spans)? {
                return Ok(true);
            }
            return Ok((!self.phase.is_exact() || from < reached) && self.skip_to(reached, &spans)?);
        };

        // If an upstream cannot be read at one cut, that step is left out, and the next one counts as skipping.
        let mut has_skipped = false;
        for (taken, cut) in steps.iter().enumerate() {
            if self.context.is_stopping() || self.should_combine(steps.len() - taken) {
                return Ok(true);
            }
            has_skipped = !self.step_to(cut, &spans, has_skipped)?;
        }

        if has_skipped {
            self.skip_to(reached, &spans)?;
        } else if self.input.upstreams().are_unchanged(&spans, self.input.position().lsn, reached) {
            self.follow_clock(reached.next())?;
            self.publish_progress(reached);
        }
        // True gives the view another turn at once. That is needed if this pass had to end before `applied`, for
        // example at the last LSN of a replaced upstream, whose successor can be read next.
        Ok(self.input.position().lsn > from && (!steps.is_empty() || last < applied))
    }

    /// The first and the last LSN at which this pass can end, however far the upstream relations are.
    fn own_limits(&self, links: &Links, applied: Lsn, spans: &[Span]) -> (Lsn, Lsn) {
        // A step that was interrupted may have read up to the LSN at which the view was opened, or up to the next mark.
        let first = if self.phase.is_exact() { self.input.position().lsn } else { self.input.opened_at() };
        let last = if let Role::Replaced { at, .. } = links.role { before(at) } else { applied };

        let mut marks = self.input.sink_batch_ends(last, self.phase).map(|cut| cut.lsn);
        let mark = marks.find(|mark| self.input.upstreams().can_stop_at(spans, self.input.position().lsn, *mark));
        mark.map_or((first, last), |mark| (first.min(mark), mark))
    }

    /// Marks the view as stalled while one of its upstreams is stopped, and as running again afterwards. Returns
    /// whether the view has to wait.
    fn reflect_stalls(&mut self, spans: &[Span]) -> bool {
        let shared = &self.context.shared;
        let stopped = spans.iter().find(|span| span.view.is_stopped());
        // A view that is restarted for a new definition stops before the links change.
        let is_input = |span: &Span| {
            let links = shared.current_links();
            links.is_some_and(|links| links.upstreams.iter().any(|link| Arc::ptr_eq(&link.view, &span.view)))
        };

        match stopped {
            _ if self.context.is_stopping() => return true,
            Some(span) if !shared.is_stopped() && is_input(span) => {
                let name = span.view.name();
                let kind = span.view.kind();
                let reason =
                    format!("it reads {kind} \"{name}\", which has stopped; it continues when that {kind} does");
                shared.stall_for_input(reason);
            }
            None if shared.is_stopped() => {
                shared.set_state(if self.phase.is_exact() { ViewState::Live } else { ViewState::Opening });
            }
            _ => {}
        }
        stopped.is_some()
    }

    /// One cut for each LSN up to `last` at which an input changed. `None` if they are unknown or too many. If the view must
    /// not skip any, it lowers `last` instead.
    fn steps_up_to(
        &self,
        last: &mut Lsn,
        spans: &[Span],
        cuts: Option<Vec<Cut>>,
        steps_max: usize,
    ) -> Option<Vec<Cut>> {
        let cuts = cuts?;
        let mut steps: BTreeMap<Lsn, Cut> =
            cuts.into_iter().filter(|cut| cut.lsn <= *last).map(|cut| (cut.lsn, cut)).collect();

        let position = self.input.position().to_cut();
        for change in self.input.upstreams().changes(spans, position.lsn, *last)? {
            let mut cut = steps.range(..=change.lsn).next_back().map_or(&position, |(_, cut)| cut).clone();
            cut.lsn = change.lsn;
            cut.time = change.time.max(cut.time);
            steps.insert(change.lsn, cut);
        }
        if steps.len() <= steps_max {
            return Some(steps.into_values().collect());
        }

        let steps = self.input.repeats_steps().then(|| Vec::from_iter(steps.into_values().take(steps_max.max(1))))?;
        // If an upstream view has skipped all these steps, the pass must continue to the end of that gap.
        *last = next_readable(spans, steps.last()?.lsn).min(*last);
        Some(steps)
    }

    /// Skips to the first of `lsns` that a reader waits for. Returns false if there is none, or if the inputs have skipped it.
    fn skip_to_awaited(&mut self, lsns: Range<Lsn>, spans: &[Span]) -> Result<bool, RunError> {
        match self.context.shared.requests.next_awaited_lsn(lsns.start) {
            Some(lsn) if self.phase.is_exact() && lsn < lsns.end => self.skip_to(lsn, spans),
            _ => Ok(false),
        }
    }

    /// Takes one step to `lsn`, whatever lies in between. Returns false if the log no longer knows the cut there, or if
    /// an upstream cannot be read there.
    fn skip_to(&mut self, lsn: Lsn, spans: &[Span]) -> Result<bool, RunError> {
        let position = self.input.position();
        if self.phase.is_exact() && lsn == position.lsn {
            let cut = position.to_cut();
            return self.step_to(&cut, spans, false);
        }

        let skips_lsns = !self.phase.is_exact() || position.lsn < before(lsn);
        let Some(cut) = self.input.cut_at(lsn) else { return Ok(false) };
        self.step_to(&cut, spans, skips_lsns)
    }

    /// Takes one step to `cut` with the changes of all upstreams. Returns false if one of them cannot be read there.
    fn step_to(&mut self, cut: &Cut, spans: &[Span], skips_lsns: bool) -> Result<bool, RunError> {
        let from = self.input.position().lsn;
        let feeds = match self.input.upstreams().feeds(spans, from, cut.lsn) {
            // The new state inherits from the last checkpoint, which must have all that the readers have got.
            Err(reload @ RunError::Reload(_)) if self.phase.is_exact() => return self.checkpoint().and(Err(reload)),
            feeds => feeds?,
        };
        let Some(feeds) = feeds else { return Ok(false) };
        let skips_lsns = skips_lsns || feeds.iter().any(|feed| feed.skips_lsns(from, cut.lsn));
        if !skips_lsns {
            self.follow_clock(cut.lsn)?;
        }

        self.advance(Goal { cut, skips_lsns }, feeds)?;
        self.checkpoint_if_due()?;
        Ok(true)
    }

    /// Takes a step at each LSN before `end` at which a row is *due*: the clock of the log makes it enter or leave the
    /// result, as with `WHERE time > now() - interval '1 hour'`. If there are too many such steps, the rest are
    /// combined. The inputs must not change before `end`.
    fn follow_clock(&mut self, end: Lsn) -> Result<(), RunError> {
        let shard = &self.context.shard;
        for steps in 0.. {
            let due = self.due().filter(|_| self.phase.is_exact() && self.input.position().lsn.next() < end);
            let Some(next) = due.and_then(|due| shard.clock_reaches(due)).filter(|(lsn, _)| *lsn < end) else { break };

            let is_behind = steps >= self.single_steps_max();
            let last = is_behind.then(|| shard.cut_at(Lsn(end.0 - 1))).flatten();
            let (lsn, time) = last.map_or(next, |cut| (cut.lsn, cut.time));

            let cut = Cut::new(lsn, time, self.input.position().partitions.clone());
            self.advance(Goal { cut: &cut, skips_lsns: is_behind }, Vec::new())?;
        }
        Ok(())
    }
}
