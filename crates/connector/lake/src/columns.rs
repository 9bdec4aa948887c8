//! Converts the rows of a sink to the column types that the sinks for files and Iceberg store.
//!
//! Some values have no equivalent in these types. Their rows are *refused*: the target reports them with a reason, and
//! the runtime sets them aside for a retry. Later appends with the same key are refused too, so that they do not
//! overtake them.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{nullif, take_record_batch};
use arrow::datatypes::SchemaRef;
use daybook_connector_api::sink::{BatchRefusals, RefusedRow, SinkBatch, TargetError};
pub(crate) use daybook_value::files::Refusals;
use daybook_value::files::stored_rows;

use super::Result;

pub(crate) fn stored_schema(schema: &SchemaRef) -> Result<SchemaRef> {
    Ok(convert(&RecordBatch::new_empty(Arc::clone(schema)))?.0.schema())
}

/// The rows of `batch`, in which a delete has NULL outside its key.
pub(crate) fn without_deleted_values(batch: &SinkBatch, key: &[usize]) -> Result<RecordBatch> {
    let deletes = BooleanArray::from(batch.deletes.clone());
    let columns = batch.rows.columns().iter().enumerate();
    let columns =
        columns.map(|(at, array)| if key.contains(&at) { Ok(Arc::clone(array)) } else { nullif(array, &deletes) });

    let columns = columns.collect::<std::result::Result<_, _>>();
    columns.and_then(|columns| RecordBatch::try_new(batch.rows.schema(), columns)).map_err(TargetError::invalid)
}

/// Converts the columns to their stored types, and lists the rows that do not fit. The result still contains those
/// rows.
pub(crate) fn convert(rows: &RecordBatch) -> Result<(RecordBatch, Refusals)> {
    stored_rows(rows).map_err(TargetError::invalid)
}

/// Also refuses each append that follows a refused row with its key.
pub(crate) fn keep_order(order_keys: &[Option<u128>], refusals: &mut Refusals) {
    let mut ordered = BatchRefusals::new(order_keys);
    ordered.extend(std::mem::take(refusals).into_iter().map(|(row, reason)| RefusedRow { row, reason }));
    for row in 0..order_keys.len() {
        ordered.admits(row);
    }
    refusals.extend(ordered.into_rows().into_iter().map(|refused| (refused.row, refused.reason)));
}

/// The refusals that are reported to the runtime. It omits deletes, because a key that cannot be stored is not in the
/// target.
pub(crate) fn refused_rows(batch: &SinkBatch, refusals: Refusals) -> Vec<RefusedRow> {
    refusals
        .into_iter()
        .filter(|(row, _)| !batch.deletes[*row])
        .map(|(row, reason)| RefusedRow { row, reason })
        .collect()
}

/// The rows at `indexes`, which must be ascending.
pub(crate) fn select(rows: &RecordBatch, indexes: &[usize]) -> Result<RecordBatch> {
    if indexes.len() == rows.num_rows() {
        return Ok(rows.clone());
    }
    let indexes = UInt32Array::from_iter_values(indexes.iter().map(|&row| row as u32));
    take_record_batch(rows, &indexes).map_err(TargetError::invalid)
}
