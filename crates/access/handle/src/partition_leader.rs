//! Answers whether this member leads a partition, and lets it wait for new records there.
//!
//! An ordinary partition is led by the leader of the main shard. A *spread* partition stores its records in a data
//! shard, and is led by the leader of that shard. These methods hide the difference from the code that serves
//! consumers.
//!
//! The *main shard* is the Raft group of all members, and a *data shard* is a further group of a few members. Only a
//! spread partition has a `placement`, which names its data shard. The `stager` of a data shard accepts its writes, and
//! exists only on its leader.

use daybook_command::ProposeError;
use daybook_types::{PartitionId, ShardId, Term};

use crate::handle::ShardHandle;
use crate::watch::Watch;

/// The leadership through which this member leads a partition. It never returns once it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadingTerm {
    pub shard: ShardId,
    pub term: Term,
}

impl ShardHandle {
    pub fn has_data_shards(&self) -> bool {
        self.derived.has_data_shards()
    }

    /// The shard and the term through which this member leads the partition.
    ///
    /// # Errors
    /// `NotLeader` unless this member leads the shard that stores the partition's new records.
    pub fn leads_partition(&self, id: PartitionId) -> Result<LeadingTerm, ProposeError> {
        Ok(match self.placement(id) {
            Some(placement) => LeadingTerm { shard: placement.shard, term: self.stager(placement.shard)?.term() },
            None => LeadingTerm { shard: self.id(), term: self.leads().ok_or(ProposeError::NotLeader)?.term },
        })
    }

    /// Like [`Self::watch`], but a spread partition changes when its records arrive in the local replica.
    pub fn watch_holders(&self, partitions: &[PartitionId]) -> Watch {
        if !self.has_data_shards() {
            return self.watch(partitions);
        }

        let mut is_complete = true;
        let watch = Watch::new(partitions.iter().filter_map(|id| {
            let Some(placement) = self.placement(*id) else { return self.log(*id) };
            let log = self.replica_handle(placement.shard).and_then(|replica| replica.log(*id));
            is_complete &= log.is_some();
            log
        }));
        if is_complete { watch } else { watch.polling() }
    }
}
