//! Computes a view again from the stored rows of its inputs, and publishes only the difference to its previous result.
//!
//! Suppose that a source copies a table from another database, where the column `amount` is replaced by one with other
//! values, and that a view adds it up. The table no longer has the old values, so the view cannot subtract them.
//! Starting with an empty result would end the subscriptions of the view, and make its sinks send all rows again.
//! `pass.rs` therefore calls `recompute` on the open view (`Live`), which keeps the result and does this:
//!
//! 1. It stores a checkpoint which says that the view has read nothing from its inputs. After a crash, the view is then
//!    built from the beginning.
//! 2. It empties the stored data of the operators.
//! 3. In one atomic update, it retracts all rows of the result, and reads all rows of the inputs (`spans`) at the LSN
//!    of `cut`. Equal rows cancel.
//!
//! If only the total of shop 7 has changed, from 10 to 12, readers therefore get just the removal of `(7, 10)` and the
//! insertion of `(7, 12)`.

use daybook_dataflow::ZBatch;
use daybook_handle::Cut;
use daybook_kv::{KvTable, TablesBatch};

use super::Live;
use super::state::LiveState;
use crate::failing_rows::FailingRows;
use crate::run_error::{RunError, state_failed};
use crate::step::{Goal, StepBuffer};
use crate::upstream::Span;

/// How many keys one batch removes.
const REMOVALS_MAX: usize = 65_536;

impl Live<'_> {
    /// Whether a view that cannot continue the changes of an input can reach `cut` with [`Self::recompute`]. This is
    /// done only for the migrations of tables that a source copies (*captured* tables). It is not done if the view
    /// feeds an appending sink or uses watermarks, because rows that were final could change.
    pub(super) fn can_recompute(&self, cut: &Cut) -> bool {
        let context = self.context;
        let inputs = &context.compiled.all_inputs;
        let catalog = context.shard.catalog();
        let erasures = context.shard.erasures();

        // The files of a key-value store keep removed values for some time. If an input has had an erasure of personal
        // data, the view therefore needs a new store, and cannot be recomputed in this one.
        let mut topics = inputs.iter().flat_map(|input| input.topics(&catalog).unwrap_or_default());
        let has_erased_input = topics.any(|topic| erasures.last_of(topic) >= context.origin.lsn);
        let has_final_rows = context.definition.has_outbox || !context.compiled.watermarks.is_empty();
        let is_later = self.phase.is_exact() && cut.lsn > self.input.position().lsn;
        is_later && context.compiled.has_captured_input() && !has_erased_input && !has_final_rows
    }

    /// Returns false if an upstream relation cannot be read at the cut.
    pub(super) fn recompute(&mut self, cut: &Cut, spans: &[Span]) -> Result<bool, RunError> {
        assert!(self.context.compiled.inputs.is_empty(), "only stored rows can be read a second time");
        let Some(feeds) = self.input.upstreams().all_rows(spans, cut.lsn)? else { return Ok(false) };
        let context = self.context;
        tracing::info!(view = %context.shared.name(), "computing the view again, because an input has other values");

        self.input.upstreams_mut().forget_histories();
        self.checkpoint()?;

        let tables = self.state.tables().clone();
        for table in self.state.dataflow().tables().chain([&FailingRows::table(&tables)?]) {
            self.remove_all(table)?;
        }
        self.output.replace_failures(FailingRows::open(&tables)?);
        // `None`, because only a table has last records, and `false`, because the emptied operators have run no step.
        self.state = LiveState::open(context, tables, None, false)?;

        let goal = Goal { cut, skips_lsns: true };
        let mut step = StepBuffer::default();
        let unreadable = |error: crate::SnapshotError| RunError::Reload(error.to_string());
        for rows in context.shared.snapshot(None).map_err(unreadable)? {
            let rows = rows.map_err(unreadable)?;
            self.output.buffer(ZBatch { weights: vec![-1; rows.num_rows()], rows }, &mut step)?;
            self.publish_if_large(goal, &mut step)?;
        }

        self.complete_step(goal, feeds, step)?;
        self.checkpoint_if_due().map(|()| true)
    }

    fn remove_all(&self, table: &KvTable) -> Result<(), RunError> {
        let mut entries = table.scan(&[]).peekable();
        while entries.peek().is_some() {
            let mut batch = TablesBatch::default();
            for entry in entries.by_ref().take(REMOVALS_MAX) {
                batch.remove(table, &entry.map_err(state_failed)?.0).map_err(state_failed)?;
            }
            self.state.tables().commit(batch, false).map_err(state_failed)?;
        }
        Ok(())
    }
}
