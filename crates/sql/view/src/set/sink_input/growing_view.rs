//! Gives an appending sink its batches, if its query has state and only ever adds rows, such as counts of closed time
//! windows.
//!
//! A *sink* sends rows to another system, its *target*. Such a sink has its own view, which keeps the undelivered rows
//! in an *outbox* (`sink_outbox.rs`). The sink sets *marks*, which are LSNs, in the log, and a batch has the rows that
//! were added between two marks. Through `GrowingView`, the sink asks whether a new batch is needed, gets a digest that
//! identifies its rows, and reads them. The digest is checked for each read, so a repeated batch cannot silently have
//! other rows.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use daybook_query::SqlError;
use daybook_table::Relation;
use daybook_types::Lsn;

use super::keys::RowKeys;
use crate::plan::compiled::Shape;
use crate::read::handle::ViewHandle;
use crate::read::outbox::with_outbox;
use crate::set::erasure::imminent_replacement;
use crate::set::views::Views;
use crate::state::sink_batch_marks::{MarkedBatch, MarkedInput};
use crate::state::sink_outbox::{BatchCursor, Outbox, RowsDigest};
use crate::types::error::SnapshotError;

/// The view of a sink that appends. All methods block. [`SnapshotError::NotYet`] means that the caller should wait for it.
pub struct GrowingView {
    pub view: ViewHandle,
    /// Encodes whole rows, so that a row which the target refuses can be set aside (*parked*).
    pub whole_rows: RowKeys,
    views: Views,
    inputs: Vec<Arc<Relation>>,
}

/// What the view needs from its sink, which has delivered all rows up to a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextBatch {
    NotNeeded,
    /// It has further rows, or its replacement needs a later mark.
    Needed,
    /// An erasure or a statement is about to give the view a new state, and waits while a batch is sent.
    AfterSwitch,
    /// The view has skipped the mark on this member, so it cannot tell which rows are new.
    Unknown,
}

impl GrowingView {
    pub(super) fn new(views: &Views, view: ViewHandle, shape: &Shape) -> Result<Self, SqlError> {
        let whole_rows = RowKeys::of_multiset(&shape.schema)?;
        Ok(Self { view, whole_rows, views: views.clone(), inputs: shape.all_inputs.clone() })
    }

    /// Returns whether the view knows which rows were added after `mark`. It does not if it has combined writes before
    /// and after the mark into one update (*step*). Fails until it has reached that LSN.
    pub fn is_divided_at(&self, mark: Lsn) -> Result<bool, SnapshotError> {
        with_outbox(&self.view.shared, mark, |outbox| outbox.is_divided_at(mark))
    }

    /// Whether the view has so many rows that it advances only when the sink delivers them or sets a mark.
    pub fn is_full(&self) -> bool {
        with_outbox(&self.view.shared, Lsn(0), |outbox| outbox.is_blocking).unwrap_or(false)
    }

    /// Decides whether a batch should begin at the mark `delivered`.
    pub fn next_batch(&self, delivered: Lsn) -> Result<NextBatch, SnapshotError> {
        // A *replacement* is a new state that is about to take the place of this view. It can do so only at a mark at
        // which it has ended a step. If `delivered` is no such mark, the sink must set a later one, even without rows.
        let replacement = imminent_replacement(&self.views, &self.view.name());
        let can_switch =
            replacement.and_then(|new| with_outbox(&new, delivered, |new| new.is_divided_at(delivered)).ok());
        let needs_mark = can_switch == Some(false) || delivered < self.view.shared.named_since();

        with_outbox(&self.view.shared, delivered, |outbox| match can_switch {
            Some(true) => NextBatch::AfterSwitch,
            _ if !outbox.is_divided_at(delivered) => NextBatch::Unknown,
            _ if needs_mark || outbox.first_time_after(delivered).is_some() => NextBatch::Needed,
            _ => NextBatch::NotNeeded,
        })
    }

    /// Describes the input at `mark`. `None` if the log no longer knows it.
    pub fn input_at(&self, mark: Lsn) -> Option<MarkedInput> {
        MarkedInput::at(mark, &self.inputs, self.views.shard())
    }

    /// Identifies the rows between two marks. `None` if the view has skipped one of them.
    pub fn digest(&self, marks: Range<Lsn>) -> Result<Option<RowsDigest>, SnapshotError> {
        with_outbox(&self.view.shared, marks.end, |outbox| digest_in(outbox, marks))
    }

    /// Fails if the rows up to `mark` are incomplete because of a failing row that the view may not omit. The outbox must
    /// have reached `mark`. The latest LSN of the view can still be an earlier one, because it is published afterwards.
    pub fn check_rows_at(&self, mark: Lsn) -> Result<(), SnapshotError> {
        self.view.shared.check_failure(mark)
    }

    /// Reads at least one and at most `rows_max` rows of `batch`, and advances `cursor`. Fails at the end of the batch, and
    /// if the view has computed other rows for it.
    pub fn rows(
        &self,
        batch: &MarkedBatch,
        cursor: &mut BatchCursor,
        rows_max: usize,
    ) -> Result<RecordBatch, SnapshotError> {
        let shared = &self.view.shared;
        let read = with_outbox(shared, batch.end, |outbox| {
            let is_unchanged = digest_in(outbox, batch.start..batch.end) == Some(batch.digest);
            is_unchanged.then(|| outbox.read(batch.start..batch.end, cursor, rows_max)).transpose()
        })?;
        let rows = read.map_err(|error| shared.unreadable(error))?.filter(|rows| rows.num_rows() > 0);
        rows.ok_or_else(|| shared.unreadable("it no longer has the rows of the current batch"))
    }
}

impl ViewHandle {
    /// For the view of a sink of events: how many rows up to `mark` have the cause, stream and type of each of `events`.
    pub fn count_equal_events(&self, events: &RecordBatch, mark: Lsn) -> Result<Vec<usize>, SnapshotError> {
        let counts = with_outbox(&self.shared, mark, |outbox| outbox.count_equal_events(events, mark))?;
        counts.map_err(|error| self.shared.unreadable(error))
    }
}

fn digest_in(outbox: &Outbox, marks: Range<Lsn>) -> Option<RowsDigest> {
    (outbox.is_divided_at(marks.start) && outbox.is_divided_at(marks.end)).then(|| outbox.digest(marks))
}
