//! Reads values in Avro's binary encoding.
//!
//! The given schema is used as the writer schema. Fields are found by name.
//! A five-byte schema registry prefix is skipped if present.

mod read;
mod reduce;
mod schema;

use schema::Schema;

use crate::extract::{Extractor, Target};
use crate::schema_error::{SchemaError, refuse_on_panic};

/// A zero byte and a four-byte schema id.
const REGISTRY_PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub struct Avro {
    schema: Schema,
}

impl Avro {
    pub(crate) fn new(schema: &str) -> Result<Self, SchemaError> {
        let schema = refuse_on_panic(|| Schema::parse(schema)).map_err(SchemaError::Avro)?;
        Ok(Self { schema })
    }

    /// The error describes the mismatch with the schema.
    pub(crate) fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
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
mod tests;
