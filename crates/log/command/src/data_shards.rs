//! The commands with which the main shard keeps track of its data shards.
//!
//! A *data shard* is a further Raft group that stores the records of some partitions on three members. The main shard
//! has a *plan* for each: the members that should hold it. Each new plan has the next *generation* number. The leader
//! of the data shard carries out the plan, and reports its term and its voters with `ReportShard`. Two further commands
//! let an operator continue after a data shard has lost its majority.
//!
//! The *main shard* is shard 0, which all members have. It *orders* the batches that a data shard has stored, by giving
//! them offsets in the order of their `BatchNumber`. A *spread* partition is one whose records are in a data shard.

use std::ops::Range;

use daybook_types::codec::Codec;
use daybook_types::{BatchNumber, NodeId, Offset, PartitionId, ShardId, Term, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;
use crate::{AppendBatch, MemberId, PutSharePartition, ShareRefusal};

/// Replicas of a data shard, if the cluster has as many members.
pub const REPLICAS: usize = 3;

/// Creates a data shard, or changes which nodes should hold it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PlanShard {
    pub shard: ShardId,
    /// The generation that this plan replaces; 0 creates the shard.
    pub generation: u64,
    /// The preferred leader is first.
    pub nodes: Vec<NodeId>,
}

/// What the leader of a data shard knows about it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ReportShard {
    pub shard: ShardId,
    pub term: Term,
    pub leader: MemberId,
    pub voters: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
    /// The last generation whose plan has been carried out.
    pub completed: u64,
}

/// Marks a member whose replicas must move, until it is removed. Has no effect without data shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct DrainMember {
    pub node: NodeId,
}

/// Gives up the records of a lost data shard. Its partitions continue on `successor`, at their next offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct AbandonShard {
    pub shard: ShardId,
    pub successor: ShardId,
}

/// The offsets that [`AbandonShard`] has removed, for each partition that had any.
pub type LostOffsets = Vec<(PartitionId, Range<Offset>)>;

/// Makes `replica` the only member of a data shard that has lost its majority.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct RecoverShard {
    pub shard: ShardId,
    pub replica: MemberId,
    /// The term of the last entry of that replica.
    pub term: Term,
    /// The next batch to order when the loss was determined. The command is refused if that has changed.
    pub ordered: BatchNumber,
    /// The topics that lose records.
    pub damaged: Vec<TopicId>,
}

/// Stores the progress of a share group in a spread partition, if `term` is the recorded term of its data shard.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutSpreadShare {
    pub shard: ShardId,
    pub term: Term,
    pub put: PutSharePartition,
    /// An entry that was applied before the records of `letters` were read, as in [`crate::WriteDeadLetters`].
    pub read_at: daybook_types::Lsn,
    pub letters: Option<AppendBatch>,
}

/// Why a command about a data shard had no effect.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardRefusal {
    #[error("the data shard does not exist or was abandoned; see daybook cluster status")]
    Unknown,
    #[error("the data shard has a newer plan or leader; try again")]
    Stale,
    #[error("the request contradicts the recorded state of the data shard; see daybook cluster status")]
    Invalid,
    #[error("batch {expected} of the data shard must be ordered first")]
    Gap { expected: BatchNumber },
}

/// Why [`PutSpreadShare`] had no effect.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpreadShareRefusal {
    /// The sender is not the recorded leader of the partition's data shard.
    #[error(transparent)]
    Shard(ShardRefusal),
    /// The sender leads the partition, but the progress or the dead letters were refused.
    #[error(transparent)]
    Share(ShareRefusal),
}

impl EstimatedSize for PlanShard {}

impl EstimatedSize for ReportShard {}

impl EstimatedSize for DrainMember {}

impl EstimatedSize for AbandonShard {}

impl EstimatedSize for RecoverShard {}

impl EstimatedSize for PutSpreadShare {
    fn bytes(&self) -> usize {
        self.put.bytes() + self.letters.as_ref().map_or(0, AppendBatch::bytes)
    }
}
