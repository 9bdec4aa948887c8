//! The commands with which the main shard records its data shards (decision 118).

use std::ops::Range;

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{BatchNumber, NodeId, Offset, PartitionId, ShardId, Term, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;
use crate::{AppendBatch, MemberId, PutSharePartition};

/// Replicas of a data shard, if the cluster has as many members.
pub const REPLICAS: usize = 3;

/// Creates a data shard, or changes which nodes should hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanShard {
    pub shard: ShardId,
    /// The generation that this plan replaces; 0 creates the shard.
    pub generation: u64,
    /// The preferred leader is first.
    pub nodes: Vec<NodeId>,
}

/// What the leader of a data shard knows about it.
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainMember {
    pub node: NodeId,
}

/// Gives up the records of a lost data shard. Its partitions continue on `successor`, at their next offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbandonShard {
    pub shard: ShardId,
    pub successor: ShardId,
}

/// The offsets that [`AbandonShard`] has removed, for each partition that had any.
pub type LostOffsets = Vec<(PartitionId, Range<Offset>)>;

/// Makes `replica` the only member of a data shard that has lost its majority (decision 152).
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutSpreadShare {
    pub shard: ShardId,
    pub term: Term,
    pub put: PutSharePartition,
    /// This and `letters` are as in [`crate::WriteDeadLetters`].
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

impl MemberId {
    pub fn write(&self, out: &mut Writer) {
        out.u32(self.node.0);
        out.u32(self.incarnation);
    }

    pub fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(from.u32()?), incarnation: from.u32()? })
    }
}

impl ReportShard {
    /// Writes the layout that commands and checkpoints share.
    pub fn write(&self, out: &mut Writer) {
        out.u32(self.shard.0);
        out.u64(self.term.0);
        self.leader.write(out);
        write_nodes(out, &self.voters);
        write_nodes(out, &self.in_sync);
        out.u64(self.completed);
    }

    pub fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            shard: ShardId(from.u32()?),
            term: Term(from.u64()?),
            leader: MemberId::read(from)?,
            voters: read_nodes(from)?,
            in_sync: read_nodes(from)?,
            completed: from.u64()?,
        })
    }
}

impl Body for PlanShard {
    fn write(&self, out: &mut Writer) {
        out.u32(self.shard.0);
        out.u64(self.generation);
        write_nodes(out, &self.nodes);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { shard: ShardId(from.u32()?), generation: from.u64()?, nodes: read_nodes(from)? })
    }
}

impl Body for ReportShard {
    fn write(&self, out: &mut Writer) {
        Self::write(self, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Self::read(from)
    }
}

impl Body for DrainMember {
    fn write(&self, out: &mut Writer) {
        out.u32(self.node.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(from.u32()?) })
    }
}

impl Body for AbandonShard {
    fn write(&self, out: &mut Writer) {
        out.u32(self.shard.0);
        out.u32(self.successor.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { shard: ShardId(from.u32()?), successor: ShardId(from.u32()?) })
    }
}

impl Body for RecoverShard {
    fn write(&self, out: &mut Writer) {
        out.u32(self.shard.0);
        self.replica.write(out);
        out.u64(self.term.0);
        out.u64(self.ordered.0);
        out.count(self.damaged.len());
        self.damaged.iter().for_each(|topic| out.topic(*topic));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            shard: ShardId(from.u32()?),
            replica: MemberId::read(from)?,
            term: Term(from.u64()?),
            ordered: BatchNumber(from.u64()?),
            damaged: from.list(Reader::topic)?,
        })
    }
}

impl Body for PutSpreadShare {
    fn bytes(&self) -> usize {
        self.put.bytes() + self.letters.as_ref().map_or(0, AppendBatch::bytes)
    }

    fn write(&self, out: &mut Writer) {
        out.u32(self.shard.0);
        out.u64(self.term.0);
        self.put.write(out);
        out.u64(self.read_at.0);
        out.bool(self.letters.is_some());
        self.letters.iter().for_each(|letters| letters.write(out));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            shard: ShardId(from.u32()?),
            term: Term(from.u64()?),
            put: PutSharePartition::read(from)?,
            read_at: daybook_types::Lsn(from.u64()?),
            letters: from.bool()?.then(|| AppendBatch::read(from)).transpose()?,
        })
    }
}

fn write_nodes(out: &mut Writer, nodes: &[NodeId]) {
    out.count(nodes.len());
    nodes.iter().for_each(|node| out.u32(node.0));
}

fn read_nodes(from: &mut Reader) -> Result<Vec<NodeId>, DecodeError> {
    from.list(|from| from.u32().map(NodeId))
}
