//! What a capture gives: a step at a time.

use std::sync::Arc;

use bytes::Bytes;
use daybook_event::StreamName;

/// What is to be kept together, with the progress that belongs to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub records: Vec<Record>,
    pub events: Vec<OutboxEvent>,
    /// Part of a transaction too large for one step: its records are to be seen only once a step comes that is not open.
    pub is_open: bool,
    /// How far the capture has come when all of it is kept; of an open step, nothing new.
    pub progress: Bytes,
    pub mark: Mark,
}

/// Names a step to the capture's [`Keeper`](crate::Keeper).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub(crate) number: u64,
    pub(crate) lsn: u64,
}

impl Mark {
    /// Everything committed before this place in the database's log is kept with the step.
    pub fn lsn(self) -> u64 {
        self.lsn
    }
}

/// A change of a row, for a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub topic: Arc<str>,
    pub key: Option<Bytes>,
    /// `None`: a tombstone.
    pub value: Option<Bytes>,
    /// When the change was committed.
    pub time_ms: i64,
    /// It is about all keys, so every partition gets it.
    pub is_for_all: bool,
    /// It says that what the topic has told before is gone; where it has told nothing, it is of no use.
    pub is_beginning: bool,
}

/// A row of an outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxEvent {
    /// Its aggregate's type and id with a dash between.
    pub stream: StreamName,
    pub id: String,
    pub event_type: String,
    pub data: Bytes,
    pub is_json: bool,
    /// A JSON object, or nothing.
    pub metadata: Bytes,
}
