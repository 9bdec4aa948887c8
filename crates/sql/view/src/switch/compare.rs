//! Computes the changes that a new state inherits: the unread steps of the earlier state, and the difference.
//!
//! The difference compares the common columns. An earlier value gets the new type of its column first, so the row
//! `(7, 'new')` is unchanged if `7` only becomes a `bigint`. A row with a value that does not fit, such as `'high'` for an
//! integer, equals no new row. It is retracted with the columns that it had.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::take_record_batch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_dataflow::ZBatch;
use daybook_types::{Lsn, TimestampMs};
use parking_lot::Mutex;

use super::stored_state::StoredState;
use crate::history::{Inherited, InheritedStore, Piece, PieceHead, Subject, Summary, with_present_columns};
use crate::store::difference::{counted_once, difference};
use crate::store::row_codec::RowCodec;
use crate::types::columns::{nullable, position_of, with_columns};
use crate::types::continuity::{Need, continues_with_whole_rows};
use crate::types::position::before;
use crate::types::run_error::{RunError, cannot_encode};

/// A comparison has a hash of each row in memory, so only one runs at a time.
static COMPARING: Mutex<()> = Mutex::new(());

pub(super) struct Comparison<'a> {
    pub store: InheritedStore,
    /// Gets the size of the stored pieces. Fails, or waits, if no further ones may be stored.
    pub admit: &'a dyn Fn(usize) -> Result<(), RunError>,
    /// Fails if the result is no longer wanted.
    pub check_wanted: &'a dyn Fn() -> Result<(), RunError>,
}

/// The pieces that are stored so far.
#[derive(Default)]
struct Written {
    heads: Vec<PieceHead>,
    bytes: usize,
}

impl Comparison<'_> {
    /// The difference leads to the first rows of `new` from `lsn_min` on.
    pub fn run(
        &self,
        subject: &Subject,
        earlier: &StoredState,
        (new, lsn_min): (&StoredState, Lsn),
    ) -> Result<Inherited, RunError> {
        let stored_last = earlier.lsn.min(before(subject.at));
        let after = stored_last.max(subject.unchanged_until);
        let end = new.first_readable(lsn_min);
        assert!(after < subject.at && subject.at <= end, "the difference includes the LSN of the switch");
        let time = TimestampMs::NONE;
        let head = PieceHead {
            lsn: end,
            time,
            after,
            skips_lsns: end > after.next(),
            is_empty: false,
            has_earlier_columns: true,
        };

        let mut written = Written::default();
        let (oldest, pieces) = earlier.changes_from(subject.oldest.min(stored_last));
        if oldest > stored_last || !earlier.is_exact && earlier.lsn > stored_last {
            return Err(RunError::Blocked("the earlier state has passed the LSN of the switch".to_owned()));
        }
        for piece in pieces.iter().filter(|piece| piece.lsn <= stored_last || !earlier.is_exact) {
            // The parts of a step that has not ended are in the earlier rows, so they belong to the difference.
            let head = if piece.lsn <= stored_last { head_of(piece) } else { head };
            self.add(&mut written, head, earlier.load(piece)?)?;
        }

        let common = new.columns.fields().iter().filter(|column| position_of(&earlier.columns, column).is_some());
        let common = Arc::new(Schema::new(Vec::from_iter(common.cloned())));
        let mut written = self.add_difference(written, head, [(earlier, stored_last), (new, end)], &common)?;
        // Even without rows, the step tells a reader which LSNs were skipped.
        if written.heads.last().is_none_or(|last| last.lsn != end) {
            self.add(&mut written, head, ZBatch::inserts(RecordBatch::new_empty(Arc::clone(&earlier.columns))))?;
        }

        let has_same_columns = continues_with_whole_rows([&earlier.columns, &new.columns], Need::Type);
        let summary = Summary {
            subject: subject.clone(),
            oldest,
            end,
            histories: Some([earlier.history, new.history]),
            common_columns: (!has_same_columns)
                .then(|| BTreeSet::from_iter(common.fields().iter().map(|column| column.name().clone()))),
            earlier_results: Vec::from_iter(subject.earlier_result.filter(|_| has_same_columns)),
            pieces: written.heads,
        };
        self.store.finish(&summary, [&earlier.columns, &new.columns])
    }

    /// Each state comes with the LSN of its rows.
    fn add_difference(
        &self,
        written: Written,
        head: PieceHead,
        [(earlier, last), (new, end)]: [(&StoredState, Lsn); 2],
        common: &SchemaRef,
    ) -> Result<Written, RunError> {
        let _turn = COMPARING.lock();
        let written = RefCell::new(written);
        let old_rows = earlier.rows(last)?.map(|rows| {
            (self.check_wanted)()?;
            let (fitting, unfit) = convert(&rows?, common)?;
            if unfit.num_rows() > 0 {
                self.add(&mut written.borrow_mut(), head, ZBatch { weights: vec![-1; unfit.num_rows()], rows: unfit })?;
            }
            Ok(fitting)
        });
        let narrow =
            |rows: Result<RecordBatch, RunError>| (self.check_wanted)().and_then(|()| with_columns(&rows?, common));
        let new_rows = [new.rows(end)?, new.rows(end)?].map(|rows| rows.map(narrow));

        let codec = RowCodec::new(nullable(common), None).map_err(cannot_encode)?;
        difference(&codec, counted_once(&codec, old_rows), new_rows, |ZBatch { rows, weights }| {
            let change = ZBatch { rows: with_columns(&rows, &new.columns)?, weights };
            self.add(&mut written.borrow_mut(), PieceHead { has_earlier_columns: false, ..head }, change)
        })?;
        Ok(written.into_inner())
    }

    fn add(&self, written: &mut Written, head: PieceHead, change: ZBatch) -> Result<(), RunError> {
        (self.check_wanted)()?;
        let head = PieceHead { is_empty: change.is_empty(), ..head };
        written.bytes += self.store.put_piece(written.heads.len(), head, change)?;
        written.heads.push(head);

        (self.admit)(written.bytes)
    }
}

/// Divides earlier rows into those that fit the columns `common`, which they get, and the others.
fn convert(rows: &RecordBatch, common: &SchemaRef) -> Result<(RecordBatch, RecordBatch), RunError> {
    let all = Vec::from_iter(0..common.fields().len());
    if let Ok(converted) = with_present_columns(rows, common, &all) {
        return Ok((converted, rows.slice(0, 0)));
    }

    let fits = |row: &u32| with_present_columns(&rows.slice(*row as usize, 1), common, &all).is_ok();
    let (fitting, unfit): (Vec<_>, Vec<_>) = (0..rows.num_rows() as u32).partition(fits);
    let take = |indexes: Vec<u32>| take_record_batch(rows, &UInt32Array::from(indexes)).map_err(cannot_encode);
    // Some types cannot be converted even without a value.
    let fitting = match fitting.is_empty() {
        true => RecordBatch::new_empty(Arc::clone(common)),
        false => with_present_columns(&take(fitting)?, common, &all)?,
    };
    Ok((fitting, take(unfit)?))
}

fn head_of(piece: &Piece) -> PieceHead {
    let Piece { lsn, time, after, skips_lsns, is_empty, .. } = *piece;
    PieceHead { lsn, time, after, skips_lsns, is_empty, has_earlier_columns: true }
}
