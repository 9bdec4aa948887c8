//! The errors of this crate. `SchemaError` means that no reader can be built from a schema, for example in
//! `CREATE TABLE`. A `Mismatch` is the text that says why one value does not fit its schema.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("the Avro schema can't be read: {0}")]
    Avro(String),
    #[error("the Protobuf schema can't be read: {0}")]
    Protobuf(String),
    #[error("the JSON schema can't be read: it is not valid JSON")]
    Json,
    /// `defined` has the full names of the schema's messages.
    #[error("the Protobuf schema has no message \"{name}\"")]
    UnknownMessage { name: String, defined: Vec<String> },
}

/// Why a value cannot be read.
pub type Mismatch = String;
