//! The options with which the node starts a shard. They come from the settings, such as `checkpoint.wal_bytes`. The
//! options for replication are in `daybook-consensus`, and those of the files in `storage.rs`.

use std::time::Duration;

use daybook_types::{NodeId, ShardId};

/// Identifies a shard, limits its proposals, and sets when it takes a checkpoint.
#[derive(Clone, Debug)]
pub struct ShardOptions {
    pub node: NodeId,
    pub shard: ShardId,
    /// Bytes of commands between acceptance and answer.
    pub in_flight_bytes_max: usize,
    /// Bytes of WAL that trigger a checkpoint. Recovery replays about this much.
    pub checkpoint_wal_bytes: u64,
    /// Age at which a checkpoint is due even if the WAL is short.
    pub checkpoint_interval: Duration,
}
