//! Answers `count(*)`, `min` and `max` over all rows of a chunk from its summary, without reading it.
//!
//! The scan returns as many rows as the chunk has. The first has the minimum of each column, the second has the maximum,
//! and all others are NULL. So the aggregate above needs no special case.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::ScalarValue;
use daybook_query::ScanValue;

use crate::column_cache::chunk::BATCH_ROWS;
use crate::column_cache::statistics::value_of;
use crate::column_cache::summary::ColumnSummary;
use crate::column_cache::{Batches, Chunk};

/// `None` unless the summary has the exact limits of all `values`. The fields of `schema` must be nullable.
pub(crate) fn rows_like(chunk: &Chunk, values: &[ScanValue], schema: &SchemaRef) -> Option<Batches> {
    let others = chunk.rows().checked_sub(2)?;
    let columns = values.iter().zip(schema.fields());
    let limits =
        columns.map(|(value, field)| limits(&chunk.summary().columns[value.column], chunk.rows(), field.data_type()));
    let nulls = schema.fields().iter().map(|field| new_null_array(field.data_type(), others.min(BATCH_ROWS)));

    let batch = |columns: Vec<ArrayRef>, rows: usize| {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options).ok()
    };
    let limits = batch(limits.collect::<Option<_>>()?, 2)?;
    let nulls = batch(nulls.collect(), others.min(BATCH_ROWS))?;
    let nulls = (0..others).step_by(BATCH_ROWS).map(move |first| nulls.slice(0, BATCH_ROWS.min(others - first)));
    Some(Box::new([limits].into_iter().chain(nulls).map(Ok)))
}

/// The limits of floats do not tell 0 from -0, and those of texts can be shortened.
fn limits(summary: &ColumnSummary, rows: usize, data_type: &DataType) -> Option<ArrayRef> {
    if summary.nulls == rows {
        return Some(new_null_array(data_type, 2));
    }
    let (min, max) = summary.range.as_ref().filter(|_| !data_type.is_floating())?;
    ScalarValue::iter_to_array([value_of(min, data_type)?, value_of(max, data_type)?]).ok()
}
