//! The error of a source: a cause and a remedy for the user.
//!
//! Its flags tell the runner what to do. By default, the source connects again. It can instead stop until a user
//! intervenes, or stop only one table. A message that can quote a row is kept out of the server's log.

use daybook_command::{AdvanceRefusal, AppendRefusal, ProposeError, TransactionRefusal};
use daybook_event_store::AppendError;
use daybook_text::SqlError;
use daybook_types::IllegalName;
use thiserror::Error;

/// A cause and its remedy, for the user.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{what}")]
pub struct CaptureError {
    pub what: String,
    pub remedy: Option<String>,
    /// Retrying cannot succeed until the user intervenes.
    pub stops: bool,
    /// The message can contain values, so it stays out of the server's log.
    pub quotes_data: bool,
    /// The cause is in one table or its topic, so the other tables of the source can continue.
    pub concerns_table: bool,
}

impl CaptureError {
    /// Creates an error after which the source tries again.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: None, stops: false, quotes_data: false, concerns_table: false }
    }

    /// Like [`Self::new`], for a message that can contain values.
    pub fn quoting(what: impl Into<String>) -> Self {
        Self { quotes_data: true, ..Self::new(what) }
    }

    /// Changes were lost, or would be lost if the source continued.
    pub fn lost(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { stops: true, ..Self::new(what).remedy(remedy) }
    }

    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// Marks the error as one that concerns a single table. See [`Self::concerns_table`].
    #[must_use]
    pub fn of_table(self) -> Self {
        Self { concerns_table: true, ..self }
    }
}

macro_rules! describe {
    ($($error:ty => $kind:ident($context:literal),)*) => {
        $(impl From<$error> for CaptureError {
            fn from(error: $error) -> Self {
                Self::$kind(format!("{}: {error}", $context))
            }
        })*
    };
}

describe! {
    ProposeError => new("cannot write to the log"),
    AdvanceRefusal => new("the log refused the step"),
    AppendRefusal => new("the log refused records"),
    TransactionRefusal => new("the log refused the transaction"),
    IllegalName => new("invalid topic name"),
    AppendError => quoting("invalid event"),
}

impl From<SqlError> for CaptureError {
    fn from(error: SqlError) -> Self {
        Self { remedy: error.hint, ..Self::new(error.message) }
    }
}

impl From<CaptureError> for SqlError {
    fn from(error: CaptureError) -> Self {
        Self { hint: error.remedy, ..Self::invalid_parameter(error.what) }
    }
}
