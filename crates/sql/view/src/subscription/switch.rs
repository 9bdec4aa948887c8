//! Moves a subscription from a replaced view to its successor. The difference between them is one change.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::ZBatch;
use daybook_types::TimestampMs;

use super::Subscription;
use crate::change_history::Change;
use crate::difference::{counted_once, difference};
use crate::error::SnapshotError;
use crate::handle::ViewHandle;
use crate::links::Role;
use crate::row_codec::RowCodec;
use crate::runner::RunError;
use crate::snapshot::Snapshot;
use crate::step::cannot_encode;

impl Subscription {
    /// Returns false unless the subscription has taken the last change of a replaced view. Cancel safe.
    pub(super) async fn switch(&mut self) -> Result<bool, SnapshotError> {
        let Role::Replaced { at, successor, .. } = self.view.links().role.clone() else { return Ok(false) };
        if self.at.0 < at.0.saturating_sub(1) {
            return Ok(false);
        }
        if successor.schema != self.view.schema || self.at >= at {
            return Err(self.view.replaced(at));
        }

        let new = ViewHandle { shared: successor };
        new.wait(at, crate::views::REPLACED_KEPT).await?;
        let first = new.scan(at).or_else(|_| new.scan(new.latest()))?;
        let lsn = first.lsn;
        let batch = between(self.view.snapshot(Some(self.at))?, [first, new.scan(lsn)?]);
        let batch = batch.map_err(|error| self.view.unreadable(error))?;

        let change = Change { lsn, time: TimestampMs::NONE, after: self.at, skips_lsns: lsn > at, batch };
        let reported = self.at();
        *self = new.subscribe(lsn);
        self.from = reported;
        self.taken.push_back(Arc::new(change));
        Ok(true)
    }
}

fn between(old: Snapshot, new: [Snapshot; 2]) -> Result<ZBatch, RunError> {
    let codec = RowCodec::new(old.schema(), None).map_err(cannot_encode)?;
    let read = |rows: Result<RecordBatch, SnapshotError>| rows.map_err(|error| RunError::Blocked(error.to_string()));
    let old = counted_once(&codec, old.map(read));

    let mut parts = Vec::new();
    difference(&codec, old, new.map(|rows| rows.map(read)), |part| {
        parts.push(part);
        Ok(())
    })?;
    ZBatch::concat(codec.schema(), parts).map_err(cannot_encode)
}
