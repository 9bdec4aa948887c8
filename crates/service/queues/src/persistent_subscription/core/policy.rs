//! The settings by which the state machine of a persistent subscription distributes, retries and buffers its events,
//! which it calls *items*.
//!
//! `definition.rs` derives them from the KurrentDB settings that a client has chosen. An item that reaches the retry
//! limit is *parked*: it is set aside until an operator replays it.

use crate::delivery::Backoff;

/// How the consumer for the next item is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// All in turn.
    #[default]
    RoundRobin,
    /// One until it is full, then the next.
    DispatchToSingle,
    /// Items of one *affinity*, which is a hash of their stream or correlation id, go in order to one consumer, as long
    /// as it is connected. An item whose consumer is full does not block other items.
    Pinned,
}

/// How a group distributes, retries and buffers its items. Times are in milliseconds, and limits count items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub strategy: Strategy,
    /// How long a consumer may hold an item (KIP-932's acquisition lock). `None` means no limit.
    pub hold_ms: Option<u64>,
    /// How often an item is delivered again before it is parked: one less than KIP-932's delivery count limit.
    pub retries_max: u32,
    /// It applies to an item that is given back for a retry, or whose time is over.
    pub backoff: Backoff,
    /// Whether an item at the retry limit is also parked when its consumer leaves. KIP-932 does this; KurrentDB does
    /// not, because a consumer that restarts often would park items that it never processed.
    pub departure_may_park: bool,
    /// Maximum buffered items while the group is live.
    pub live_buffer_max: usize,
    /// Maximum buffered items while the group reads existing events.
    pub history_buffer_max: usize,
    /// Reading of history resumes when there is room for this many items. At most `history_buffer_max`.
    pub read_batch: usize,
    /// Maximum items that all consumers together hold, or that pause.
    pub in_flight_max: usize,
    pub consumers_max: usize,
    /// The minimum progress for a time-based checkpoint.
    pub checkpoint_count_min: u64,
    /// The progress that triggers a checkpoint immediately.
    pub checkpoint_count_max: u64,
    /// Time between two checkpoints. `None`: never by time.
    pub checkpoint_after_ms: Option<u64>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            strategy: Strategy::RoundRobin,
            hold_ms: Some(30_000),
            retries_max: 10,
            backoff: Backoff::NONE,
            departure_may_park: false,
            live_buffer_max: 500,
            history_buffer_max: 500,
            read_batch: 20,
            in_flight_max: 100_000,
            consumers_max: 10_000,
            checkpoint_count_min: 10,
            checkpoint_count_max: 1_000,
            checkpoint_after_ms: Some(2_000),
        }
    }
}
