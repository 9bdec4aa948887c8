//! Reads values in Avro's binary encoding.
//!
//! The table's schema is used as the writer schema. Fields are found by name.
//! A five-byte schema registry prefix is skipped if present.

mod read;
mod schema;

use daybook_text::SqlError;
use schema::Schema;

use crate::extract::{Extractor, Target};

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

    /// The error describes the mismatch with the schema.
    pub fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
        if value.first() == Some(&0)
            && let Some(rest) = value.get(REGISTRY_PREFIX_BYTES..)
        {
            match read::value(&self.schema, rest, to, out) {
                Ok(()) => return Ok(()),
                Err(_) => out.restart(),
            }
        }
        read::value(&self.schema, value, to, out)
            .map_err(|what| format!("the value does not match the Avro schema: {what}"))
    }
}

#[cfg(test)]
pub(crate) mod tests;
