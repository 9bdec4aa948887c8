//! Converts the values that `INSERT` and `UPDATE` write to the types of their columns, by the rules of PostgreSQL's
//! assignment casts. For example, 1.5 may be written to an `int` column and is rounded, but a boolean may not.
//!
//! A value of another type is printed as text, and `input.rs` parses that text as the column's type. So constants,
//! parameters, query results and `COPY` pass the same checks.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringArray, StringBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use daybook_format::value;
use daybook_text::{SqlError, sqlstate};
use daybook_value::{Cells, NUMERIC, Numeric, PG_TYPE_KEY, Zone, type_of_field, write_text};

use crate::write::error::{RowError, internal};
use crate::write::input::Input;
use crate::{Column, comparable};

/// Converts `values` to the type of `column`. `zone` is that of the session.
pub fn assign(values: &ArrayRef, column: &Column, zone: Zone) -> Result<ArrayRef, RowError> {
    // Not every text is valid for its column, and a time from a client can be out of range.
    let needs_check =
        matches!(column.data_type, DataType::Utf8 | DataType::Date32 | DataType::Time64(_) | DataType::List(_));
    if *values.data_type() == column.data_type && column.modifier.is_none() && !needs_check {
        return Ok(Arc::clone(values));
    }

    let texts = assigned_text(values, column, zone)?;
    let parsed = Input { texts: &texts, field: &column.field(), modifier: column.modifier, zone }.parse();
    parsed.map_err(|error| RowError { column: Some(column.name.clone()), ..error })
}

/// The texts that [`assign`] converts to the same values as `values`.
pub fn assigned_text(values: &ArrayRef, column: &Column, zone: Zone) -> Result<StringArray, SqlError> {
    texts_for(values, &column.field(), zone)
}

/// Converts `values` from the type of `from` to that of `to`. `None` unless each value can be converted back unchanged.
pub fn convert_exactly(values: &ArrayRef, from: &Field, to: &Field) -> Option<ArrayRef> {
    if from.data_type().is_integer() && to.data_type().is_integer() {
        return cast(values, to.data_type()).ok().filter(|converted| converted.null_count() == values.null_count());
    }

    let convert = |values: &ArrayRef, field: &Field| {
        let texts = texts_for(values, field, Zone::UTC).ok()?;
        Input { texts: &texts, field, modifier: None, zone: Zone::UTC }.parse().ok()
    };
    let converted = convert(values, to)?;
    let restored = convert(&converted, from)?;
    (comparable(&restored).to_data() == comparable(values).to_data()).then_some(converted)
}

fn texts_for(values: &ArrayRef, to: &Field, zone: Zone) -> Result<StringArray, SqlError> {
    if let Some(texts) = values.as_string_opt::<i32>() {
        return Ok(texts.clone());
    }

    let from = Field::new("", values.data_type().clone(), true);
    if !is_assignable(from.data_type(), to) && values.logical_null_count() < values.len() {
        let from = type_name(&from);
        let name = to.name();
        let to = type_name(to);
        let message = format!("column \"{name}\" is of type {to} but expression is of type {from}");
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).with_hint("cast the expression"));
    }

    let cells = Cells::of(&from, values).map_err(internal)?;
    let mut texts = StringBuilder::with_capacity(values.len(), 0);
    let mut out = BytesMut::new();
    for row in 0..values.len() {
        if cells.is_null(row) {
            texts.append_null();
            continue;
        }

        out.clear();
        write_text(&mut out, &cells, row, zone).map_err(internal)?;
        let text = String::from_utf8_lossy(&out);
        texts.append_value(converted(&cells, row, &text, to.data_type()).as_deref().unwrap_or(&text));
    }
    Ok(texts.finish())
}

/// The type as `CREATE TABLE` declares it.
pub fn type_name(field: &Field) -> String {
    match field.data_type() {
        DataType::List(item) => format!("{}[]", type_name(item)),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            format!("numeric({precision},{scale})")
        }
        DataType::Boolean => "boolean".to_owned(),
        DataType::Int16 => "smallint".to_owned(),
        DataType::Int32 => "integer".to_owned(),
        DataType::Int64 => "bigint".to_owned(),
        DataType::Float32 => "real".to_owned(),
        DataType::Float64 => "double precision".to_owned(),
        DataType::Utf8 if !matches!(type_of_field(field).name(), "uuid" | "json" | "jsonb") => "text".to_owned(),
        _ => type_of_field(field).name().to_owned(),
    }
}

/// The text of the cast's result, if it differs from the `text` of its argument. For example, 1.5 becomes `2` for an
/// integer.
fn converted(cells: &Cells, row: usize, text: &str, to: &DataType) -> Option<String> {
    let (float, digits) = match cells {
        Cells::Bool(values) => return Some(values.value(row).to_string()),
        Cells::Numeric(_) | Cells::LongNumeric(_) | Cells::AnyNumeric(_) if to.is_integer() => {
            return Some(value::decimal128(text, 38, 0)?.to_string());
        }
        Cells::Float4(values) => (f64::from(values.value(row)), f32::DIGITS),
        Cells::Float8(values) => (values.value(row), f64::DIGITS),
        _ => return None,
    };

    match to {
        _ if to.is_integer() => Some(format!("{:.0}", float.round_ties_even())),
        _ if to.is_floating() => Some(format!("{float:e}")),
        _ if is_number(to) => {
            Some(format!("{float:.*e}", digits as usize - 1).parse::<Numeric>().ok()?.trimmed().to_string())
        }
        _ => None,
    }
}

fn is_assignable(from: &DataType, to: &Field) -> bool {
    match (from, to.data_type()) {
        (DataType::Null | DataType::Utf8, _) | (DataType::Struct(_), DataType::Utf8) => true,
        (_, DataType::Utf8) => !to.metadata().contains_key(PG_TYPE_KEY),
        (DataType::List(from), DataType::List(to)) => is_assignable(from.data_type(), to),
        (DataType::Timestamp(..) | DataType::Date32, DataType::Timestamp(..) | DataType::Date32) => true,
        (DataType::Timestamp(..), DataType::Time64(_)) | (DataType::Time64(_), DataType::Interval(_)) => true,
        (from, to) => from == to || is_number(from) && is_number(to),
    }
}

fn is_number(data_type: &DataType) -> bool {
    data_type.is_numeric() || *data_type == NUMERIC
}
