//! Begins a timeline in the state of a stopped shard 0 that has lost entries (decisions 72 and 157).

use std::sync::Arc;

use daybook_types::{TimelineId, Timelines, TimestampMs};

use crate::apply::state::ShardState;

/// What a new timeline takes from outside the state.
#[derive(Clone, Copy, Debug)]
pub struct NewTimeline {
    /// The first timeline of the cluster that wrote the state. It is used only if the state has no other timeline yet.
    pub first: TimelineId,
    /// The source of the new id.
    pub random: u64,
    pub now: TimestampMs,
    pub skipped_producer_ids: i64,
}

impl ShardState {
    /// Begins a timeline after the last applied entry, fences all transactional producers, and marks the sinks.
    ///
    /// No entry records this. The caller must store a checkpoint, and remove the log before and after it.
    pub fn begin_timeline(&mut self, new: NewTimeline) {
        let first = || Timelines { first: new.first, branches: Vec::new() };
        let mut timelines = self.derived.timelines().map_or_else(first, Arc::unwrap_or_clone);
        timelines.branch(new.random, self.applied, new.now);
        *self.derived.timelines.write() = Some(Arc::new(timelines));

        self.counters.next_producer_id += new.skipped_producer_ids;
        self.derived.transactions.write().fence_all();
        self.warn_sinks_of_lost_entries();
    }

    /// What the current timeline adds to the counter of producer ids.
    pub(crate) fn producer_id_base(&self) -> i64 {
        self.derived.timelines.read().as_ref().map_or(0, |timelines| timelines.producer_id_base())
    }
}
