//! Chooses the types with which a Parquet file is read. The defaults of the Arrow reader change some values.

use std::fs::File;
use std::sync::Arc;

use anyhow::ensure;
use arrow::array::{ArrayData, IntervalYearMonthArray};
use arrow::datatypes::{DataType, Field, Fields, IntervalUnit, Schema, TimeUnit};
use daybook_value::PG_TYPE_KEY;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::{ConvertedType, LogicalType, Type};
use parquet::schema::types::ColumnDescriptor;

/// The metadata of the file, with types that hold all its times.
pub fn exact_metadata(file: &File) -> anyhow::Result<ArrowReaderMetadata> {
    // The writer's Arrow schema can have types that have another meaning in Daybook.
    let plain = ArrowReaderMetadata::load(file, ArrowReaderOptions::new().with_skip_arrow_metadata(true))?;
    refuse_months(file, &plain)?;

    let mut written = Vec::new();
    if let Ok(metadata) = ArrowReaderMetadata::try_new(Arc::clone(plain.metadata()), ArrowReaderOptions::new()) {
        metadata.schema().fields().filter_leaves(|_, leaf| {
            written.push(leaf.data_type().clone());
            true
        });
    }
    let is_complete = written.len() == plain.parquet_schema().num_columns();

    let fields = map_leaves(&plain, |at, column, leaf| match written.get(at).filter(|_| is_complete) {
        // In nanoseconds, which are the default, only the years 1677 to 2262 fit.
        _ if column.physical_type() == Type::INT96 && leaf.data_type().is_temporal() => {
            leaf.with_data_type(DataType::Timestamp(TimeUnit::Microsecond, None))
        }
        // Parquet has no type for a duration or for seconds, so only the writer's schema has the unit.
        Some(time) if time.is_temporal() && leaf.data_type().is_integer() => leaf.with_data_type(time.clone()),
        _ => leaf,
    });
    with_fields(&plain, fields)
}

/// The columns, with the types that Arrow does not have.
pub fn marked_fields(metadata: &ArrowReaderMetadata) -> Fields {
    map_leaves(metadata, |_, column, leaf| {
        let with_type = |name: &str| leaf.clone().with_metadata([(PG_TYPE_KEY, name)]);
        match (column.logical_type_ref(), column.converted_type()) {
            (Some(LogicalType::Uuid), _) => with_type("uuid"),
            (Some(LogicalType::Json), _) | (_, ConvertedType::JSON) => with_type("jsonb"),
            (Some(LogicalType::Enum), _) | (_, ConvertedType::ENUM) => leaf.with_data_type(DataType::Utf8),
            _ => leaf,
        }
    })
}

/// The reader returns either the months of an interval or its days and its time, and omits the other part.
fn refuse_months(file: &File, plain: &ArrowReaderMetadata) -> anyhow::Result<()> {
    let mut intervals = Vec::new();
    let fields = map_leaves(plain, |at, _, leaf| {
        if !matches!(leaf.data_type(), DataType::Interval(_)) {
            return leaf;
        }
        intervals.push(at);
        leaf.with_data_type(DataType::Interval(IntervalUnit::YearMonth))
    });
    if intervals.is_empty() {
        return Ok(());
    }

    // A map cannot be read without its keys, so whole columns are read.
    let roots = intervals.into_iter().map(|at| plain.parquet_schema().get_column_root_idx(at));
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file.try_clone()?, with_fields(plain, fields)?);
    for batch in builder.with_projection(ProjectionMask::roots(plain.parquet_schema(), roots)).build()? {
        let batch = batch?;
        for (field, values) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            ensure!(
                !has_months(&values.to_data()),
                "column \"{}\" has an interval with months, which cannot be read from Parquet; write it as text",
                field.name()
            );
        }
    }
    Ok(())
}

fn has_months(values: &ArrayData) -> bool {
    match values.data_type() {
        DataType::Interval(IntervalUnit::YearMonth) => {
            IntervalYearMonthArray::from(values.clone()).iter().flatten().any(|months| months != 0)
        }
        _ => values.child_data().iter().any(has_months),
    }
}

fn with_fields(metadata: &ArrowReaderMetadata, fields: Fields) -> anyhow::Result<ArrowReaderMetadata> {
    if fields == *metadata.schema().fields() {
        return Ok(metadata.clone());
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    Ok(ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options)?)
}

/// Changes each field that has no fields of its own. `change` gets it with the number and the type of its Parquet column.
fn map_leaves(
    metadata: &ArrowReaderMetadata,
    mut change: impl FnMut(usize, &ColumnDescriptor, Field) -> Field,
) -> Fields {
    fn visit(field: &Field, change: &mut dyn FnMut(Field) -> Field) -> Field {
        let nested = match field.data_type() {
            DataType::List(item) => DataType::List(Arc::new(visit(item, change))),
            DataType::Map(entry, is_sorted) => DataType::Map(Arc::new(visit(entry, change)), *is_sorted),
            DataType::Struct(parts) => DataType::Struct(parts.iter().map(|part| visit(part, change)).collect()),
            _ => return change(field.clone()),
        };
        field.clone().with_data_type(nested)
    }

    let mut columns = metadata.parquet_schema().columns().iter().enumerate();
    let mut next = |leaf| match columns.next() {
        Some((at, column)) => change(at, column, leaf),
        None => leaf,
    };
    metadata.schema().fields().iter().map(|field| visit(field, &mut next)).collect()
}
