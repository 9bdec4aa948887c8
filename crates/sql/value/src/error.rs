//! Errors of writing a value.

use arrow::error::ArrowError;
use thiserror::Error;

/// Why a value can't be written.
#[derive(Debug, Error)]
pub enum EncodeError {
    #[error("{what} is out of the range of PostgreSQL's {pg_type}")]
    OutOfRange { what: String, pg_type: &'static str },
    #[error("{text:?} is not a valid uuid")]
    Uuid { text: String },
    #[error("an array whose sub-arrays differ in length cannot be sent in binary format")]
    Ragged,
    #[error(transparent)]
    Numeric(#[from] crate::NumericError),
    #[error("a result can have at most {max} columns")]
    Columns { max: usize },
    #[error("a row exceeds the maximum message size")]
    RowTooLarge,
    #[error("cannot encode the type of a column: {0}")]
    Arrow(#[from] ArrowError),
}
