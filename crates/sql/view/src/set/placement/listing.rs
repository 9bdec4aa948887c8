//! Lists each copy of a table, view, index or sink in the cluster, with its member, its state and its lag. This is the
//! content of `daybook.placements` and of a part of `daybook cluster status`.
//!
//! An operator who moves a view needs to see whether the move has finished. So this file combines the `Placement`,
//! which says where a definition should be, with the reports in which the members say what they have. For example,
//! while `totals` moves from member 1 to member 2, it is `leaving` on member 1 and `arriving` on member 2. Afterwards,
//! only member 2 is listed, as `live`.
//!
//! A report names each relation by its directory, which `state_of` returns. Replacements that are being built
//! (`future_name`) and the internal views of sinks are not listed.

use std::collections::BTreeMap;

use daybook_connector_statements::sink::sink_of_view;
use daybook_handle::{DefinitionKind, MemberReport, Presence, ViewReport};
use daybook_sql_catalog::CatalogItem;
use daybook_types::NodeId;
use serde::{Deserialize, Serialize};

use super::{Placement, inputs_of, state_of};
use crate::set::placement::location::Locator;

/// A table, a materialized view, an index or a sink on one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlacedCopy {
    pub name: String,
    /// The definition that a user must be allowed to see. For an index, that is its relation.
    pub definition: String,
    /// The topic, if that definition is a table. Its access rules also apply.
    pub topic: Option<String>,
    pub kind: String,
    pub label: Option<String>,
    pub node: NodeId,
    pub reason: Option<String>,
    pub state: String,
    /// The records that the member has received, but not processed.
    pub lag_records: Option<u64>,
    /// Includes the time by which the log of the member is behind.
    pub lag_ms: Option<u64>,
}

impl Locator<'_> {
    /// One entry for each member that has a definition or should have it, ordered by definition.
    pub fn copies(&self) -> Vec<PlacedCopy> {
        let definitions = self.views.definitions();
        let placement = self.views.placement();
        let members = self.reports_of_all();

        let mut copies = Vec::new();
        for item in definitions.all() {
            if item.kind == DefinitionKind::Sink {
                let inputs = Vec::from_iter(inputs_of(item, &definitions).iter().filter_map(|input| state_of(input)));
                let candidates = members.iter().filter(|(node, _)| placement.includes(item.id, **node));
                copies.extend(
                    candidates.map(|(node, member)| placement.copy(item, *node, state_of_sink(member, &inputs))),
                );
            } else if item.future_name().is_none() && sink_of_view(&item.name).is_none() {
                copies.extend(placement.copies_of_relation(item, &members));
            }
        }
        copies
    }

    /// Has an entry for each member. That of this member is current.
    fn reports_of_all(&self) -> BTreeMap<NodeId, MemberReport> {
        let shard = self.views.shard();
        let known = shard.member_reports();
        let report = |node| (node, known.get(&node).cloned().unwrap_or_default());
        let mut reports = BTreeMap::from_iter(shard.member_nodes().into_iter().map(report));

        let own = reports.entry(shard.node()).or_default();
        own.views = self.reports().into_iter().collect();
        own.in_sync |= !shard.follows();
        own.is_disconnected = false;
        reports
    }
}

impl Placement {
    /// Also those of its indexes. Empty if `item` has no stored rows.
    fn copies_of_relation(&self, item: &CatalogItem, members: &BTreeMap<NodeId, MemberReport>) -> Vec<PlacedCopy> {
        let Some(state) = state_of(item) else { return Vec::new() };

        let mut copies = Vec::new();
        for (node, member) in members {
            let report = member.views.get(&state).filter(|report| report.presence != Presence::Elsewhere);
            if report.is_some() || self.includes(item.id, *node) {
                // A single node has no lag of its log, and does not measure that of its relations here.
                let measured = report.zip(member.lag_ms);
                copies.push(PlacedCopy {
                    lag_records: measured.filter(|_| is_available(member)).map(|(report, _)| report.lag_records),
                    lag_ms: measured.map(|(report, of_log)| report.lag_ms.max(of_log)),
                    ..self.copy(item, *node, state_of_relation(member, report))
                });
            }
        }

        let mut of_indexes = Vec::new();
        for (name, index) in item.indexes() {
            for copy in copies.iter().filter(|copy| self.includes_index(&index, copy.node)) {
                let kind = "index".to_owned();
                of_indexes.push(PlacedCopy {
                    name: name.clone(),
                    kind,
                    label: index.label.clone(),
                    reason: None,
                    ..copy.clone()
                });
            }
        }
        copies.extend(of_indexes);
        copies
    }

    fn copy(&self, item: &CatalogItem, node: NodeId, state: &str) -> PlacedCopy {
        PlacedCopy {
            name: item.name.clone(),
            definition: item.name.clone(),
            topic: item.table().ok().map(|table| table.topic.clone()),
            kind: item.shown_kind().to_string(),
            label: item.label().map(str::to_owned),
            node,
            reason: self.assignment(item.id).and_then(|placed| placed.members.get(&node)).map(ToString::to_string),
            state: state.to_owned(),
            lag_records: None,
            lag_ms: None,
        }
    }
}

fn is_available(member: &MemberReport) -> bool {
    member.in_sync && !member.is_disconnected
}

fn state_of_relation(member: &MemberReport, report: Option<&ViewReport>) -> &'static str {
    if !is_available(member) {
        return "unavailable";
    }
    let Some(report) = report else { return "arriving" };

    match report.presence {
        Presence::Elsewhere => "arriving",
        _ if report.is_stalled => "stalled",
        Presence::Arriving => "arriving",
        Presence::Leaving | Presence::HandedOver => "leaving",
        Presence::Kept if report.has_failing_rows => "failing",
        Presence::Kept if report.is_live => "live",
        Presence::Kept => "building",
    }
}

/// A member is ready to run a sink if all its `inputs` are live there.
fn state_of_sink(member: &MemberReport, inputs: &[String]) -> &'static str {
    let mut states = inputs.iter().map(|input| state_of_relation(member, member.views.get(input)));
    states.find(|state| *state != "live").unwrap_or(if is_available(member) { "ready" } else { "unavailable" })
}
