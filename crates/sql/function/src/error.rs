//! Passes a [`SqlError`] through DataFusion, so that it reaches the client with its SQLSTATE.

use datafusion::common::DataFusionError;
use daybook_text::SqlError;

/// An error that has only a code and a message.
pub fn failure(sqlstate: &'static str, message: impl Into<String>) -> DataFusionError {
    external(SqlError::new(sqlstate, message))
}

/// Wraps `error` with all its fields.
pub fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// The inverse of [`external`]. Any other error becomes an internal one.
pub(crate) fn from_external(error: &DataFusionError) -> SqlError {
    let wrapped = match error {
        DataFusionError::External(inner) => inner.downcast_ref::<SqlError>(),
        _ => None,
    };
    wrapped.cloned().unwrap_or_else(|| SqlError::internal(error.to_string()))
}
