//! The errors of SQL writes. A [`RowError`] also has the row and the column that caused it, so that `COPY` can name the
//! line of its input. A [`CommitError`] says why a whole transaction was not committed. The functions below build the
//! errors that several files share.

use std::fmt::Display;

use daybook_command::{DefinitionRefusal, ProposeError};
use daybook_text::{SqlError, sqlstate};
use thiserror::Error;

/// An error with the position in a batch that caused it.
#[derive(Debug)]
pub struct RowError {
    pub row: Option<usize>,
    pub column: Option<String>,
    pub error: Box<SqlError>,
}

#[derive(Debug, Error)]
pub enum CommitError {
    #[error(transparent)]
    Sql(#[from] SqlError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Definition(#[from] DefinitionRefusal),
}

impl RowError {
    pub fn new(row: usize, error: SqlError) -> Self {
        Self { row: Some(row), ..error.into() }
    }

    /// Names the line, if the batch begins at `first_line` of the input.
    pub fn in_copy(self, table: &str, first_line: usize) -> SqlError {
        let Some(row) = self.row else { return *self.error };
        let column = self.column.map(|column| format!(", column {column}")).unwrap_or_default();
        let cause = self.error.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
        self.error.with_detail(format!("COPY {table}, line {}{column}{cause}", first_line + row))
    }
}

impl From<SqlError> for RowError {
    fn from(error: SqlError) -> Self {
        Self { row: None, column: None, error: Box::new(error) }
    }
}

impl From<RowError> for SqlError {
    fn from(error: RowError) -> Self {
        *error.error
    }
}

pub(crate) fn conflict() -> SqlError {
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, "could not serialize access due to concurrent update")
        .with_hint("run the transaction again")
}

pub(crate) fn unreadable(cause: impl Display) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, format!("cannot read the records of the table: {cause}"))
}

pub(crate) fn internal(cause: impl Display) -> SqlError {
    SqlError::internal(cause.to_string())
}

/// For long loops. The session replaces this error with the reason.
pub(crate) fn check_interruption() -> Result<(), SqlError> {
    let interrupted = |_| Err(SqlError::new(sqlstate::QUERY_CANCELED, "the statement was interrupted"));
    daybook_account::current_interruption().map_or(Ok(()), interrupted)
}
