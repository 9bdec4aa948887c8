//! What a client learns when it asks about a persistent subscription: its progress, its buffers, its parked events, and
//! each connected consumer. The fields are those that KurrentDB reports.

use std::sync::Arc;

use crate::persistent_subscription::definition::Definition;

#[derive(Clone, Debug)]
pub struct Info {
    pub definition: Arc<Definition>,
    /// Whether all existing events have been read, so that new ones are delivered as they arrive.
    pub is_live: bool,
    /// Replayed events are still to be read.
    pub is_replaying: bool,
    pub connections: Vec<Connection>,
    pub rate: Rate,
    /// Version or position of the last event below the checkpoint. `None` if the checkpoint is still at the start.
    pub last_checkpointed: Option<u64>,
    /// Version or position of the last event that was read.
    pub last_known: Option<u64>,
    pub buffered: usize,
    pub retrying: usize,
    pub in_flight: usize,
    /// Parked and not yet replayed.
    pub parked: u64,
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub profile: Profile,
    pub rate: Rate,
    pub available_slots: usize,
    pub in_flight: usize,
    /// With extra statistics: how long this consumer took, in milliseconds.
    pub measurements: Vec<(&'static str, u64)>,
}

/// The identification that a consumer provides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub connection_name: String,
    pub user: String,
    pub from: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// Total deliveries.
    pub total: u64,
    /// Deliveries since these figures were last asked for.
    pub recent: u64,
    /// Recent deliveries per second.
    pub per_second: u64,
}
