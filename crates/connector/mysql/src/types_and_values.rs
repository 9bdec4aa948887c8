//! The column types of MySQL: their equivalents in Daybook's SQL, and the conversion of their values to text.
//!
//! The source gets values in two forms: binary from the binlog, and as the results of queries when it copies rows. Both
//! must give the same text, or a copied row and its later change could have different keys. Binary strings remain
//! bytes.

mod json;
mod number;
mod time;

use std::net::{Ipv4Addr, Ipv6Addr};

use daybook_database::Shape;
use mysql_async::Value as Selected;
use uuid::Uuid;

use self::number::{decimal, float, integer};
use self::time::Moment;
use crate::binlog_bytes::{Input, Malformed};
use crate::charset::Charset;

/// The numbers of the column types in the binlog. `OLD` types are those before MySQL 5.6.
pub(crate) mod type_code {
    pub const TINY: u8 = 1;
    pub const SHORT: u8 = 2;
    pub const LONG: u8 = 3;
    pub const FLOAT: u8 = 4;
    pub const DOUBLE: u8 = 5;
    pub const OLD_TIMESTAMP: u8 = 7;
    pub const LONG_LONG: u8 = 8;
    pub const INT24: u8 = 9;
    pub const DATE: u8 = 10;
    pub const OLD_TIME: u8 = 11;
    pub const OLD_DATETIME: u8 = 12;
    pub const YEAR: u8 = 13;
    pub const VARCHAR: u8 = 15;
    pub const BIT: u8 = 16;
    pub const TIMESTAMP: u8 = 17;
    pub const DATETIME: u8 = 18;
    pub const TIME: u8 = 19;
    pub const COMPRESSED_BLOB: u8 = 140;
    pub const COMPRESSED_VARCHAR: u8 = 141;
    pub const VECTOR: u8 = 242;
    pub const JSON: u8 = 245;
    pub const DECIMAL: u8 = 246;
    pub const ENUM: u8 = 247;
    pub const SET: u8 = 248;
    pub const BLOB: u8 = 252;
    pub const VAR_STRING: u8 = 253;
    pub const STRING: u8 = 254;
    pub const GEOMETRY: u8 = 255;
}

/// `prefix` is the size of the length before a value in the binlog, and `digits` is the precision of seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnType {
    Integer { bytes: usize, is_unsigned: bool },
    Year,
    Float,
    Double,
    Decimal { precision: u8, scale: u8 },
    Bit { bits: usize },
    Date,
    Time { digits: u8 },
    Datetime { digits: u8 },
    Timestamp { digits: u8 },
    Json,
    String { prefix: usize, charset: Charset, is_compressed: bool },
    FixedBinary { bytes: usize },
    Enum { bytes: usize, labels: Vec<Vec<u8>>, charset: Charset },
    Set { bytes: usize, labels: Vec<Vec<u8>>, charset: Charset },
    Uuid,
    Inet4,
    Inet6,
}

impl ColumnType {
    pub fn shape(&self) -> Shape {
        match self {
            Self::Bit { bits: 1 } => Shape::Boolean,
            Self::Bit { bits: ..64 } => Shape::Integer(64),
            Self::Year => Shape::Integer(16),
            Self::Integer { bytes, is_unsigned } => match bytes + usize::from(*is_unsigned) {
                ..=2 => Shape::Integer(16),
                3..=4 => Shape::Integer(32),
                5..=8 => Shape::Integer(64),
                _ => Shape::Text,
            },
            Self::Float => Shape::Float(32),
            Self::Double => Shape::Float(64),
            Self::Datetime { .. } => Shape::Timestamp,
            Self::Timestamp { .. } => Shape::TimestampTz,
            Self::FixedBinary { .. }
            | Self::String { charset: Charset::Binary, .. }
            | Self::Enum { charset: Charset::Binary, .. }
            | Self::Set { charset: Charset::Binary, .. } => Shape::Bytes,
            _ => Shape::Text,
        }
    }

    /// The type in Daybook SQL that holds every valid value.
    pub fn sql(&self) -> String {
        let name = match (self, self.shape()) {
            (_, Shape::Boolean) => "BOOLEAN",
            (_, Shape::Integer(16)) => "SMALLINT",
            (_, Shape::Integer(32)) => "INT",
            (_, Shape::Integer(_)) => "BIGINT",
            (_, Shape::Bytes) => "BYTEA",
            (Self::Integer { .. } | Self::Bit { .. }, _) => "NUMERIC(20,0)",
            (Self::Decimal { precision, scale }, _) => return format!("NUMERIC({precision},{scale})"),
            (Self::Float, _) => "REAL",
            (Self::Double, _) => "DOUBLE PRECISION",
            (Self::Date, _) => "DATE",
            (Self::Time { .. }, _) => "INTERVAL",
            (Self::Datetime { .. }, _) => "TIMESTAMP",
            (Self::Timestamp { .. }, _) => "TIMESTAMPTZ",
            (Self::Json, _) => "JSONB",
            (Self::Uuid, _) => "UUID",
            _ => "TEXT",
        };
        name.to_owned()
    }

    pub fn has_date(&self) -> bool {
        matches!(self, Self::Date | Self::Datetime { .. } | Self::Timestamp { .. })
    }

    /// Whether `text` is the value that MySQL uses for "no date". Other invalid dates have information, and are kept.
    pub fn is_zero_date(&self, text: &[u8]) -> bool {
        self.has_date() && matches!(text, b"0000-00-00" | b"0000-00-00T00:00:00" | b"0000-00-00T00:00:00Z")
    }

    /// Reads one value of a row in the binlog.
    pub fn write_logged(&self, input: &mut Input<'_>, out: &mut Vec<u8>) -> Result<(), Malformed> {
        match *self {
            Self::Integer { bytes, is_unsigned: true } => integer(input.little_endian(bytes)?, out),
            Self::Integer { bytes, is_unsigned: false } => {
                let unused = 64 - bytes * 8;
                integer((input.little_endian(bytes)? << unused) as i64 >> unused, out);
            }
            Self::Year => match input.little_endian(1)? {
                0 => integer(0, out),
                year => integer(1900 + year, out),
            },
            Self::Float => float(f32::from_bits(input.little_endian(4)? as u32), out),
            Self::Double => float(f64::from_bits(input.little_endian(8)?), out),
            Self::Decimal { precision, scale } => decimal(input, precision, scale, out)?,
            Self::Bit { bits } => write_bits(bits, input.take(bits.div_ceil(8))?, out),

            Self::Date => Moment::read_date(input)?.write_date(out),
            Self::Time { digits } => Moment::read_time(input, digits)?.write_time(out),
            Self::Datetime { digits } => Moment::read_datetime(input, digits)?.write_datetime(out),
            Self::Timestamp { digits } => Moment::read_timestamp(input, digits)?.write_utc(out),

            Self::Json => json::write(input.string(4)?, out)?,
            Self::String { prefix, ref charset, is_compressed } => match (input.string(prefix)?, is_compressed) {
                (text, false) | (text @ [] | [0, text @ ..], true) => charset.decode(text, out),
                (compressed, true) => charset.decode(&Input(compressed).inflate()?, out),
            },
            Self::Enum { bytes, ref labels, ref charset } => {
                // Outside strict mode, an invalid value is stored as 0 and read as an empty string.
                if let Some(index) = (input.little_endian(bytes)? as usize).checked_sub(1) {
                    charset.decode(labels.get(index).ok_or(Malformed("an enum value has no label"))?, out);
                }
            }
            Self::Set { bytes, ref labels, ref charset } => {
                let members = input.little_endian(bytes)?;
                let start = out.len();
                for (_, label) in (0..64).zip(labels).filter(|(bit, _)| members >> bit & 1 == 1) {
                    out.extend((out.len() > start).then_some(b','));
                    charset.decode(label, out);
                }
            }

            Self::FixedBinary { bytes } => out.extend(fixed::<255>(input)?.iter().take(bytes)),
            Self::Uuid => out.extend(Uuid::from_bytes(fixed(input)?).to_string().bytes()),
            Self::Inet4 => out.extend(Ipv4Addr::from(fixed::<4>(input)?).to_string().bytes()),
            Self::Inet6 => out.extend(Ipv6Addr::from(fixed::<16>(input)?).to_string().bytes()),
        }
        Ok(())
    }

    /// Converts a result of a prepared statement, in a session that uses UTC and does not convert text.
    pub fn write_selected(&self, value: &Selected, out: &mut Vec<u8>) {
        match *value {
            Selected::NULL => {}
            Selected::Int(number) => integer(number, out),
            Selected::UInt(number) => integer(number, out),
            Selected::Float(number) => float(number, out),
            Selected::Double(number) => float(number, out),
            Selected::Bytes(ref bytes) => self.write_selected_bytes(bytes, out),
            Selected::Time(is_negative, days, hours, minutes, seconds, microseconds) => {
                let time = [u64::from(days) * 24 + u64::from(hours), minutes.into(), seconds.into()];
                Moment { is_negative, date: [0; 3], time, microseconds: microseconds.into() }.write_time(out);
            }
            Selected::Date(year, month, day, hours, minutes, seconds, microseconds) => {
                let date = [year.into(), month.into(), day.into()];
                let time = [hours, minutes, seconds].map(u64::from);
                let moment = Moment { is_negative: false, date, time, microseconds: microseconds.into() };
                match self {
                    Self::Date => moment.write_date(out),
                    Self::Timestamp { .. } => moment.write_utc(out),
                    _ => moment.write_datetime(out),
                }
            }
        }
    }

    fn write_selected_bytes(&self, mut bytes: &[u8], out: &mut Vec<u8>) {
        match self {
            Self::String { charset, .. } => charset.decode(bytes, out),
            Self::Bit { bits } => write_bits(*bits, bytes, out),
            Self::Decimal { .. } => {
                // Removes the padding of ZEROFILL.
                while let [b'0', b'0'..=b'9', ..] = bytes {
                    bytes = &bytes[1..];
                }
                out.extend_from_slice(bytes);
            }
            // MariaDB does not abbreviate addresses as RFC 5952 does.
            Self::Inet6 => match String::from_utf8_lossy(bytes).parse::<Ipv6Addr>() {
                Ok(address) => out.extend(address.to_string().bytes()),
                Err(_) => out.extend_from_slice(bytes),
            },
            _ => out.extend_from_slice(bytes),
        }
    }
}

fn write_bits(bits: usize, bytes: &[u8], out: &mut Vec<u8>) {
    match (bits, bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))) {
        (1, 0) => out.extend_from_slice(b"false"),
        (1, _) => out.extend_from_slice(b"true"),
        (_, number) => integer(number, out),
    }
}

/// The binlog omits the zero bytes at the end of a binary value of fixed size.
fn fixed<const BYTES: usize>(input: &mut Input<'_>) -> Result<[u8; BYTES], Malformed> {
    let stored = input.string(1)?;
    let mut value = [0; BYTES];
    value.get_mut(..stored.len()).ok_or(Malformed("a value is longer than its column"))?.copy_from_slice(stored);
    Ok(value)
}
