//! Lets a subscription to a table continue after a step that is too large for the window, and after ADD COLUMN.
//!
//! While a table has such subscriptions, it holds each large step for a fixed time, so a slow client cannot keep it on disk.
//! An altered table runs again with the same history, and the subscription moves to that run with its own columns.
//!
//! Invariant: the subscriber gets a step as one change, without the rows that have existed only within it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use daybook_dataflow::ZBatch;
use daybook_types::Lsn;

use super::router::route::Route;
use super::{Subscription, Taken};
use crate::change_history::{Change, Piece};
use crate::columns::with_columns;
use crate::error::{SnapshotError, SubscriptionError};
use crate::holds::subscribers::Subscribers;
use crate::published::Published;
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode};

/// Returns false for changes that have no effect on the subscriber's result, whatever other changes their step has.
pub type ChangeFilter = Box<dyn Fn(&ZBatch) -> bool + Send + Sync>;

pub(super) struct Continuation {
    subscribers: Arc<Subscribers>,
    has_effect: ChangeFilter,
    step: Option<HeldStep>,
}

/// A step that has left the window, and is read one piece at a time.
pub(super) struct HeldStep {
    /// The position of the subscription.
    after: Lsn,
    unread: VecDeque<Piece>,
    rows: Vec<ZBatch>,
    free_bytes: usize,
}

impl Subscription {
    /// Makes a new subscription to a table continue after large transactions and added columns. Has no effect for a view.
    pub fn continuing(mut self, has_effect: ChangeFilter) -> Self {
        // Held changes do not extend the history in which a subscription can begin.
        let is_retained = self.view.kept.read().as_ref().is_none_or(|kept| kept.window.oldest() <= self.at);
        if !self.view.is_table || !is_retained {
            return self;
        }

        let mut holders = self.view.holders.lock();
        let subscribers = holders.subscribers.upgrade().unwrap_or_else(|| Arc::new(Subscribers::new(&self.view)));
        holders.subscribers = Arc::downgrade(&subscribers);
        drop(holders);

        self.continuation = Some(Box::new(Continuation { subscribers, has_effect, step: None }));
        self
    }

    /// Moves from a closed table to its latest run. Returns false if there is none that begins with the same columns.
    pub(super) fn follow_latest_run(&mut self) -> bool {
        let Some(continuation) = &mut self.continuation else { return false };
        let Some(next) = continuation.subscribers.latest_run() else { return false };
        let has_columns = next.schema.fields().starts_with(self.schema.fields());
        let has_history = self.history.is_some() && self.view.copies.load(Ordering::Acquire) == self.copies;
        if !self.view.is_stopped() || Arc::ptr_eq(&next, &self.view) || !has_columns || !has_history {
            return false;
        }

        continuation.step = None;
        self.take_from_inbox();
        self.route = self.selection().cloned().map(|selection| Route::new(&next, selection));
        self.lsn = next.lsn.subscribe();
        self.copies = 0;
        self.view = next;
        true
    }

    /// Removes the columns that the table has gained since the subscription began.
    pub(super) fn without_new_columns(&self, batch: ZBatch) -> Result<ZBatch, SnapshotError> {
        if batch.rows.num_columns() == self.schema.fields().len() {
            return Ok(batch);
        }
        self.narrowed(batch).map_err(|error| self.view.unreadable(error))
    }

    /// The next step, if it has left the window and the table still holds it.
    pub(super) fn next_held_step(&mut self, kept: &Published) -> Option<HeldStep> {
        let begun = self.continuation.as_mut()?.step.take().filter(|step| step.after == self.at);
        if begun.is_some() || self.at >= kept.window.oldest() {
            return begun;
        }

        let mut pieces = kept.window.pieces_after(self.at).ok()?.peekable();
        let lsn = pieces.peek()?.lsn;
        let unread = pieces.take_while(|piece| piece.lsn == lsn).collect();
        Some(HeldStep { after: self.at, unread, rows: Vec::new(), free_bytes: kept.combined_bytes_max })
    }

    /// Discards a step that was partly read with another selection.
    pub(super) fn forget_held_step(&mut self) {
        self.continuation.iter_mut().for_each(|continuation| continuation.step = None);
    }

    /// Reads the next piece of `step`, and takes the whole step after the last one. The relation must not be locked.
    pub(super) fn take_piece(&mut self, mut step: HeldStep) -> Result<Taken, SubscriptionError> {
        let piece = step.unread.pop_front().expect("a step is kept only while it has unread pieces");
        if let Some(rows) = self.needed_rows(&piece).map_err(|error| self.view.unreadable(error))? {
            let too_large = || SubscriptionError::TooLarge { table: self.view.name(), lsn: piece.lsn };
            step.free_bytes = step.free_bytes.checked_sub(rows.rows.get_array_memory_size()).ok_or_else(too_large)?;
            step.rows.push(rows);
        }
        if let Some(continuation) = self.continuation.as_mut().filter(|_| !step.unread.is_empty()) {
            continuation.step = Some(step);
            return Ok(Taken::Part);
        }

        if !step.rows.is_empty() {
            let combined = RowCodec::new(Arc::clone(&self.schema), None).and_then(|codec| codec.combine(step.rows));
            let batch = combined.map_err(|error| self.view.unreadable(error))?.batch;
            let Piece { lsn, time, after, skips_lsns, .. } = piece;
            self.taken.push_back(Arc::new(Change { lsn, time, after, skips_lsns, batch }));
        }
        self.at = piece.lsn;
        self.has_begun = true;
        Ok(Taken::Part)
    }

    fn needed_rows(&self, piece: &Piece) -> Result<Option<ZBatch>, RunError> {
        let change = self.view.load(piece)?;
        let selected = match self.selection() {
            Some(selection) => selection.part_of(&change).map_err(cannot_encode)?,
            None => Some(change),
        };
        let rows = selected.map(|change| self.narrowed(change.batch.clone())).transpose()?;
        Ok(rows.filter(|rows| !rows.is_empty() && self.continuation.iter().all(|own| (own.has_effect)(rows))))
    }

    /// Gives `batch` the schema of the subscription. An update of other columns is then no change.
    fn narrowed(&self, batch: ZBatch) -> Result<ZBatch, RunError> {
        let has_others = batch.rows.num_columns() > self.schema.fields().len();
        let batch = ZBatch { rows: with_columns(&batch.rows, &self.schema)?, ..batch };
        if !has_others {
            return Ok(batch);
        }

        let codec = RowCodec::new(Arc::clone(&self.schema), None).map_err(cannot_encode)?;
        let encoded = codec.encode(&batch.rows).map_err(cannot_encode)?;
        Ok(batch.merge_equal(|index| encoded.row(index)).map_err(cannot_encode)?.0)
    }
}
