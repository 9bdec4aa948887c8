//! Writes one value of a column in PostgreSQL's text format, such as `t` for true or `\x00ff` for a `bytea`. That is
//! what a client receives by default, and what `COPY` and casts to text are based on. This file chooses by the type,
//! and the files `number`, `datetime`, `interval` and `array` have the longer cases.

use std::fmt::Write;

use arrow::array::Array;
use bytes::{BufMut, BytesMut};

use crate::array::write_array_text;
use crate::datetime::{write_date, write_time, write_timestamp};
use crate::interval::write_interval;
use crate::number::{Digits, write_decimal, write_float4, write_float8, write_padded};
use crate::pg_type::is_record;
use crate::row_json::write_json;
use crate::{Cells, EncodeError, Numeric, Zone};

const HEX: &[u8; 16] = b"0123456789abcdef";

/// Appends a cell in PostgreSQL's text format. The cell must not be NULL.
pub fn write_text(out: &mut BytesMut, cells: &Cells, row: usize, zone: Zone) -> Result<(), EncodeError> {
    match cells {
        Cells::Null => {}
        Cells::Bool(cells) => out.put_u8(if cells.value(row) { b't' } else { b'f' }),
        Cells::Int2(cells) => write_padded(out, cells.value(row).into(), 1),
        Cells::Int4(cells) => write_padded(out, cells.value(row).into(), 1),
        Cells::Int8(cells) | Cells::Oid(cells) => write_padded(out, cells.value(row), 1),
        Cells::Float4(cells) => write_float4(out, cells.value(row)),
        Cells::Float8(cells) => write_float8(out, cells.value(row)),
        Cells::Numeric(cells) => write_decimal(out, cells.value(row), cells.scale()),
        Cells::AnyNumeric(cells) => cells[row].iter().for_each(|number| write_numeric(out, number)),
        Cells::LongNumeric(cells) => Digits::new(&cells.value(row).to_string(), cells.scale()).write_text(out),
        Cells::Text(cells) | Cells::Json(cells) | Cells::Jsonb(cells) | Cells::UuidText(cells) => {
            out.put_slice(cells.value(row).as_bytes());
        }
        Cells::Uuid(cells) => write_uuid(out, cells.value(row)),
        Cells::Bytea(cells) => write_hex(out, cells.value(row)),
        Cells::Date(cells) => write_date(out, cells.value(row)),
        Cells::Time(cells) => write_time(out, cells.value(row)),
        Cells::Timestamp(cells) => write_timestamp(out, cells.value(row), None, b' '),
        Cells::TimestampTz(cells) => write_timestamp(out, cells.value(row), Some(zone), b' '),
        Cells::Interval(cells) => write_interval(out, cells.value(row)),
        Cells::Array(lists, items, _) => write_array_text(out, lists, items, row, zone)?,
        Cells::Struct(rows, parts) if is_record(rows.data_type()) => write_record(out, parts, row, zone)?,
        Cells::Struct(..) | Cells::Map(..) => write_json(out, cells, row, zone)?,
    }
    Ok(())
}

/// Writes `(1,,"a b")`, in which NULL is empty.
fn write_record(out: &mut BytesMut, parts: &[(String, Cells)], row: usize, zone: Zone) -> Result<(), EncodeError> {
    out.put_u8(b'(');
    for (at, (_, cells)) in parts.iter().enumerate() {
        out.put_bytes(b',', usize::from(at > 0));
        if !cells.is_null(row) {
            let mut text = BytesMut::new();
            write_text(&mut text, cells, row, zone)?;
            let quotes =
                usize::from(text.is_empty() || text.iter().any(|byte| b"\"\\(), \t\n\r\x0b\x0c".contains(byte)));
            out.put_bytes(b'"', quotes);
            text.iter().for_each(|byte| out.put_bytes(*byte, 1 + usize::from(matches!(byte, b'"' | b'\\'))));
            out.put_bytes(b'"', quotes);
        }
    }
    out.put_u8(b')');
    Ok(())
}

/// Formats a UUID in its standard form.
pub fn uuid_text(bytes: &[u8]) -> String {
    let mut out = BytesMut::with_capacity(36);
    write_uuid(&mut out, bytes);
    String::from_utf8_lossy(&out).into_owned()
}

fn write_uuid(out: &mut BytesMut, bytes: &[u8]) {
    for (at, byte) in bytes.iter().enumerate() {
        if matches!(at, 4 | 6 | 8 | 10) {
            out.put_u8(b'-');
        }
        put_hex(out, *byte);
    }
}

fn write_hex(out: &mut BytesMut, bytes: &[u8]) {
    out.reserve(2 + 2 * bytes.len());
    out.put_slice(b"\\x");
    for byte in bytes {
        put_hex(out, *byte);
    }
}

fn put_hex(out: &mut BytesMut, byte: u8) {
    out.put_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
}

fn write_numeric(out: &mut BytesMut, number: &Numeric) {
    if let Numeric::Finite(digits, scale @ 0..=18) = number
        && let Ok(digits) = i64::try_from(digits)
    {
        return write_decimal(out, digits.into(), *scale as i8);
    }
    write!(out, "{number}").expect("a buffer grows");
}
