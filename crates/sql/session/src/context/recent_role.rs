//! Caches whether this member of a cluster is a Raft follower, which each statement needs to know. `ShardClient` is the
//! handle to the replicated log.
//!
//! SQL runs in a child process of the node. Only the node knows its role, and a request to it costs as much as a read
//! by key. So all sessions share a recent answer. It only tells clients where the leader is: whether a write is
//! accepted never depends on it.

use std::time::{Duration, Instant};

use daybook_handle::ShardClient;
use parking_lot::Mutex;

const AGE_MAX: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(crate) struct RecentRole {
    /// The time of the last request, and its answer.
    follows: Mutex<Option<(Instant, bool)>>,
}

impl RecentRole {
    /// What [`ShardClient::follows`] has returned within the last [`AGE_MAX`].
    pub fn follows(&self, shard: &ShardClient) -> bool {
        let recent = self.follows.lock().filter(|(asked_at, _)| asked_at.elapsed() < AGE_MAX);
        if let Some((_, follows)) = recent {
            return follows;
        }

        let asked_at = Instant::now();
        let follows = shard.follows();
        *self.follows.lock() = Some((asked_at, follows));
        follows
    }
}
