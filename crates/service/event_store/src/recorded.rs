//! An event as reads and subscriptions return it.
//!
//! It combines the contents of a Kafka record with two numbers from the stream index: the *version*, which counts the
//! events of its stream, and the *position*, which counts all events of the store.

use bytes::Bytes;
use daybook_record::event::StreamName;
use daybook_types::{Offset, PartitionId, Position, StreamVersion, TimestampMs};

/// An event with its version, position and offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// `None` for an event without a stream.
    pub stream: Option<StreamName>,
    pub version: Option<StreamVersion>,
    pub position: Position,
    pub partition: PartitionId,
    pub offset: Offset,
    /// When it was recorded.
    pub recorded: TimestampMs,
    /// The id given by the producer, or else a stable id derived from the event's location.
    pub id: String,
    pub event_type: String,
    pub content_type: String,
    pub data: Bytes,
    pub metadata: Option<Bytes>,
    pub tags: Vec<String>,
    /// When the event occurred, in RFC 3339 format, if the writer specified it.
    pub time: Option<String>,
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl Recorded {
    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 200;
        const PART_BYTES: usize = 64;

        let headers = self.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
        let parts: usize = headers.chain(self.tags.iter().map(String::len)).map(|bytes| PART_BYTES + bytes).sum();
        let texts: usize =
            [&self.id, &self.event_type, &self.content_type].into_iter().chain(&self.time).map(String::len).sum();
        FIXED_BYTES + self.data.len() + self.metadata.as_ref().map_or(0, Bytes::len) + parts + texts
    }
}
