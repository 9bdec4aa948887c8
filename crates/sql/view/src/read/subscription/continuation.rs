//! Lets a subscription to a table continue after a very large transaction, and after a change of the table's columns.
//!
//! A `Subscription` is only a position (`at`) in the `window` of the table's recent changes. Without this file, it
//! would end with an error in two cases:
//!
//! - A transaction updates a million rows, and that change (*step*) does not fit in the window. The table holds it on
//!   disk for a fixed time, divided into pieces. `take_piece` reads one piece in each call, and keeps the rows that the
//!   subscriber needs. After the last piece, it queues them in `taken` as one change.
//! - `ALTER TABLE` drops a column that the subscriber does not read. The job of the table ends, and a new one (a *run*)
//!   starts with the new columns. `follow_latest_run` moves the subscription there, and finds its columns by their ids,
//!   so that the subscriber still gets rows of the same form. The subscription ends only if a column that it reads has
//!   lost its values or its type.
//!
//! `subscription.rs` calls these methods when the subscriber asks for more changes.
//!
//! Invariant: the subscriber gets a step as one change, without the rows that have existed only within it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use datafusion::arrow::array::new_null_array;
use daybook_dataflow::ZBatch;
use daybook_types::Lsn;

use super::{Subscription, Taken};
use crate::history::{Change, Piece};
use crate::read::subscription::route::Route;
use crate::relation::StoredRelation;
use crate::relation::holds::subscribers::Subscribers;
use crate::relation::selection::RowSelection;
use crate::state::State;
use crate::store::row_codec::RowCodec;
use crate::types::columns::{batch_of, nullable, with_columns};
use crate::types::error::{SnapshotError, SubscriptionError};
use crate::types::run_error::{RunError, cannot_encode};

/// Returns false for changes that have no effect on the subscriber's result, whatever other changes their step has.
pub type ChangeFilter = Box<dyn Fn(&ZBatch) -> bool + Send + Sync>;

pub(super) struct Continuation {
    subscribers: Arc<Subscribers>,
    has_effect: ChangeFilter,
    /// The index in the present run of each column that the subscriber reads, by its index at the start.
    positions: BTreeMap<usize, usize>,
    /// Whether it has left the run with which it began.
    has_moved: bool,
}

/// A step that is inherited or has left the window, and is read one piece at a time.
pub(super) struct HeldStep {
    /// The position of the subscription.
    after: Lsn,
    unread: VecDeque<Piece>,
    rows: Vec<ZBatch>,
    free_bytes: usize,
}

impl Subscription {
    /// Makes a new subscription to a table continue after large transactions and migrations. `columns` are those that
    /// the subscriber reads. Has no effect for a view.
    pub fn continuing(mut self, columns: Vec<usize>, has_effect: ChangeFilter) -> Self {
        // A subscription may begin only within the window, even if the table happens to hold older changes on disk.
        let is_retained =
            self.view.states.read().as_deref().is_none_or(|published| published.window.oldest() <= self.at);
        if !self.view.is_table || !is_retained {
            return self;
        }

        let subscribers = self.view.holders.subscribers(&self.view);
        // The history of all columns changes with any of them.
        let published = self.view.states.read();
        match published.as_deref().filter(|_| self.cursor.history.is_some()) {
            Some(published) if self.cursor.is_current(&self.view, published, &self.columns, self.at) == Ok(true) => {
                self.cursor.follow(published, &columns);
            }
            _ => {}
        }
        drop(published);

        let positions = columns.iter().map(|column| (*column, *column)).collect();
        self.columns = columns;
        let continuation = Continuation { subscribers, has_effect, positions, has_moved: false };
        self.continuation = Some(Box::new(continuation));
        self
    }

    /// Moves from a closed table to its latest run. Returns false if there is none.
    pub(super) fn follow_latest_run(&mut self) -> Result<bool, SubscriptionError> {
        let Some(next) = self.continuation.as_ref().and_then(|own| own.subscribers.latest_run()) else {
            return Ok(false);
        };
        if !self.view.is_stopped() || Arc::ptr_eq(&next, &self.view) || self.cursor.history.is_none() {
            return Ok(false);
        }

        // The inbox has changes with the columns of the old run, so it is emptied before the positions change.
        self.take_from_inbox()?;
        let old = Arc::clone(&self.view);
        let continuation = self.continuation.as_mut().expect("only a continuing subscription knows the latest run");
        for position in continuation.positions.values_mut() {
            let column = old.schema.field(*position).name();
            *position = position_in(&next, &old, *position).ok_or_else(|| SubscriptionError::ColumnChanged {
                reason: format!("column \"{column}\" of table \"{}\" was dropped or altered", next.name()),
            })?;
        }
        continuation.has_moved = true;
        self.columns = continuation.positions.values().copied().collect();
        self.step = None;

        if let Some(selection) = self.selection() {
            let Some(selection) = selection.renumbered(|column| position_in(&next, &old, column)) else {
                return Ok(false);
            };
            self.route = Some(Route::new(&next, selection));
        }
        let positions = (0..old.schema.fields().len()).map(|column| position_in(&next, &old, column));
        self.needed = self.needed.moved(positions.collect());
        self.schema = nullable(&self.schema);
        self.lsn = next.lsn.subscribe();
        self.view = next;
        Ok(true)
    }

    /// The subscriber's `keys` with the numbers that their columns have now. `None` if these cannot have changed.
    pub(super) fn keys_in_present_run(&self, keys: &RowSelection) -> Result<Option<RowSelection>, SnapshotError> {
        let Some(positions) = self.moved_positions() else { return Ok(None) };
        let renumbered = keys.renumbered(|column| positions.get(&column).copied());
        renumbered.map(Some).ok_or_else(|| self.view.unreadable("it was altered; subscribe again"))
    }

    /// Adds a change of the present run to those that the subscriber gets next.
    pub(super) fn add_taken(&mut self, mut change: Arc<Change>) -> Result<(), SnapshotError> {
        if self.moved_positions().is_some() {
            change = Arc::new(Change { batch: self.with_own_columns(change.batch.clone())?, ..*change });
        }
        self.taken.push_back(change);
        Ok(())
    }

    /// Gives rows of the present run the columns with which the subscription began.
    pub(super) fn with_own_columns(&self, batch: ZBatch) -> Result<ZBatch, SnapshotError> {
        if self.moved_positions().is_none() {
            return Ok(batch);
        }
        self.narrowed(batch).map_err(|error| self.view.unreadable(error))
    }

    /// The next step, if the subscription can read it from disk: it is inherited, or a table holds it for its subscribers.
    pub(super) fn next_held_step(&mut self, published: &State, is_current: bool) -> Option<HeldStep> {
        let begun = self.step.take().filter(|step| step.after == self.at);
        let is_held = self.continuation.is_some() && self.at < published.window.oldest();
        if begun.is_some() || is_current && !is_held {
            return begun;
        }

        let mut pieces =
            self.cursor.changes_after(&self.view, published, &self.columns, self.at).ok()?.pieces.peekable();
        let lsn = pieces.peek()?.lsn;
        let unread = pieces.take_while(|piece| piece.lsn == lsn).collect();
        Some(HeldStep { after: self.at, unread, rows: Vec::new(), free_bytes: published.combined_bytes_max })
    }

    /// Reads the next piece of `step`, and takes the whole step after the last one. The relation must not be locked.
    pub(super) fn take_piece(&mut self, mut step: HeldStep) -> Result<Taken, SubscriptionError> {
        let piece = step.unread.pop_front().expect("a step is kept only while it has unread pieces");
        if let Some(rows) = self.needed_rows(&piece).map_err(|error| self.view.unreadable(error))? {
            let too_large = || SubscriptionError::TooLarge { table: self.view.name(), lsn: piece.lsn };
            step.free_bytes = step.free_bytes.checked_sub(rows.rows.get_array_memory_size()).ok_or_else(too_large)?;
            step.rows.push(rows);
        }
        if !step.unread.is_empty() {
            self.step = Some(step);
            return Ok(Taken::Part);
        }

        self.needed.check(&self.view, piece.lsn, self.selection())?;
        if !step.rows.is_empty() {
            let combined = RowCodec::new(Arc::clone(&self.schema), None).and_then(|codec| codec.combine(step.rows));
            let batch = combined.map_err(|error| self.view.unreadable(error))?.batch;
            let Piece { lsn, time, after, skips_lsns, .. } = piece;
            self.taken.push_back(Arc::new(Change { lsn, time, after, skips_lsns, batch }));
        }
        self.cursor.pass(&piece);
        self.at = piece.lsn;
        self.has_begun = true;
        Ok(Taken::Part)
    }

    fn needed_rows(&self, piece: &Piece) -> Result<Option<ZBatch>, RunError> {
        let change = self.view.load(piece, &self.columns)?;
        let selected = match self.selection() {
            Some(selection) => selection.part_of(&change).map_err(cannot_encode)?,
            None => Some(change),
        };
        let rows = selected.map(|change| self.narrowed(change.batch.clone())).transpose()?;
        Ok(rows.filter(|rows| !rows.is_empty() && self.continuation.iter().all(|own| (own.has_effect)(rows))))
    }

    /// Gives `batch` the schema of the subscription. An update of other columns is then no change.
    fn narrowed(&self, batch: ZBatch) -> Result<ZBatch, RunError> {
        let Some(positions) = self.moved_positions() else {
            return Ok(ZBatch { rows: with_columns(&batch.rows, &self.schema)?, ..batch });
        };

        let columns = self.schema.fields().iter().enumerate().map(|(at, field)| match positions.get(&at) {
            Some(position) => Arc::clone(batch.rows.column(*position)),
            None => new_null_array(field.data_type(), batch.len()),
        });
        let rows = batch_of(&self.schema, columns.collect(), batch.len())?;
        let batch = ZBatch { rows, ..batch };

        let codec = RowCodec::new(Arc::clone(&self.schema), None).map_err(cannot_encode)?;
        let encoded = codec.encode(&batch.rows).map_err(cannot_encode)?;
        Ok(batch.merge_equal(|index| encoded.row(index)).map_err(cannot_encode)?.0)
    }

    fn moved_positions(&self) -> Option<&BTreeMap<usize, usize>> {
        self.continuation.as_ref().filter(|own| own.has_moved).map(|own| &own.positions)
    }
}

/// The index in the run `next` of a column of the run `old`. `None` if it is gone, or can have values that it had not.
fn position_in(next: &StoredRelation, old: &StoredRelation, column: usize) -> Option<usize> {
    let old = &old.table.as_ref()?.columns[column];
    next.table.as_ref()?.columns.iter().position(|new| {
        new.id == old.id
            && new.data_type == old.data_type
            && new.pg_type == old.pg_type
            && (old.nullable || !new.nullable)
    })
}
