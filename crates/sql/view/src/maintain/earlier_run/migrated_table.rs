//! Lets queries look up the rows of a table while its columns change. This is done for *captured* tables, which a
//! source copies from another database.
//!
//! After `ALTER TABLE orders ADD coupon text`, the job that maintains the table (its *run*) takes a checkpoint, and a
//! new run continues with its open store and the new definition. That writes no row, but it waits for the disk, and
//! lookups would wait too.
//!
//! The bytes of the rows stay the same. So `pass_rows_to` takes a read-only (*frozen*) copy of the rows and indexes
//! from the old run, and gives it to the `next` one with a codec for the new columns. A lookup of order 7 reads
//! that copy, and gets NULL for `coupon`. The runner drops the copy when the table is open.
//!
//! A scan of all rows still waits. Only the open table can use the column cache, which saves more time than the wait
//! costs.
//!
//! Invariant: at each of its LSNs, the frozen state has the rows that the table has at that LSN once it is open.

use std::sync::Arc;

use daybook_table::{ColumnChanges, ColumnOrigin};
use daybook_types::TopicId;

use crate::relation::StoredRelation;
use crate::state::State;
use crate::store::row_codec::RowCodec;

/// Makes the rows of this table readable in its `next` run, which must not have started yet. Does nothing if the
/// migration can change a row.
pub(super) fn pass_rows_to(old_run: &StoredRelation, next: &StoredRelation) {
    if let Some((frozen, topic)) = rows_for(old_run, next) {
        // Frozen states otherwise serve reads during a large step, so the opening is registered as such a step.
        let goal = frozen.lsn.next();
        next.states.begin_step(frozen, vec![topic], goal);
    }
}

fn rows_for(old_run: &StoredRelation, next: &StoredRelation) -> Option<(State, TopicId)> {
    let old = old_run.table.as_deref()?;
    let new = next.table.as_deref()?;
    let is_captured = new.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Captured(_)));
    if !is_captured || !ColumnChanges::between(old, new)?.dropped.is_empty() {
        return None;
    }

    // If migrations follow each other quickly, this run is not open yet either.
    let complete =
        old_run.states.current().filter(|published| published.is_exact).or_else(|| old_run.states.of_running_step())?;
    let mut frozen = complete.frozen().ok()?;
    drop(complete);
    // Until it is open, the next run does not know which reads must fail because of values that do not fit their
    // columns.
    if old_run.status.failures().has_had_unfit_rows() {
        return None;
    }

    let table = frozen.table.take()?.for_next_run(new, &old_run.shard)?;
    let topic = table.identity.topic;
    let codec = RowCodec::of_relation(Arc::clone(&next.schema), next.key.clone(), Some(new)).ok()?;
    let codec = codec.with_dropped_values(frozen.codec.dropping_format().is_some());

    frozen.window = frozen.window.latest_with_codec(&frozen.codec, &codec).ok()?;
    frozen.indexes.migrate(old, new);
    frozen.codec = Arc::new(codec);
    frozen.table = Some(table);
    Some((frozen, topic))
}
