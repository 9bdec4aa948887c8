//! Applies the commands about jobs and about the health of data shards.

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
