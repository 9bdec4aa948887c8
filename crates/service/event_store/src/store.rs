//! The handle for all operations of the event store.

use std::sync::Arc;

use daybook_shards::ShardHandle;

use crate::scavenge::Scavenger;

/// The event store of one shard. Clones are cheap.
#[derive(Clone, Debug)]
pub struct EventStore {
    pub(crate) shard: ShardHandle,
    pub(crate) options: Options,
    pub(crate) scavenger: Arc<Scavenger>,
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Partitions of an event topic that is made by an append.
    pub default_partitions: i32,
}

impl Default for Options {
    fn default() -> Self {
        Self { default_partitions: 1 }
    }
}

impl EventStore {
    pub fn new(shard: ShardHandle, options: Options) -> Self {
        Self { shard, options, scavenger: Arc::default() }
    }

    /// The same store, writing through another handle of its shard. A service passes its fenced handle.
    pub fn through(&self, shard: ShardHandle) -> Self {
        Self { shard, ..self.clone() }
    }

    pub fn shard(&self) -> &ShardHandle {
        &self.shard
    }
}
