//! The last row of each key, gathered batch by batch.
//!
//! Within a partition, the highest offset determines the row. Between partitions, the latest timestamp does
//! (decision 23). Superseded rows are removed from memory once they outnumber the keys, or that memory has doubled.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use datafusion::arrow::array::{BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::compute::{filter_record_batch, take};
use datafusion::arrow::error::ArrowError;
use daybook_types::TimestampMs;

use crate::decode::Change;

/// Below this number, superseded rows are not worth removing.
const SUPERSEDED_MIN: usize = 65_536;
/// The same for their memory, because a few rows can be large.
const SUPERSEDED_BYTES_MIN: usize = 64 * 1024 * 1024;

/// The last change of each key in one partition.
#[derive(Debug, Default)]
pub(crate) struct LastRows {
    batches: Vec<Batch>,
    keys: HashMap<Bytes, LastChange>,
    /// For a table without a key: the batch and the row of all equal rows.
    copies: HashMap<Bytes, Vec<(usize, usize)>>,
    superseded: usize,
    /// The memory of `batches`, now and after superseded rows were last removed.
    bytes: usize,
    live_bytes: usize,
    keeps_deletions: bool,
}

#[derive(Clone, Copy, Debug)]
struct LastChange {
    time: TimestampMs,
    /// The batch and the row, or `None` for a deletion.
    place: Option<(usize, usize)>,
}

#[derive(Debug)]
struct Batch {
    rows: RecordBatch,
    is_last: Vec<bool>,
}

impl LastRows {
    /// Deletions are remembered only if there are other partitions, whose rows they can supersede.
    pub fn new(has_other_partitions: bool) -> Self {
        Self { keeps_deletions: has_other_partitions, ..Self::default() }
    }

    /// Applies decoded changes in offset order.
    pub fn add(&mut self, rows: RecordBatch, changes: Vec<Change>) -> Result<(), ArrowError> {
        let batch = self.batches.len();
        self.bytes += rows.get_array_memory_size();
        self.batches.push(Batch { is_last: vec![true; rows.num_rows()], rows });
        for Change { key, row, time, kept, clears, is_copy, .. } in changes {
            if clears {
                self.clear(&key, time);
                continue;
            }
            let mut place = row.map(|row| (batch, row));
            if is_copy {
                self.change_copies(key, place);
                continue;
            }
            if !kept.is_empty()
                && let Some((row, last)) = row.zip(self.keys.get(&key).and_then(|last| last.place))
            {
                let merged = merge(&self.batches[batch].rows, row, &self.batches[last.0].rows, last.1, &kept)?;
                // A merged row replaces the incoming one.
                self.batches[batch].is_last[row] = false;
                self.superseded += 1;
                self.batches.push(Batch { is_last: vec![true], rows: merged });
                place = Some((self.batches.len() - 1, 0));
            }
            let before = if place.is_none() && !self.keeps_deletions {
                self.keys.remove(&key)
            } else if let Some(last) = self.keys.get_mut(&key) {
                Some(std::mem::replace(last, LastChange { time, place }))
            } else {
                // Copied: a key may be a slice of a whole batch of records.
                self.keys.insert(Bytes::copy_from_slice(&key), LastChange { time, place })
            };
            if let Some((batch, row)) = before.and_then(|before| before.place) {
                self.batches[batch].is_last[row] = false;
                self.superseded += 1;
            }
        }

        let has_doubled = self.superseded > 0 && self.bytes > 2 * self.live_bytes + SUPERSEDED_BYTES_MIN;
        if has_doubled || self.superseded > SUPERSEDED_MIN && self.superseded > self.keys.len() + self.copies.len() {
            self.remove_superseded()?;
        }
        Ok(())
    }

    /// Adds the row at `place`, or removes one row if there is no place.
    fn change_copies(&mut self, key: Bytes, place: Option<(usize, usize)>) {
        match (self.copies.entry(key), place) {
            (entry, Some(place)) => entry.or_insert_with(|| Vec::with_capacity(1)).push(place),
            (Entry::Occupied(mut entry), None) => {
                if let Some((batch, row)) = entry.get_mut().pop() {
                    self.batches[batch].is_last[row] = false;
                    self.superseded += 1;
                }
                if entry.get().is_empty() {
                    entry.remove();
                }
            }
            (Entry::Vacant(_), None) => {}
        }
    }

    fn clear(&mut self, prefix: &[u8], time: TimestampMs) {
        for (batch, row) in self.copies.extract_if(|key, _| key.starts_with(prefix)).flat_map(|(_, places)| places) {
            self.batches[batch].is_last[row] = false;
            self.superseded += 1;
        }
        self.keys.retain(|key, last| {
            if !key.starts_with(prefix) {
                return true;
            }
            if let Some((batch, row)) = std::mem::replace(last, LastChange { time, place: None }).place {
                self.batches[batch].is_last[row] = false;
                self.superseded += 1;
            }
            self.keeps_deletions
        });
    }

    /// Removes the rows that a change in another partition supersedes, and returns their number. `partitions` must be in
    /// ascending order. Only [`Self::finish`] may follow.
    pub fn resolve(partitions: &mut [Self]) -> u64 {
        if partitions.len() < 2 {
            return 0;
        }
        let rank = |(index, last): (usize, LastChange)| (last.time, last.place.is_some(), index);
        let keys: Vec<_> = partitions.iter_mut().map(|partition| std::mem::take(&mut partition.keys)).collect();
        let mut latest = HashMap::with_capacity(keys.iter().map(HashMap::len).sum());
        let mut removed = 0;
        for (index, keys) in keys.into_iter().enumerate() {
            for (key, last) in keys {
                let (partition, superseded) = match latest.entry(key) {
                    Entry::Vacant(entry) => {
                        entry.insert((index, last));
                        continue;
                    }
                    Entry::Occupied(entry) if rank(*entry.get()) > rank((index, last)) => (index, last),
                    Entry::Occupied(mut entry) => entry.insert((index, last)),
                };
                if let Some((batch, row)) = superseded.place {
                    partitions[partition].batches[batch].is_last[row] = false;
                    removed += 1;
                }
            }
        }
        removed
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
        let places = self.keys.values_mut().filter_map(|last| last.place.as_mut());
        for (batch, row) in places.chain(self.copies.values_mut().flatten()) {
            *row = moved[*batch][*row] - 1;
        }

        self.bytes = self.batches.iter().map(|batch| batch.rows.get_array_memory_size()).sum();
        (self.superseded, self.live_bytes) = (0, self.bytes);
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
