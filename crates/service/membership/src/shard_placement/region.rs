//! Plans the replicas of the data shards during a *switchover*, which moves the cluster to the region of its standbys.
//!
//! After the primary region has changed, the data shards still have their voters in the former one. This file gives all
//! of them new plans at once. Nothing is copied, because every standby already has a replica of every data shard.
//!
//! A *data shard* is a Raft group with the records of some partitions, and its *plan* lists the members that should
//! vote in it (`wanted`). The roles follow the primary region, so the former voters now have the role `Standby`. A
//! `Layout` is the planner's copy of all plans and hosts. `first_nodes` chooses members as for a new shard, and
//! `assume` enters a plan in the copy, so that the next choice counts its replicas.

use daybook_command::{PlanShard, REPLICAS};
use daybook_handle::MemberRoles;
use daybook_types::{NodeId, NodeRole};

use super::{Layout, PlacedShard};

impl Layout {
    /// Moves all shards that are planned on standbys to the primary region. Its members already have their records, so
    /// the limits on copies do not apply.
    ///
    /// `None` if no shard has to move. While too few members of that region work, the result is empty, and no other
    /// plan may be made: it would take the former voters away without replacing them.
    pub fn switchover_plans(&self, roles: &MemberRoles) -> Option<Vec<PlanShard>> {
        let is_standby = |node: &NodeId| roles.role(*node) == NodeRole::Standby;
        let must_move = |shard: &&PlacedShard| shard.wanted.iter().any(is_standby);
        self.shards.iter().find(must_move)?;

        let mut after = self.clone();
        after.hosts.retain(|node, _| roles.role(*node) == NodeRole::Voter);

        let mut plans = Vec::new();
        for shard in self.shards.iter().filter(must_move) {
            // If a switchover is undone, the replicas that still vote need not all work.
            let stays = |node: &NodeId| after.hosts.get(node).is_some_and(|host| !host.is_draining);
            let mut voters: Vec<_> = shard.voters.iter().copied().filter(stays).collect();
            voters.sort_by_key(|node| after.leaders_on(*node));

            if let Some(nodes) = Some(voters).filter(|all| all.len() == REPLICAS).or_else(|| after.first_nodes()) {
                after.assume(shard.id, &nodes);
                plans.push(shard.plan(nodes));
            }
        }
        Some(plans)
    }
}
