//! The recorded operations and the final contents. Times are ticks of one counter, so they are totally ordered.

use std::collections::BTreeMap;

/// An append request. A retry counts as the same request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Each stream may appear at most once.
    pub streams: Vec<StreamPart>,
    /// Events of no stream, after those of streams.
    pub loose: u32,
    /// The tag of all events in the request.
    pub tag: Option<String>,
    pub condition: Option<Condition>,
    /// Whether a Kafka client produced it. Its retries are not deduplicated by event id.
    pub by_kafka: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPart {
    pub stream: String,
    pub expected: Expected,
    /// Without events the stream is only checked.
    pub events: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    Any,
    NoStream,
    /// The version of its last event.
    Exact(u64),
}

/// Requires that no event with the tag exists after `after`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub tag: String,
    pub after: Option<u64>,
}

/// One attempt to send a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The index of the request.
    pub request: u32,
    pub begin: u64,
    pub end: u64,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Appended {
        /// One per stream with events, in request order.
        spans: Vec<Span>,
        last_position: u64,
        repeated: bool,
    },
    /// The response to a Kafka producer.
    Produced {
        partition: i32,
        offset: i64,
    },
    /// The streams with a version conflict, by index in the request.
    Conflict(Vec<(usize, Actual)>),
    ConditionFailed {
        position: u64,
    },
    /// Refused because of the state of its only stream, which was not reported.
    Refused,
    /// The server was killed or reported an unknown outcome.
    Unknown,
}

/// Versions that a stream's part got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first_version: u64,
    pub last_version: u64,
    pub last_position: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actual {
    None,
    At(u64),
}

/// An observation of the end of a stream or tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub begin: u64,
    pub end: u64,
    pub at: Observed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    Stream {
        stream: String,
        last_version: Option<u64>,
    },
    /// Position of the last event that has it.
    Tag {
        tag: String,
        last_position: Option<u64>,
    },
}

/// An event as the store gives it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub stream: Option<String>,
    pub version: Option<u64>,
    pub position: u64,
    pub id: String,
    pub data: Vec<u8>,
    pub tags: Vec<String>,
    pub partition: i32,
    pub offset: i64,
}

/// The same as Kafka's consumers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub key: Option<String>,
    pub id: String,
    pub data: Vec<u8>,
}

/// The store's contents at the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub all: Vec<Event>,
    /// Every stream of any request, read by itself.
    pub streams: BTreeMap<String, Vec<Event>>,
    pub records: Vec<TopicRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub requests: Vec<Request>,
    pub attempts: Vec<Attempt>,
    pub looks: Vec<Observation>,
    pub found: Found,
}

impl Expected {
    /// The text form used by HTTP and Kafka.
    pub fn text(self) -> String {
        match self {
            Self::Any => "any".to_owned(),
            Self::NoStream => "-1".to_owned(),
            Self::Exact(version) => version.to_string(),
        }
    }
}

impl Request {
    /// Every event's number, and its stream.
    pub fn events(&self) -> impl Iterator<Item = (u32, Option<&str>)> {
        let of_streams = self.streams.iter().flat_map(|part| (0..part.events).map(|_| Some(part.stream.as_str())));
        let loose = (0..self.loose).map(|_| None);
        of_streams.chain(loose).zip(0..).map(|(stream, number)| (number, stream))
    }

    /// Number of the first event of a stream's part.
    pub fn first_number(&self, part: usize) -> u32 {
        self.streams[..part].iter().map(|part| part.events).sum()
    }
}

/// Id of a request's event.
pub fn event_id(request: u32, number: u32) -> String {
    format!("r{request}-{number}")
}

/// Its data: JSON that no other event has, with its members in the order that every JSON library keeps.
pub fn event_data(request: u32, number: u32) -> Vec<u8> {
    let padding = "x".repeat(request as usize % 97);
    format!(r#"{{"number":{number},"padding":"{padding}","request":{request}}}"#).into_bytes()
}

/// Topic of a stream, or of events of no stream.
pub fn topic_of(stream: Option<&str>) -> &str {
    stream.map_or("_events", |name| name.split_once('-').map_or(name, |(category, _)| category))
}
