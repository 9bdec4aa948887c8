//! Reads values in the binary encoding of Protocol Buffers.
//!
//! Field names come from the `.proto` text. A value may have a schema registry prefix: a zero byte, a four-byte schema
//! id and the message's index in its file.

mod compile;
mod read;
mod reduce;
mod schema;
mod wire;

use schema::{MessageId, Schema};
use wire::Wire;

use crate::extract::{Extractor, Target};
use crate::schema_error::{SchemaError, refuse_on_panic};

/// A zero byte and a four-byte schema id.
const REGISTRY_PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub struct Protobuf {
    schema: Schema,
    message: MessageId,
}

impl Protobuf {
    pub(crate) fn new(schema: &str, message: &str) -> Result<Self, SchemaError> {
        let schema = refuse_on_panic(|| compile::compile(schema)).map_err(SchemaError::Protobuf)?;

        let message = schema.find(message).ok_or_else(|| SchemaError::UnknownMessage {
            name: message.to_owned(),
            defined: schema.messages().map(str::to_owned).collect(),
        })?;
        Ok(Self { schema, message })
    }

    /// The error describes the mismatch with the schema.
    pub(crate) fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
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
mod tests;
