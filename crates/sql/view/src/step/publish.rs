//! Adds the changes of a step to the result and its history, and makes them readable.

use std::sync::Arc;

use daybook_types::Lsn;

use super::{Goal, Live, Step, cannot_encode};
use crate::change_history::Change;
use crate::changelog::Changelog;
use crate::runner::{RunError, TICK};
use crate::status::ViewState;

impl Live<'_> {
    /// Completes the step and makes the view readable at its goal.
    pub(super) fn publish_step(&mut self, goal: Goal<'_>, step: Step) -> Result<(), RunError> {
        self.compare_with_others()?;
        if !self.was_exact {
            self.runner.end_first_build()?;
        }
        let before = self.position.lsn;
        let lsn = goal.cut.lsn;
        self.note_failures(lsn)?;
        self.position.lsn = lsn;
        self.position.time = goal.cut.time;
        let changes = self.codec.combine(step.changes).map_err(cannot_encode)?;
        let was_exact = std::mem::replace(&mut self.is_exact, true);
        // Without a checkpoint, a restart would have to build the view again from input that can be gone by then.
        self.is_checkpoint_urgent |= !std::mem::replace(&mut self.was_exact, true);
        if !changes.batch.is_empty() || !was_exact {
            self.is_dirty = true;
        }
        let batch = changes.batch.clone();
        let change = Arc::new(Change { lsn, time: goal.cut.time, after: before, skips_lsns: goal.skips_lsns, batch });
        let hold = self.runner.shared.held_after();
        {
            let mut kept = self.runner.shared.kept.write();
            let kept = kept.as_mut().expect("the view is open while it is followed");
            kept.window.held.hold = hold;
            // If the step fails here, readers must not see a part of it.
            kept.is_exact = false;
            kept.result.apply(&changes.rows, &change.batch.weights)?;
            kept.indexes.update(&kept.result, &changes.batch.rows, &changes.rows, None)?;
            if !was_exact {
                kept.window.end_step(&change);
            } else if !change.batch.is_empty() || goal.skips_lsns {
                kept.window.cache_encoded(lsn, &changes.rows);
                kept.window.push(change);
            }
            (kept.lsn, kept.is_exact) = (lsn, true);
            kept.table.iter_mut().for_each(|table| table.publish(&self.position));
        }
        // Set the state before publishing the position, so that waiters see a live view.
        if *self.runner.shared.state.lock() != ViewState::Live {
            *self.runner.shared.state.lock() = ViewState::Live;
            self.tick();
        }
        self.runner.shared.lsn.send_replace(lsn);
        self.write_changelog(was_exact.then_some((before, &changes)))
    }

    /// Applies part of a step. The view is unreadable until the step completes.
    pub fn publish_part(&mut self, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        let changes = self.codec.combine(std::mem::take(&mut step.changes)).map_err(cannot_encode)?;
        step.changes_bytes = 0;
        let was_exact = std::mem::replace(&mut self.is_exact, false);
        let hold = self.runner.shared.held_after();
        self.is_dirty = true;
        let (done, of) = (step.done.min(step.of), step.of);
        let state =
            if self.was_exact { ViewState::CatchingUp { done, of } } else { ViewState::Backfilling { done, of } };
        {
            let mut kept = self.runner.shared.kept.write();
            let kept = kept.as_mut().expect("the view is open while it is followed");
            kept.is_exact = false;
            kept.result.apply(&changes.rows, &changes.batch.weights)?;
            kept.indexes.update(&kept.result, &changes.batch.rows, &changes.rows, None)?;

            let (lsn, after) = (goal.cut.lsn, self.position.lsn);
            let piece = Change { lsn, time: goal.cut.time, after, skips_lsns: goal.skips_lsns, batch: changes.batch };
            kept.window.held.hold = hold;
            match was_exact {
                // The step corrects the rows of an LSN that is already published.
                true if lsn <= after => kept.window.restart(lsn),
                true => kept.window.begin_step(piece),
                false => kept.window.continue_step(lsn, Some(piece)),
            }
        }
        self.runner.shared.set_state(state);
        if self.ticked.elapsed() >= TICK {
            self.tick();
        }
        self.changelog.iter_mut().for_each(Changelog::require_comparison);
        Ok(())
    }

    /// Publishes `lsn` when the inputs have no new records up to it.
    pub fn publish_progress(&mut self, lsn: Lsn) {
        if self.is_exact {
            self.inherit_failures(lsn.max(self.position.lsn));
        }
        if lsn <= self.position.lsn || !self.is_exact {
            return;
        }
        self.position.lsn = lsn;
        if let Some(kept) = self.runner.shared.kept.write().as_mut() {
            kept.lsn = lsn;
        }
        self.runner.shared.lsn.send_replace(lsn);
    }
}
