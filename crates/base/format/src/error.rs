//! Why a schema or a value is refused.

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
