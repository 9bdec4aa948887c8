//! Decoders and encoders for record values in JSON, Avro and Protobuf. Safe on arbitrary values and schemas.
//!
//! The design is in `docs/design/schemas.md`.
//!
//! A [`Payload`] reads the values of one [`Format`]. It extracts the parts at given paths, replaces one part, or converts a whole value to JSON.
//! A [`Codec`] reads and writes the values of one registered schema.
//! The module `schema` parses the Avro and Protobuf schemas. This crate does not depend on SQL types, Arrow or the log, and it opens no files.
//!
//! Files:
//! - `payload.rs`, `codec.rs`, `error.rs`: the entry points and their errors.
//! - `json.rs`, `avro.rs`, `protobuf.rs`: one format each; the logical types of Avro are in `avro/schema.rs`.
//! - `path.rs`, `extract.rs`, `input.rs`: paths into a value, the output of decoders, and the input of encoders.
//! - `patch.rs`: which bytes of a record an `UPDATE` changes.
//! - `placeholder.rs`: what Debezium writes instead of an unchanged value.
//! - `shape.rs`, `json_schema.rs`, `schema_for_rows.rs`: the types that a schema describes, and the schema for a list of
//!   columns.
//! - `value.rs`, `text.rs`, `typed.rs`: parsing and printing numbers and times.
//! - `schema`: parsing schemas, their canonical texts, and their compatibility.

pub mod schema;

mod avro;
mod codec;
mod error;
mod extract;
mod input;
pub mod json;
mod json_schema;
mod patch;
mod path;
mod payload;
mod placeholder;
mod protobuf;
mod schema_for_rows;
mod shape;
pub mod text;
mod typed;
pub mod value;

pub use codec::{Codec, schema_type_of_option, split_prefix};
pub use error::{Mismatch, SchemaError};
pub use path::{JsonPath, PathStep};
pub use payload::{Format, Payload, RegistryFormat};
pub use placeholder::Placeholder;
pub use schema_for_rows::{derive_schema, is_derived};
pub use shape::{NamedShape, Shape};
pub use typed::Typed;

#[cfg(test)]
mod examples;
