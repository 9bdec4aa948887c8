//! Decoders for record values in JSON, Avro and Protobuf. Safe on arbitrary values and schemas.
//!
//! A [`Payload`] reads the values of one [`Format`]. It extracts the parts at given paths, or converts a whole value to JSON.
//! This crate does not depend on SQL types, Arrow or the log, and it opens no files.

mod avro;
mod extract;
pub mod json;
mod path;
mod payload;
mod protobuf;
mod schema_error;
pub mod text;
mod typed;

pub use path::{JsonPath, Step};
pub use payload::{Format, Mismatch, Payload};
pub use schema_error::SchemaError;
pub use typed::Typed;

/// The longest name in a schema. The schema libraries copy the name of a scope for each item in it.
const NAME_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod examples;
