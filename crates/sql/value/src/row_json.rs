//! Writes rows and single values as JSON, such as `{"id":7,"name":"Ann"}`. It serves `to_jsonb`, composite values,
//! server-sent events and the records of changelog topics.
//!
//! JSON has no notation for times or for NaN, and [`JsonStyle`] chooses between two: that of PostgreSQL's `to_json`,
//! and that of changelog topics.
//!
//! `Cells` is an Arrow column that is downcast to its PostgreSQL type, and a *cell* is one of its values.

mod changelog;
#[cfg(test)]
mod tests;

use arrow::array::RecordBatch;
use bytes::{BufMut, BytesMut};

use crate::datetime::{write_date, write_timestamp};
use crate::{Cells, EncodeError, Zone, write_json_string, write_text};

/// The notation of floats, dates, times and intervals.
#[derive(Clone, Copy, Debug)]
pub enum JsonStyle {
    /// The notation of PostgreSQL's `to_json` in a time zone: `1`, `"Infinity"`, `"1970-01-01T00:00:01.5+00:00"`.
    Postgres(Zone),
    /// Arrow's notation: `1.0`, `"inf"`, `"1970-01-01T00:00:01.500Z"`. Record keys in compacted topics use it, so it must not change.
    Changelog,
}

/// A batch that is prepared for writing one JSON object per row.
#[derive(Debug)]
pub struct JsonRows {
    names: Vec<String>,
    columns: Vec<Cells>,
    zone: Zone,
}

impl JsonRows {
    /// Prepares the columns of `batch` that have the given indexes. Fails if a value cannot be represented in `style`.
    pub fn new(batch: &RecordBatch, indexes: &[usize], style: JsonStyle) -> Result<Self, EncodeError> {
        let batch = batch.project(indexes)?;
        let fields = batch.schema_ref().fields();
        let columns = fields.iter().zip(batch.columns()).map(|(field, array)| match style {
            JsonStyle::Postgres(_) => Cells::of(field, array),
            JsonStyle::Changelog => changelog::cells(field, array),
        });
        let zone = match style {
            JsonStyle::Postgres(zone) => zone,
            JsonStyle::Changelog => Zone::named("UTC"),
        };
        let names = fields.iter().map(|field| field.name().clone()).collect();
        Ok(Self { names, columns: columns.collect::<Result<_, _>>()?, zone })
    }

    /// Writes the texts of these columns without quotes. They must be JSON, as the text of a `vector` is.
    #[must_use]
    pub fn with_json_in(mut self, names: &[String]) -> Self {
        for (_, column) in self.names.iter().zip(&mut self.columns).filter(|(name, _)| names.contains(name)) {
            if let Cells::Text(texts) = column {
                *column = Cells::Json(texts.clone());
            }
        }
        self
    }

    /// Returns a row as an object. `row` must be less than the number of rows in the batch.
    pub fn object(&self, row: usize) -> Result<String, EncodeError> {
        let mut out = BytesMut::new();
        write_sequence(&mut out, b"{}", 0..self.columns.len(), |out, at| {
            write_json_string(out, &self.names[at]);
            out.put_u8(b':');
            write_json(out, &self.columns[at], row, self.zone)
        })?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    }
}

/// Appends a cell as JSON. Numbers that JSON can represent keep all their digits, and JSON values are unchanged. Other
/// values become strings; timestamps have a `T` between date and time.
pub fn write_json(out: &mut BytesMut, cells: &Cells, row: usize, zone: Zone) -> Result<(), EncodeError> {
    if cells.is_null(row) {
        out.put_slice(b"null");
        return Ok(());
    }
    match cells {
        Cells::Bool(cells) => out.put_slice(if cells.value(row) { b"true" } else { b"false" }),
        Cells::Float4(floats) if floats.value(row).is_finite() => write_text(out, cells, row, zone)?,
        Cells::AnyNumeric(numbers) if matches!(numbers[row], Some(crate::Numeric::Finite(..))) => {
            write_text(out, cells, row, zone)?
        }
        Cells::Float8(floats) if floats.value(row).is_finite() => write_text(out, cells, row, zone)?,
        Cells::Int2(_)
        | Cells::Int4(_)
        | Cells::Int8(_)
        | Cells::Oid(_)
        | Cells::Numeric(_)
        | Cells::LongNumeric(_) => {
            write_text(out, cells, row, zone)?;
        }
        Cells::Json(texts) | Cells::Jsonb(texts) => write_raw_json(out, texts.value(row)),
        Cells::Text(texts) | Cells::UuidText(texts) => write_json_string(out, texts.value(row)),
        Cells::Date(days) => quoted(out, |out| write_date(out, days.value(row))),
        Cells::Timestamp(moments) => quoted(out, |out| write_timestamp(out, moments.value(row), None, b'T')),
        Cells::TimestampTz(moments) => quoted(out, |out| write_timestamp(out, moments.value(row), Some(zone), b'T')),
        Cells::Array(lists, items, _) => {
            let offsets = lists.value_offsets();
            write_sequence(out, b"[]", offsets[row] as usize..offsets[row + 1] as usize, |out, item| {
                write_json(out, items, item, zone)
            })?;
        }
        Cells::Struct(_, parts) => {
            write_sequence(out, b"{}", 0..parts.len(), |out, part| {
                let (name, cells) = &parts[part];
                write_json_string(out, name);
                out.put_u8(b':');
                write_json(out, cells, row, zone)
            })?;
        }
        Cells::Map(maps, keys, values) => {
            let offsets = maps.value_offsets();
            write_sequence(out, b"{}", offsets[row] as usize..offsets[row + 1] as usize, |out, entry| {
                let mut key = BytesMut::new();
                write_text(&mut key, keys, entry, zone)?;
                write_json_string(out, &String::from_utf8_lossy(&key));
                out.put_u8(b':');
                write_json(out, values, entry, zone)
            })?;
        }
        _ => {
            let mut text = BytesMut::new();
            write_text(&mut text, cells, row, zone)?;
            write_json_string(out, &String::from_utf8_lossy(&text));
        }
    }
    Ok(())
}

fn write_sequence(
    out: &mut BytesMut,
    brackets: &[u8; 2],
    items: std::ops::Range<usize>,
    mut write: impl FnMut(&mut BytesMut, usize) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    out.put_u8(brackets[0]);
    for (at, item) in items.enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        write(out, item)?;
    }
    out.put_u8(brackets[1]);
    Ok(())
}

/// Writes valid JSON unchanged, and any other text as a JSON string.
fn write_raw_json(out: &mut BytesMut, text: &str) {
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => out.put_slice(text.trim().as_bytes()),
        Err(_) => write_json_string(out, text),
    }
}

fn quoted(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    out.put_u8(b'"');
    write(out);
    out.put_u8(b'"');
}
