//! Keeps the result of a view readable while a change of column types makes the view compute it again.
//!
//! Suppose that a source copies a table from PostgreSQL (the table is *captured*), and that its column `amount` changes
//! from `int` to `bigint`. A view with `sum(amount)` gets a new plan, in which the sum is a `numeric`. It can be built
//! only after the source has read the whole table again, and its queries would have to wait for that.
//!
//! The job that maintains a view with one plan is called a *run*. Before the old run closes, `pass_result_to` gives the
//! new one a read-only (*frozen*) copy of its rows. Before the new run discards the stored state, `rebuild.rs` calls
//! `keep_earlier_result`. That converts the copy to the new types, so that the `bigint` 42 becomes the `numeric` 42,
//! and lets queries read it until the build has finished. If the copy is too large to convert, or can have erased data,
//! queries wait instead.

mod migrated_table;

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;

use crate::history::Window;
use crate::maintain::run_context::RunContext;
use crate::read::snapshot::SnapshotRows;
use crate::relation::StoredRelation;
use crate::state::State;
use crate::types::columns::{batch_of, converted};

/// Rows are converted in memory. The queries of a larger result with new types wait for the new state.
const CONVERTED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Gives the run `next`, which continues with the same state, the subscriptions, the readable result and the errors. Call
/// it before `old_run` is closed, which then passes its open store on.
pub(crate) fn pass_to_next_run(old_run: &StoredRelation, next: &Arc<StoredRelation>) {
    old_run.registration.set_next_run(next);
    old_run.holders.pass_subscribers_to(next);
    pass_result_to(old_run, next);
    next.status.inherit_errors(&old_run.status);
}

/// Offers the result to the run that continues with the state of this one. Call it before this one is closed.
pub(super) fn pass_result_to(old_run: &StoredRelation, next: &StoredRelation) {
    if old_run.is_stopped() {
        return;
    }
    if old_run.is_table {
        return migrated_table::pass_rows_to(old_run, next);
    }

    // The result must be that of one LSN (`is_exact`), and must not be the undelivered rows of a sink (`outbox`).
    // It must have no failing rows either, because the next run does not know which reads would have to fail.
    let is_complete = |published: &State| {
        published.is_exact && published.outbox.is_none() && old_run.failure_at(published.lsn).is_none()
    };
    let frozen = old_run
        .states
        .current()
        .filter(|published| is_complete(published))
        .and_then(|published| published.frozen().ok());
    next.registration.set_earlier_result(frozen);
}

impl RunContext {
    /// Makes the result of the earlier run readable until the first step ends. Call it before the state is built again.
    pub fn keep_earlier_result(&self) {
        let Some(earlier) = self.shared.registration.take_earlier_result() else { return };
        let topics = self.all_topics();
        // The earlier result can still contain records that were erased after its state was created.
        let has_erased_input = topics.iter().any(|topic| self.shard.erasures().last_of(*topic) >= self.origin.lsn);
        if has_erased_input || !self.compiled.has_captured_input() {
            return;
        }

        if let Some(frozen) = self.with_present_types(earlier) {
            // Frozen states otherwise serve reads while a large change is applied, so the build is registered as such a
            // change.
            let goal = frozen.lsn.next();
            self.shared.states.begin_step(frozen, topics, goal);
        }
    }

    /// `None` if the result is too large, or if a value does not fit its new type exactly.
    fn with_present_types(&self, mut frozen: State) -> Option<State> {
        let shared = &self.shared;
        let old = Arc::clone(&frozen.codec);
        if *old.schema() == shared.schema && old.key_columns() == shared.key.as_deref() {
            return Some(frozen);
        }
        if frozen.result.total_bytes() > CONVERTED_BYTES_MAX
            || old.schema().fields().len() != shared.schema.fields().len()
        {
            return None;
        }

        let new = self.compiled.codec(&shared.schema, shared.key.clone()).ok()?;
        // Each row is removed in its old encoding, and added in the new one.
        for rows in SnapshotRows::of_state(shared, &frozen, frozen.lsn, Default::default()) {
            let rows = rows.ok()?;
            frozen.result.apply(&old.encode(&rows).ok()?, &vec![-1; rows.num_rows()]).ok()?;
            frozen.result.apply(&new.encode(&self.converted_rows(&rows)?).ok()?, &vec![1; rows.num_rows()]).ok()?;
        }
        frozen.codec = Arc::new(new);
        frozen.indexes.forget_all();
        // The recent changes have the old types, so only this one LSN can be read.
        frozen.window = Window::stored(Vec::new(), frozen.lsn, self.definition.retain);
        Some(frozen)
    }

    fn converted_rows(&self, rows: &RecordBatch) -> Option<RecordBatch> {
        let schema = &self.shared.schema;
        let column = |at: usize| converted(rows.column(at), rows.schema_ref().field(at), schema.field(at), "").ok();
        batch_of(schema, (0..rows.num_columns()).map(column).collect::<Option<_>>()?, rows.num_rows()).ok()
    }
}
