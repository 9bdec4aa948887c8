//! Decides whether a shard continues without a member whose disk is full.
//!
//! One small disk must not stop the cluster. But if all disks fill together, a majority must still be able to commit
//! the deletion that frees them. So a member counts its disk as full while it still has some free space, its *margin*.
//!
//! Suppose that A, B and C vote, and that C is full. A and B are a majority, so C is *dispensable*: it falls behind,
//! and writes continue. If B becomes full too, both are needed. The leader then refuses records, and they use their
//! margins for the other entries, such as the deletion of a topic.
//!
//! Each member sends the leader a [`Report`] about itself. The leader marks the dispensable ones with
//! `judge_full_members`, and sends the reports back. Each member passes them to `follow_full_members`, which informs
//! `control`, the code of the shard that accepts or refuses entries.
//!
//! This file also frees a member that cannot apply shard 0. Records can be in *data shards*, which are further Raft
//! groups. The `shard_map` in shard 0 has the *plan* that says which members should have a replica of each, so a member
//! that is stuck would never learn that it can delete one. It therefore reports its replicas, each with the
//! *incarnation* that identifies that copy, and the leader answers with those that are obsolete.
//!
//! [`Local`] is this member with shard 0 in `main`, and [`LocalShard`] is one of its shards.

use daybook_command::{MemberId, MemberStatus, Role};
use daybook_membership::{ReplicaAction, replica_action};
use daybook_types::{NodeId, NodeRole, ShardId};

use crate::local::Local;
use crate::local_shard::LocalShard;
use crate::peer::wire::Report;

impl Local {
    /// The shard and the incarnation of each open replica. Empty unless this member may be unable to apply a new plan:
    /// its disk is full, or it is a *standby*. That is a member in a second region, whose shard 0 could wait for the
    /// batches of a lost data shard.
    pub(crate) fn replicas_to_judge(&self) -> Vec<(u32, u32)> {
        let is_standby = self.main.shard.own_role() == NodeRole::Standby;
        if !is_standby && !self.main.shard.status().borrow().is_disk_full {
            return Vec::new();
        }

        let replicas = self.replicas.lock();
        replicas.iter().filter_map(|(id, replica)| Some((id.0, replica.open()?.member.id.incarnation))).collect()
    }
}

impl LocalShard {
    /// Whether the disk of this member is full, while all other voters are in sync and have space.
    pub(crate) fn is_only_full_member(&self) -> bool {
        let reports = self.shard.member_reports();
        let roles = self.shard.member_roles();
        let mut others =
            reports.iter().filter(|(node, _)| **node != self.member.id.node && roles.role(**node) == NodeRole::Voter);
        self.shard.status().borrow().is_disk_full && others.all(|(_, other)| other.in_sync && !other.is_disk_full)
    }

    /// On the leader, marks the dispensable members in `reports`, and leaves in each report only the replicas to
    /// delete. A new leader does not know yet who is in sync, and assumes that all are.
    pub(crate) fn judge_full_members(&self, members: &[MemberStatus], reports: &mut [Report], is_new_leader: bool) {
        let voters = members.iter().filter(|member| member.role == Role::Voter);
        let voters: Vec<_> = voters.map(|member| member.id.node).collect();
        let map = self.shard.shard_map().borrow().clone();
        let data_shards = map.active().filter_map(|(_, info)| Some(&info.report.as_ref()?.voters[..]));
        mark_dispensable(reports, &voters, &data_shards.collect::<Vec<_>>(), is_new_leader);

        // Keep only the replicas that the member must delete. The leader's map cannot be too old for that: a member
        // creates a replica only after a read barrier has confirmed its plan, and an incarnation that was dropped never
        // returns.
        for report in reports {
            let node = NodeId(report.node);
            report.incarnations.retain(|shard, incarnation| {
                let stored = Some(MemberId { node, incarnation: *incarnation });
                let action = map.shards.get(&ShardId(*shard)).map(|info| replica_action(info, node, stored));
                matches!(action, Some(ReplicaAction::Delete))
            });
        }
    }

    /// Acts on the reports of the leader, which can be this member.
    pub(crate) fn follow_full_members(&self, reports: &[Report]) {
        let own = self.member.id.node.0;
        self.control.set_dispensable(reports.iter().any(|report| report.node == own && report.is_dispensable));

        // A follower forwards records, and receives the leader's refusal.
        let leads = self.shard.leads().is_some();
        let full = reports.iter().find(|report| leads && report.node != own && stops_records(report));
        // The setter returns the previous value, so this is logged only when the refusals begin.
        if let (false, Some(full)) = (self.control.set_other_disk_full(full.is_some()), full) {
            tracing::error!(
                node = full.node,
                "records are refused, because the shard cannot do without this member and its disk is full; delete a topic \
                 or free other space"
            );
        }
    }
}

/// Marks each member as dispensable, unless the working voters are no majority without it, or a data shard needs it.
/// `data_shards` has the voters of each data shard, if the reports are those of shard 0.
fn mark_dispensable(reports: &mut [Report], voters: &[NodeId], data_shards: &[&[NodeId]], is_new_leader: bool) {
    let working = reports.iter().filter(|report| (report.in_sync || is_new_leader) && !report.is_disk_full);
    let working: Vec<_> = working.map(|report| NodeId(report.node)).collect();

    for report in reports {
        let node = NodeId(report.node);
        let others = |group: &[NodeId]| group.iter().filter(|other| **other != node && working.contains(other)).count();

        let is_in_majority = voters.contains(&node) && 2 * others(voters) <= voters.len();
        // A data shard learns of deletions through its leader's copy of shard 0, so one of its voters must stay in sync.
        let is_last_link =
            report.in_sync && data_shards.iter().any(|shard| shard.contains(&node) && others(shard) == 0);
        report.is_dispensable = !is_in_majority && !is_last_link;
    }
}

fn stops_records(report: &Report) -> bool {
    report.is_disk_full && !report.is_dispensable
}

#[cfg(test)]
mod tests;
