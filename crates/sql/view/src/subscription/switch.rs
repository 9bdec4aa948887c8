//! Moves a subscription from a view that was replaced to the new view with that name.
//!
//! The new view has its own list of changes, which does not continue the old one. So the subscription first reads the
//! old view up to the LSN before the switch. It then compares its rows in the two views, and delivers the difference as
//! one change. If the columns differ, the subscription ends with an error.
//!
//! `Subscription` (`subscription.rs`) is one subscriber's position in the changes of the relation `view`. It has
//! fetched all changes up to the LSN `at`, and `taken` queues those that it has not returned yet. A *selection* limits
//! it to the rows with certain keys. `Role::Replaced { at, successor }` in the `links` of a view says that `successor`
//! has had its name since the LSN `at`. A replaced view stays readable for `REPLACED_KEPT`, so a longer wait for the
//! new one would be useless.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_dataflow::ZBatch;
use daybook_types::{Lsn, TimestampMs};

use super::{SelectedRows, Subscription};
use crate::change_history::Change;
use crate::columns::nullable;
use crate::difference::{counted_once, difference};
use crate::error::SnapshotError;
use crate::handle::ViewHandle;
use crate::links::{REPLACED_KEPT, Role};
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode};

impl Subscription {
    /// The LSN of the switch and the new view, once the subscription has taken the last change of a replaced view.
    pub(super) fn due_successor(&self) -> Option<(Lsn, ViewHandle)> {
        let links = self.view.links();
        match &links.role {
            // The view was dropped, and only its sink continues with another one.
            Role::Replaced { successor, .. } if successor.links().id != links.id => None,
            Role::Replaced { at, successor, .. } if self.at.0 >= at.0.saturating_sub(1) => {
                Some((*at, ViewHandle { shared: Arc::clone(successor), needed: self.needed.clone() }))
            }
            _ => None,
        }
    }

    /// Continues with the view `new`, which has had the name since `at`. Cancel safe.
    pub(super) async fn switch(&mut self, at: Lsn, new: ViewHandle) -> Result<(), SnapshotError> {
        // The plan of a subscriber can rely on a column that has no NULL, so no column may begin to allow it.
        let schema = Arc::clone(&self.view.schema);
        let has_same_columns = nullable(&new.schema()) == nullable(&schema) && schema.contains(&new.schema());
        if !has_same_columns || self.at >= at {
            return Err(self.view.replaced(at));
        }

        new.wait(at, REPLACED_KEPT).await?;
        let new_rows = |lsn: Lsn| SelectedRows::read(&new, lsn, self.selection()).map(|rows| (lsn, rows));
        // The new view can have passed `at` within one step. The difference then leads to its latest rows.
        let (lsn, first) = new_rows(at).or_else(|_| new_rows(new.latest()))?;
        let batch = between(schema, self.rows(self.at)?, [first, new_rows(lsn)?.1]);
        let batch = batch.map_err(|error| self.view.unreadable(error))?;

        let change = Change { lsn, time: TimestampMs::NONE, after: self.at, skips_lsns: lsn > at, batch };
        let reported = self.at();
        *self = new.subscribe_to(lsn, self.selection().cloned());
        self.from = reported;
        self.taken.push_back(Arc::new(change));
        Ok(())
    }
}

/// The change that turns the `old` rows into the new ones. `difference` reads the new rows twice, so `new` has two
/// readers of the same rows.
fn between(schema: SchemaRef, old: SelectedRows, new: [SelectedRows; 2]) -> Result<ZBatch, RunError> {
    let codec = RowCodec::new(schema, None).map_err(cannot_encode)?;
    let read = |rows: Result<RecordBatch, SnapshotError>| rows.map_err(|error| RunError::Blocked(error.to_string()));
    let old = counted_once(&codec, old.map(read));

    let mut parts = Vec::new();
    difference(&codec, old, new.map(|rows| rows.map(read)), |part| {
        parts.push(part);
        Ok(())
    })?;
    ZBatch::concat(codec.schema(), parts).map_err(cannot_encode)
}
