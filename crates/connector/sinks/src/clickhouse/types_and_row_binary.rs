//! Chooses the ClickHouse type for each column of a sink, and encodes values in `RowBinary`, the format of its inserts.
//!
//! The server does not validate this format, so every value that it would change is refused here.
//!
//! `Cells` is an Arrow column, downcast by its SQL type. A refused value is an error with the reason, for which the
//! sink sets that row aside.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use daybook_types::calendar::DAY_MICROS;
use daybook_value::{Cells, Zone, write_json, write_text};
use uuid::Uuid;

/// The years 1900 to 2299, which `Date32` and `DateTime64` support in all versions.
const DAYS: Range<i64> = -25_567..120_530;

/// How the values of a column are written for its type in ClickHouse.
pub(super) enum Encoding {
    Nullable(Box<Self>),
    Array(Box<Self>),
    String(Zone),
    /// The type that [`fixed_type`] returns.
    Fixed {
        bytes: usize,
    },
}

/// Arrays are JSON in a `String`, because an `Array` cannot be NULL.
pub(super) fn default_type(cells: &Cells) -> String {
    format!("Nullable({})", fixed_type(cells).map_or("String".to_owned(), |(name, _)| name))
}

pub(super) fn header(columns: &[(&str, String)]) -> BytesMut {
    let mut out = BytesMut::new();
    write_length(&mut out, columns.len());
    columns.iter().for_each(|(name, _)| write_string(&mut out, name.as_bytes()));
    columns.iter().for_each(|(_, data_type)| write_string(&mut out, data_type.as_bytes()));
    out
}

impl Encoding {
    /// `None` if `data_type` cannot hold the values unchanged.
    pub(super) fn of(data_type: &str, cells: &Cells) -> Option<Self> {
        let data_type = argument("LowCardinality", data_type).unwrap_or(data_type);
        match (argument("Nullable", data_type), argument("Array", data_type), cells) {
            (Some(inner), ..) => Some(Self::Nullable(Box::new(Self::of_scalar(inner, cells)?))),
            (_, Some(inner), Cells::Array(_, items, _)) => Some(Self::Array(Box::new(Self::of(inner, items)?))),
            _ => Self::of_scalar(data_type, cells),
        }
    }

    fn of_scalar(data_type: &str, cells: &Cells) -> Option<Self> {
        if data_type == "String" {
            return Some(Self::String(Zone::named("UTC")));
        }

        let (name, bytes) = fixed_type(cells)?;
        let differs_in_zone = matches!(cells, Cells::TimestampTz(_)) && data_type.starts_with("DateTime64(6");
        (name == data_type || differs_in_zone).then_some(Self::Fixed { bytes })
    }

    pub(super) fn write(&self, out: &mut BytesMut, cells: &Cells, row: usize) -> Result<(), String> {
        match (self, cells) {
            (Self::Nullable(_), _) if cells.is_null(row) => out.put_u8(1),
            _ if cells.is_null(row) => {
                return Err("its type in ClickHouse has no NULL; use coalesce in the view".to_owned());
            }
            (Self::Nullable(inner), _) => {
                out.put_u8(0);
                inner.write(out, cells, row)?;
            }
            (Self::Array(inner), Cells::Array(lists, items, _)) => {
                let mut range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
                write_length(out, range.len());
                range.try_for_each(|item| inner.write(out, items, item))?;
            }
            (Self::Array(_), _) => return Err("the value is not an array".to_owned()),
            (Self::String(_), Cells::Text(texts)) => write_string(out, texts.value(row).as_bytes()),
            (Self::String(_), Cells::Bytea(values)) => write_string(out, values.value(row)),
            (Self::String(zone), _) => {
                let write = if matches!(cells, Cells::Array(..)) { write_json } else { write_text };
                let mut text = BytesMut::new();
                write(&mut text, cells, row, *zone).map_err(|error| error.to_string())?;
                write_string(out, &text);
            }
            (Self::Fixed { bytes }, _) => write_fixed(out, cells, row, *bytes)?,
        }
        Ok(())
    }

    pub(super) fn write_default(&self, out: &mut BytesMut) {
        match self {
            Self::Nullable(_) => out.put_u8(1),
            Self::Array(_) | Self::String(_) => write_length(out, 0),
            Self::Fixed { bytes } => out.put_bytes(0, *bytes),
        }
    }
}

pub(super) fn write_uuid(out: &mut BytesMut, uuid: Uuid) {
    let (high, low) = uuid.as_u64_pair();
    out.put_u64_le(high);
    out.put_u64_le(low);
}

/// For a type `wrapper(X)`, returns `X`.
pub(super) fn argument<'a>(wrapper: &str, data_type: &'a str) -> Option<&'a str> {
    data_type.strip_prefix(wrapper)?.strip_prefix('(')?.strip_suffix(')')
}

/// The name and the size of the equivalent type.
fn fixed_type(cells: &Cells) -> Option<(String, usize)> {
    let (name, bytes) = match cells {
        Cells::Bool(_) => ("Bool", 1),
        Cells::Int2(_) => ("Int16", 2),
        Cells::Int4(_) => ("Int32", 4),
        Cells::Int8(_) | Cells::Oid(_) => ("Int64", 8),
        Cells::Float4(_) => ("Float32", 4),
        Cells::Float8(_) => ("Float64", 8),
        Cells::Uuid(_) | Cells::UuidText(_) => ("UUID", 16),
        Cells::Date(_) => ("Date32", 4),
        Cells::Timestamp(_) | Cells::TimestampTz(_) => ("DateTime64(6, 'UTC')", 8),
        Cells::Numeric(values) if values.scale() >= 0 => {
            let bytes = match values.precision() {
                ..=9 => 4,
                10..=18 => 8,
                _ => 16,
            };
            return Some((format!("Decimal({}, {})", values.precision(), values.scale()), bytes));
        }
        _ => return None,
    };
    Some((name.to_owned(), bytes))
}

fn write_fixed(out: &mut BytesMut, cells: &Cells, row: usize, bytes: usize) -> Result<(), String> {
    match cells {
        Cells::Bool(values) => out.put_u8(values.value(row).into()),
        Cells::Int2(values) => out.put_i16_le(values.value(row)),
        Cells::Int4(values) => out.put_i32_le(values.value(row)),
        Cells::Int8(values) | Cells::Oid(values) => out.put_i64_le(values.value(row)),
        Cells::Float4(values) => out.put_f32_le(values.value(row)),
        Cells::Float8(values) => out.put_f64_le(values.value(row)),
        Cells::Numeric(values) => out.put_slice(&values.value(row).to_le_bytes()[..bytes]),
        Cells::Uuid(values) => write_uuid(out, Uuid::from_slice(values.value(row)).map_err(|error| error.to_string())?),
        Cells::UuidText(texts) => {
            write_uuid(out, Uuid::parse_str(texts.value(row)).map_err(|error| error.to_string())?)
        }
        Cells::Date(days) if DAYS.contains(&days.value(row).into()) => out.put_i32_le(days.value(row)),
        Cells::Timestamp(micros) | Cells::TimestampTz(micros)
            if DAYS.contains(&micros.value(row).div_euclid(DAY_MICROS)) =>
        {
            out.put_i64_le(micros.value(row));
        }
        _ => return Err("the time is outside the years 1900 to 2299; replace it in the view".to_owned()),
    }
    Ok(())
}

fn write_string(out: &mut BytesMut, bytes: &[u8]) {
    write_length(out, bytes.len());
    out.put_slice(bytes);
}

/// Unsigned LEB128.
fn write_length(out: &mut BytesMut, mut length: usize) {
    while length >= 0x80 {
        out.put_u8(length as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
}
