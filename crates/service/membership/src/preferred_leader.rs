//! Moves the leadership of shard 0 to the rack that the setting `cluster.leader_rack` names, for example the one
//! nearest to the clients.
//!
//! An election ignores racks. So a leader in another rack hands over when a voter in the preferred one has been in sync
//! for some seconds. `shard_placement.rs` does the same for the data shards.
//!
//! Shard 0 is the main Raft group of the cluster. The successor must also be healthy, and must not be *draining*, which
//! means being emptied for its removal. It is *avoided* as a leader if it has failed a check of work that only the
//! leader does, such as writing to the bucket.

use std::time::Duration;

use daybook_command::Role;
use daybook_handle::{MemberReport, ShardHandle};
use daybook_types::{NodeId, NodeRole};
use tokio::time::Instant;

/// The successor must have been in sync for this long. This is also the pause between attempts, each of which delays writes.
const READY_TIME_MIN: Duration = Duration::from_secs(5);

/// Remembers since when a voter in the preferred rack has been able to lead.
#[derive(Default)]
pub(crate) struct PreferredLeader {
    ready: Option<(NodeId, Instant)>,
}

impl PreferredLeader {
    /// The voter to which the leader should hand over now.
    pub fn due(&mut self, main: &ShardHandle) -> Option<NodeId> {
        let successor = preferred_successor(main);
        if successor != self.ready.map(|(node, _)| node) {
            self.ready = successor.map(|node| (node, Instant::now()));
        }
        self.ready.take_if(|(_, since)| since.elapsed() >= READY_TIME_MIN).map(|(node, _)| node)
    }
}

/// A working voter in the preferred rack. `None` if the leader is in that rack itself, and during a switchover.
pub(crate) fn preferred_successor(main: &ShardHandle) -> Option<NodeId> {
    let roles = main.member_roles();
    if roles.prefers_to_lead(main.node()) || main.own_role() != NodeRole::Voter {
        return None;
    }

    let reports = main.member_reports();
    let map = main.shard_map().borrow().clone();
    let is_fit =
        |report: &MemberReport| !report.is_disk_full && !report.is_disconnected && !report.is_avoided_as_leader();
    let works = |node| reports.get(&node).is_some_and(is_fit);
    let stays = |node| roles.role(node) == NodeRole::Voter && !map.draining.contains(&node);

    let voters = main.members().into_iter().filter(|member| member.role == Role::Voter && member.in_sync);
    voters.map(|member| member.id.node).find(|node| roles.prefers_to_lead(*node) && stays(*node) && works(*node))
}
