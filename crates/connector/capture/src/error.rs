//! Why a source's task ended.

use daybook_command::{AdvanceRefusal, AppendRefusal, ProposeError, TransactionRefusal};
use daybook_event_store::AppendError;
use daybook_postgres::CaptureError;
use daybook_text::SqlError;
use daybook_types::IllegalName;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum SourceTaskError {
    #[error(transparent)]
    Capture(#[from] CaptureError),
    #[error("cannot write to the log: {0}")]
    Propose(#[from] ProposeError),
    #[error("the log refused the step: {0}")]
    Advance(#[from] AdvanceRefusal),
    #[error("the log refused records: {0}")]
    Append(#[from] AppendRefusal),
    #[error("the log refused the transaction: {0}")]
    Transaction(#[from] TransactionRefusal),
    #[error("the name {0} is reserved for an internal topic; change the source's option \"topic\"")]
    ReservedTopic(String),
    #[error("invalid topic name: {0}")]
    TopicName(#[from] IllegalName),
    #[error("invalid event: {0}")]
    Event(#[from] AppendError),
    #[error(transparent)]
    Schema(SqlError),
    #[error("topic {topic}: {cause}")]
    Encode { topic: String, cause: Box<SqlError> },
    #[error("a change exceeds the maximum record size")]
    TooLarge,
    #[error("internal error: the task that waits for the log ended unexpectedly")]
    Internal,
}
