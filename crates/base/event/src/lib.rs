//! An event as a record: CloudEvents' Kafka binding in binary mode, and what Daybook adds to it.
//!
//! An event's key is the name of its stream, its value is its data, everything else stands in headers. Whoever writes events
//! uses [`push`]; whoever reads them, [`Event::of`]; the index of streams needs only [`Facts`].
//!
//! Headers without meaning here are kept and handed out as they came, so a record of any Kafka producer is an event too.

/// An event's id, type, data and metadata together, in bytes: with what else belongs to it, it fits one append.
pub const EVENT_BYTES_MAX: usize = 15 * 1024 * 1024;

mod event;
pub mod header;
mod index_fields;
mod max_count_and_age;
mod stream_name;

pub use event::{Event, NewEvent, TYPE_OF_PLAIN_RECORDS, push, push_tombstone};
pub use index_fields::{BatchFactsFault, Expectation, Facts, FactsFault, event_hash};
pub use max_count_and_age::{DELETED, SettingsFault, StreamSettings};
pub use stream_name::{IllegalStreamName, METADATA_PREFIX, STREAM_NAME_BYTES_MAX, StreamName};

#[cfg(test)]
mod tests;
