//! Writes one value of a column in PostgreSQL's binary format. A client of the wire protocol can ask for this format
//! instead of text, and many drivers do. Numbers are big-endian, and dates and times count from 2000-01-01. The text
//! format is in `text.rs`.

use bytes::{BufMut, BytesMut};
use daybook_types::uuid_of_text;

use crate::array::write_array_binary;
use crate::datetime::{pg_days, pg_micros};
use crate::interval::NANOS_PER_MICRO;
use crate::number::Digits;
use crate::text::write_text;
use crate::{Cells, EncodeError, Zone};

/// The version byte at the start of a binary `jsonb` value.
const JSONB_LAYOUT: u8 = 1;

/// Appends a cell in PostgreSQL's binary format. The cell must not be NULL.
pub fn write_binary(out: &mut BytesMut, cells: &Cells, row: usize, zone: Zone) -> Result<(), EncodeError> {
    match cells {
        Cells::Null => {}
        Cells::Bool(cells) => out.put_u8(cells.value(row).into()),
        Cells::Int2(cells) => out.put_i16(cells.value(row)),
        Cells::Int4(cells) => out.put_i32(cells.value(row)),
        Cells::Int8(cells) => out.put_i64(cells.value(row)),
        Cells::Oid(cells) => {
            let value = cells.value(row);
            let out_of_range = |_| EncodeError::OutOfRange { what: value.to_string(), pg_type: "oid" };
            out.put_u32(u32::try_from(value).map_err(out_of_range)?);
        }
        Cells::Float4(cells) => out.put_f32(cells.value(row)),
        Cells::Float8(cells) => out.put_f64(cells.value(row)),
        Cells::Numeric(cells) => Digits::new(&cells.value(row).to_string(), cells.scale()).write_binary(out),
        Cells::AnyNumeric(cells) => {
            cells[row].iter().for_each(|number| crate::number::write_numeric_binary(out, number))
        }
        Cells::LongNumeric(cells) => Digits::new(&cells.value(row).to_string(), cells.scale()).write_binary(out),
        Cells::Text(cells) | Cells::Json(cells) => out.put_slice(cells.value(row).as_bytes()),
        Cells::Jsonb(cells) => {
            out.put_u8(JSONB_LAYOUT);
            out.put_slice(cells.value(row).as_bytes());
        }
        Cells::UuidText(cells) => {
            let text = cells.value(row);
            let uuid = uuid_of_text(text).ok_or_else(|| EncodeError::Uuid { text: text.to_owned() })?;
            out.put_slice(uuid.as_bytes());
        }
        Cells::Uuid(cells) => out.put_slice(cells.value(row)),
        Cells::Bytea(cells) => out.put_slice(cells.value(row)),
        Cells::Date(cells) => out.put_i32(pg_days(cells.value(row))?),
        Cells::Time(cells) => out.put_i64(cells.value(row)),
        Cells::Timestamp(cells) | Cells::TimestampTz(cells) => out.put_i64(pg_micros(cells.value(row))?),
        Cells::Interval(cells) => {
            let value = cells.value(row);
            out.put_i64(value.nanoseconds / NANOS_PER_MICRO);
            out.put_i32(value.days);
            out.put_i32(value.months);
        }
        Cells::Array(lists, items, pg_type) => write_array_binary(out, lists, items, pg_type, row, zone)?,
        Cells::Struct(..) | Cells::Map(..) => write_text(out, cells, row, zone)?,
    }
    Ok(())
}

/// Writes a value with a length prefix.
pub fn put_sized(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    put_length(out, 0, write)
}

/// Writes a length prefix that includes itself, as in message headers.
pub fn put_counted(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    put_length(out, 4, write)
}

fn put_length(
    out: &mut BytesMut,
    own: usize,
    write: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let at = out.len();
    out.put_i32(0);
    write(out)?;
    let length = i32::try_from(out.len() - at - 4 + own).map_err(|_| EncodeError::RowTooLarge)?;
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
