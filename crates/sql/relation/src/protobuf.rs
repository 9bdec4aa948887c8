//! Converts the Protocol Buffers binary encoding to JSON, from which columns are then read.
//!
//! Field names come from the `.proto` text. A value may have a schema registry prefix: a zero byte, a four-byte schema
//! id and the message's index in its file.

mod parse;
mod schema;
mod tokens;
mod wire;
mod write;

use daybook_text::SqlError;
use schema::{MessageId, Schema};
use wire::Wire;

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

    /// Converts the value to JSON. The error describes the mismatch with the schema.
    pub fn to_json(&self, value: &[u8]) -> Result<String, String> {
        // No message begins with a byte 0: no field has the number 0.
        let bytes = if value.first() == Some(&0) { without_prefix(value).unwrap_or(value) } else { value };
        write::message(&self.schema, self.message, bytes)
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
mod tests;
