//! Why a table over a topic, or the events of a topic, cannot be read at all. A single record that does not match its
//! table causes no such error: it is reported as `Rejected`, and decoding continues.

use daybook_dataflow::DataflowError;
use daybook_handle::{QueryError, VisibleError};
use daybook_text::SqlError;
use daybook_types::codec::DecodeError;
use thiserror::Error;

/// Why a relation can't be read.
#[derive(Debug, Error)]
pub enum RelationError {
    #[error("the topic \"{topic}\" does not exist; create it with: daybook topic create {topic}")]
    UnknownTopic { topic: String },
    #[error(
        "the topic \"{topic}\" does not exist; append its first event, or create it with: daybook topic create {topic} \
         --config daybook.streams=true --config retention.ms=-1"
    )]
    UnknownEventTopic { topic: String },
    #[error("the topic \"{topic}\" has no streams; set its config daybook.streams=true, or declare a table over it")]
    NotEventTopic { topic: String },
    #[error("the streams of topic \"{topic}\" are being indexed; try again later")]
    Indexing { topic: String },
    #[error(transparent)]
    Visible(#[from] VisibleError),
    #[error(transparent)]
    Read(#[from] QueryError),
    #[error("cannot read the stream index: {cause}")]
    Index { cause: String },
    #[error(transparent)]
    Definition(#[from] SqlError),
    #[error("cannot read the stored state of a table: {0}")]
    Decoder(#[from] DecodeError),
    #[error(transparent)]
    State(#[from] DataflowError),
}
