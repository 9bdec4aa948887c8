//! The ways in which a JSON record can spell the value of a column. For example, a timestamp can be
//! `"2026-01-31T12:00:00+00:00"`, `"2026-01-31T12:00:00Z"` or a number of milliseconds.
//!
//! A stored table must be able to restore a record byte for byte, but does not store a value twice. So `templates.rs`
//! prints the value of the row in each notation. If one gives exactly the bytes of the record, only the number of that
//! notation is stored. The output of a notation is therefore a part of the stored format, and must never change.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, BytesMut};
use daybook_value::{Cells, EncodeError, Zone, write_json, write_json_string, write_text};

const UTC_OFFSET: &[u8] = b"+00:00\"";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notation {
    /// Like `to_json`.
    Json,
    /// The text of the value as a string: `"1.50"`.
    Quoted,
    /// `"2026-01-31T12:00:00Z"`.
    Utc,
    Base64,
    /// `1.0` instead of `1`.
    Float,
    /// Milliseconds since 1970.
    Millis,
}

impl Notation {
    /// The index is the stored number.
    pub const ALL: [Self; 6] = [Self::Json, Self::Quoted, Self::Utc, Self::Base64, Self::Float, Self::Millis];

    /// Whether it is worth trying for values of this type.
    pub fn suits(self, cells: &Cells) -> bool {
        match self {
            Self::Json => true,
            Self::Quoted => !matches!(cells, Cells::Text(_) | Cells::Bytea(_) | Cells::Array(..)),
            Self::Utc => matches!(cells, Cells::TimestampTz(_)),
            Self::Base64 => matches!(cells, Cells::Bytea(_)),
            Self::Float => matches!(cells, Cells::Float8(_)),
            Self::Millis => matches!(cells, Cells::Timestamp(_) | Cells::TimestampTz(_)),
        }
    }

    /// Appends the value of `row`. NULL is `null` in all notations.
    pub fn write(self, out: &mut BytesMut, cells: &Cells, row: usize) -> Result<(), EncodeError> {
        match (self, cells) {
            _ if cells.is_null(row) => out.put_slice(b"null"),
            (Self::Quoted, Cells::Json(texts) | Cells::Jsonb(texts)) => write_json_string(out, texts.value(row)),
            (Self::Quoted, _) => {
                out.put_u8(b'"');
                write_text(out, cells, row, Zone::UTC)?;
                out.put_u8(b'"');
            }
            (Self::Utc, Cells::TimestampTz(_)) => {
                write_json(out, cells, row, Zone::UTC)?;
                if out.ends_with(UTC_OFFSET) {
                    out.truncate(out.len() - UTC_OFFSET.len());
                    out.put_slice(b"Z\"");
                }
            }
            (Self::Base64, Cells::Bytea(values)) => write_json_string(out, &STANDARD.encode(values.value(row))),
            (Self::Float, Cells::Float8(values)) if values.value(row).is_finite() => {
                out.put_slice(ryu::Buffer::new().format_finite(values.value(row)).as_bytes());
            }
            (Self::Millis, Cells::Timestamp(micros) | Cells::TimestampTz(micros)) => {
                out.put_slice((micros.value(row) / 1000).to_string().as_bytes());
            }
            _ => write_json(out, cells, row, Zone::UTC)?,
        }
        Ok(())
    }
}
