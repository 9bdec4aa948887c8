//! Inputs of the dataflow.

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use xxhash_rust::xxh3::xxh3_64;

use super::{Operator, StepContext};
use crate::batch::take_rows;
use crate::codec::{RowCodec, batch_of};
use crate::state::{Cache, Deletions, LastRow, RowVersion, State};
use crate::{DataflowError, Input, KeyedChange, Origin, SourceId, ZBatch};

/// An input: the only kind of operator that does not read from other operators.
pub(crate) struct SourceOperator {
    pub id: SourceId,
    /// The table columns that any scan needs.
    pub columns: Vec<usize>,
    /// The schema of these columns.
    pub schema: SchemaRef,
    pub kind: SourceKind,
    /// The changes of the last step that had no effect, because another partition determines their row.
    pub outranked: Vec<KeyedChange>,
    /// For a keyed table, the origin of each row that the last step has output.
    pub origins: Vec<Origin>,
}

pub(crate) enum SourceKind {
    Changes,
    /// A table with the last row of each key. The row is stored so that it can be retracted when replaced.
    Keyed {
        codec: RowCodec,
        rows: Box<KeyedRows>,
    },
}

pub(crate) struct KeyedRows {
    pub last: Cache<LastRow>,
    pub deletions: Deletions,
}

impl SourceOperator {
    pub fn take_in(&mut self, input: Input) -> Result<ZBatch, DataflowError> {
        let (columns, schema) = (&self.columns, &self.schema);
        let project = |rows: &RecordBatch| {
            let columns = columns.iter().map(|column| rows.column(*column).clone()).collect();
            batch_of(schema, columns, rows.num_rows())
        };
        match (input, &mut self.kind) {
            (Input::Changes(changes), SourceKind::Changes) => {
                Ok(ZBatch { rows: project(&changes.rows)?, weights: changes.weights })
            }
            (Input::Keyed { rows, keys }, SourceKind::Keyed { codec, rows: last }) => {
                replace(&project(&rows)?, &keys, columns, codec, last, &mut self.outranked, &mut self.origins)
            }
            (Input::Changes(_), _) => Err(self.wrong("changes", "rows by key")),
            (Input::Keyed { .. }, _) => Err(self.wrong("rows by key", "changes")),
        }
    }

    /// Removes from `outranked` the changes whose partition has agreed with the row since. One transaction can change a
    /// key repeatedly in several partitions, and these are read one after another.
    pub fn confirm_outranked(&mut self) -> Result<(), DataflowError> {
        let SourceKind::Keyed { rows, .. } = &mut self.kind else { return Ok(()) };
        for change in std::mem::take(&mut self.outranked) {
            if change.is_copy || rows.last.get(&change.key)?.is_some_and(|last| last.is_outranked(change.partition)) {
                self.outranked.push(change);
            }
        }
        Ok(())
    }

    fn wrong(&self, given: &'static str, wanted: &'static str) -> DataflowError {
        DataflowError::WrongInput { source_id: self.id.0, given, wanted }
    }
}

/// Converts each keyed change to a retraction and an insertion.
fn replace(
    rows: &RecordBatch,
    keys: &[KeyedChange],
    columns: &[usize],
    codec: &RowCodec,
    KeyedRows { last, deletions }: &mut KeyedRows,
    outranked: &mut Vec<KeyedChange>,
    origins: &mut Vec<Origin>,
) -> Result<ZBatch, DataflowError> {
    let encoded = codec.encode(rows.columns())?;
    let mut gone: Vec<Box<[u8]>> = Vec::new();
    let mut come: Vec<u32> = Vec::with_capacity(keys.len());
    // New rows that are not in `rows`: they keep some previous columns, or come from another partition.
    let mut stored: Vec<Box<[u8]>> = Vec::new();
    let [mut of_gone, mut of_come, mut of_stored] = [const { Vec::new() }; 3];

    let mut apply = |change: &KeyedChange, key: &[u8], last: &mut LastRow| -> Result<(), DataflowError> {
        let KeyedChange { partition, offset, time_ms, .. } = *change;
        let previous = last.in_partition(partition);
        if previous.is_some_and(|previous| offset < previous.offset) {
            return Ok(());
        }
        let row = match (change.row, previous.and_then(|previous| previous.row.as_deref())) {
            (Some(index), Some(before)) if !change.kept.is_empty() => {
                Some(merge(rows, index, before, |column| change.kept.contains(&columns[column]), codec)?)
            }
            (index, _) => index.map(|index| encoded.row(index).into()),
        };
        if row.is_none() {
            deletions.push(change, key)?;
        }

        let before = last.set(RowVersion { partition, offset, time_ms, row });
        if !change.clears && last.is_outranked(partition) {
            outranked.push(change.clone());
        }
        if before.as_deref() != last.row() {
            gone.extend(before);
            match (last.row(), change.row) {
                (Some(row), Some(index)) if row == encoded.row(index) => come.push(index as u32),
                (row, _) => stored.extend(row.map(Box::from)),
            }

            let origin = Origin::Key { hash: xxh3_64(key), partition, offset, time_ms };
            of_gone.resize(gone.len(), origin);
            of_come.resize(come.len(), origin);
            of_stored.resize(stored.len(), origin);
        }
        Ok(())
    };
    for change in keys {
        if change.clears {
            // This is rare, so a full scan is acceptable.
            let cleared = last
                .all()?
                .filter(|(key, last)| key.starts_with(&change.key) && last.in_partition(change.partition).is_some());
            for key in cleared.map(|(key, _)| key.to_vec()).collect::<Vec<_>>() {
                last.update(&key, |last| apply(change, &key, last))??;
            }
        } else if change.is_copy {
            if let Some(key) = key_of_copy(change, last)? {
                last.update(&key, |last| apply(change, &key, last))??;
            }
        } else {
            last.update(&change.key, |last| apply(change, &change.key, last))??;
        }
    }

    origins.extend([of_gone, of_come, of_stored].into_iter().flatten());
    let come = ZBatch::inserts(take_rows(rows, come)?);
    if gone.is_empty() && stored.is_empty() {
        return Ok(come);
    }
    let schema = rows.schema();
    let decoded = |rows: Vec<Box<[u8]>>, weight: i64| -> Result<ZBatch, DataflowError> {
        let columns = codec.decode(rows.iter().map(|row| &**row))?;
        Ok(ZBatch { rows: batch_of(&schema, columns, rows.len())?, weights: vec![weight; rows.len()] })
    };
    Ok(ZBatch::concat(&schema, vec![decoded(gone, -1)?, come, decoded(stored, 1)?])?)
}

/// Equal rows are stored under their key followed by the numbers 1 to n. Returns the key of the row to add or to remove,
/// or `None` if there is none to remove. Finds n with O(log n) lookups.
fn key_of_copy(change: &KeyedChange, last: &mut Cache<LastRow>) -> Result<Option<Vec<u8>>, DataflowError> {
    let key = |number: u64| [&change.key[..], &number.to_be_bytes()].concat();
    let mut exists = |number: u64| last.get(&key(number)).map(|last| last.and_then(LastRow::row).is_some());
    let (mut present, mut absent) = (0_u64, 1_u64);
    while exists(absent)? {
        (present, absent) = (absent, absent * 2);
    }
    while absent - present > 1 {
        let middle = present.midpoint(absent);
        if exists(middle)? { present = middle } else { absent = middle }
    }
    Ok(if change.row.is_some() { Some(key(absent)) } else { (present > 0).then(|| key(present)) })
}

/// Builds a row that keeps some columns of its previous version.
fn merge(
    rows: &RecordBatch,
    index: usize,
    before: &[u8],
    kept: impl Fn(usize) -> bool,
    codec: &RowCodec,
) -> Result<Box<[u8]>, DataflowError> {
    let (row, before) = (rows.slice(index, 1), codec.decode([before])?);
    let column = |(at, before): (usize, ArrayRef)| if kept(at) { before } else { row.column(at).clone() };
    let columns: Vec<_> = before.into_iter().enumerate().map(column).collect();
    Ok(codec.encode(&columns)?.row(0).into())
}

impl Operator for SourceOperator {
    fn step(&mut self, _inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        Ok(ZBatch::empty(SchemaRef::clone(&self.schema)))
    }

    fn states(&self) -> Vec<&dyn State> {
        match &self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => vec![&rows.last, &rows.deletions.0],
        }
    }

    fn states_mut(&mut self) -> Vec<&mut dyn State> {
        match &mut self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => vec![&mut rows.last, &mut rows.deletions.0],
        }
    }
}
