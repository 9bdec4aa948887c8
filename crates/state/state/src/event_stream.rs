//! The stream index: the streams, the locations of their events, the global event order, and the events of each type
//! and tag.
//!
//! `EventStreams` belongs to apply: it decides appends and indexes their events. `StreamIndex` is shared with readers.
//! Events since the last checkpoint are indexed in memory (a `generation`). Older ones are in the index store, where
//! a stream costs a few keys and no memory.
//!
//! Invariants: versions and positions are assigned in apply order, and without gaps in one timeline; an event's location never
//! changes; every event is in memory or in the store, because a generation is released only after its checkpoint.
//!
//! Files:
//! - `expected_version_and_retries.rs`, `condition.rs`: the rules for appends.
//! - `streams.rs`, `topics.rs`: indexing new events, and the progress in each topic.
//! - `index.rs`, `lookup.rs`: finding events.
//! - `first_events.rs`: the streams in the order of their creation.
//! - `limited_streams.rs`: the streams that can have hidden events.
//! - `position_gaps.rs`: the positions that a restore or a promotion has skipped.
//! - `waiters.rs`: waking the subscriptions of a stream.
//! - `generation.rs`, `stored.rs`, `term.rs`: the contents of the index, in memory and in the store.

mod condition;
mod expected_version_and_retries;
mod first_events;
mod generation;
mod index;
mod limited_streams;
mod lookup;
mod position_gaps;
pub(crate) mod stored;
mod streams;
mod term;
mod topics;
mod waiters;

pub use expected_version_and_retries::IDEMPOTENCE_WINDOW;
pub use first_events::{FirstEvent, STREAM_OF_STREAMS};
pub use generation::STREAM_KEY_BYTES_MAX;
pub use index::{InMemory, Located, StoreEpoch, StreamIndex};
pub use lookup::{Order, ReadLimit};
pub use position_gaps::PositionGaps;
pub use stored::{EventLocation, Stream, StreamId, put_varint, varint};
pub use streams::{BatchToIndex, Decided, Decision, EventStreams, FrozenIndex, RestoreError};
pub use term::IndexTerm;
pub use topics::{EventTopic, TopicNumber};
pub use waiters::StreamWatch;

#[cfg(test)]
mod tests;
