//! A cell as JSON: what a composite value is on the wire, and what rows are in a stream of server-sent events.

use std::fmt::Write;

use bytes::{BufMut, BytesMut};

use super::calendar::write_timestamp;
use super::text::write_text;
use super::{Cells, EncodeError, Zone};

/// Numbers are numbers with all their digits, but for those JSON doesn't have; json stays what it is; all else is text, moments
/// with a `T` between date and time.
pub fn write_json(out: &mut BytesMut, cells: &Cells, row: usize, zone: Zone) -> Result<(), EncodeError> {
    if cells.is_null(row) {
        out.put_slice(b"null");
        return Ok(());
    }
    match cells {
        Cells::Bool(cells) => out.put_slice(if cells.value(row) { b"true" } else { b"false" }),
        Cells::Float4(floats) if floats.value(row).is_finite() => write_text(out, cells, row, zone)?,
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
        Cells::Text(texts) => write_json_string(out, texts.value(row)),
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

/// A row as an object.
pub fn push_row_object(
    out: &mut BytesMut,
    names: &[String],
    columns: &[Cells],
    row: usize,
    zone: Zone,
) -> Result<(), EncodeError> {
    write_sequence(out, b"{}", 0..columns.len(), |out, at| {
        write_json_string(out, &names[at]);
        out.put_u8(b':');
        write_json(out, &columns[at], row, zone)
    })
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

/// Text that claims to be JSON stays as it is if it is, and becomes a string otherwise.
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

pub(crate) fn write_json_string(out: &mut BytesMut, text: &str) {
    out.put_u8(b'"');
    for c in text.chars() {
        match c {
            '"' => out.put_slice(b"\\\""),
            '\\' => out.put_slice(b"\\\\"),
            '\n' => out.put_slice(b"\\n"),
            '\r' => out.put_slice(b"\\r"),
            '\t' => out.put_slice(b"\\t"),
            c if (c as u32) < 0x20 => write!(out, "\\u{:04x}", c as u32).expect("a buffer grows"),
            c => out.put_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    out.put_u8(b'"');
}
