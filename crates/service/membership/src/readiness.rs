//! Decides whether this member is ready, for `/readyz` and for systemd.
//!
//! During a rolling restart, operators and Kubernetes stop the next member as soon as this one is ready. So being able
//! to serve clients is not enough. The member must have its vote, and all the replicas and views that the cluster
//! expects it to hold. Otherwise the next stop could remove the last copy.
//!
//! Shard 0 is the main log, which every member has. A *data shard* is a further Raft group, whose replicas are on the
//! members that its *plan* names. A *standby* is a member in a second region, which has replicas but no vote.
//!
//! `Safety` knows for each shard which replicas vote and are in sync. It begins with what shard 0 has `recorded`, and
//! `hear` adds the present state of this member's own replicas. `awaits_copies` in the member file means that the
//! member has joined with an empty directory or has lost a replica, and has not been ready since.

use std::sync::atomic::{AtomicBool, Ordering};

use daybook_handle::ShardHandle;
use daybook_types::{NodeRole, ShardId};

use crate::can_stop::{ReplicaAnswer, Safety};
use crate::choose_voters;
use crate::member_file::MemberFile;

/// Remembers whether the member has been ready since its start.
#[derive(Debug, Default)]
pub struct Readiness {
    was_ready: AtomicBool,
}

impl Readiness {
    /// Says what this member still waits for, or `None` if it is ready. `own_replica` describes its replica of a data shard.
    ///
    /// Once the member was ready, only the failure of one of its own replicas changes that, or having been without a
    /// leader for so long that it refuses clients. Otherwise the failure of one member could take all others out of the
    /// load balancer.
    pub fn awaited(
        &self,
        main: &ShardHandle,
        file: &MemberFile,
        own_replica: impl Fn(ShardId) -> ReplicaAnswer,
    ) -> Option<String> {
        if main.is_outdated() {
            return Some("refusing clients, because it has not been up to date with a leader for too long".to_owned());
        }
        // A member that serves stale reads after it has lost the primary region must stay ready for them.
        if main.serves_without_leader() {
            return None;
        }

        // The vote is checked first, because shard 0 is current only once this member has caught up.
        let was_ready = self.was_ready.load(Ordering::Relaxed);
        if !was_ready && let Some(awaited) = awaited_vote(main) {
            return Some(awaited.to_owned());
        }

        let node = main.node();
        let mut safety = Safety::recorded(main);
        safety.hear(node, &own_replica);
        let of_replica = |shard| {
            let problem = safety.problem(shard, node).unwrap_or("not in sync yet");
            format!("waiting for its replica of data shard {shard}: {problem}")
        };

        if was_ready {
            return safety.failed_replica(node).map(of_replica);
        }

        let mut awaited =
            safety.awaited_replica(node).map(of_replica).or_else(|| awaited_as_standby(main, own_replica));
        if awaited.is_none() && file.get().awaits_copies {
            awaited = awaited_as_new_member(main, &safety);
        }
        self.was_ready.fetch_or(awaited.is_none(), Ordering::Relaxed);
        awaited
    }
}

fn awaited_vote(main: &ShardHandle) -> Option<&'static str> {
    let mut status = main.status().borrow().clone();
    if !main.is_replicated() {
        // A joining member looks like this until it has received the list of members.
        return status.waiting_for();
    }

    let reports = main.member_reports();
    let map = main.shard_map().borrow().clone();
    choose_voters::retain_eligible(&mut status.members, &main.member_roles(), &map);
    for member in &mut status.members {
        member.in_sync = reports.get(&member.id.node).is_some_and(|report| report.in_sync);
    }

    status
        .waiting_for()
        .or(status.changing_members.then_some("waiting for a change of members"))
        .or(choose_voters::awaited_vote(&status.members, status.member))
}

/// A standby waits until each of its replicas has caught up.
fn awaited_as_standby(main: &ShardHandle, own_replica: impl Fn(ShardId) -> ReplicaAnswer) -> Option<String> {
    let map = main.shard_map().borrow().clone();
    let mut held = map.active().filter(|(_, info)| info.standbys.iter().any(|replica| replica.node == main.node()));
    held.find_map(|(shard, _)| {
        let problem = match own_replica(shard) {
            ReplicaAnswer::Absent(cause) => cause,
            ReplicaAnswer::Running { problem, .. } => problem?,
        };
        Some(format!("waiting for its replica of data shard {shard}: {problem}"))
    })
}

/// A new member may be the replacement of a lost one. The planner adds a missing replica to it only while less than
/// 1 GiB is still to arrive there (`shard_placement/room.rs`), so its own plans may not yet list all that it will get.
/// It therefore waits until no shard lacks a replica. It also waits for its views, because their input may no longer
/// exist.
fn awaited_as_new_member(main: &ShardHandle, safety: &Safety) -> Option<String> {
    let reports = main.member_reports();
    let Some(own) = reports.get(&main.node()).filter(|own| own.in_sync) else {
        return Some("waiting for the leader to confirm that it is in sync".to_owned());
    };

    if let Some(shard) = safety.incomplete_shard().filter(|_| main.own_role() == NodeRole::Voter) {
        return Some(format!("waiting until data shard {shard} has all its replicas"));
    }

    let of_others = reports.values().filter(|report| report.in_sync).flat_map(|report| &report.views);
    let mut complete = of_others.filter(|(_, view)| view.is_live).map(|(name, _)| own.views.get(name));
    // A view that has lost its input is copied from a member that has it. Any other stall needs an operator.
    let is_awaited =
        complete.any(|own| own.is_none_or(|view| view.has_lost_input || !(view.is_live || view.is_stalled)));
    is_awaited.then(|| "waiting for its materialized views".to_owned())
}
