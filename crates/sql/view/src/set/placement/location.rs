//! Finds the members of a cluster on which a table or view can be read now.
//!
//! The *placement* says only where a relation should be. A member can still be building it, be behind, or be down. So
//! each member sends the others a report about its relations, in which each is named by its directory (its *state*).
//! This file writes that report (`reports`), and evaluates those of the others.
//!
//! For example, `totals` is placed on the members 2 and 3, and member 3 is still building it. On member 1, `location`
//! returns both as `wanted`, but only member 2 as `readable`. A session forwards its query there. Sinks use the same
//! answer to choose the member on which they run.
//!
//! Backups and erasures also ask here whether this member, or a majority of the voters, has a relation.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_handle::{DefinitionKind, MemberReport, Presence, ViewReport};
use daybook_sql_catalog::CatalogItem;
use daybook_types::{NodeId, NodeRole};

use crate::read::handle::ViewHandle;
use crate::read::outbox::continues_at;
use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::set::placement::{Placement, inputs_of, state_of};
use crate::set::views::Views;
use crate::types::status::ViewState;

/// Where a relation is. For a sink, where it may run and where its stored inputs are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// The members on which it is placed, in ascending order.
    pub wanted: Vec<NodeId>,
    /// The members that are in sync and can read it now, possibly with this one. Those with the least lag come first.
    pub readable: Vec<NodeId>,
    /// Those of them that are as little behind as the first one, in whole seconds.
    pub least_behind: Vec<NodeId>,
}

/// Combines the placement with the reports of the members.
#[derive(Clone, Copy)]
pub struct Locator<'a> {
    pub(crate) views: &'a Views,
}

impl Locator<'_> {
    /// What the other members need to know about each view, by the name of its directory.
    pub fn reports(&self) -> Vec<(String, ViewReport)> {
        self.views.running_states().iter().map(|shared| (shared.state_name.clone(), report_of(shared))).collect()
    }

    /// Whether a new statement should read `item` on this member. True for everything that has no stored rows.
    pub fn is_here(&self, item: &CatalogItem) -> bool {
        match self.views.own_state(item).map(|shared| shared.presence()) {
            None | Some(Presence::Kept) => true,
            Some(Presence::HandedOver | Presence::Elsewhere) => false,
            Some(Presence::Arriving | Presence::Leaving) => {
                self.location(item).readable.first().is_none_or(|best| *best == self.views.shard().node())
            }
        }
    }

    /// Whether the relation has left this member, or has come to it, since `handle` was returned.
    pub fn has_moved(&self, handle: &ViewHandle) -> bool {
        handle.is_elsewhere()
            && self.views.running_state(&handle.name()).is_none_or(|now| !Arc::ptr_eq(&now, &handle.shared))
    }

    /// Which members should have `item`, and which have it now.
    pub fn location(&self, item: &CatalogItem) -> Location {
        let this_node = self.views.shard().node();
        let mut wanted = Vec::from_iter(self.views.placement().members(item.id));
        if wanted.is_empty() {
            wanted.push(this_node);
        }

        let others = self.others_in_sync();
        let inputs =
            if item.kind == DefinitionKind::Sink { inputs_of(item, &self.views.definitions()) } else { Vec::new() };
        // For each candidate: whether a relation is still arriving there, and its largest lag in whole seconds.
        let mut delays = BTreeMap::from_iter(others.keys().chain([&this_node]).map(|node| (*node, (false, 0))));
        for relation in inputs.iter().map(Arc::as_ref).chain([item]) {
            let Some(state) = state_of(relation) else { continue };
            let own = self.views.own_state(relation).map(|shared| report_of(&shared));
            delays.retain(|node, delay| {
                let report = others.get(node).map_or(own, |member| member.views.get(&state).copied());
                let Some(report) = report else { return false };
                *delay = (report.presence == Presence::Arriving, report.lag_ms / 1000).max(*delay);
                report.is_live && report.presence != Presence::HandedOver
            });
        }

        // A sink cannot continue from a state that is still arriving.
        if item.kind == DefinitionKind::Sink && delays.values().any(|(is_arriving, _)| !is_arriving) {
            delays.retain(|_, (is_arriving, _)| !*is_arriving);
        }

        let mut readable = Vec::from_iter(delays.keys().copied());
        readable.sort_by_key(|node| (delays[node], *node != this_node));
        let least_behind = readable.iter().copied().filter(|node| delays[node] == delays[&readable[0]]).collect();
        Location { wanted, readable, least_behind }
    }

    /// Whether one of `nodes` is this member, or is in sync.
    pub fn is_any_in_sync(&self, nodes: &[NodeId]) -> bool {
        nodes.contains(&self.views.shard().node()) || self.others_in_sync().keys().any(|node| nodes.contains(node))
    }

    /// Fails if this member lacks a relation that a restore could not build from the log.
    pub(crate) fn refuse_incomplete_dump(&self) -> Result<(), String> {
        let definitions = self.views.definitions();
        let placement = Placement::of(&definitions, self.views.shard());
        let is_missing = |item: &&Arc<CatalogItem>| {
            placement.assignment(item.id).is_some_and(|assignment| assignment.is_irreplaceable)
                && self.views.running_state(&item.name).is_some_and(|shared| shared.is_elsewhere())
        };
        let Some(missing) = definitions.all().find(is_missing) else { return Ok(()) };
        Err(format!(
            "this member does not keep \"{}\", and the log does not keep all its input; use a voter or a standby",
            missing.name
        ))
    }

    /// Whether its placement, or a move that is not complete, keeps `relation` from a majority of the voters.
    pub(crate) fn awaits_voters(&self, relation: &CatalogItem) -> bool {
        let Some(state) = state_of(relation).filter(|_| self.views.shard().is_replicated()) else { return false };
        let placement = self.views.placement();
        let reports = self.views.shard().member_reports();

        let has_it = |node: &NodeId| {
            let copy = match *node == self.views.shard().node() {
                true => self.views.own_state(relation).map(|shared| report_of(&shared)),
                false => reports.get(node).and_then(|member| member.views.get(&state).copied()),
            };
            match copy {
                Some(copy) => copy.presence == Presence::Kept || copy.presence == Presence::Arriving && copy.is_stalled,
                None => placement.includes(relation.id, *node),
            }
        };
        let voters = Vec::from_iter(self.views.shard().member_roles().nodes_with(NodeRole::Voter));
        !voters.is_empty() && 2 * voters.iter().copied().filter(has_it).count() <= voters.len()
    }

    /// The reports of the other members that are running and in sync.
    pub(crate) fn others_in_sync(&self) -> BTreeMap<NodeId, MemberReport> {
        if !self.views.shard().is_replicated() {
            return BTreeMap::new();
        }

        let leader = self.views.shard().leader().map(|leader| leader.node);
        let mut reports = Arc::unwrap_or_clone(self.views.shard().member_reports());
        reports.retain(|node, report| {
            *node != self.views.shard().node() && (report.in_sync && !report.is_disconnected || leader == Some(*node))
        });
        reports
    }

    /// The relation with the state `state` on those of them that keep it.
    pub(crate) fn other_copies(&self, state: &str) -> BTreeMap<NodeId, ViewReport> {
        let copies =
            self.others_in_sync().into_iter().filter_map(|(node, member)| Some((node, *member.views.get(state)?)));
        copies.filter(|(_, copy)| copy.presence != Presence::Elsewhere).collect()
    }
}

/// What this member tells the others about `relation`.
pub(crate) fn report_of(relation: &StoredRelation) -> ViewReport {
    let known = relation.status.details().report;
    let is_stalled = known.has_lost_input || relation.is_stopped();
    let is_live = !is_stalled && relation.status.state() == ViewState::Live;
    let is_replacement = matches!(relation.links().role, Role::Unnamed);
    let lsn = *relation.lsn.borrow();
    let omits_failing_rows = relation.status.failures().omits_own_rows();

    ViewReport {
        is_live,
        is_stalled,
        has_failing_rows: is_live && relation.failure_at(lsn).is_some(),
        omits_failing_rows,
        presence: relation.presence(),
        // A new state of the view of an appending sink reports from which batch that sink could continue with it.
        continues_at: if is_replacement { continues_at(relation) } else { None },
        ..known
    }
}
