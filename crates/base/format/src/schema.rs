//! Schemas in Avro, JSON Schema and Protobuf: parsing with references, canonical texts, and compatibility.
//!
//! Only this module parses Avro and Protobuf schemas. The decoders and encoders of values are built from its results.
//!
//! This runs in the process that takes writes, on texts from clients. So all recursion and all work that can grow faster than
//! the input has a limit. No schema causes a file or a URL to be read.
//!
//! Files:
//! - `avro.rs`, `json.rs`, `protobuf.rs`: which schemas of each language are valid, and which are compatible.
//! - `incompatibility.rs`: the result of a comparison, and the limit on its work.

pub mod avro;
mod incompatibility;
mod json;
mod protobuf;

use daybook_types::{Schema, SchemaSource, SchemaType};
use prost_reflect::FileDescriptor;

pub use incompatibility::Incompatibility;
pub use protobuf::{DEPTH_MAX as PROTOBUF_DEPTH_MAX, StandaloneProtobuf};

/// The longest full name of a type. The name of a scope is copied for each item in it.
const NAME_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {schema_type} schema is invalid: {reason:.2000}")]
pub struct InvalidSchema {
    pub schema_type: SchemaType,
    pub reason: String,
}

/// A valid schema.
pub struct ParsedSchema {
    /// The text of the schema in a fixed layout. Its fields keep their order.
    pub canonical: String,
    /// Like `canonical`, but also sorted wherever the order does not affect the encoding.
    pub normalized: String,
    model: Model,
}

enum Model {
    Avro(avro::Types),
    Json(json::Graph),
    Protobuf(FileDescriptor),
}

impl ParsedSchema {
    pub fn new(source: &SchemaSource) -> Result<Self, InvalidSchema> {
        parse(source, || {
            let (canonical, normalized, model) = match source.schema.schema_type {
                SchemaType::Avro => {
                    let types = avro::Types::parse(source)?;
                    let text = avro::print(&types, false)?;
                    (text.clone(), text, Model::Avro(types))
                }
                SchemaType::Json => {
                    let (graph, sorted) = json::parse(source)?;
                    (json::without_spaces(&source.schema.text), sorted, Model::Json(graph))
                }
                SchemaType::Protobuf => {
                    let file = protobuf::compile(source)?;
                    (protobuf::print(&file, false)?, protobuf::print(&file, true)?, Model::Protobuf(file))
                }
            };
            Ok(Self { canonical, normalized, model })
        })
    }

    /// Whether this schema can read all data of `writer`. `is_lenient` lets JSON Schemas gain and lose optional
    /// properties, regardless of `additionalProperties`.
    pub fn reads(&self, writer: &Self, is_lenient: bool) -> Result<(), Incompatibility> {
        incompatibility::on_large_stack(|| match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer),
            (Model::Json(reader), Model::Json(writer)) => json::compare(reader, writer, is_lenient),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => protobuf::compare(reader, writer),
            _ => Err(Incompatibility::new("SCHEMA_TYPE_CHANGED", "the schemas are in different formats")),
        })
    }
}

/// An Avro schema with the types of its references.
pub fn avro_types(source: &SchemaSource) -> Result<avro::Types, InvalidSchema> {
    parse(source, || avro::Types::parse(source))
}

/// An Avro schema as one text that also defines the types of its references.
pub fn avro_text(source: &SchemaSource) -> Result<String, InvalidSchema> {
    parse(source, || avro::print(&avro::Types::parse(source)?, true))
}

/// A Protobuf schema with its imports. Each text is a `.proto` file, or a file descriptor in base64.
pub fn protobuf_file(source: &SchemaSource) -> Result<FileDescriptor, InvalidSchema> {
    parse(source, || protobuf::compile(source))
}

/// A `.proto` text whose imports are not available. Only what affects decoding is checked.
pub fn standalone_protobuf(text: &str) -> Result<StandaloneProtobuf, InvalidSchema> {
    let source = SchemaSource::from(Schema::new(SchemaType::Protobuf, text));
    parse(&source, || protobuf::compile_standalone(&source))
}

/// The file descriptor of a Protobuf schema in base64.
pub fn serialized_protobuf(source: &SchemaSource) -> Result<String, InvalidSchema> {
    protobuf_file(source).map(|file| protobuf::serialize(&file))
}

/// A failed assertion in a library must only refuse the schema.
fn parse<T>(
    source: &SchemaSource,
    work: impl FnOnce() -> Result<T, String> + std::panic::UnwindSafe,
) -> Result<T, InvalidSchema> {
    let schema_type = source.schema.schema_type;
    let result = match source.dependencies.iter().find(|(_, other)| other.schema_type != schema_type) {
        Some((name, other)) => Err(format!("the reference {name:?} has the type {}", other.schema_type)),
        None => std::panic::catch_unwind(work).unwrap_or_else(|_| Err("the parser failed".to_owned())),
    };
    result.map_err(|reason| InvalidSchema { schema_type, reason })
}

#[cfg(test)]
mod tests;
