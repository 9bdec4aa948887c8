//! Encodes and decodes the bodies of Kafka's requests and responses.
//!
//! The message structs come from the library `kafka-protocol`. Only this file names it, and the others import its types
//! from here. [`ResponseEncoder`] writes responses by hand where the library would have to copy the records, as for
//! Fetch.

pub use kafka_protocol::ResponseError;
pub use kafka_protocol::messages::{self, ApiKey};
pub use kafka_protocol::protocol::{Request, StrBytes};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use thiserror::Error;
use uuid::Uuid;

use crate::layout::{self, Layout, LayoutError};

/// Bytes of the length in front of every request and answer.
pub(crate) const LENGTH_BYTES: usize = 4;

/// Why a request's body can't be read.
#[derive(Debug, Error)]
pub enum BodyError {
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error("{0}")]
    Content(String),
}

/// A response cannot be encoded in the requested version. This is a bug in the server.
#[derive(Debug, Error)]
#[error("an answer can't be encoded: {0}")]
pub struct EncodeError(String);

/// Checks a request's body against `layout`, and reads it. The layout lists the fields of the request, and the check
/// keeps a false list length from making the library allocate huge amounts of memory. Byte strings in it are slices of
/// `body`.
pub(crate) fn decode<R: Request>(layout: Layout, version: i16, body: Bytes) -> Result<R, BodyError> {
    if let Ok(api) = ApiKey::try_from(R::KEY) {
        layout::check(layout, api, version, &body)?;
    }
    let mut body = body;
    R::decode(&mut body, version).map_err(|error| BodyError::Content(error.to_string()))
}

/// Reverses [`encode`]. The lengths are trusted.
pub(crate) fn decode_own_response<M: Decodable + HeaderVersion>(version: i16, answer: Bytes) -> Result<M, BodyError> {
    let mut rest = answer.slice(size_of::<i32>()..);
    let header = ResponseHeader::decode(&mut rest, M::header_version(version));
    header.and_then(|_| M::decode(&mut rest, version)).map_err(|error| BodyError::Content(error.to_string()))
}

/// A whole answer: length, header, body.
pub(crate) fn encode<M>(correlation_id: i32, version: i16, body: &M) -> Result<Bytes, EncodeError>
where
    M: Encodable + HeaderVersion,
{
    let fail = |error: &dyn std::fmt::Display| EncodeError(error.to_string());
    let mut out = BytesMut::with_capacity(512);
    out.put_i32(0);
    ResponseHeader::default()
        .with_correlation_id(correlation_id)
        .encode(&mut out, M::header_version(version))
        .map_err(|error| fail(&error))?;
    body.encode(&mut out, version).map_err(|error| fail(&error))?;
    let length = i32::try_from(out.len() - LENGTH_BYTES).map_err(|error| fail(&error))?;
    out[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(out.freeze())
}

/// Converts text to the library's string type.
pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// The id by which a topic is named in messages.
pub(crate) fn uuid(id: daybook_types::TopicId) -> Uuid {
    id.0
}

/// Encodes responses by hand, piece by piece, where the library's messages cannot be used, as for Fetch.
pub(crate) struct ResponseEncoder {
    out: BytesMut,
    flexible: bool,
}

impl ResponseEncoder {
    pub fn new(flexible: bool) -> Self {
        Self { out: BytesMut::with_capacity(256), flexible }
    }

    pub fn i16(&mut self, value: i16) {
        self.out.put_i16(value);
    }

    pub fn i32(&mut self, value: i32) {
        self.out.put_i32(value);
    }

    pub fn i64(&mut self, value: i64) {
        self.out.put_i64(value);
    }

    pub fn uuid(&mut self, value: Uuid) {
        self.out.put_slice(value.as_bytes());
    }

    pub fn text(&mut self, value: &str) {
        if self.flexible {
            self.varint(count(value.len()) + 1);
        } else {
            self.out.put_i16(i16::try_from(value.len()).expect("names of topics and hosts are shorter than 32 KiB"));
        }
        self.out.put_slice(value.as_bytes());
    }

    /// The start of a list, or of bytes: how many follow.
    pub fn length(&mut self, length: usize) {
        if self.flexible {
            self.varint(count(length) + 1);
        } else {
            self.out.put_i32(count(length) as i32);
        }
    }

    pub fn optional_text(&mut self, value: Option<&str>) {
        match value {
            Some(value) => self.text(value),
            None if self.flexible => self.varint(0),
            None => self.i16(-1),
        }
    }

    pub fn null_list(&mut self) {
        if self.flexible { self.varint(0) } else { self.out.put_i32(-1) }
    }

    pub fn varint(&mut self, value: u32) {
        let mut value = value;
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }

    /// The end of a struct that has no tagged fields.
    pub fn no_tags(&mut self) {
        if self.flexible {
            self.varint(0);
        }
    }

    /// A tagged field, written by `body`.
    pub fn tagged(&mut self, tag: u32, body: impl FnOnce(&mut Self)) {
        let mut field = Self { out: BytesMut::new(), flexible: self.flexible };
        body(&mut field);
        self.varint(tag);
        self.varint(count(field.out.len()));
        self.out.put_slice(&field.out);
    }

    /// Takes the bytes written since the last call.
    pub fn split(&mut self) -> Bytes {
        self.out.split().freeze()
    }
}

fn count(length: usize) -> u32 {
    u32::try_from(length).ok().filter(|count| i32::try_from(*count).is_ok()).expect("an answer is smaller than 2 GiB")
}

#[cfg(test)]
mod tests;
