//! An event as a record: CloudEvents' Kafka binding in binary mode, and what Daybook adds to it.
//!
//! The record's key is the stream name, its value is the event data, and everything else is in headers. Writers use
//! [`push`], readers use [`Event::of`], and the stream index needs only [`Facts`].
//!
//! Other headers are stored and returned unchanged, so any Kafka record is also an event.
//!
//! Files:
//! - `as_record.rs`, `header.rs`: an event as a record, and the names of its headers.
//! - `index_fields.rs`: what the stream index reads.
//! - `stream_name_to_topic.rs`: which topic and partition store a stream.
//! - `max_count_and_age.rs`: `$maxCount`, `$maxAge` and `$tb`.

/// Maximum total bytes of an event's id, type, data and metadata, chosen so that the whole event fits in one append.
pub const EVENT_BYTES_MAX: usize = 15 * 1024 * 1024;
/// The events of one append or one batch, plus their tags. All other writers wait while they are indexed.
pub const INDEX_ENTRIES_MAX: usize = 100_000;

mod as_record;
pub mod header;
mod index_fields;
mod max_count_and_age;
mod stream_name_to_topic;

pub use as_record::{Event, NewEvent, TYPE_OF_PLAIN_RECORDS, push, push_tombstone, push_valued};
pub use index_fields::{BatchFactsFault, Expectation, Facts, FactsFault, event_hash};
pub use max_count_and_age::{DELETED, SettingsFault, StreamSettings, UnenforcedAccessList};
pub use stream_name_to_topic::{
    IllegalStreamName, METADATA_PREFIX, OTHER_STREAMS_TOPIC, STANDALONE_TOPIC, STREAM_NAME_BYTES_MAX, StreamName,
    can_be_standalone, is_shared_topic,
};

#[cfg(test)]
mod tests;
