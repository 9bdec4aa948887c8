//! Reads and writes values in Avro's binary encoding.
//!
//! The given schema is used as the writer schema. Fields are found by name.

mod patch;
mod read;
mod reduce;
mod resolve;
mod schema;
mod write;

use schema::Schema;

use crate::extract::{Extractor, Target};
use crate::input::Input;
use crate::path::Step;
use crate::schema_error::{SchemaError, refuse_on_panic};
use crate::shape::Shape;

/// An attribute of a field in a derived schema: its strings contain JSON.
pub(crate) const JSON_ATTRIBUTE: &str = "daybook.json";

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
        read::value(&self.schema, self.schema.root, value, to, out)
            .map_err(|what| format!("the value does not match the Avro schema: {what}"))
    }

    pub(crate) fn write(&self, input: Input<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        write::Writer::new(&self.schema, input.json().len(), out).value(self.schema.root, input)
    }

    pub(crate) fn patch(&self, value: &[u8], steps: &[Step], new: &str) -> Result<Vec<u8>, String> {
        patch::value(&self.schema, self.schema.root, value, steps, new)
    }

    pub(crate) fn resolve(&mut self, reader: &Self) {
        resolve::resolve(&mut self.schema, &reader.schema);
    }

    pub(crate) fn shape(&self) -> Shape {
        self.schema.shape(self.schema.root, 0)
    }
}

#[cfg(test)]
mod tests;
