//! The byte encoding of commands and stored values.
//!
//! A type gets its encoding with `#[derive(Codec)]`: see [`Codec`](trait@Codec).
//!
//! Integers are big-endian. Text, byte strings and lists are preceded by their length as a `u32`. A stored value begins
//! with a format version of one byte: see [`encode`] and [`decode`]. No input makes the reader panic.
//!
//! Files:
//! - `encodings.rs`: the trait, and the encodings of standard types.
//! - `layout.rs`: other encodings that a field can choose.
//! - `reader.rs`, `writer.rs`: fields as bytes.
//! - `json_string.rs`: the escapes of JSON strings.

mod encodings;
mod json_string;
mod layout;
mod reader;
mod writer;

use thiserror::Error;

pub use bytes::Bytes;
pub use daybook_derive::Codec;
pub use encodings::Codec;
pub use json_string::write_json_string;
pub use layout::{Copied, Each, Framed, Layout, Rest, Shared, ToEnd, Trailing};
pub use reader::Reader;
pub use writer::Writer;

/// Why bytes cannot be decoded. The caller adds which value it was reading.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum DecodeError {
    #[error("unexpected end of data")]
    Short,
    #[error("the data has format version {found}, but this program supports versions up to {known}; upgrade Daybook")]
    NewerFormat { found: u8, known: u8 },
    #[error(
        "the data is from Daybook 0.2 or earlier (encoding {found}). To use it, restore it with Daybook 0.2 (commit f50e8460), \
         start and stop that server, and open its data directory with this program. To make a new backup, use an empty directory"
    )]
    OlderFormat { found: u8 },
    #[error("unknown tag {tag}; if a newer version of Daybook wrote the data, upgrade to that version")]
    UnknownTag { tag: u8 },
    #[error("the data is malformed")]
    Malformed,
}

/// Encodes a stored value: `version`, then the fields that `write` adds.
pub fn encode(version: u8, write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut out = Writer::default();
    out.u8(version);
    write(&mut out);
    out.into_bytes()
}

/// Decodes a stored value. Fails if its format version is above `known`, or if `read` fails or leaves bytes unread.
pub fn decode<T>(
    bytes: Bytes,
    known: u8,
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut from = Reader::new(bytes);
    from.format_version(known)?;
    let value = read(&mut from)?;
    from.expect_end()?;
    Ok(value)
}

#[cfg(test)]
mod tests;
