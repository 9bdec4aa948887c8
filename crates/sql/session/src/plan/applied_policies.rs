//! Remembers which row policies a plan contains, and tells whether the same ones still apply.
//!
//! The conditions of policies are built into a plan, and plans are cached. If a policy is added, or the user gets
//! another role, the old plan could return rows that are now hidden. So each run compares the recorded policies with
//! the current ones. Sessions also use this comparison to decide whether they can share a plan.

use std::sync::Arc;

use daybook_auth::{AccessState, Identity};
use daybook_handle::DefinitionKind;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, has_row_security};

use crate::authorize::row_security::{owner_of, policies_for};
use crate::plan::captured_columns::CapturedColumns;
use crate::plan::names::SessionNames;

/// The policies that apply to the relations of one query: for its user, and for the owners of its views.
#[derive(Clone, Debug)]
pub(crate) struct AppliedPolicies {
    /// The relations and views of the query, as they were when it was planned.
    used: Vec<Arc<CatalogItem>>,
    applied: Vec<PoliciesOfRelation>,
    /// Whether roles can have changed during the planning, so that the plan can have other policies than `applied`.
    is_uncertain: bool,
    /// The columns that the conditions of `applied` read in *captured* tables, which a source copies from another
    /// database. A migration there can drop or replace such a column without any change of the policy.
    pub columns: CapturedColumns,
}

/// The owner of a view, the name of a relation, and its policies for that owner. Without an owner they are those of the user,
/// whose name is omitted so that users with the same policies can share a plan.
type PoliciesOfRelation = (Option<String>, String, Vec<Arc<CatalogItem>>);

impl AppliedPolicies {
    /// Records which policies apply to the query that was planned with `names`. `roles` is the state from before the
    /// planning.
    pub fn of(names: &SessionNames, roles: &Arc<AccessState>) -> Self {
        let user = &names.privileges.identity;
        let definitions = &names.definitions;
        let used: Vec<_> = names.uses().definitions.iter().filter_map(|name| definitions.get(name)).cloned().collect();
        let applied = applied(user, definitions, &used);

        let is_uncertain =
            !Arc::ptr_eq(roles, &user.access().state()) && used.iter().any(|each| has_row_security(each));
        let columns = CapturedColumns::read_by(applied.iter().flat_map(|(_, _, policies)| policies), definitions);
        Self { used, applied, is_uncertain, columns }
    }

    /// Whether the same policies apply with the current roles of `user`, and with these `definitions`.
    pub fn are_current(&self, user: &Identity, definitions: &SqlCatalog) -> bool {
        !self.is_uncertain
            && applied(user, definitions, &self.used) == self.applied
            && self.columns.are_current(definitions)
    }

    /// Whether other policies apply to the same query with `later` than with `earlier`.
    pub fn differ_between(&self, user: &Identity, earlier: &SqlCatalog, later: &SqlCatalog) -> bool {
        applied(user, earlier, &self.used) != applied(user, later, &self.used)
            || self.columns.differ_between(earlier, later)
    }
}

fn applied(user: &Identity, definitions: &SqlCatalog, used: &[Arc<CatalogItem>]) -> Vec<PoliciesOfRelation> {
    // After a rename, a query can continue with the definition or with the next holder of its name.
    let current = || {
        used.iter().flat_map(|old| {
            let named = definitions.get(&old.name).map(|named| named.stored());
            let moved = definitions.by_id(old.id).map(|same| &**same).filter(|same| same.name != old.name);
            named.into_iter().chain(moved)
        })
    };
    if !current().any(has_row_security) {
        return Vec::new();
    }

    // Inside a plain view, the policies for its owner apply. It is not known here which view reads which relation, so
    // every owner is combined with every relation.
    let owners = current().filter(|view| view.kind == DefinitionKind::View).filter_map(|view| owner_of(view, user));
    let mut applied = Vec::new();
    for owner in owners.map(Some).chain([None]) {
        let name = owner.as_ref().map(|owner| owner.current_user().to_owned());
        applied.extend(current().filter_map(|relation| {
            Some((name.clone(), relation.name.clone(), policies_for(user, owner.as_ref(), definitions, relation)?))
        }));
    }
    applied
}
