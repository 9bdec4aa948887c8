//! Chooses the members of a cluster that may run a sink, write the changes of a view to a topic, or advance the
//! watermark of a table.
//!
//! Such work must run on one member at a time, which holds its *lease*. By default, that is the leader. But the option
//! `members` can place a definition on other members, and a member can be unable to reach the target of a sink.
//!
//! For example, a sink is placed on the members 2 and 3 (`wanted`), and only member 3 can read its view now
//! (`readable`). Member 3 is then the candidate. A member that is `Avoided` after a check of the sink's target is
//! passed over if another candidate is able to reach it. `poll_leases` passes the candidates to `LeaseKeeper`, which
//! takes and renews the leases for which this member is one.

use std::collections::BTreeMap;

use daybook_handle::{Ability, Definition, DefinitionId, HeldLease, LeaseKeeper, Work};
use daybook_sql_catalog::CatalogItem;
use daybook_types::{NodeId, NodeRole};

use crate::set::placement::location::{Location, Locator};

impl Locator<'_> {
    /// Returns the leases that this member holds among `wanted`, as [`LeaseKeeper::poll`] does. It can wait for planning.
    pub fn poll_leases(&self, keeper: &mut LeaseKeeper, wanted: &[&Definition]) -> BTreeMap<DefinitionId, HeldLease> {
        let shard = self.views.shard();
        if wanted.is_empty() || !shard.is_replicated() {
            return keeper.poll(wanted, |_, _| true);
        }

        let definitions = self.views.definitions();
        let placement = definitions.all().any(|item| item.label().is_some()).then(|| self.views.placement());
        let leader = shard.leader().map(|leader| leader.node);
        let leases = shard.leases();
        let abilities = shard.abilities();

        let candidates_of = |stored: &&Definition| {
            let holder = leases.get(&stored.id).map(|lease| lease.holder);
            let is_placed = placement.as_ref().is_some_and(|placement| placement.assignment(stored.id).is_some());
            let checked = abilities.get(&Work::sink(stored.id));
            let avoiding = checked.filter(|members| members.values().any(|ability| *ability == Ability::Avoided));
            if !is_placed && avoiding.is_none() && (holder.is_none() || holder == leader) {
                return (stored.id, Vec::from_iter(leader));
            }

            // By default the leader runs the work without taking a lease. So it counts as the holder if the definition
            // was altered, because it may have been placed only then.
            let holder = holder.or(leader.filter(|_| stored.altered > stored.created));
            let candidates = self.candidates(&definitions.item_of(stored), holder, leader);
            let able = avoiding.and_then(|members| self.able_among(&candidates, stored.id, members));
            (stored.id, able.unwrap_or(candidates))
        };
        let candidates = BTreeMap::from_iter(wanted.iter().map(candidates_of));
        keeper.poll(wanted, |stored, node| candidates[&stored.id].contains(&node))
    }

    /// The candidates for a sink that avoids some members. `None` if no member is known to be a better choice.
    fn able_among(
        &self,
        candidates: &[NodeId],
        sink: DefinitionId,
        members: &BTreeMap<NodeId, Ability>,
    ) -> Option<Vec<NodeId>> {
        // The holder stays although it is unable now, because the target may be down for all members.
        let holder = self.views.shard().lease_holder(sink);
        let is_able = |node: &NodeId| match members.get(node) {
            Some(Ability::Able) => true,
            Some(Ability::Avoided) => false,
            Some(Ability::Unable) | None => holder == Some(*node),
        };

        let able = Vec::from_iter(candidates.iter().copied().filter(is_able));
        (!able.is_empty()).then_some(able)
    }

    fn candidates(&self, item: &CatalogItem, holder: Option<NodeId>, leader: Option<NodeId>) -> Vec<NodeId> {
        let Location { mut wanted, readable, .. } = self.location(item);
        let roles = self.views.shard().member_roles();
        wanted.retain(|node| roles.role(*node) != NodeRole::Standby);
        if wanted.is_empty() {
            // A switchover can leave only standbys with the label.
            return readable;
        }

        let mut ready = Vec::from_iter(wanted.iter().copied().filter(|node| readable.contains(node)));
        if ready.is_empty() {
            // During a move, the holder continues until a new member has the input.
            ready.extend(holder.filter(|holder| readable.contains(holder)));
        }
        if ready.is_empty() {
            // One of them must report why the input cannot be read.
            return wanted;
        }

        // The report of another holder can be old, so it keeps its lease for as long as it renews it.
        ready.extend(holder.filter(|holder| {
            *holder != self.views.shard().node() && Some(*holder) != leader && wanted.contains(holder)
        }));
        ready
    }
}
