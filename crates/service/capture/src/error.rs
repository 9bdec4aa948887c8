//! Why a source's task ended.

use daybook_command::{AdvanceRefusal, AppendRefusal, ProposeError, TransactionRefusal};
use daybook_event_store::AppendError;
use daybook_postgres::CaptureError;
use daybook_types::IllegalName;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum Ended {
    #[error(transparent)]
    Capture(#[from] CaptureError),
    #[error("the log: {0}")]
    Propose(#[from] ProposeError),
    #[error("the log refuses the step: {0}")]
    Advance(#[from] AdvanceRefusal),
    #[error("the log refuses records: {0}")]
    Append(#[from] AppendRefusal),
    #[error("the log refuses the transaction: {0}")]
    Transaction(#[from] TransactionRefusal),
    #[error("the topic's name: {0}")]
    TopicName(#[from] IllegalName),
    #[error("an event: {0}")]
    Event(#[from] AppendError),
    #[error("a change is larger than a record may be")]
    TooLarge,
    #[error("the log answered another question")]
    Answer,
}
