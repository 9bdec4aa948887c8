//! Converts the values of a Parquet file to the types of SQL columns, for `read_parquet`. It also converts the minimum
//! and maximum that the file stores for each row group, with which a scan skips groups.
//!
//! Values that Arrow cannot convert exactly are printed, and `assign` then reads that text with the checks of an
//! `INSERT`.
//!
//! This file extends `ParquetFile` (in `parquet.rs`), an open file. `metadata` is its footer, `fields` are its columns
//! as Arrow fields, and `groups()` are its row groups. A `Column` is the SQL column that gets the values: `pg_type`
//! names a type that Arrow does not have, such as `jsonb`, and `modifier` is a limit such as the length of a `varchar`.
//! `cells_of` prepares an array for printing in PostgreSQL's format. `zone` is the time zone for times without an
//! offset.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringBuilder};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Date32Type, Decimal128Type, TimestampMicrosecondType};
use daybook_query::SqlError;
use daybook_table::Column;
use daybook_table::write::{RowError, assign};
use daybook_text::sqlstate;
use daybook_value::calendar::{DATES, TIMESTAMPS};
use daybook_value::files::cells_of;
use daybook_value::{EncodeError, Zone, write_json, write_text};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::basic::{ColumnOrder, Type};
use parquet::file::statistics::Statistics;

use super::ParquetFile;

impl ParquetFile {
    /// Converts `values` to the type of `column`. They are from the column with the index `at` in the file.
    pub fn convert(&self, at: usize, values: &ArrayRef, column: &Column, zone: Zone) -> Result<ArrayRef, RowError> {
        if let Some(same) = same_values(values, column) {
            return Ok(same);
        }
        if *values.data_type() == DataType::Utf8 {
            return assign(values, column, zone);
        }

        let invalid = |error: EncodeError| SqlError::new(sqlstate::DATA_EXCEPTION, error.to_string());
        let cells = cells_of(&self.fields[at], &with_own_infinity(values)).map_err(invalid)?;
        let is_object = matches!(values.data_type(), DataType::Struct(_) | DataType::Map(..));
        let is_json = is_object || matches!(column.pg_type, Some("json" | "jsonb")) && !column.data_type.is_nested();
        let write = if is_json { write_json } else { write_text };

        let mut texts = StringBuilder::new();
        let mut text = BytesMut::new();
        for row in 0..values.len() {
            if cells.is_null(row) {
                texts.append_null();
                continue;
            }
            text.clear();
            write(&mut text, &cells, row, zone).map_err(|error| RowError::new(row, invalid(error)))?;
            texts.append_value(String::from_utf8_lossy(&text));
        }
        assign(&(Arc::new(texts.finish()) as ArrayRef), column, zone)
    }

    /// The least and the greatest value in each row group. `None` unless they are also the bounds of the converted values.
    pub fn ranges(&self, at: usize, column: &Column, zone: Zone) -> Option<(ArrayRef, ArrayRef)> {
        let schema = self.metadata.schema();
        let leaves = self.metadata.parquet_schema();
        let field = schema.field(at);
        // The statistics omit NaN, which is the greatest value in SQL.
        if field.data_type().is_floating() || field.data_type().is_nested() {
            return None;
        }

        let statistics = StatisticsConverter::try_new(field.name(), schema, leaves).ok()?;
        let leaf = statistics.parquet_column_index()?;
        let is_signed = match leaves.column(leaf).physical_type() {
            Type::INT96 => return None,
            Type::INT32 | Type::INT64 => !field.data_type().is_unsigned_integer(),
            _ => false,
        };

        // Early writers compared all values as signed numbers or bytes.
        let order = self.metadata.metadata().file_metadata().column_order(leaf);
        let is_early =
            |own: &Statistics| own.is_min_max_deprecated() && own.min_bytes_opt().or(own.max_bytes_opt()).is_some();
        let has_early = self.groups().iter().filter_map(|group| group.column(leaf).statistics()).any(is_early);
        if !is_signed && (has_early || !matches!(order, ColumnOrder::TYPE_DEFINED_ORDER(_))) {
            return None;
        }

        let is_text = column.data_type == DataType::Utf8 && column.pg_type.is_none() && column.modifier.is_none();
        let bounds = |values: ArrayRef| match values.data_type() {
            DataType::Utf8 if is_text => assign(&values, column, zone).ok(),
            _ => same_values(&values, column),
        };
        bounds(statistics.row_group_mins(self.groups()).ok()?)
            .zip(bounds(statistics.row_group_maxes(self.groups()).ok()?))
    }
}

/// DuckDB writes `-infinity` as the negated greatest number. Here it is the least number.
fn with_own_infinity(values: &ArrayRef) -> ArrayRef {
    if let Some(days) = values.as_primitive_opt::<Date32Type>() {
        return Arc::new(days.unary::<_, Date32Type>(|day| if day == -i32::MAX { i32::MIN } else { day }));
    }
    let Some(times) = values.as_primitive_opt::<TimestampMicrosecondType>() else { return Arc::clone(values) };
    let changed = times.unary::<_, TimestampMicrosecondType>(|time| if time == -i64::MAX { i64::MIN } else { time });
    Arc::new(changed.with_timezone_opt(times.timezone()))
}

/// The values in the type of `column`, if only their width or their unit differs, and all are in its range.
fn same_values(values: &ArrayRef, column: &Column) -> Option<ArrayRef> {
    let from = values.data_type();
    let to = &column.data_type;
    let is_same_kind = match (from, to) {
        _ if column.modifier.is_some() => false,
        (DataType::Timestamp(_, from), DataType::Timestamp(_, to)) => from.is_some() == to.is_some(),
        (DataType::Boolean | DataType::Binary | DataType::Date32 | DataType::Decimal128(..), _) => from == to,
        _ => (from.is_integer() && to.is_integer()) || (from.is_floating() && from == to),
    };
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let cast = is_same_kind.then(|| cast_with_options(values, to, &strict).ok()).flatten()?;

    let is_in_range = match to {
        DataType::Date32 => {
            cast.as_primitive::<Date32Type>().iter().flatten().all(|day| DATES.contains(&i64::from(day)))
        }
        DataType::Timestamp(..) => {
            cast.as_primitive::<TimestampMicrosecondType>().iter().flatten().all(|time| TIMESTAMPS.contains(&time))
        }
        DataType::Decimal128(precision, _) => {
            cast.as_primitive::<Decimal128Type>().validate_decimal_precision(*precision).is_ok()
        }
        _ => true,
    };
    is_in_range.then_some(cast)
}
