//! The commands with which the leader of shard 0 supervises data shards: their health, and the jobs that move replicas
//! and remove members (decisions 153 and 154). They need `RulesVersion::CLUSTER_OPERATIONS`.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::ShardId;

use crate::declare::Body;

/// Records the progress of a running job, and sets its deadline to `timeout_ms` after this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExtendJob {
    pub job: u64,
    pub copied_bytes: u64,
    pub timeout_ms: u64,
}

/// Ends a running job. A move returns to its previous replicas, and a draining member becomes an ordinary one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopJob {
    pub job: u64,
    /// False if an operator has canceled it.
    pub is_overdue: bool,
}

/// Replaces the set of data shards that take no writes. New partitions are not assigned to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetDownShards {
    pub shards: Vec<ShardId>,
}

impl Body for ExtendJob {
    fn write(&self, out: &mut Writer) {
        out.u64(self.job);
        out.u64(self.copied_bytes);
        out.u64(self.timeout_ms);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { job: from.u64()?, copied_bytes: from.u64()?, timeout_ms: from.u64()? })
    }
}

impl Body for StopJob {
    fn write(&self, out: &mut Writer) {
        out.u64(self.job);
        out.bool(self.is_overdue);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { job: from.u64()?, is_overdue: from.bool()? })
    }
}

impl Body for SetDownShards {
    fn write(&self, out: &mut Writer) {
        out.count(self.shards.len());
        self.shards.iter().for_each(|shard| out.u32(shard.0));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { shards: from.list(|from| from.u32().map(ShardId))? })
    }
}
