//! Prepares rows for a Parquet file that Daybook writes, with `COPY … TO` or in a sink for files or Iceberg.
//!
//! Other programs must be able to read the file, so each column gets a type that all common readers support. Any other
//! type, such as `jsonb` or `numeric` without a precision, becomes text. A property in the footer lists those columns,
//! so that Daybook gets their types back when it reads the file.
//!
//! `Cells` is an Arrow column that is downcast to its PostgreSQL type, and a *cell* is one of its values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ListArray, RecordBatch, StringBuilder, StructArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use bytes::BytesMut;
use daybook_types::calendar::DAY_MICROS;
use parquet::file::metadata::KeyValue;

use crate::{Cells, EncodeError, Zone, type_of_field, write_text};

/// The key of [`types_of_texts`] in the footer.
pub(super) const TYPES_KEY: &str = "daybook.types";
/// The types whose values can be stored as text.
pub(super) const TYPES_AS_TEXT: [&str; 6] = ["numeric", "uuid", "json", "jsonb", "time", "interval"];

/// The days whose hours since 1970 fit into the 32 bits of a partition value: about 240,000 years in each direction.
pub const STORED_DAYS: RangeInclusive<i64> = i32::MIN as i64 / 24..=i32::MAX as i64 / 24 - 1;

/// Why rows cannot be stored, by their index.
pub type Refusals = BTreeMap<usize, String>;

/// Converts `rows` to the types that are stored in Parquet, and lists the rows that cannot be stored. The converted
/// batch still contains those rows.
pub fn stored_rows(rows: &RecordBatch) -> Result<(RecordBatch, Refusals), EncodeError> {
    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    let mut refusals = Refusals::new();
    for (field, array) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let cells = Cells::of(field, array)?;
        let (array, refused) = convert_cells(&cells, array.len())?;

        refusals.extend(refused.into_iter().map(|(row, cause)| (row, format!("column {}: {cause}", field.name()))));
        fields.push(Field::new(field.name(), array.data_type().clone(), true));
        arrays.push(array);
    }

    let converted = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    Ok((converted, refusals))
}

/// A property for the footer, from which Daybook restores the types that it has stored as text.
///
/// It is a JSON object with the name of each such column, and the type of its values or its elements.
pub fn types_of_texts(schema: &Schema) -> KeyValue {
    let types = schema.fields().iter().filter_map(|field| {
        // The name of an array type is that of its elements after an underscore.
        let name = type_of_field(field).name().trim_start_matches('_').to_owned();
        TYPES_AS_TEXT.contains(&name.as_str()).then(|| (field.name().clone(), name.into()))
    });
    KeyValue::new(TYPES_KEY.to_owned(), serde_json::Value::Object(types.collect()).to_string())
}

fn convert_cells(cells: &Cells, count: usize) -> Result<(ArrayRef, Refusals), ArrowError> {
    let mut refusals = Refusals::new();
    let array: ArrayRef = match cells {
        Cells::Bool(values) => Arc::new(values.clone()),
        Cells::Int2(values) => cast(values, &DataType::Int32)?,
        Cells::Int4(values) => Arc::new(values.clone()),
        Cells::Int8(values) | Cells::Oid(values) => Arc::new(values.clone()),
        Cells::Float4(values) => Arc::new(values.clone()),
        Cells::Float8(values) => Arc::new(values.clone()),
        Cells::Text(values) | Cells::Json(values) | Cells::Jsonb(values) => Arc::new(values.clone()),
        Cells::Bytea(values) => Arc::new(values.clone()),
        // With a precision of 1, the Parquet writer chooses a physical type that Iceberg does not allow.
        Cells::Numeric(values) if values.scale() >= 0 => {
            Arc::new(values.clone().with_precision_and_scale(values.precision().max(2), values.scale())?)
        }
        Cells::Date(values) => {
            refusals = out_of_range(values.iter().map(|day| day.map(i64::from)));
            Arc::new(values.clone())
        }
        Cells::Timestamp(values) | Cells::TimestampTz(values) => {
            refusals = out_of_range(values.iter().map(|micros| Some(micros?.div_euclid(DAY_MICROS))));
            Arc::new(values.clone().with_timezone_opt(matches!(cells, Cells::TimestampTz(_)).then_some("UTC")))
        }
        Cells::Array(lists, items, _) => {
            let (items, refused) = convert_cells(items, lists.values().len())?;
            for (row, ends) in lists.value_offsets().windows(2).enumerate() {
                let first = refused.range(ends[0] as usize..ends[1] as usize).next();
                refusals.extend(first.map(|(_, cause)| (row, cause.clone())));
            }

            let element = Arc::new(Field::new("element", items.data_type().clone(), true));
            Arc::new(ListArray::try_new(element, lists.offsets().clone(), items, lists.nulls().cloned())?)
        }
        Cells::Struct(records, parts) if !parts.is_empty() => {
            let mut fields = Vec::new();
            let mut arrays = Vec::new();
            for (name, part) in parts {
                let (array, refused) = convert_cells(part, count)?;
                refusals.extend(refused);
                fields.push(Field::new(name, array.data_type().clone(), true));
                arrays.push(array);
            }
            Arc::new(StructArray::try_new(fields.into(), arrays, records.nulls().cloned())?)
        }
        _ => texts(cells, count, &mut refusals),
    };

    refusals.retain(|&row, _| !cells.is_null(row));
    Ok((array, refusals))
}

fn out_of_range(days: impl Iterator<Item = Option<i64>>) -> Refusals {
    let outside = days.enumerate().filter(|(_, day)| day.is_some_and(|day| !STORED_DAYS.contains(&day)));
    outside
        .map(|(row, _)| (row, "the time is infinite or too large; replace it in the view or the query".to_owned()))
        .collect()
}

fn texts(cells: &Cells, count: usize, refusals: &mut Refusals) -> ArrayRef {
    let mut texts = StringBuilder::new();
    let mut text = BytesMut::new();
    let zone = Zone::named("UTC");
    for row in 0..count {
        if cells.is_null(row) {
            texts.append_null();
            continue;
        }

        text.clear();
        if let Err(error) = write_text(&mut text, cells, row, zone) {
            refusals.insert(row, error.to_string());
        }
        texts.append_value(String::from_utf8_lossy(&text));
    }
    Arc::new(texts.finish())
}
