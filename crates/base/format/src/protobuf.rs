//! The entry point for record values in the binary encoding of Protocol Buffers.
//!
//! Tables use it to read columns from a value, `INSERT` to write one from JSON, and `UPDATE` to replace one field. The
//! bytes have only field numbers, so names and types come from the `.proto` text. A file can define several messages,
//! and a value from the registry begins with indexes that say which one it is.

mod convert;
mod patch;
mod read;
mod schema;
pub(crate) mod wire;
mod write;

use convert::convert;
use daybook_types::SchemaSource;
use schema::{MessageId, Schema};
use wire::{Wire, put_zigzag, zigzag};

use crate::error::SchemaError;
use crate::extract::{Extractor, Target};
use crate::input::Input;
use crate::path::PathStep;
use crate::schema::{PROTOBUF_DEPTH_MAX, protobuf_file, standalone_protobuf};
use crate::shape::Shape;

#[derive(Debug)]
pub struct Protobuf {
    schema: Schema,
    message: MessageId,
    /// Whether each value begins with the indexes of its message in the file.
    pub(crate) has_indexes: bool,
    /// Whether these may name another message.
    reads_any_message: bool,
}

impl Protobuf {
    pub(crate) fn new(text: &str, message: &str) -> Result<Self, SchemaError> {
        let parsed = standalone_protobuf(text).map_err(|error| SchemaError::Protobuf(error.reason))?;
        let schema = convert(&parsed.file, Some(parsed.is_proto3)).map_err(SchemaError::Protobuf)?;
        Ok(Self { message: schema.find(message)?, schema, has_indexes: false, reads_any_message: false })
    }

    pub(crate) fn registered(source: &SchemaSource, name: Option<&str>) -> Result<Self, SchemaError> {
        let file = protobuf_file(source).map_err(|error| error.to_string());
        let schema = file.and_then(|file| convert(&file, None)).map_err(SchemaError::Protobuf)?;

        let message = match name {
            Some(name) => schema.find(name)?,
            None => schema.at(&[0]).ok_or_else(|| SchemaError::Protobuf("it has no message".to_owned()))?,
        };
        Ok(Self { schema, message, has_indexes: true, reads_any_message: name.is_none() })
    }

    /// Decodes `value` into `out`. `to` says which parts are kept: those that columns need, or all as JSON. The error
    /// describes the mismatch with the schema.
    pub(crate) fn read(&self, value: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Result<(), String> {
        let mut wire = Wire::new(value);
        let message = if self.has_indexes { self.read_indexes(&mut wire) } else { Ok(self.message) };

        message
            .and_then(|message| read::message(&self.schema, message, wire.rest(), to, out))
            .map_err(|what| format!("the value does not match the Protobuf message: {what}"))
    }

    pub(crate) fn write(&self, input: Input<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        match &self.schema.messages[self.message].indexes[..] {
            _ if !self.has_indexes => {}
            [0] => out.push(0),
            indexes => [indexes.len() as i64].iter().chain(indexes).for_each(|number| put_zigzag(out, *number)),
        }
        write::message(&self.schema, self.message, input, 0, out)
    }

    pub(crate) fn patch(&self, value: &[u8], steps: &[PathStep], new: &str) -> Result<Vec<u8>, String> {
        let mut wire = Wire::new(value);
        let message = if self.has_indexes { self.read_indexes(&mut wire)? } else { self.message };

        let (indexes, fields) = value.split_at(value.len() - wire.rest().len());
        Ok([indexes, &patch::message(&self.schema, message, fields, steps, new)?].concat())
    }

    /// Gives the fields the names that their numbers have in `reader`, so that renamed ones are found.
    pub(crate) fn resolve(&mut self, reader: &Self) {
        self.schema.resolve(&reader.schema);
    }

    /// The type of the values in a form that is common to all formats, from which a table derives its columns.
    pub(crate) fn shape(&self) -> Shape {
        self.schema.shape(&schema::Kind::Message(self.message), 0)
    }

    /// A count and the indexes. The count 0 stands for the first message.
    fn read_indexes(&self, wire: &mut Wire<'_>) -> Result<MessageId, String> {
        let found = match zigzag(wire.varint()?) {
            0 => self.schema.at(&[0]),
            count if (1..=PROTOBUF_DEPTH_MAX as i64).contains(&count) => {
                self.schema.at(&(0..count).map(|_| wire.varint().map(zigzag)).collect::<Result<Vec<_>, _>>()?)
            }
            _ => None,
        };

        match found.ok_or("its prefix names a message that the schema does not have")? {
            message if message == self.message || self.reads_any_message => Ok(message),
            other => Err(format!("it is a {}", self.schema.messages[other].name)),
        }
    }
}

#[cfg(test)]
mod tests;
