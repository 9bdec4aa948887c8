//! The limits of the event store's HTTP API. Everything that a client can make large or slow has a maximum here:
//! bodies, pages, filters and names.
//!
//! An *event stream* is here a response of server-sent events. Its *checkpoints* tell the client how far a filtered
//! read has scanned.

use std::time::Duration;

/// Largest body of a request.
pub const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Settings are parsed into a tree, which can need a hundred times the memory of its text.
pub const SETTINGS_BYTES_MAX: usize = 256 * 1024;
/// The timeout for receiving a body.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// The maximum and the default number of events per page.
pub const PAGE_EVENTS_MAX: usize = 1000;
pub const PAGE_EVENTS_DEFAULT: usize = 100;
/// A page ends with the event that exceeds this number of bytes.
pub const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Streams that one request can read. Their pages share `PAGE_BYTES_MAX`.
pub const READ_STREAMS_MAX: usize = 100;
/// Events asked of the store at once, so that a page of large events is noticed before it is in memory.
pub const PAGE_STEP: usize = 64;
/// Events scanned for one page of a filtered read. A page may therefore be empty without being the last.
pub const PAGE_SCANNED_EVENTS_MAX: usize = 20_000;

/// Events scanned between two checkpoints of a filtered event stream.
pub const CHECKPOINT_INTERVAL: usize = 1000;
/// An event stream combines available messages up to this size per write.
pub const FOLLOW_CHUNK_BYTES: usize = 64 * 1024;

/// Names of one page of a list.
pub const LIST_MAX: usize = 1000;

/// Items of a query; prefixes, types and tags of a filter.
pub const QUERY_ITEMS_MAX: usize = 100;
pub const FILTER_WORDS_MAX: usize = 100;
/// Length of a regular expression, and bytes of its compiled form.
pub const REGEX_BYTES_MAX: usize = 1024;
pub const REGEX_COMPILED_BYTES_MAX: usize = 1024 * 1024;

/// Ids, types, tags, names of headers.
pub const WORD_BYTES_MAX: usize = 1024;
/// Tags of one event, and further headers of it.
pub const EVENT_TAGS_MAX: usize = 100;
pub const EVENT_HEADERS_MAX: usize = 100;
