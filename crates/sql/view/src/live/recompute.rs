//! Computes a view again from the stored rows of its inputs, and publishes the difference as one step.
//!
//! Suppose that a migration replaces the column `amount`, which a view adds up. The table no longer has the old values, so
//! the view cannot retract them from its operators. A new state would end its subscriptions and reload its sinks. The view
//! therefore keeps its result and its history:
//!
//! 1. A checkpoint records that it has consumed no changes of its inputs. After a crash, it is then built from the
//!    beginning.
//! 2. It empties its operators.
//! 3. One step retracts all rows of the result, and reads all rows of the inputs. Equal rows cancel.
//!
//! `Live` (`live.rs`) is one open relation on the thread that maintains it. Its `input` has its position in the log and
//! reads the changes after it, its `state` has the operators and the key-value store, and its `output` publishes the
//! rows and changes to readers. `context` has what outlives a reopening, such as the plan, and `context.shared` is what
//! other threads see of the relation.
//!
//! A `Cut` says where each partition ended at one LSN. Each `Span` names a table or view that this view reads (an
//! *upstream*), and a *feed* has its rows for one step. `phase.is_exact()` means that the result is that of one LSN.
//! `FailingRows` stores the input rows for which the query has raised an error. `has_outbox` marks the view of a sink
//! that appends, and `origin.lsn` is where the state of the view was created.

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
