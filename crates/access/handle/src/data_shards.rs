//! Finds the members that store a partition, if its records are not on all members.
//!
//! Every member belongs to shard 0, the Raft group that is called the *main shard*. So that not every member stores
//! every record, a partition can be *spread*: its records then go to a *data shard*, a further Raft group on three
//! members.
//!
//! For example, `orders-0` has the `Placement` "data shard 2, from offset 500". Its offsets below 500 are in the main
//! shard. A new batch takes three steps, which the *relay*, a task on the leader of shard 2, drives:
//!
//! 1. The relay *stages* the batch: its `Stager` stores it in shard 2, without offsets.
//! 2. The main shard *orders* the batch: it assigns the offsets, and queues that as a numbered *decision*.
//! 3. Shard 2 *places* the decision: it appends the batch to the partition at those offsets.
//!
//! Producers and readers call this file to find the leader of shard 2, or this member's replica of it. A replica can be
//! reopened or deleted at any time, so they do that for each request. Writers that go through the main shard wait here
//! if too many decisions are not placed yet.
//!
//! Unless a method says otherwise, call it on the `ShardHandle` of the main shard, whose applied state is `derived`.
//! The *shard map* in that state has, for each data shard, the members that should hold it (`wanted`) and the last
//! `report` of its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_catalog::ShardMap;
use daybook_command::{Command, MemberId, ProposeError};
use daybook_state::apply::{OrderProgress, RecoveryPlan, StageProgress};
use daybook_state::partition::Placement;
use daybook_types::{
    BatchNumber, DecisionNumber, LeaderEpoch, Lsn, NodeId, Offset, PartitionId, ShardId, Term, TimestampMs,
};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{RemoteReplicas, ServiceHandle, ShardHandle, Stager};

/// Every member keeps the decisions that a data shard has not placed in memory. Above this size, writers wait.
const BACKLOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A shard that is only slow places decisions within this time.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(2);

/// This member's copy of a data shard.
#[derive(Clone, Debug)]
pub struct Replica {
    pub handle: ShardHandle,
    pub relay: ServiceHandle<Stager>,
}

/// The members that serve a spread partition, as recorded in the main shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLeader {
    /// The leader. `None` until the data shard is *formed*, which means that its first set of replicas is complete.
    pub node: Option<NodeId>,
    pub epoch: LeaderEpoch,
    /// The preferred leader is first.
    pub replicas: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
}

/// How this member reaches data shards.
#[derive(Debug, Default)]
pub(crate) struct DataShards {
    local: RwLock<BTreeMap<ShardId, Replica>>,
    pub remote: RwLock<Option<Arc<dyn RemoteReplicas>>>,
    /// When each replica last failed to answer a read.
    pub failures: Mutex<BTreeMap<(ShardId, NodeId), Instant>>,
}

impl ShardHandle {
    /// Whether this is the handle of a replica, and not that of the main shard.
    pub fn is_data_shard(&self) -> bool {
        self.id() != ShardId(0)
    }

    /// Watches the data shards and their members.
    pub fn shard_map(&self) -> watch::Receiver<Arc<ShardMap>> {
        self.derived.shard_map()
    }

    /// The data shard to which a spread partition is assigned, or `None` if the partition is not spread.
    pub fn placement(&self, id: PartitionId) -> Option<Placement> {
        self.derived.placement(id)
    }

    /// Watches how far the batches of a data shard are ordered. `None` if that shard does not exist.
    pub fn order_progress(&self, shard: ShardId) -> Option<watch::Receiver<OrderProgress>> {
        self.derived.order_progress(shard)
    }

    /// The recorded term of a data shard, and its last ordered entry. Only a replica that has reached both may be
    /// elected, because any other one lacks entries on which the main shard relies.
    ///
    /// `None` until this member has caught up with the main shard after its start. Before that, the values could be too
    /// low to reveal that its replica has lost entries while the member was stopped.
    pub fn election_floor(&self, shard: ShardId) -> Option<(Term, Lsn)> {
        let has_caught_up = self.status().borrow().caught_up;
        has_caught_up.then(|| {
            let term = self.shard_map().borrow().shards.get(&shard).map(|info| info.term());
            let at = self.order_progress(shard).map(|progress| progress.borrow().at);
            (term.unwrap_or_default(), at.unwrap_or_default())
        })
    }

    /// A *recovery* continues a data shard from one replica after its majority is lost. Returns the number of the
    /// decision that starts it, and that replica, until the replica has reported its completion.
    pub fn pending_recovery(&self, shard: ShardId) -> Option<(DecisionNumber, MemberId)> {
        self.derived.pending_recovery(shard)
    }

    /// What a replica needs to continue a data shard alone. `None` if that shard does not exist.
    pub async fn recovery_plan(&self, shard: ShardId) -> Result<Option<RecoveryPlan>, ProposeError> {
        self.read_barrier().await?;
        let outline = self.derived.shard_outline(shard);
        // The outline, which lists the partitions of the data shard, can show a part of an entry whose decisions are
        // not queued yet. The second barrier waits for the rest of that entry.
        self.read_barrier().await?;
        Ok(self.derived.recovery_plan(outline, TimestampMs(self.clock().now_ms())))
    }

    /// On a replica, watches how far it has staged batches and placed decisions.
    pub fn stage_progress(&self) -> watch::Receiver<StageProgress> {
        self.derived.stage_progress()
    }

    /// On a replica, the oldest batch that no decision has placed or discarded.
    pub fn first_unplaced_batch(&self) -> BatchNumber {
        self.derived.first_unplaced_batch()
    }

    /// Registers or removes a replica for all clones of this handle.
    pub fn set_replica(&self, shard: ShardId, replica: Option<Replica>) {
        let local = &self.log.data_shards.local;
        // Dropped outside the lock, because the last handle closes the index store.
        let _previous = match replica {
            Some(replica) => local.write().insert(shard, replica),
            None => local.write().remove(&shard),
        };
    }

    pub fn replica(&self, shard: ShardId) -> Option<Replica> {
        self.log.data_shards.local.read().get(&shard).cloned()
    }

    /// The open replicas on this member, by shard id.
    pub fn replicas(&self) -> Vec<Replica> {
        self.log.data_shards.local.read().values().cloned().collect()
    }

    /// Lets reads reach other members. `remote` must not own this handle, or neither is ever dropped.
    pub fn set_remote(&self, remote: Arc<dyn RemoteReplicas>) {
        *self.log.data_shards.remote.write() = Some(remote);
    }

    /// The members that serve a spread partition, or `None` if the partition is not spread. A node that *follows a
    /// bucket* is a read-only copy of another cluster and has all shards itself, so it names only itself.
    pub fn spread_leader(&self, id: PartitionId) -> Option<PartitionLeader> {
        let placement = self.placement(id)?;
        let map = Arc::clone(&self.shard_map().borrow());
        let info = map.shards.get(&placement.shard);
        let wanted: Vec<_> = info.iter().flat_map(|info| &info.wanted).map(|member| member.node).collect();

        let Some(report) = info.filter(|info| info.is_formed).and_then(|info| info.report.as_ref()) else {
            let epoch = placement.epoch(Term(0));
            return Some(PartitionLeader { node: None, epoch, replicas: wanted, in_sync: Vec::new() });
        };

        if self.follows_bucket() {
            let node = self.node();
            let epoch = placement.epoch(report.term);
            return Some(PartitionLeader { node: Some(node), epoch, replicas: vec![node], in_sync: vec![node] });
        }

        let mut replicas = report.voters.clone();
        replicas.sort_by_key(|node| wanted.first() != Some(node));
        let in_sync = replicas.iter().copied().filter(|node| report.in_sync.contains(node)).collect();
        Some(PartitionLeader { node: Some(report.leader.node), epoch: placement.epoch(report.term), replicas, in_sync })
    }

    /// Returns the `Stager` that accepts batches for a data shard. Use it for one request only.
    ///
    /// # Errors
    /// `NotLeader` unless the shard is formed, and this member leads it in the term that the main shard has recorded.
    /// Also if the shard is *abandoned*, which means that an operator has given up its records.
    pub fn stager(&self, shard: ShardId) -> Result<Stager, ProposeError> {
        if self.follows_bucket() {
            return Err(ProposeError::ReadOnly);
        }

        let stager = self.log.data_shards.local.read().get(&shard).ok_or(ProposeError::NotLeader)?.relay.get()?;

        let map = Arc::clone(&self.shard_map().borrow());
        let info = map.shards.get(&shard).filter(|info| info.is_formed && !info.is_abandoned);
        match info.and_then(|info| info.report.as_ref()) {
            Some(report) if report.term == stager.term() => Ok(stager),
            _ => Err(ProposeError::NotLeader),
        }
    }

    /// The shard on this member that stores `offset`, if any. A replica can be behind the main shard or ahead of it.
    pub fn holder(&self, id: PartitionId, offset: Offset) -> Option<ShardHandle> {
        match self.placement(id).filter(|placement| offset >= placement.from) {
            Some(placement) => self.replica_handle(placement.shard),
            None => Some(self.clone()),
        }
    }

    pub(crate) fn replica_handle(&self, shard: ShardId) -> Option<ShardHandle> {
        self.log.data_shards.local.read().get(&shard).map(|replica| replica.handle.clone())
    }

    /// Waits until the data shards to which `commands` add decisions have room for them.
    pub(crate) async fn wait_for_backlog(&self, commands: &[Command]) -> Result<(), ProposeError> {
        let has_room = |progress: &OrderProgress| progress.backlog_bytes < BACKLOG_BYTES_MAX;

        for shard in self.written_shards(commands) {
            if self.needs_full_member(shard) {
                return Err(ProposeError::DiskFull);
            }

            let Some(mut progress) = self.order_progress(shard).filter(|now| !has_room(&now.borrow())) else {
                continue;
            };

            // The threads that propose for the SQL process have no runtime, and so no timers.
            let runtime = Handle::try_current().ok().or_else(|| self.runtime().cloned());
            let wait = async move { timeout(BACKLOG_WAIT_MAX, progress.wait_for(has_room)).await.is_ok() };
            if !runtime.ok_or(ProposeError::Backlog { shard })?.spawn(wait).await.unwrap_or(false) {
                return Err(ProposeError::Backlog { shard });
            }
        }
        Ok(())
    }

    /// Whether the data shard has no majority without the members whose disks are full. It could then not place more
    /// records, and the deletions that free its space would wait behind them.
    fn needs_full_member(&self, shard: ShardId) -> bool {
        let reports = self.member_reports();
        let is_full = |node: &NodeId| reports.get(node).is_some_and(|report| report.is_disk_full);
        let map = self.shard_map().borrow().clone();
        let Some(report) = map.shards.get(&shard).and_then(|info| info.report.as_ref()) else { return false };

        let with_space = report.in_sync.iter().filter(|node| !is_full(node)).count();
        report.voters.iter().any(is_full) && 2 * with_space <= report.voters.len()
    }

    /// The data shards that `commands` write to. The end of a transaction is omitted, because it must always be
    /// possible. Its markers are counted earlier, when the transaction adds their partitions.
    fn written_shards(&self, commands: &[Command]) -> BTreeSet<ShardId> {
        let mut shards = BTreeSet::new();
        if !self.derived.has_data_shards() {
            return shards;
        }

        let mut include = |id| shards.extend(self.placement(id).map(|placement| placement.shard));
        for command in commands.iter().filter(|command| command.transaction_end().is_none()) {
            match command {
                Command::AddToTransaction(add) => add.partitions.iter().copied().for_each(&mut include),
                command => command.for_each_batch(|id, _| include(id)),
            }
        }
        shards
    }
}
