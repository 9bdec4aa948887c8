//! Helps statements with relations that only some members of a cluster store.
//!
//! The option `members` of a table, a view or a sink names a label, and only members with that label keep it. The
//! functions here notice that an input of a cached plan has moved, refuse work that needs rows which are elsewhere, and
//! tell the client if something was also placed on other members.

use std::collections::BTreeMap;

use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;
use daybook_types::NodeId;
use daybook_view::PlacementReason;

use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::plan::inputs::Uses;

/// Whether a plan is out of date because of a move, which need not change any definition.
pub(super) fn has_moved_input(shared: &EngineContext, uses: &Uses) -> bool {
    let mut inputs = uses.views.iter().map(|(_, view)| view).chain(uses.tables.iter().map(|table| &table.rows));
    inputs.any(|input| shared.views.locator().has_moved(input))
}

/// Fails if this member does not keep the rows of `table`. It would otherwise read the whole topic in their place.
pub(super) fn refuse_absent_table(shared: &EngineContext, table: &CatalogItem, action: &str) -> Result<(), SqlError> {
    let views = &shared.views;
    if table.label().is_none() || !views.table(table).is_some_and(|stored| stored.rows.is_elsewhere()) {
        return Ok(());
    }

    let members = listed(&views.locator().location(table).wanted);
    let message = format!("cannot {action} table \"{}\" here, because its rows are on {members}", table.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
        "connect to a member that has them (`daybook cluster status` lists the addresses), or keep them on \
         every member with ALTER TABLE … RESET (members)",
    ))
}

/// Sends a notice if the changes since `before` put a relation or a sink on members that its label does not name,
/// or only on members that are down.
pub(super) fn explain_placement(privileges: &Privileges, at: &ReadAt, before: &SqlCatalog) {
    let after = privileges.shared.definitions();
    if !privileges.shared.shard.is_replicated() || after.all().all(|item| item.label().is_none()) {
        return;
    }

    let is_changed = |item: &CatalogItem| {
        let earlier = before.by_id(item.id).and_then(|earlier| before.get(&earlier.name));
        earlier.is_none_or(|earlier| earlier.label() != item.label())
    };
    let changed = after.all().filter(|item| (item.is_stored_relation() || item.label().is_some()) && is_changed(item));
    let affected = changed.flat_map(|item| after.inputs_of(item).chain([item]));
    let affected = affected.filter(|item| item.label().is_some() && privileges.sees(item));

    for (id, item) in BTreeMap::from_iter(affected.map(|item| (item.id, item))) {
        let placement = privileges.shared.views.placement();
        // A member can get a relation without having its label, for example because a `Reader` of that relation is
        // placed there. That reason is always reported, and the others only for a relation that is new or has a new
        // label.
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (node, reason) in placement.assignment(id).into_iter().flat_map(|assignment| &assignment.members) {
            if *reason == PlacementReason::Reader || *reason != PlacementReason::Label && is_changed(item) {
                by_reason.entry(*reason).or_default().push(*node);
            }
        }

        for (reason, nodes) in by_reason {
            let also = if reason == PlacementReason::UnknownLabel { "" } else { " also" };
            let message =
                format!("{} \"{}\" is{also} placed on {}, because {reason}", item.kind, item.name, listed(&nodes));
            at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message));
        }

        let wanted = privileges.shared.views.locator().location(item).wanted;
        if is_changed(item) && !privileges.shared.views.locator().is_any_in_sync(&wanted) {
            let message = format!(
                "{} \"{}\" waits for {}, because no member with its label is in sync",
                item.kind,
                item.name,
                listed(&wanted)
            );
            let hint = "check the members with `daybook cluster status`, or use ALTER … RESET (members)";
            at.notices.push(SqlError::new(sqlstate::WARNING, message).with_hint(hint));
        }
    }
}

fn listed(nodes: &[NodeId]) -> String {
    let word = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{word} {}", Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", "))
}
