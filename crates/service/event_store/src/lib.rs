//! The event store: conditional appends, reads and subscriptions. All event protocols and the library use it.
//! `docs/design/events.md` explains the design.
//!
//! All decisions that depend on state are made in apply. This crate converts events into record batches and commands,
//! and records back into events.
//!
//! A stream `order-10491` is the records of key `order-10491` in topic `order`; see `daybook_record::event::StreamName`.
//!
//! Where to look:
//!
//! - The handle: `store.rs`.
//! - Appending and deleting: `append.rs`, `condition.rs`.
//! - Reading: `read_stream.rs`, `read.rs`, `recorded.rs`, `cache.rs`.
//! - Selecting events: `filter.rs`, `query.rs`.
//! - `$streams`, and the other names that begin with `$`: `system_streams.rs`.
//! - Subscriptions: `subscribe.rs`.
//! - Which topic stores a stream: `topic_lookup.rs`.
//! - Who may read or write which events: `authorize.rs`.
//! - Indexing existing records: `indexer.rs`.
//! - Scavenging, and which events it keeps: `scavenge.rs`, `scavenge/filter.rs`.

mod append;
mod authorize;
mod cache;
mod condition;
mod filter;
mod indexer;
mod query;
mod read;
mod read_attempt;
mod read_stream;
mod recorded;
mod scavenge;
mod store;
mod subscribe;
mod system_streams;
mod topic_lookup;

pub use append::{
    APPEND_BYTES_MAX, Append, AppendError, Appended, Condition, Conflict, Delete, DeleteKind, Expected, PendingAppend,
    StreamAppend, StreamAppended, StreamState, new_event_id,
};
pub use authorize::EventScope;
pub use daybook_command::ProposeError;
pub use daybook_handle::Token;
pub use daybook_record::event::{NewEvent, StreamName, StreamSettings};
pub use filter::Filter;
pub use indexer::IndexBuilder;
pub use query::{Query, QueryItem};
pub use read::{AllFrom, Direction, Page, ReadError, StreamFrom, StreamInfo, StreamPage};
pub use recorded::Recorded;
pub use scavenge::{SCAVENGE_BYTES_PER_SECOND_MAX, ScavengeReport, ScavengeService, ScavengeState, StartScavengeError};
pub use store::{EventStore, Options};
pub use subscribe::{FollowFrom, Followed, Subscription, Target};
pub use system_streams::PARKED_PREFIX;
