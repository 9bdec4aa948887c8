//! The methods of `ShardHandle` that describe this node's place in its cluster: who leads, which members are in sync,
//! and whether this member is too far behind to serve clients.
//!
//! Protocols use them to tell clients where to connect, and to decide whether a read must first wait for the leader. On
//! a single node, they describe a cluster with one member.
//!
//! A `ShardHandle` (`handle.rs`) is a member's access to one Raft group, or *shard*. `status` is what Raft reports, and
//! `log` has flags that background tasks set. A *data shard* is a further group that stores the records of the *spread*
//! partitions. A *standby* is a member outside the primary region that does not vote. A member is *draining* while it
//! is being removed. A *token* names a write, so that a later read can wait for it.

use std::time::Duration;

use daybook_command::{Listeners, ProposeError, Role};
use daybook_types::{LeaderEpoch, Lsn, NodeId, NodeRole, PartitionId};
use thiserror::Error;
use tokio::sync::watch;
use uuid::Uuid;

use crate::handle::ShardHandle;

/// Of several voters, a majority is at least this many.
const MAJORITY_MIN: usize = 2;
/// Further members remain learners. More voters would slow down every write.
const VOTERS_MAX: usize = 5;

/// Why a member that [is outdated](ShardHandle::is_outdated) refuses a client.
#[derive(Clone, Copy, Debug, Error)]
#[error(
    "this member has not been up to date with a leader for too long, so its data and rights may be outdated; use another \
     member, or see `daybook cluster status` and the settings cluster.stale_reads_ms_max and \
     cluster.standby_stale_reads_ms_max"
)]
pub struct Outdated;

impl ShardHandle {
    /// The last entry that a standby or the bucket is known to have, and that therefore survives the loss of this region.
    /// `None` if the cluster has neither. Only the leader's answer is current.
    pub fn copied_outside_region(&self) -> Option<Lsn> {
        let reports = self.member_reports();
        let roles = self.member_roles();
        let applied_on = |node| reports.get(&node).and_then(|report| report.applied).unwrap_or(Lsn(0));
        let on_standbys = roles.nodes_with(NodeRole::Standby).map(applied_on).max();
        on_standbys.max(*self.log.archived.lock())
    }

    /// Records that the bucket has the log up to `lsn`.
    pub fn note_archived(&self, lsn: Lsn) {
        *self.log.archived.lock() = Some(lsn);
    }

    /// The id of this node.
    pub fn node(&self) -> NodeId {
        self.status().borrow().member.node
    }

    /// The addresses of this node's listeners, as `instance=ID kafka=ADDR http=ADDR sql=ADDR`. `None` until they are open.
    ///
    /// Every listener reports this line, so that the command line can find the others. `ID` is new for each start.
    pub fn node_description(&self) -> Option<String> {
        self.log.node_description.get().cloned()
    }

    /// Sets [`Self::node_description`] for all clones of this handle, with a random instance id.
    pub fn describe_node(&self, Listeners { kafka, http, sql, .. }: &Listeners) {
        let line = || format!("instance={} kafka={kafka} http={http} sql={sql}", Uuid::new_v4());
        self.log.node_description.get_or_init(line);
    }

    /// Whether the shard has, or has had, other members. True for every data shard.
    pub fn is_replicated(&self) -> bool {
        self.is_data_shard() || !self.member_infos().is_empty()
    }

    /// Whether members have joined that are about to get a vote.
    pub fn awaits_voters(&self) -> bool {
        let roles = self.member_roles();
        let map = self.shard_map().borrow().clone();
        let eligible = roles.nodes_with(NodeRole::Voter).filter(|node| !map.draining.contains(node)).count();
        self.members().iter().filter(|member| member.role == Role::Voter).count() < voters_of(eligible)
    }

    /// Whether the shard is replicated and this node does not lead it.
    pub fn follows(&self) -> bool {
        self.is_replicated() && self.leads().is_none()
    }

    /// The leader to which clients are directed, and its epoch. `None` until this node has applied an entry of that leader.
    pub fn established_leader(&self) -> Option<(NodeId, LeaderEpoch)> {
        let status = self.status();
        let epoch = self.leader_epoch();
        let status = status.borrow();
        status
            .leader
            .filter(|_| daybook_state::apply::leader_epoch(status.term) == epoch)
            .map(|leader| (leader.node, epoch))
    }

    /// Waits up to one second for the end of an election. If this returns false, the member must not answer requests for
    /// discovery: the others may have a leader, but clients keep asking the same member for as long as it answers.
    /// A member that [`Self::serves_without_leader`] answers nevertheless.
    pub async fn finds_leader(&self) -> bool {
        const WAIT_MAX: Duration = Duration::from_secs(1);
        !self.follows()
            || self.serves_without_leader()
            || tokio::time::timeout(WAIT_MAX, self.status().wait_for(|status| status.leader.is_some())).await.is_ok()
    }

    /// Whether this member has been without a leader for longer than an election takes. The others may continue without it,
    /// so subscribers must move to another member.
    pub fn is_isolated(&self) -> bool {
        *self.log.is_isolated.borrow()
    }

    /// Resolves when [`Self::is_isolated`] is true.
    pub async fn isolated(&self) {
        // This cannot fail, because the handle has the sender.
        let _ = self.log.is_isolated.subscribe().wait_for(|is_isolated| *is_isolated).await;
    }

    /// Whether this member is outside the primary region and has no vote. It then answers reads without asking the leader.
    pub fn serves_stale_reads(&self) -> bool {
        let roles = self.member_roles();
        let node = self.node();
        let votes = || self.members().iter().any(|member| member.id.node == node && member.role == Role::Voter);
        roles.region(node) != roles.primary_region() && !votes()
    }

    /// Whether this member serves reads although it has lost the primary region.
    pub fn serves_without_leader(&self) -> bool {
        self.is_isolated() && self.serves_stale_reads()
    }

    /// Like [`Self::catch_up`], before the read of a client. Returns at once if [`Self::serves_stale_reads`].
    pub async fn catch_up_for_read(&self) -> Result<(), ProposeError> {
        if self.serves_stale_reads() { Ok(()) } else { self.catch_up().await }
    }

    /// Like [`Self::catch_up_for_read`], for protocols without tokens. They get stale reads only if there is no other way.
    pub async fn catch_up_unless_cut_off(&self) -> Result<(), ProposeError> {
        if self.serves_without_leader() { Ok(()) } else { self.catch_up().await }
    }

    pub fn set_isolated(&self, is_isolated: bool) {
        self.log.is_isolated.send_if_modified(|shown| std::mem::replace(shown, is_isolated) != is_isolated);
    }

    /// Whether the time for stale reads without a leader has ended. Rights may have been revoked meanwhile, so the
    /// protocols must then refuse all requests except those that show or repair the cluster.
    pub fn is_outdated(&self) -> bool {
        *self.log.is_outdated.borrow()
    }

    pub fn watch_outdated(&self) -> watch::Receiver<bool> {
        self.log.is_outdated.subscribe()
    }

    /// Returns whether this has changed [`Self::is_outdated`].
    pub fn set_outdated(&self, is_outdated: bool) -> bool {
        self.log.is_outdated.send_if_modified(|shown| std::mem::replace(shown, is_outdated) != is_outdated)
    }

    /// Returns how many replicas of the partition must have a write if `min.insync.replicas` is `configured`, or 0 if a
    /// commit is enough. As in Kafka, the value is limited to the number of replicas.
    ///
    /// # Errors
    /// `TooFewReplicas` if that many are not in sync.
    pub fn replicas_above_majority(&self, partition: PartitionId, configured: usize) -> Result<usize, ProposeError> {
        if configured <= MAJORITY_MIN {
            return Ok(0);
        }

        match self.spread_leader(partition) {
            Some(spread) => above_majority(configured, spread.replicas.len(), spread.in_sync.len()),
            None => self.voters_above_majority(configured),
        }
    }

    /// Like [`Self::replicas_above_majority`], for an entry of this shard.
    pub(crate) fn voters_above_majority(&self, configured: usize) -> Result<usize, ProposeError> {
        if configured <= MAJORITY_MIN || !self.is_replicated() {
            return Ok(0);
        }

        let mut voters = self.members_with_health();
        voters.retain(|member| member.role == Role::Voter);
        above_majority(configured, voters.len(), voters.iter().filter(|voter| voter.in_sync).count())
    }

    /// Waits until reads on this node see every write that any member acknowledged before the call. Returns at once on a
    /// single node.
    ///
    /// # Errors
    /// If no leader with a quorum confirms the position in time.
    pub async fn catch_up(&self) -> Result<(), ProposeError> {
        if self.is_replicated() {
            self.read_barrier().await?;
        }
        Ok(())
    }
}

/// How many of `members` vote. An even number would tolerate no more failures than the odd number below it.
pub fn voters_of(members: usize) -> usize {
    let possible = members.min(VOTERS_MAX);
    if possible.is_multiple_of(2) { possible.saturating_sub(1) } else { possible }
}

fn above_majority(configured: usize, replicas: usize, in_sync: usize) -> Result<usize, ProposeError> {
    let wanted = configured.min(replicas);
    if in_sync < wanted {
        return Err(ProposeError::TooFewReplicas { wanted, in_sync });
    }
    Ok(if wanted > replicas / 2 + 1 { wanted } else { 0 })
}
