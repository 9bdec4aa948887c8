//! Inputs of the dataflow.

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;

use super::Operator;
use crate::batch::take_rows;
use crate::codec::{RowCodec, batch_of};
use crate::state::{Cache, LastRow, State};
use crate::{DataflowError, Input, KeyedChange, SourceId, ZBatch};

/// An input: the only kind of operator that does not read from other operators.
pub(crate) struct SourceOperator {
    pub id: SourceId,
    /// The table columns that any scan needs.
    pub columns: Vec<usize>,
    /// The schema of these columns.
    pub schema: SchemaRef,
    pub kind: SourceKind,
}

pub(crate) enum SourceKind {
    Changes,
    /// A table with the last row of each key. The row is stored so that it can be retracted when replaced.
    Keyed {
        codec: RowCodec,
        rows: Cache<LastRow>,
    },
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
                replace(&project(&rows)?, &keys, columns, codec, last)
            }
            (Input::Changes(_), _) => Err(self.wrong("changes", "rows by key")),
            (Input::Keyed { .. }, _) => Err(self.wrong("rows by key", "changes")),
        }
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
    last: &mut Cache<LastRow>,
) -> Result<ZBatch, DataflowError> {
    let encoded = codec.encode(rows.columns())?;
    let mut gone: Vec<Box<[u8]>> = Vec::new();
    let mut come: Vec<u32> = Vec::with_capacity(keys.len());
    // Rows that keep some columns of their previous version.
    let mut merged: Vec<Box<[u8]>> = Vec::new();
    let mut fault = Ok(());
    for change in keys {
        if change.clears {
            // This is rare, so a full scan is acceptable.
            let begun = last.all()?.filter(|(key, last)| key.starts_with(&change.key) && last.row.is_some());
            for key in begun.map(|(key, _)| key.to_vec()).collect::<Vec<_>>() {
                last.update(&key, |last| {
                    if change.offset > last.offset {
                        last.offset = change.offset;
                        gone.extend(last.row.take());
                    }
                })?;
            }
            continue;
        }
        let row = change.row.map(|index| encoded.row(index));
        last.update(&change.key, |last| {
            if change.offset < last.offset {
                return;
            }
            last.offset = change.offset;
            if let (Some(index), Some(before), false) = (change.row, last.row.as_deref(), change.kept.is_empty()) {
                let kept = |column: usize| change.kept.contains(&columns[column]);
                match merge(rows, index, before, kept, codec) {
                    Ok(row) if *row == *before => {}
                    Ok(row) => {
                        gone.extend(last.row.replace(row.clone()));
                        merged.push(row);
                    }
                    Err(error) => fault = Err(error),
                }
                return;
            }
            if last.row.as_deref() == row {
                return;
            }
            gone.extend(last.row.take());
            if let (Some(row), Some(index)) = (row, change.row) {
                last.row = Some(row.into());
                come.push(index as u32);
            }
        })?;
    }
    fault?;
    let come = ZBatch::inserts(take_rows(rows, come)?);
    if gone.is_empty() && merged.is_empty() {
        return Ok(come);
    }
    let schema = rows.schema();
    let decoded = |rows: Vec<Box<[u8]>>, weight: i64| -> Result<ZBatch, DataflowError> {
        let columns = codec.decode(rows.iter().map(|row| &**row))?;
        Ok(ZBatch { rows: batch_of(&schema, columns, rows.len())?, weights: vec![weight; rows.len()] })
    };
    Ok(ZBatch::concat(&schema, vec![decoded(gone, -1)?, come, decoded(merged, 1)?])?)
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
    fn step(&mut self, _inputs: &[&ZBatch], _first: bool) -> Result<ZBatch, DataflowError> {
        Ok(ZBatch::empty(SchemaRef::clone(&self.schema)))
    }

    fn states(&self) -> Vec<&dyn State> {
        match &self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => vec![rows],
        }
    }

    fn states_mut(&mut self) -> Vec<&mut dyn State> {
        match &mut self.kind {
            SourceKind::Changes => Vec::new(),
            SourceKind::Keyed { rows, .. } => vec![rows],
        }
    }
}
