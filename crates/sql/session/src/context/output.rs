//! Converts the rows of a plan into the rows that a client receives.
//!
//! The planner uses internal column names, and Arrow types that PostgreSQL does not have. This file gives each column
//! its visible name and a type that the protocol can encode. It also applies `statement_timeout` to the stream.

use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, IntervalUnit, Schema, SchemaRef, TimeUnit};
use datafusion::common::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::{PG_TYPE_KEY, output_name};
use futures::StreamExt;

use crate::context::statement_timeout;

/// A schema and a stream of rows.
pub(crate) type Rows = (SchemaRef, SendableRecordBatchStream);

/// Converts a plan's schema to the schema that clients see.
pub(crate) fn schema(planned: &Schema) -> SchemaRef {
    let field = |field: &Arc<Field>| {
        let data_type = data_type(field.data_type());
        Field::new(output_name(field.name()), data_type, field.is_nullable()).with_metadata(field.metadata().clone())
    };
    Arc::new(Schema::new(planned.fields().iter().map(field).collect::<Vec<_>>()))
}

/// Tells clients that the columns with these `names` have the PostgreSQL type `pg_type`.
pub(crate) fn with_type(schema: SchemaRef, names: &[String], pg_type: &str) -> SchemaRef {
    if names.is_empty() {
        return schema;
    }
    let typed = |field: &Arc<Field>| {
        let own = Field::clone(field);
        if names.contains(field.name()) { own.with_metadata([(PG_TYPE_KEY, pg_type)]) } else { own }
    };
    Arc::new(Schema::new(Vec::from_iter(schema.fields().iter().map(typed))))
}

/// Maps an Arrow-only type to one with a PostgreSQL equivalent.
fn data_type(from: &DataType) -> DataType {
    match from {
        DataType::Int8 | DataType::UInt8 => DataType::Int16,
        DataType::UInt16 => DataType::Int32,
        DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        DataType::Float16 => DataType::Float32,
        DataType::Utf8View | DataType::LargeUtf8 | DataType::Null => DataType::Utf8,
        DataType::BinaryView | DataType::FixedSizeBinary(_) => DataType::Binary,
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Date64 => DataType::Date32,
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Duration(_) | DataType::Interval(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        DataType::Dictionary(_, values) => data_type(values),
        DataType::LargeList(item) | DataType::FixedSizeList(item, _) | DataType::List(item) => {
            let item =
                Field::new(item.name(), data_type(item.data_type()), true).with_metadata(item.metadata().clone());
            DataType::List(Arc::new(item))
        }
        other => other.clone(),
    }
}

/// The plan's rows with the clients' schema. After `deadline` they end with an error.
pub(crate) fn rows(
    schema: &SchemaRef,
    rows: SendableRecordBatchStream,
    timeout: Option<Duration>,
) -> SendableRecordBatchStream {
    let to = Arc::clone(schema);
    let converted = rows.map(move |batch| convert(&to, &batch?));
    match timeout {
        None => Box::pin(RecordBatchStreamAdapter::new(Arc::clone(schema), converted)),
        Some(timeout) => Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(schema),
            statement_timeout::limit_rows(converted, timeout),
        )),
    }
}

pub(crate) fn convert(schema: &SchemaRef, batch: &RecordBatch) -> Result<RecordBatch, DataFusionError> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let columns = batch.columns().iter().zip(schema.fields()).map(|(column, field)| {
        if column.data_type() == field.data_type() {
            Ok(Arc::clone(column))
        } else {
            cast_with_options(column, field.data_type(), &options)
        }
    });
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let rows = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &rows)?)
}

/// One batch as a stream.
pub(crate) fn one(batch: RecordBatch) -> (SchemaRef, SendableRecordBatchStream) {
    let schema = batch.schema();
    let rows = futures::stream::iter([Ok(batch)]);
    (Arc::clone(&schema), Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
}

/// Builds a batch of text columns.
pub(crate) fn texts(columns: &[(&str, Vec<Option<String>>)]) -> RecordBatch {
    use datafusion::arrow::array::{ArrayRef, StringArray};
    let fields: Vec<_> = columns.iter().map(|(name, _)| Field::new(*name, DataType::Utf8, true)).collect();
    let arrays = columns.iter().map(|(_, texts)| Arc::new(texts.iter().cloned().collect::<StringArray>()) as ArrayRef);
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays.collect()).expect("as many texts in every column")
}
