//! The two kinds of failure on a PostgreSQL connection. An error of a statement is reported, and the connection
//! continues. An [`End`], such as a timeout or a violation of the protocol, closes it, if possible with a last message
//! that gives the reason.

use std::io;

use daybook_session::{Interruption, SqlError, interrupted};
use daybook_text::sqlstate;
use daybook_value::EncodeError;
use thiserror::Error;

/// Why a connection ends.
#[derive(Debug, Error)]
pub enum End {
    #[error("the client ended the session")]
    Terminated,
    #[error("the client disconnected")]
    Left,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("the client violated the protocol: {what}")]
    Protocol { what: String },
    #[error("refused: {}", .error.message)]
    Refused { error: SqlError },
    #[error("the client was idle for too long")]
    Idle,
    #[error("the server is shutting down")]
    Stopping,
    #[error("pg_terminate_backend ended the session")]
    BackendTerminated,
    #[error("a statement made the engine panic")]
    Panicked,
}

impl End {
    pub fn protocol(what: impl Into<String>) -> Self {
        Self::Protocol { what: what.into() }
    }

    /// The final error to send to the client, if any.
    pub fn final_error(&self) -> Option<SqlError> {
        Some(match self {
            Self::Terminated | Self::Left | Self::Io(_) => return None,
            Self::Protocol { what } => SqlError::new(sqlstate::PROTOCOL_VIOLATION, what.clone()),
            Self::Refused { error } => error.clone(),
            Self::Idle => {
                SqlError::new(sqlstate::IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout")
            }
            Self::Stopping | Self::BackendTerminated => interrupted(Interruption::Terminated),
            Self::Panicked => {
                SqlError::internal("the statement failed with an internal error; see the server log for details")
            }
        })
    }
}

/// The failure of one step of a connection.
#[derive(Debug)]
pub enum Failure {
    /// The statement fails and the connection stays open.
    Statement(SqlError),
    End(End),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Self::Statement(error)
    }
}

impl From<End> for Failure {
    fn from(end: End) -> Self {
        Self::End(end)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::End(End::Io(error))
    }
}

impl From<EncodeError> for Failure {
    fn from(error: EncodeError) -> Self {
        Self::Statement(error.into())
    }
}
