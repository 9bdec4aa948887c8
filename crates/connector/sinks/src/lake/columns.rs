//! Converts rows to the types that all common readers of Parquet and Iceberg support. Other types become text.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, ListArray, RecordBatch, StringBuilder, StructArray, UInt32Array};
use arrow::compute::{cast, nullif, take_record_batch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::BytesMut;
use daybook_sink_target::{RefusedRow, SinkBatch, TargetError};
use daybook_types::calendar::DAY_MICROS;
use daybook_value::{Cells, Zone, write_text};

use super::Result;

/// The days whose hours since 1970 fit into the 32 bits of a partition value: about 240,000 years in each direction.
pub(super) const DAYS: RangeInclusive<i64> = i32::MIN as i64 / 24..=i32::MAX as i64 / 24 - 1;

/// Why rows cannot be stored, by their index.
pub(crate) type Refusals = BTreeMap<usize, String>;

pub(crate) fn stored_schema(schema: &SchemaRef) -> Result<SchemaRef> {
    Ok(convert(&RecordBatch::new_empty(Arc::clone(schema)))?.0.schema())
}

/// The rows of `batch`, in which a delete has NULL outside its key.
pub(crate) fn without_deleted_values(batch: &SinkBatch, key: &[usize]) -> Result<RecordBatch> {
    let deletes = BooleanArray::from(batch.deletes.clone());
    let columns = batch.rows.columns().iter().enumerate();
    let columns =
        columns.map(|(at, array)| if key.contains(&at) { Ok(Arc::clone(array)) } else { nullif(array, &deletes) });

    let columns = columns.collect::<std::result::Result<_, _>>();
    columns.and_then(|columns| RecordBatch::try_new(batch.rows.schema(), columns)).map_err(TargetError::invalid)
}

/// The result still contains the refused rows.
pub(crate) fn convert(rows: &RecordBatch) -> Result<(RecordBatch, Refusals)> {
    let (mut fields, mut arrays, mut refusals) = (Vec::new(), Vec::new(), Refusals::new());
    for (field, array) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let cells = Cells::of(field, array).map_err(TargetError::invalid)?;
        let (array, refused) = convert_cells(&cells, array.len()).map_err(TargetError::invalid)?;

        refusals.extend(refused.into_iter().map(|(row, cause)| (row, format!("column {}: {cause}", field.name()))));
        fields.push(Field::new(field.name(), array.data_type().clone(), true));
        arrays.push(array);
    }

    let converted = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(TargetError::invalid)?;
    Ok((converted, refusals))
}

/// Omits deletes: a key that cannot be stored is not in the target.
pub(crate) fn refused_rows(batch: &SinkBatch, refusals: Refusals) -> Vec<RefusedRow> {
    refusals
        .into_iter()
        .filter(|(row, _)| !batch.deletes[*row])
        .map(|(row, reason)| RefusedRow { row, reason })
        .collect()
}

/// `indexes` are ascending.
pub(crate) fn select(rows: &RecordBatch, indexes: &[usize]) -> Result<RecordBatch> {
    if indexes.len() == rows.num_rows() {
        return Ok(rows.clone());
    }
    let indexes = UInt32Array::from_iter_values(indexes.iter().map(|&row| row as u32));
    take_record_batch(rows, &indexes).map_err(TargetError::invalid)
}

fn convert_cells(cells: &Cells, count: usize) -> std::result::Result<(ArrayRef, Refusals), ArrowError> {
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
            let (mut fields, mut arrays) = (Vec::new(), Vec::new());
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
    let outside = days.enumerate().filter(|(_, day)| day.is_some_and(|day| !DAYS.contains(&day)));
    outside.map(|(row, _)| (row, "the time is infinite or too large; replace it in the view".to_owned())).collect()
}

fn texts(cells: &Cells, count: usize, refusals: &mut Refusals) -> ArrayRef {
    let (mut texts, mut text, zone) = (StringBuilder::new(), BytesMut::new(), Zone::named("UTC"));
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
