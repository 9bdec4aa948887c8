//! Matches the columns of two versions of a relation by name. A version can gain or lose columns and NOT NULL.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{FieldRef, Schema, SchemaRef};

use crate::run_error::{RunError, cannot_encode};

pub(crate) fn nullable(schema: &Schema) -> SchemaRef {
    Arc::new(Schema::new(Vec::from_iter(
        schema.fields().iter().map(|field| field.as_ref().clone().with_nullable(true)),
    )))
}

pub(crate) fn key_names(schema: &SchemaRef, key: Option<&[usize]>) -> Option<Vec<String>> {
    Some(key?.iter().map(|column| schema.field(*column).name().clone()).collect())
}

/// Selects columns by name. Those that `rows` lacks are NULL.
pub(crate) fn with_columns(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, RunError> {
    let count = rows.num_rows();
    let column = |field: &FieldRef| {
        rows.column_by_name(field.name()).cloned().unwrap_or_else(|| new_null_array(field.data_type(), count))
    };

    let options = RecordBatchOptions::new().with_row_count(Some(count));
    RecordBatch::try_new_with_options(Arc::clone(schema), schema.fields().iter().map(column).collect(), &options)
        .map_err(cannot_encode)
}
