//! The names of the record headers in which an event has its id, type, tags and other attributes.
//!
//! An event is stored as an ordinary Kafka record. The names that begin with `ce_` are those of CloudEvents, so other
//! tools understand them. Those that begin with `daybook-` are our own. Clients see these names, and stored records
//! have them, so they must not change.

/// CloudEvents' version, always `1.0`.
pub const SPEC_VERSION: &str = "ce_specversion";
/// The event's id, unique in its stream. Used to recognize retries.
pub const ID: &str = "ce_id";
/// The origin of the event.
pub const SOURCE: &str = "ce_source";
/// The event's type.
pub const TYPE: &str = "ce_type";
/// When the event occurred, RFC 3339. The record's timestamp is when it was recorded.
pub const TIME: &str = "ce_time";
/// Media type of the data.
pub const CONTENT_TYPE: &str = "content-type";
/// Metadata as a single text or binary value, as KurrentDB clients use it.
pub const METADATA: &str = "daybook-metadata";
/// A tag, for conditions and queries; an event may have several.
pub const TAG: &str = "daybook-tag";
/// Condition of a record sent by a Kafka client: `-1` no stream yet, `n` exactly this version, `any`.
pub const EXPECTED_VERSION: &str = "daybook-expected-version";
/// In an event that a sink has appended, the topic and the key of the record that has caused it, as `TOPIC:KEY`.
pub const CAUSE: &str = "daybook-cause";

/// Type of the last event of a stream that may never be written again.
pub const TOMBSTONE_TYPE: &str = "$streamDeleted";
/// Type of the events of a metadata stream.
pub const METADATA_TYPE: &str = "$metadata";

/// Whether Daybook reserves this header name.
pub fn is_reserved(name: &str) -> bool {
    [SPEC_VERSION, ID, SOURCE, TYPE, TIME, CONTENT_TYPE, METADATA, TAG, EXPECTED_VERSION].contains(&name)
}
