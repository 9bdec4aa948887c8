//! Applies the commands with which the leader supervises *data shards*, which are further Raft groups that store the
//! records of some partitions.
//!
//! A *job* is the move of a replica or the removal of a member, with a deadline. The leader extends the deadline while
//! the job makes progress, and otherwise stops it. It also records which data shards are down, so that they get no new
//! partitions. The rules are in `daybook-catalog`. This file changes a copy of the map of data shards, and publishes
//! it.

use daybook_command::{ExtendJob, StopJob};
use daybook_types::{ShardId, TimestampMs};

use crate::apply::ShardState;

impl ShardState {
    pub(crate) fn extend_job(&mut self, time: TimestampMs, extend: ExtendJob) {
        let mut map = self.derived.copy_shard_map();
        map.jobs.extend(extend, time);
        self.derived.set_shard_map(map);
    }

    pub(crate) fn stop_job(&mut self, time: TimestampMs, stop: StopJob) -> bool {
        let mut map = self.derived.copy_shard_map();
        let was_running = map.stop_job(stop, time, &mut self.counters.last_incarnation);
        self.derived.set_shard_map(map);
        was_running
    }

    pub(crate) fn set_down_shards(&mut self, shards: &[ShardId]) {
        let mut map = self.derived.copy_shard_map();
        map.down = shards.iter().copied().filter(|shard| map.find(*shard).is_ok()).collect();
        self.derived.set_shard_map(map);
    }
}
