//! The last row of each key, gathered batch by batch.
//!
//! Memory use is proportional to the live rows: superseded rows are removed once they are more than half of all rows.

use std::collections::HashMap;

use bytes::Bytes;
use datafusion::arrow::array::{BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::compute::{filter_record_batch, take};
use datafusion::arrow::error::ArrowError;

use crate::decode::Change;

/// Below this number, superseded rows are not worth removing.
const SUPERSEDED_MIN: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct LastRows {
    batches: Vec<Batch>,
    /// Batch and row of each key that has one.
    places: HashMap<Bytes, (usize, usize)>,
    superseded: usize,
}

#[derive(Debug)]
struct Batch {
    rows: RecordBatch,
    is_last: Vec<bool>,
}

impl LastRows {
    /// Applies decoded changes in offset order.
    pub fn add(&mut self, rows: RecordBatch, changes: Vec<Change>) -> Result<(), ArrowError> {
        let batch = self.batches.len();
        self.batches.push(Batch { is_last: vec![true; rows.num_rows()], rows });
        for Change { key, row, kept, clears, .. } in changes {
            if clears {
                let (batches, superseded) = (&mut self.batches, &mut self.superseded);
                self.places.retain(|place, (batch, row)| {
                    let stays = !place.starts_with(&key);
                    batches[*batch].is_last[*row] &= stays;
                    *superseded += usize::from(!stays);
                    stays
                });
                continue;
            }
            let mut place = row.map(|row| (batch, row));
            if let (Some(row), Some(last), false) = (row, self.places.get(&key).copied(), kept.is_empty()) {
                let merged = merge(&self.batches[batch].rows, row, &self.batches[last.0].rows, last.1, &kept)?;
                // A merged row replaces the incoming one.
                self.batches[batch].is_last[row] = false;
                self.superseded += 1;
                self.batches.push(Batch { is_last: vec![true], rows: merged });
                place = Some((self.batches.len() - 1, 0));
            }
            let before = match place {
                Some(place) => match self.places.get_mut(&key) {
                    Some(last) => Some(std::mem::replace(last, place)),
                    // Copied: a key may be a slice of a whole batch of records.
                    None => self.places.insert(Bytes::copy_from_slice(&key), place),
                },
                None => self.places.remove(&key),
            };
            if let Some((batch, row)) = before {
                self.batches[batch].is_last[row] = false;
                self.superseded += 1;
            }
        }
        if self.superseded > SUPERSEDED_MIN && self.superseded > self.places.len() {
            self.remove_superseded()?;
        }
        Ok(())
    }

    /// The live rows.
    pub fn finish(self) -> impl Iterator<Item = Result<RecordBatch, ArrowError>> {
        self.batches
            .into_iter()
            .map(|batch| batch.left())
            .filter(|rows| !matches!(rows, Ok(rows) if rows.num_rows() == 0))
    }

    pub fn remove_superseded(&mut self) -> Result<(), ArrowError> {
        let mut moved = Vec::with_capacity(self.batches.len());
        for batch in &mut self.batches {
            let mut next = 0;
            let ranks: Vec<usize> = batch
                .is_last
                .iter()
                .map(|is_last| {
                    next += usize::from(*is_last);
                    next
                })
                .collect();
            batch.rows = batch.left()?;
            batch.is_last = vec![true; next];
            moved.push(ranks);
        }
        for (batch, row) in self.places.values_mut() {
            *row = moved[*batch][*row] - 1;
        }
        self.superseded = 0;
        Ok(())
    }
}

/// Builds a row that keeps some columns of its previous version.
fn merge(
    rows: &RecordBatch,
    row: usize,
    before: &RecordBatch,
    row_before: usize,
    kept: &[usize],
) -> Result<RecordBatch, ArrowError> {
    let (rows, before) = (rows.slice(row, 1), before.slice(row_before, 1));
    let column = |index: usize| if kept.contains(&index) { before.column(index) } else { rows.column(index) };
    // Copied, so that a row doesn't hold the batches it comes from.
    let columns = (0..rows.num_columns()).map(|index| take(column(index), &UInt32Array::from(vec![0]), None));
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    RecordBatch::try_new_with_options(rows.schema(), columns.collect::<Result<_, _>>()?, &options)
}

impl Batch {
    fn left(&self) -> Result<RecordBatch, ArrowError> {
        filter_record_batch(&self.rows, &BooleanArray::from(self.is_last.clone()))
    }
}
