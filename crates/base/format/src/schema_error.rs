//! Why a schema is refused.

use std::panic::{UnwindSafe, catch_unwind};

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

/// Schemas come from clients, so a failed assertion in a schema library must only refuse the schema.
pub(crate) fn refuse_on_panic<T>(parse: impl FnOnce() -> Result<T, String> + UnwindSafe) -> Result<T, String> {
    catch_unwind(parse).unwrap_or_else(|_| Err("the parser failed".to_owned()))
}
