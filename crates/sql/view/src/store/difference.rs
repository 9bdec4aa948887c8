//! Computes the change that turns one multiset of rows into another: old rows to retract, and new rows to insert.
//!
//! This is needed when a reader, such as a dependent view or a sink, cannot follow the changes of a relation, for
//! example because that relation was replaced. For the old rows `a, b, b` and the new rows `b, c`, the result is
//! `-a, -b, +c`. It is emitted as `ZBatch`es, in which each row has a *weight*: the number of added copies, which is
//! negative for a removal.
//!
//! Neither side has to be sorted or to fit in memory. The first scan of the new rows counts them by their hashes. The
//! old rows are then checked against these counts, and a second scan finds the new rows that remain. So it needs a hash and
//! a count for each new row. If these are many, their table is in a mapped file instead of in memory.

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::ZBatch;
use hashbrown::HashMap;

use crate::store::row_codec::RowCodec;
use crate::types::run_error::{RunError, cannot_encode};

const BATCH_ROWS_MAX: usize = 8192;
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A table for this many has about 50 MB.
const HASHES_IN_MEMORY_MAX: usize = 1 << 20;

pub(crate) type RowHash = [u8; 16];

pub(crate) fn hash_of(row: &[u8]) -> RowHash {
    xxhash_rust::xxh3::xxh3_128(row).to_be_bytes()
}

/// Emits all retractions before the first insertion, so that a key is unique after each batch. `old` has encoded rows
/// with their counts. The third argument has two scans of the same new rows.
pub(crate) fn difference(
    codec: &RowCodec,
    old: impl Iterator<Item = Result<(Bytes, i64), RunError>>,
    [counted, mut inserted]: [impl Iterator<Item = Result<RecordBatch, RunError>>; 2],
    mut emit: impl FnMut(ZBatch) -> Result<(), RunError>,
) -> Result<(), RunError> {
    let mut old = old.peekable();
    if old.peek().is_none() {
        return inserted.try_for_each(|rows| emit(ZBatch::inserts(rows?)));
    }

    let mut missing = HashMap::<RowHash, i64>::new();
    for rows in counted {
        for row in encoded(codec, &rows?)? {
            if missing.len() == missing.capacity() && missing.len() >= HASHES_IN_MEMORY_MAX {
                daybook_account::allocate_on_disk(|| missing.reserve(1));
            }
            *missing.entry(hash_of(&row)).or_default() += 1;
        }
    }

    let mut output = Output { codec, emit, rows: Vec::new(), weights: Vec::new(), bytes: 0 };
    for entry in old {
        let (row, count) = entry?;
        let hash = hash_of(&row);
        match missing.remove(&hash).unwrap_or(0) - count {
            0 => {}
            excess @ ..0 => output.push(row, excess)?,
            rest => _ = missing.insert(hash, rest),
        }
    }

    while !missing.is_empty()
        && let Some(rows) = inserted.next()
    {
        for row in encoded(codec, &rows?)? {
            if let Some(count) = missing.remove(&hash_of(&row)) {
                output.push(row, count)?;
            }
        }
    }
    output.flush()
}

/// The rows of a scan in the form of the old rows of [`difference`].
pub(crate) fn counted_once(
    codec: &RowCodec,
    scan: impl Iterator<Item = Result<RecordBatch, RunError>>,
) -> impl Iterator<Item = Result<(Bytes, i64), RunError>> {
    scan.flat_map(move |rows| match rows.and_then(|rows| encoded(codec, &rows)) {
        Ok(rows) => rows.into_iter().map(|row| Ok((row, 1))).collect(),
        Err(error) => vec![Err(error)],
    })
}

pub(crate) fn encoded(codec: &RowCodec, batch: &RecordBatch) -> Result<Vec<Bytes>, RunError> {
    let rows = codec.encode(batch).map_err(cannot_encode)?;
    Ok((0..batch.num_rows()).map(|index| Bytes::copy_from_slice(rows.row(index))).collect())
}

struct Output<'c, F> {
    codec: &'c RowCodec,
    emit: F,
    rows: Vec<Bytes>,
    weights: Vec<i64>,
    bytes: usize,
}

impl<F: FnMut(ZBatch) -> Result<(), RunError>> Output<'_, F> {
    fn push(&mut self, row: Bytes, weight: i64) -> Result<(), RunError> {
        self.bytes += row.len();
        self.rows.push(row);
        self.weights.push(weight);

        if self.rows.len() < BATCH_ROWS_MAX && self.bytes < BATCH_BYTES_MAX { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), RunError> {
        if self.rows.is_empty() {
            return Ok(());
        }

        let rows = self.codec.decode(self.rows.iter().map(|row| &row[..])).map_err(cannot_encode)?;
        self.rows = Vec::new();
        self.bytes = 0;
        (self.emit)(ZBatch { rows, weights: std::mem::take(&mut self.weights) })
    }
}
