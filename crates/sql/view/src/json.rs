//! Rows as JSON, for the changelog topic. Numbers keep all their digits.

use std::fmt::Write as _;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, Float32Type, Float64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

/// The values of some columns of one row as an object.
pub(crate) fn object(batch: &RecordBatch, columns: &[usize], row: usize) -> Result<String, ArrowError> {
    let mut out = String::from("{");
    let schema = batch.schema();
    for (place, column) in columns.iter().enumerate() {
        if place > 0 {
            out.push(',');
        }
        let field = schema.field(*column);
        out.push_str(&quoted(field.name()));
        out.push(':');
        write(&mut out, field, batch.column(*column), row)?;
    }
    out.push('}');
    Ok(out)
}

fn write(out: &mut String, field: &Field, array: &ArrayRef, row: usize) -> Result<(), ArrowError> {
    if array.is_null(row) {
        out.push_str("null");
        return Ok(());
    }
    match array.data_type() {
        DataType::Null => out.push_str("null"),
        DataType::Float32 => float(out, array.as_primitive::<Float32Type>().value(row).into(), array, row)?,
        DataType::Float64 => float(out, array.as_primitive::<Float64Type>().value(row), array, row)?,
        data_type if data_type.is_numeric() || *data_type == DataType::Boolean => out.push_str(&text(array, row)?),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View if is_json(field) => {
            let json = text(array, row)?;
            let is_valid = serde_json::from_str::<serde_json::Value>(&json).is_ok();
            out.push_str(&if is_valid { json } else { quoted(&json) });
        }
        DataType::Binary | DataType::LargeBinary | DataType::FixedSizeBinary(_) => {
            let _ = write!(out, "\"\\\\x{}\"", text(array, row)?);
        }
        DataType::List(item) => elements(out, item, &array.as_list::<i32>().value(row))?,
        DataType::LargeList(item) => elements(out, item, &array.as_list::<i64>().value(row))?,
        DataType::Struct(fields) => {
            let columns = array.as_struct();
            out.push('{');
            for (place, (field, column)) in fields.iter().zip(columns.columns()).enumerate() {
                if place > 0 {
                    out.push(',');
                }
                out.push_str(&quoted(field.name()));
                out.push(':');
                write(out, field, column, row)?;
            }
            out.push('}');
        }
        _ => out.push_str(&quoted(&text(array, row)?)),
    }
    Ok(())
}

fn elements(out: &mut String, item: &Field, values: &ArrayRef) -> Result<(), ArrowError> {
    out.push('[');
    for row in 0..values.len() {
        if row > 0 {
            out.push(',');
        }
        write(out, item, values, row)?;
    }
    out.push(']');
    Ok(())
}

/// What JSON has no number for is a text.
fn float(out: &mut String, value: f64, array: &ArrayRef, row: usize) -> Result<(), ArrowError> {
    let text = text(array, row)?;
    out.push_str(&if value.is_finite() { text } else { quoted(&text) });
    Ok(())
}

fn text(array: &ArrayRef, row: usize) -> Result<String, ArrowError> {
    let options = FormatOptions::default();
    ArrayFormatter::try_new(array.as_ref(), &options)?.value(row).try_to_string()
}

fn is_json(field: &Field) -> bool {
    field.metadata().get(daybook_query::PG_TYPE_KEY).is_some_and(|pg_type| pg_type == "jsonb" || pg_type == "json")
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
