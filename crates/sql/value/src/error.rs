//! The errors of this crate. [`EncodeError`] says why a value cannot be written in one of PostgreSQL's formats.
//! [`TimeError`] says why a text is not a valid date, time or interval.

use arrow::error::ArrowError;
use daybook_text::{SqlError, sqlstate};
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

impl From<EncodeError> for SqlError {
    fn from(error: EncodeError) -> Self {
        let sqlstate = match &error {
            EncodeError::Numeric(error) => error.sqlstate(),
            EncodeError::OutOfRange { .. } => sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            EncodeError::Uuid { .. } => sqlstate::INVALID_TEXT_REPRESENTATION,
            EncodeError::Ragged => sqlstate::ARRAY_SUBSCRIPT_ERROR,
            EncodeError::Columns { .. } => sqlstate::TOO_MANY_COLUMNS,
            EncodeError::RowTooLarge => sqlstate::PROGRAM_LIMIT_EXCEEDED,
            EncodeError::Arrow(_) => sqlstate::DATA_EXCEPTION,
        };
        Self::new(sqlstate, error.to_string())
    }
}

/// Why a text is not a date, a time or an interval.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum TimeError {
    #[error("invalid input syntax")]
    Syntax,
    #[error("field value out of range")]
    Field,
    #[error("value out of range")]
    Range,
    #[error("field value out of range")]
    Interval,
    #[error("time zone displacement out of range")]
    Offset,
    #[error("time zone not recognized")]
    Zone,
    #[error("use now() or current_date instead of this input")]
    Relative,
}

impl TimeError {
    pub fn sqlstate(self) -> &'static str {
        match self {
            Self::Syntax => sqlstate::INVALID_DATETIME_FORMAT,
            Self::Field | Self::Range => sqlstate::DATETIME_FIELD_OVERFLOW,
            Self::Interval => sqlstate::INTERVAL_FIELD_OVERFLOW,
            Self::Offset => sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            Self::Zone => sqlstate::INVALID_PARAMETER_VALUE,
            Self::Relative => sqlstate::FEATURE_NOT_SUPPORTED,
        }
    }
}
