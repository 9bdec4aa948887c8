//! The entry point for record values in Avro's binary encoding. Tables use it to read columns from a value, `INSERT` to
//! write one from JSON, and `UPDATE` to replace one field. Avro's bytes have neither names nor types, so each operation
//! needs the schema with which the value was written.
//!
//! The given schema is used as the writer schema. Fields are found by name.

mod patch;
mod read;
mod resolve;
mod schema;
mod write;

use daybook_types::{SchemaSource, SchemaType};
use schema::Schema;

use crate::error::SchemaError;
use crate::extract::{Extractor, Target};
use crate::input::Input;
use crate::path::PathStep;
use crate::schema::avro_types;
use crate::shape::Shape;

/// An attribute of a field in a schema that Daybook has generated from columns: its strings contain JSON.
pub(crate) const JSON_ATTRIBUTE: &str = "daybook.json";

#[derive(Debug)]
pub struct Avro {
    schema: Schema,
}

impl Avro {
    pub(crate) fn new(text: &str) -> Result<Self, SchemaError> {
        let source = SchemaSource::from(daybook_types::Schema::new(SchemaType::Avro, text));
        let types = avro_types(&source).map_err(|error| SchemaError::Avro(error.reason))?;
        Ok(Self { schema: Schema::of(&types).map_err(SchemaError::Avro)? })
    }

    pub(crate) fn registered(source: &SchemaSource) -> Result<Self, SchemaError> {
        let types = avro_types(source).map_err(|error| SchemaError::Avro(error.to_string()))?;
        Ok(Self { schema: Schema::of(&types).map_err(SchemaError::Avro)? })
    }

    /// Decodes `value` into `out`. `to` says which parts are kept: those that columns need, or all as JSON. The error
    /// describes the mismatch with the schema.
    pub(crate) fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
        read::value(&self.schema, self.schema.root, value, to, out)
            .map_err(|what| format!("the value does not match the Avro schema: {what}"))
    }

    pub(crate) fn write(&self, input: Input<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        write::AvroWriter::new(&self.schema, input.json().len(), out).value(self.schema.root, input)
    }

    pub(crate) fn patch(&self, value: &[u8], steps: &[PathStep], new: &str) -> Result<Vec<u8>, String> {
        patch::value(&self.schema, self.schema.root, value, steps, new)
    }

    /// Gives renamed fields the names that they have in `reader`, and adds the defaults of its other fields.
    pub(crate) fn resolve(&mut self, reader: &Self) {
        resolve::resolve(&mut self.schema, &reader.schema);
    }

    /// The type of the values in a form that is common to all formats, from which a table derives its columns.
    pub(crate) fn shape(&self) -> Shape {
        self.schema.shape(self.schema.root, 0)
    }
}

#[cfg(test)]
mod tests;
