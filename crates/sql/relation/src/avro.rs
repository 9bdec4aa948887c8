//! Converts Avro's binary encoding to JSON, from which columns are then read.
//!
//! The table's schema is used as the writer schema. Fields are found by name, and logical types become strings that
//! columns can parse. A five-byte schema registry prefix is skipped if present.

mod schema;
mod write;

use daybook_text::SqlError;
use schema::Schema;
use write::Writer;

/// A zero byte and a four-byte schema id.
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

    /// Converts the value to JSON. The error describes the mismatch with the schema.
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
