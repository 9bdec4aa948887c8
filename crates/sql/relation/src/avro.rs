//! Avro's binary encoding, written out as JSON, from which columns are read like from any other.
//!
//! The table's schema is the writer's: fields are found by name, and logical types become the texts that columns understand. Values may
//! begin with the five bytes that name a schema in a registry; they are passed over.

mod schema;
mod write;

use daybook_text::SqlError;
use schema::Schema;
use write::Writer;

/// A byte 0 and four bytes of a schema's number.
const REGISTRY_PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub(crate) struct Avro {
    schema: Schema,
}

impl Avro {
    pub fn new(schema: &str) -> Result<Self, SqlError> {
        let schema =
            Schema::parse(schema).map_err(|what| SqlError::syntax(format!("the Avro schema can't be read: {what}")))?;
        Ok(Self { schema })
    }

    /// The value as JSON; the error says what it is not.
    pub fn to_json(&self, value: &[u8]) -> Result<String, String> {
        if value.first() == Some(&0)
            && let Some(rest) = value.get(REGISTRY_PREFIX_BYTES..)
            && let Ok(text) = Writer::write(&self.schema, rest)
        {
            return Ok(text);
        }
        Writer::write(&self.schema, value).map_err(|what| format!("the value does not match the Avro schema: {what}"))
    }
}

#[cfg(test)]
mod tests;
