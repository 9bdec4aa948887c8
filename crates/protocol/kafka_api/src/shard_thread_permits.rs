//! Limits how many Kafka connections are served on the thread of the *shard*, which is the replicated log with its
//! state.
//!
//! A producer with small requests is faster there, because no other thread must be woken. But that thread also writes
//! the log for everyone, and uses only one processor. `session/thread_choice.rs` decides which connections take these
//! permits.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Connections on the shard's thread. Further ones stay on the other threads, so that they use the other processors.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// Those among them that send pipelined or larger requests. With more writers than this, one wake-up
/// already serves many requests.
pub(crate) const HEAVY_CONNECTIONS_MAX: usize = 2;

/// Limits the connections that the shard's thread serves.
#[derive(Debug)]
pub(crate) struct ShardThreadPermits {
    pub all: Arc<Semaphore>,
    pub heavy: Arc<Semaphore>,
}

impl Default for ShardThreadPermits {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(CONNECTIONS_MAX)), heavy: Arc::new(Semaphore::new(HEAVY_CONNECTIONS_MAX)) }
    }
}
