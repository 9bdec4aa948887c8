//! Reads values in the binary encoding of Protocol Buffers.
//!
//! Field names come from the `.proto` text. A value may have a schema registry prefix: a zero byte, a four-byte schema
//! id and the message's index in its file.

mod parse;
mod read;
mod schema;
mod tokens;
mod wire;

use daybook_text::SqlError;
use schema::{MessageId, Schema};
use wire::Wire;

use crate::extract::{Extractor, Target};

/// A zero byte and a four-byte schema id.
const REGISTRY_PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub(crate) struct Protobuf {
    schema: Schema,
    message: MessageId,
}

impl Protobuf {
    pub fn new(schema: &str, message: &str) -> Result<Self, SqlError> {
        let schema = Schema::parse(schema)
            .map_err(|what| SqlError::syntax(format!("the Protobuf schema can't be read: {what}")))?;
        let message = schema.find(message).ok_or_else(|| {
            SqlError::syntax(format!("the Protobuf schema has no message \"{message}\""))
                .with_hint(format!("The schema defines {}.", schema.messages().collect::<Vec<_>>().join(", ")))
        })?;
        Ok(Self { schema, message })
    }

    /// The error describes the mismatch with the schema.
    pub fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
        // No message begins with a byte 0: no field has the number 0.
        let bytes = if value.first() == Some(&0) { without_prefix(value).unwrap_or(value) } else { value };
        read::message(&self.schema, self.message, bytes, to, out)
            .map_err(|what| format!("the value does not match the Protobuf message: {what}"))
    }
}

fn without_prefix(value: &[u8]) -> Option<&[u8]> {
    let mut wire = Wire::new(value.get(REGISTRY_PREFIX_BYTES..)?);
    let count = wire::zigzag(wire.varint().ok()?);
    for _ in 0..count {
        wire.varint().ok()?;
    }
    Some(wire.rest())
}

#[cfg(test)]
pub(crate) mod tests;
