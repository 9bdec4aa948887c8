//! Decides which Arrow and SQL types the columns of a Parquet file get when Daybook reads it, for `read_parquet` and
//! `daybook load`.
//!
//! The defaults of the Arrow reader would change some values, and lose types that Arrow does not have, such as `uuid`
//! and JSON. So this file adjusts the metadata before the file is read, and refuses what cannot be read exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayData, ArrayRef, IntervalYearMonthArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Fields, IntervalUnit, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::arrow::{ARROW_SCHEMA_META_KEY, ProjectionMask};
use parquet::basic::{ConvertedType, LogicalType, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::reader::ChunkReader;
use parquet::schema::types::ColumnDescriptor;
use postgres_types::Type;

use super::parquet_output::{TYPES_AS_TEXT, TYPES_KEY};
use crate::{Cells, EncodeError, PG_TYPE_KEY, type_of_field};

/// The fields of an encoded Arrow schema can share one name, so its decoded size can be the square of its length.
const ARROW_SCHEMA_BYTES_MAX: usize = 128 << 10;

/// The metadata of the file, with types that hold all its times.
pub fn exact_metadata(footer: ParquetMetaData) -> Result<ArrowReaderMetadata, ParquetError> {
    // The writer's Arrow schema can have types that have another meaning in Daybook.
    let plain =
        ArrowReaderMetadata::try_new(Arc::new(footer), ArrowReaderOptions::new().with_skip_arrow_metadata(true))?;

    let mut written = Vec::new();
    if properties(&plain, ARROW_SCHEMA_META_KEY).all(|schema| schema.len() <= ARROW_SCHEMA_BYTES_MAX)
        && let Ok(metadata) = ArrowReaderMetadata::try_new(Arc::clone(plain.metadata()), ArrowReaderOptions::new())
    {
        metadata.schema().fields().filter_leaves(|_, leaf| {
            written.push(leaf.data_type().clone());
            true
        });
    }
    let is_complete = written.len() == plain.parquet_schema().num_columns();

    let fields = map_leaves(&plain, |at, column, leaf| match written.get(at).filter(|_| is_complete) {
        // In nanoseconds, which are the default, only the years 1677 to 2262 fit.
        _ if column.physical_type() == PhysicalType::INT96 && leaf.data_type().is_temporal() => {
            leaf.with_data_type(DataType::Timestamp(TimeUnit::Microsecond, None))
        }
        // Parquet has no type for a duration or for seconds, so only the writer's schema has the unit.
        Some(time) if time.is_temporal() && leaf.data_type().is_integer() => leaf.with_data_type(time.clone()),
        _ => leaf,
    });
    with_fields(&plain, fields)
}

/// The columns of the file, with metadata that marks the types that Arrow does not have.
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

/// The SQL type of each column. A list of simple values is an array, and other nested values are `JSONB`.
pub fn sql_types(metadata: &ArrowReaderMetadata) -> Vec<String> {
    let declared = properties(metadata, TYPES_KEY).find_map(|types| serde_json::from_str(types).ok());
    let declared: BTreeMap<String, String> = declared.unwrap_or_default();

    let type_of = |field: &Field| {
        let stored = sql_type(field);
        let original = declared.get(field.name()).filter(|name| TYPES_AS_TEXT.contains(&name.as_str()));
        match original {
            Some(original) if stored.starts_with("TEXT") => stored.replace("TEXT", &original.to_uppercase()),
            _ => stored,
        }
    };
    marked_fields(metadata).iter().map(|field| type_of(field)).collect()
}

/// Fails if one of `columns` has an interval with months in one of `row_groups`.
///
/// The Parquet reader returns either the months of an interval or its days and its time, so a part would be lost.
pub fn refuse_months(
    file: impl ChunkReader + 'static,
    metadata: &ArrowReaderMetadata,
    columns: &[usize],
    row_groups: Vec<usize>,
    batch_rows: usize,
) -> Result<(), ParquetError> {
    let mut intervals = Vec::new();
    let fields = map_leaves(metadata, |at, _, leaf| {
        let root = metadata.parquet_schema().get_column_root_idx(at);
        if !matches!(leaf.data_type(), DataType::Interval(_)) || !columns.contains(&root) {
            return leaf;
        }
        intervals.push(root);
        leaf.with_data_type(DataType::Interval(IntervalUnit::YearMonth))
    });
    if intervals.is_empty() {
        return Ok(());
    }

    // A map cannot be read without its keys, so whole columns are read.
    let mask = ProjectionMask::roots(metadata.parquet_schema(), intervals);
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, with_fields(metadata, fields)?);
    for batch in builder.with_projection(mask).with_row_groups(row_groups).with_batch_size(batch_rows).build()? {
        let batch = batch?;
        let mut read = batch.schema_ref().fields().iter().zip(batch.columns());
        if let Some((field, _)) = read.find(|(_, values)| has_months(&values.to_data())) {
            return Err(ParquetError::General(format!(
                "column \"{}\" has an interval with months, which cannot be read from Parquet; write it as text",
                field.name()
            )));
        }
    }
    Ok(())
}

/// The values of a column. `field` is from [`marked_fields`].
pub fn cells_of(field: &Field, array: &ArrayRef) -> Result<Cells, EncodeError> {
    let marked = cast_with_options(array, field.data_type(), &CastOptions { safe: false, ..CastOptions::default() })?;
    let mut cells = Cells::of(field, &marked)?;
    restore_names(&mut cells);
    Ok(cells)
}

/// [`Cells`] takes a struct with the fields `c0`, `c1` and so on for the result of `ROW(…)`, and renames them.
fn restore_names(cells: &mut Cells) {
    match cells {
        Cells::Struct(array, parts) => {
            for ((name, part), field) in parts.iter_mut().zip(array.fields()) {
                name.clone_from(field.name());
                restore_names(part);
            }
        }
        Cells::Array(_, items, _) | Cells::Map(_, _, items) => restore_names(items),
        _ => {}
    }
}

fn sql_type(field: &Field) -> String {
    match (field.data_type(), type_of_field(field)) {
        (DataType::List(item), _) if !item.data_type().is_nested() => format!("{}[]", sql_type(item)),
        (nested, _) if nested.is_nested() => "JSONB".to_owned(),
        (DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale), _) => {
            format!("NUMERIC({precision},{scale})")
        }
        (_, Type::BOOL) => "BOOLEAN".to_owned(),
        (_, Type::INT2) => "SMALLINT".to_owned(),
        (_, Type::INT4) => "INTEGER".to_owned(),
        (_, Type::INT8) => "BIGINT".to_owned(),
        (_, Type::FLOAT4) => "REAL".to_owned(),
        (_, Type::FLOAT8) => "DOUBLE PRECISION".to_owned(),
        (_, other) => other.name().to_uppercase(),
    }
}

/// The values that the footer has for `key`.
fn properties<'a>(metadata: &'a ArrowReaderMetadata, key: &'a str) -> impl Iterator<Item = &'a str> {
    let all = metadata.metadata().file_metadata().key_value_metadata().into_iter().flatten();
    all.filter(move |property| property.key == key).filter_map(|property| property.value.as_deref())
}

fn has_months(values: &ArrayData) -> bool {
    match values.data_type() {
        DataType::Interval(IntervalUnit::YearMonth) => {
            IntervalYearMonthArray::from(values.clone()).iter().flatten().any(|months| months != 0)
        }
        _ => values.child_data().iter().any(has_months),
    }
}

fn with_fields(metadata: &ArrowReaderMetadata, fields: Fields) -> Result<ArrowReaderMetadata, ParquetError> {
    if fields == *metadata.schema().fields() {
        return Ok(metadata.clone());
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options)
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
