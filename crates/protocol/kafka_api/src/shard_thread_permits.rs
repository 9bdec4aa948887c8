//! How many connections the shard's thread may serve. `session/thread_choice.rs` decides which ones.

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
