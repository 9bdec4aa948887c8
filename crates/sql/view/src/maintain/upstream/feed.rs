//! Reads the input that one *step* (an atomic update) of a view gets from one table or other view (its *upstream*).
//!
//! A `Feed` is usually a list of the upstream's changes, each in one or more *pieces*. If those changes do not continue
//! what the view has consumed, it is a snapshot instead, and the view gets the difference to the consumed rows.
//! `upstream.rs` chooses between the two. `Reading::run` then passes the rows to the step in batches, with a position
//! from which a restart can continue.
//! A `ZBatch` has rows with *weights*: +1 inserts a row, and -1 removes it.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::ZBatch;
use daybook_types::Lsn;

use super::ConsumedTo;
use super::projection::Projection;
use crate::history::Piece;
use crate::maintain::run_context::RunContext;
use crate::read::scan::ColumnRows;
use crate::read::snapshot::Snapshot;
use crate::relation::StoredRelation;
use crate::store::difference::difference;
use crate::store::row_codec::RowCodec;
use crate::types::error::SnapshotError;
use crate::types::position::before;
use crate::types::run_error::RunError;

pub(crate) struct Feed {
    pub(super) history: History,
    pub(super) rows: FeedRows,
}

pub(super) enum FeedRows {
    Changes(Vec<Piece>),
    /// Two scans of the same rows.
    Snapshots(Box<[ColumnRows; 2]>),
}

/// An uninterrupted sequence of changes, and the relation that has it.
pub(crate) struct History {
    pub(super) view: Arc<StoredRelation>,
    /// A view gets a new codec whenever it opens its state.
    pub(super) opening: Arc<RowCodec>,
    pub(super) id: u64,
    pub(super) projection: Arc<Projection>,
}

/// A feed with all that is needed to read it, so that the view can change meanwhile.
pub(crate) struct Reading {
    pub(super) feed: Feed,
    pub(super) codec: Arc<RowCodec>,
    pub(super) consumed_to: ConsumedTo,
    /// The copy of the consumed rows, if the feed is compared with it.
    pub(super) consumed: Option<CountedRows>,
}

type CountedRows = Box<dyn Iterator<Item = Result<(Bytes, i64), RunError>>>;

/// How far one change advances a [`Reading`].
pub(crate) struct Read {
    pub(super) consumed_to: ConsumedTo,
    /// The size that the upstream relation holds for the change.
    pub(super) held_bytes: usize,
}

impl Feed {
    /// Compares the rows at `lsn` with the consumed ones. `None` if they cannot be read.
    pub(super) fn of_snapshots(history: History, lsn: Lsn) -> Option<Self> {
        let columns = || history.projection.scanned_columns();
        let held = || {
            let rows = Snapshot::of_current_state(&history.view, lsn).ok()?.held_rows()?;
            Some(ColumnRows { lsn, batches: Box::new(rows.project(columns())) })
        };
        let scan = || ColumnRows::scan(&history.view, lsn, columns()).ok().or_else(held);
        let rows = FeedRows::Snapshots(Box::new([scan()?, scan()?]));
        // The table can have been written again since `history` was read.
        history.view.is_opened_with(&history.opening).then_some(Self { history, rows })
    }

    /// Whether a step from `from` to `to` with this input passes LSNs at which the input has changed.
    pub fn skips_lsns(&self, from: Lsn, to: Lsn) -> bool {
        match &self.rows {
            FeedRows::Changes(changes) => changes.iter().any(|change| change.skips_lsns || change.lsn < to),
            FeedRows::Snapshots(_) => from < before(to),
        }
    }

    /// The number of rows that are compared.
    pub fn snapshot_rows(&self) -> u64 {
        match self.rows {
            FeedRows::Changes(_) => 0,
            FeedRows::Snapshots(_) => {
                self.history.view.states.read().as_deref().map_or(0, |published| published.result.count())
            }
        }
    }
}

impl Reading {
    /// Passes each change to `consume`, with the columns that the view reads.
    pub fn run(
        self,
        context: &RunContext,
        mut consume: impl FnMut(ZBatch, Read) -> Result<(), RunError>,
    ) -> Result<History, RunError> {
        let Self { feed: Feed { history, rows }, codec, mut consumed_to, consumed } = self;
        match rows {
            FeedRows::Changes(pieces) => {
                let mut pieces = pieces.into_iter().peekable();
                while let Some(piece) = pieces.next() {
                    let is_last = pieces.peek().is_none_or(|next| next.lsn != piece.lsn);
                    consumed_to =
                        ConsumedTo { lsn: piece.lsn, pieces: if is_last { 0 } else { consumed_to.pieces + 1 } };
                    if piece.is_empty {
                        continue;
                    }

                    let change = history.view.load(&piece, &history.projection.positions)?;
                    let read = Read { consumed_to, held_bytes: change.batch.rows.get_array_memory_size() };
                    let rows = history.projection.apply(&change.batch.rows)?;
                    consume(ZBatch { rows, weights: change.batch.weights.clone() }, read)?;
                }
            }
            FeedRows::Snapshots(new) => {
                let narrow = |rows: Result<RecordBatch, SnapshotError>| match rows {
                    _ if context.is_stopping() => Err(RunError::Stopped),
                    Ok(rows) => history.projection.apply(&rows),
                    Err(error) if history.view.is_table => Err(RunError::Reopen(error.to_string())),
                    Err(error) => Err(RunError::Blocked(error.to_string())),
                };
                let old = consumed.into_iter().flatten();
                let new = (*new).map(|rows| rows.map(narrow));
                difference(&codec, old, new, |change| consume(change, Read { consumed_to, held_bytes: 0 }))?;
            }
        }
        Ok(history)
    }
}
