//! Prepares a column for the JSON in changelog topics, to which materialized views write their changes.
//!
//! In that JSON, floats, dates and times have Arrow's notation instead of PostgreSQL's, such as `1.0` and
//! `"1970-01-01T00:00:01.500Z"`. It must not change, because compaction compares the keys of these records by their
//! bytes.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::BytesMut;

use crate::{Cells, EncodeError, Zone, type_of_field, write_text};

pub(super) fn cells(field: &Field, array: &ArrayRef) -> Result<Cells, EncodeError> {
    Ok(match array.data_type() {
        DataType::Null | DataType::Boolean | DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            Cells::of(field, array)?
        }
        // `NaN` and `inf` are not valid JSON, so the writer quotes them.
        data_type if data_type.is_numeric() => Cells::Json(formatted(array)?),
        data_type if *data_type == crate::NUMERIC => Cells::of(field, array)?,
        DataType::Binary | DataType::FixedSizeBinary(_) => {
            Cells::Bytea(cast(array, &DataType::Binary)?.as_binary().clone())
        }
        DataType::List(item) | DataType::LargeList(item) => {
            let lists = cast(array, &DataType::List(Arc::clone(item)))?.as_list::<i32>().clone();
            let items = cells(item, lists.values())?;
            Cells::Array(lists, Box::new(items), type_of_field(field))
        }
        DataType::Struct(fields) => {
            let structs = array.as_struct();
            let parts = fields.iter().zip(structs.columns());
            let parts = parts.map(|(field, part)| Ok((field.name().clone(), cells(field, part)?)));
            Cells::Struct(structs.clone(), parts.collect::<Result<_, EncodeError>>()?)
        }
        _ => Cells::Text(formatted(array)?),
    })
}

fn formatted(array: &ArrayRef) -> Result<StringArray, EncodeError> {
    let formatter = ArrayFormatter::try_new(array.as_ref(), &FormatOptions::default())?;
    let mut texts = StringBuilder::with_capacity(array.len(), 0);
    for row in 0..array.len() {
        // Arrow cannot format infinite and very late times, or 24:00.
        let text = || formatter.value(row).try_to_string().or_else(|_| postgres_text(&array.slice(row, 1)));
        texts.append_option(array.is_valid(row).then(text).transpose()?);
    }
    Ok(texts.finish())
}

fn postgres_text(value: &ArrayRef) -> Result<String, EncodeError> {
    let cells = Cells::of(&Field::new("value", value.data_type().clone(), true), value)?;
    let mut out = BytesMut::new();
    write_text(&mut out, &cells, 0, Zone::named("UTC"))?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}
