//! The commands with which the leader of shard 0 supervises the data shards. *Shard 0* is the log that all members
//! have. A *data shard* is a further Raft group with the records of some partitions, and a *replica* is its copy on one
//! member.
//!
//! Moving a replica to another member, or removing a member, can take hours or never finish. Each is therefore a *job*
//! with a deadline. The leader extends the deadline while the job makes progress, and otherwise stops the job. It also
//! records which data shards are down, because apply must not give them new partitions and cannot observe that itself.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::ShardId;
use daybook_types::codec::Codec;

use crate::declare::EstimatedSize;

/// Records the progress of a running job, and sets its deadline to `timeout_ms` after this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct ExtendJob {
    pub job: u64,
    pub copied_bytes: u64,
    pub timeout_ms: u64,
}

/// Ends a running job. A move returns to its previous replicas, and a draining member becomes an ordinary one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct StopJob {
    pub job: u64,
    /// False if an operator has canceled it.
    pub is_overdue: bool,
}

/// Replaces the set of data shards that take no writes. New partitions are not assigned to them.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct SetDownShards {
    pub shards: Vec<ShardId>,
}

impl EstimatedSize for ExtendJob {}

impl EstimatedSize for StopJob {}

impl EstimatedSize for SetDownShards {}
