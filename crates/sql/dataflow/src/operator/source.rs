//! The operator through which the changes of one table or view enter a dataflow. (It is not related to the sources that
//! capture other systems.)
//!
//! Usually it only selects the columns that the query reads. But if the view reads the records of a keyed table itself,
//! a record says only which row its key now has. The operator then stores the last row of each key (`LastRows`), and
//! turns each record into a retraction of the previous row and an insertion of the new one.
//!
//! A key can be in several partitions, and the latest of their changes determines its row. A change that loses is
//! *outranked*. A *placeholder*, such as NULL, stands for a value that does not fit its column. If the query reads one,
//! the row is reported as a failure instead of being output.
//!
//! A *dataflow* is the graph of operators of a materialized view, and a *step* is one update of it. The dataflow calls
//! `take_in` for a source, instead of `Operator::step`. Output rows have *weights*: +1 inserts a row, and -1 retracts
//! it. A stored row is a `MarkedRow`: its encoded values, with the list of its `unfit` columns, which have
//! placeholders. An `Origin` names the record that has caused an output row, for the report if that row fails later.

mod placeholders;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use xxhash_rust::xxh3::xxh3_64;

use self::placeholders::{MarkedRow, UnfitChange};
use super::{Operator, StepContext};
use crate::batch::take_rows;
use crate::codec::{Encoded, RowCodec, batch_of};
use crate::state::OperatorState;
use crate::{DataflowError, Failure, Input, KeyedChange, LastRows, Origin, Placeholders, RowChanges, SourceId, ZBatch};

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
    /// The rows of the last step that it has not output, because they have placeholders.
    pub unfit_rows: Vec<Failure>,
}

pub(crate) enum SourceKind {
    Changes,
    /// A table with the last row of each key. The row is stored so that it can be retracted when replaced.
    Keyed {
        codec: RowCodec,
        rows: Box<LastRows>,
    },
}

impl SourceOperator {
    pub fn take_in(&mut self, input: Input) -> Result<ZBatch, DataflowError> {
        let columns = &self.columns;
        let schema = &self.schema;
        let project = |rows: &RecordBatch| {
            let columns = columns.iter().map(|column| rows.column(*column).clone()).collect();
            batch_of(schema, columns, rows.num_rows())
        };
        match (input, &mut self.kind) {
            (Input::Changes(changes), SourceKind::Changes) => {
                Ok(ZBatch { rows: project(&changes.rows)?, weights: changes.weights })
            }
            (Input::Keyed { rows, keys, placeholders }, SourceKind::Keyed { codec, rows: last }) => {
                let rows = &project(&rows)?;
                let encoded = codec.encode(rows.columns())?;
                let mut changes = EncodedChanges {
                    rows,
                    encoded,
                    columns,
                    codec,
                    placeholders,
                    output: Output::default(),
                    unfit: Vec::new(),
                };
                let output = replace(&mut changes, &keys, last, &mut self.outranked, &mut self.origins)?;
                for change in changes.unfit {
                    self.unfit_rows.push(change.into_failure(self.id, codec, schema)?);
                }
                Ok(output)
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
            if rows.is_outranked(&change)? {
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
    changes: &mut EncodedChanges<'_>,
    keys: &[KeyedChange],
    last: &mut LastRows,
    outranked: &mut Vec<KeyedChange>,
    origins: &mut Vec<Origin>,
) -> Result<ZBatch, DataflowError> {
    let EncodedChanges { rows, codec, .. } = *changes;
    for change in keys {
        // A truncation deletes all keys of its partition that have a prefix.
        if change.clears {
            // This is rare, so a full scan is acceptable.
            last.keys().try_for_each(|key| last.clear(change, &key?, &mut *changes))?;
        } else if last.apply(change, &mut *changes)? {
            outranked.push(change.clone());
        }
    }

    let Output { gone, come, stored, origins: [of_gone, of_come, of_stored] } = std::mem::take(&mut changes.output);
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

/// The changes of one input, whose rows are stored as their encoded columns.
struct EncodedChanges<'a> {
    rows: &'a RecordBatch,
    encoded: Encoded,
    columns: &'a [usize],
    codec: &'a RowCodec,
    placeholders: Placeholders,
    output: Output,
    unfit: Vec<UnfitChange>,
}

#[derive(Default)]
struct Output {
    /// The encoded rows to retract.
    gone: Vec<Box<[u8]>>,
    /// The indexes of the new rows in the input.
    come: Vec<u32>,
    /// New rows that are not in the input: they keep some previous columns, or come from another partition.
    stored: Vec<Box<[u8]>>,
    /// The origins of the rows in `gone`, `come` and `stored`.
    origins: [Vec<Origin>; 3],
}

impl EncodedChanges<'_> {
    /// The values of a stored row that is added or removed. `None` if the query must not get it: a row with a
    /// placeholder in its primary key does not exist, and one with a placeholder that the query reads is added to
    /// `unfit`.
    fn readable<'r>(&mut self, stored: &'r [u8], weight: i64, origin: Origin) -> Option<&'r [u8]> {
        let MarkedRow { unfit, values } = MarkedRow::decode(stored);
        if unfit.iter().any(|column| self.placeholders.primary_key.contains(column)) {
            return None;
        }

        let read =
            Vec::from_iter(unfit.iter().filter_map(|column| self.columns.iter().position(|read| read == column)));
        if read.is_empty() {
            return Some(values);
        }
        self.unfit.push(UnfitChange { values: values.into(), columns: read, weight, origin });
        None
    }
}

impl RowChanges for EncodedChanges<'_> {
    fn row(&mut self, change: &KeyedChange, index: usize, previous: Option<&[u8]>) -> Result<Box<[u8]>, DataflowError> {
        // `change.kept` lists the columns that the record omits because they keep their previous values. They also keep
        // their placeholders.
        let mut unfit = self.placeholders.columns.get(&index).cloned().unwrap_or_default();
        let Some(before) = previous.filter(|_| !change.kept.is_empty()).map(MarkedRow::decode) else {
            return Ok(MarkedRow { unfit, values: self.encoded.row(index) }.encode());
        };

        unfit.retain(|column| !change.kept.contains(column));
        unfit.extend(before.unfit.iter().filter(|column| change.kept.contains(column)));
        let is_kept = |column: usize| change.kept.contains(&self.columns[column]);
        let values = merge(self.rows, index, before.values, is_kept, self.codec)?;
        Ok(MarkedRow { unfit, values: &values }.encode())
    }

    fn replaced(&mut self, change: &KeyedChange, key: &[u8], before: Option<Box<[u8]>>, after: Option<&[u8]>) {
        let KeyedChange { partition, offset, time_ms, .. } = *change;
        let origin = Origin::Key { hash: xxh3_64(key), partition, offset, time_ms };
        let before = before.and_then(|row| match MarkedRow::is_marked(&row) {
            true => self.readable(&row, -1, origin).map(Box::from),
            false => Some(row),
        });
        let after = after.and_then(|row| self.readable(row, 1, origin));

        let Output { gone, come, stored, origins } = &mut self.output;
        gone.extend(before);
        match (after, change.row) {
            (Some(row), Some(index)) if row == self.encoded.row(index) => come.push(index as u32),
            (row, _) => stored.extend(row.map(Box::from)),
        }

        for (origins, count) in origins.iter_mut().zip([gone.len(), come.len(), stored.len()]) {
            origins.resize(count, origin);
        }
    }
}

/// Builds a row that keeps some columns of its previous version.
fn merge(
    rows: &RecordBatch,
    index: usize,
    before: &[u8],
    kept: impl Fn(usize) -> bool,
    codec: &RowCodec,
) -> Result<Box<[u8]>, DataflowError> {
    let row = rows.slice(index, 1);
    let before = codec.decode([before])?;
    let column = |(at, before): (usize, ArrayRef)| if kept(at) { before } else { row.column(at).clone() };
    let columns: Vec<_> = before.into_iter().enumerate().map(column).collect();
    Ok(codec.encode(&columns)?.row(0).into())
}

impl Operator for SourceOperator {
    fn step(&mut self, _inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        Ok(ZBatch::empty(SchemaRef::clone(&self.schema)))
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        match &self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => rows.states(),
        }
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        match &mut self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => rows.states_mut(),
        }
    }
}
