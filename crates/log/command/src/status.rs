//! What a running shard publishes about itself: whether it takes writes, who leads, and how far it has come.
//!
//! The shard's main task sends this value through a watch channel. Services start and stop by it, protocols use it to
//! find the leader, and the health checks report it.
//!
//! A *shard* is one Raft group with its log. A *checkpoint* stores its state as of one entry, and a *snapshot* is the
//! copy of a checkpoint to a member that is too far behind.

use std::sync::Arc;

use daybook_types::{Lsn, Term};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{MemberId, MemberStatus, SnapshotNeeded};

/// Published on significant changes, and with other members once per heartbeat.
/// The numbers are as of the last publication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard has started and accepts proposals, unless `failure` is set.
    pub serving: bool,
    /// Why writes are no longer accepted. Reads continue.
    pub failure: Option<Arc<str>>,
    /// The failure is in apply or is a bug, so the state in memory can be incomplete. The node needs a restart.
    pub has_crashed: bool,
    /// The failure came with damage to the log. With other voters, a restart repairs it.
    pub is_log_damaged: bool,
    pub term: Term,
    /// `None` while this node does not lead the shard.
    pub leadership: Option<Leadership>,
    /// LSN that the last checkpoint holds.
    pub checkpoint: Lsn,
    pub applied: Lsn,
    /// This member.
    pub member: MemberId,
    /// `None` during an election, and while this member has no contact with the leader.
    pub leader: Option<MemberId>,
    /// The latest membership in this member's log, ordered by id. Empty until a joining member has received one.
    pub members: Vec<MemberStatus>,
    /// A change of members is not complete. A new leader completes it.
    pub changing_members: bool,
    /// This member has applied everything that was committed when it started.
    pub caught_up: bool,
    /// The last entry that this learner had applied before its start, or 0. It gets there again without a leader.
    pub replays_to: Lsn,
    /// This member's disk has no room for records.
    pub is_disk_full: bool,
    /// The disk is full, and this member is behind because it has refused entries.
    pub is_waiting_for_space: bool,
    /// This member no longer has the first entry, so it can add a member only by a snapshot.
    pub is_log_purged: bool,
    /// The entries come from the bucket of another cluster. This member then names itself as `leader`, but never leads.
    pub follows_bucket: bool,
    pub snapshot_needed: Option<SnapshotNeeded>,
}

/// A term in which this node leads a shard and has applied all entries of earlier terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    pub term: Term,
    /// The last entry before this node began to accept proposals in the term.
    pub since: Lsn,
}

pub type StatusWatch = watch::Receiver<ShardStatus>;

impl ShardStatus {
    /// Why this member of a cluster should not receive client requests now, other than a failure.
    pub fn waiting_for(&self) -> Option<&'static str> {
        match self.leader {
            _ if self.snapshot_needed.is_some() => Some("pulling a snapshot"),
            _ if self.is_waiting_for_space => Some("disk full"),
            None => Some("waiting for a leader"),
            Some(_) => (!self.caught_up).then_some("catching up"),
        }
    }

    pub fn takes_writes(&self) -> bool {
        self.serving && self.failure.is_none()
    }
}
