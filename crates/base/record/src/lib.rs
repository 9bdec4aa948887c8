//! Kafka's record batch, version 2: the same bytes on the wire, in memory and in segment files.
//!
//! The design is in `docs/design/storage.md`, `docs/design/events.md` and `docs/design/erasure.md`.
//!
//! Entry points:
//! - to accept batches from clients: [`batches`], then [`check()`] on each, and [`check_records`] if the records must be
//!   examined;
//! - to assign offsets: [`stamp`], since the CRC covers neither base offset nor leader epoch;
//! - to read files: [`verify`]; to read records: [`decode()`], [`records`], [`offset_for_timestamp`], [`latest_record`];
//! - to end transactions: [`Marker`];
//! - to build batches: [`BatchBuilder`]; to remove records from them: [`filter_batch`].
//!
//! Invalid input causes an error, never a panic, and allocations are bounded by [`EXPANDED_BYTES_MAX`]. The format is
//! described in Kafka's documentation, "Record Batch" under "Message Format".
//!
//! Files:
//! - `header.rs`, `check.rs`: the header of a batch, and validation.
//! - `record.rs`, `record_reader.rs`, `varint.rs`: reading records.
//! - `decode.rs`, `expansion.rs`: invalid batches, and the budget of decoding.
//! - `compression.rs`, `snappy.rs`: the codecs; `topic_compression.rs` chooses one.
//! - `builder.rs`, `filter.rs`, `merge.rs`, `timestamp.rs`: making and changing batches.
//! - `transaction_marker.rs`, `mirror.rs`, `partial.rs`, `link.rs`, `schema_version.rs`: special batches and records.
//! - `partitioner.rs`: the partition of a key.
//! - `erasure_rule`: the rules of erasures, and their effect on records.
//! - `event`: events as records, and the names of streams.

pub mod erasure_rule;
pub mod event;

mod builder;
mod cause;
mod check;
mod compression;
mod decode;
mod error;
mod expansion;
mod filter;
mod header;
mod json_values;
mod link;
mod merge;
mod mirror;
mod partial;
mod partitioner;
mod record;
mod record_reader;
mod schema_version;
mod snappy;
mod timestamp;
mod topic_compression;
mod transaction_marker;
mod varint;

pub use builder::{BatchBuilder, join_transaction};
pub use cause::{REPAIR_HEADER, TRANSACTION_HEADER, USER_HEADER, header_of, is_author_header};
pub use check::{
    Batches, CheckedRecords, CrcCheck, WITHOUT_KEY_MAX, batches, check, check_records, check_records_with_heads, verify,
};
pub use compression::Compression;
pub use decode::{DecodedRecords, InvalidRecords, decode};
pub use error::{BatchError, RecordFault};
pub use expansion::EXPANDED_BYTES_MAX;
pub use filter::{FilteredBatch, RecordChange, change_batch, empty_batch, filter_batch};
pub use header::{
    Attributes, BatchHeader, HEADER_BYTES, NO_SEQUENCE, STAMP_BYTES, TimestampType, sequence_plus, stamp,
};
pub use json_values::json_values;
pub use link::{LINK_HEADER, new_link};
pub use merge::{BatchMerger, batch_from};
pub use mirror::{copy_without_producer, filler};
pub use partial::PARTIAL_HEADER;
pub use partitioner::partition_of_key;
pub use record::{Record, RecordHeader, Records, records, records_for_apply, records_within};
pub use record_reader::Head;
pub use schema_version::schema_version_header;
pub use timestamp::{
    latest_record, latest_record_from, offset_for_timestamp, with_log_append_time, with_max_timestamp,
};
pub use topic_compression::TopicCompression;
pub use transaction_marker::{Marker, MarkerKind};
