//! Divides the selected rows of a chunk into batches, so that all its hot columns return the same rows in each.

use std::ops::Range;

use datafusion::arrow::buffer::BooleanBuffer;

use crate::column_cache::chunk::BATCH_ROWS;

/// If at least one of this many rows is selected, a batch ends with a piece of a plain column, which saves a copy.
const ROWS_PER_DENSE_ROW: usize = 4;

/// The rows of one batch, in ascending order.
pub(crate) enum BatchRows<'a> {
    Adjacent(Range<usize>),
    Listed(&'a [u32]),
}

pub(crate) struct Positions {
    /// `None` if all rows are selected.
    selected: Option<Vec<u32>>,
    count: usize,
    is_dense: bool,
    done: usize,
}

impl BatchRows<'_> {
    pub fn len(&self) -> usize {
        match self {
            Self::Adjacent(rows) => rows.len(),
            Self::Listed(rows) => rows.len(),
        }
    }
}

impl Positions {
    pub fn new(rows: usize, selected: Option<&BooleanBuffer>) -> Self {
        let count = selected.map_or(rows, BooleanBuffer::count_set_bits);
        let selected = selected.map(|bits| {
            let mut selected = Vec::with_capacity(count);
            selected.extend(bits.set_indices_u32());
            selected
        });
        Self { selected, count, is_dense: count * ROWS_PER_DENSE_ROW >= rows, done: 0 }
    }

    /// How many rows the next batch should have. `None` at the end.
    pub fn next_count(&self, batch_rows: usize) -> Option<usize> {
        let piece_end = |row: usize| (row + 1).next_multiple_of(BATCH_ROWS);
        let count = match &self.selected {
            None => piece_end(self.done).min(self.count) - self.done,
            Some(rows) if self.is_dense => {
                let end = piece_end(*rows.get(self.done)? as usize);
                rows[self.done..].partition_point(|row| (*row as usize) < end)
            }
            Some(rows) => rows.len() - self.done,
        };
        (count > 0).then(|| count.min(batch_rows))
    }

    pub fn take(&mut self, count: usize) -> BatchRows<'_> {
        let taken = self.done..self.done + count;
        self.done = taken.end;
        match self.selected.as_ref().map(|rows| &rows[taken.clone()]) {
            None => BatchRows::Adjacent(taken),
            Some(&[first, .., last]) if (last - first) as usize + 1 == count => {
                BatchRows::Adjacent(first as usize..last as usize + 1)
            }
            Some(rows) => BatchRows::Listed(rows),
        }
    }
}
