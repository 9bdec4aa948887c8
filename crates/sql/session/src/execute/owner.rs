//! Sets and checks the owner of a definition when it is created, replaced or given away.
//!
//! A view, a sink or a function runs with the rights of its owner. A user who could change the text of another user's
//! definition would therefore get that user's rights.
//!
//! Invariant: the entry that creates a definition for a user also sets its owner. Only that owner, its members and
//! administrators change what the definition reads or writes.
//!
//! A definition without an owner belongs to the server. A *draft* is a transaction's private copy of the catalog. A
//! sink with a query has a hidden materialized view, which must always have the same owner as the sink.
//!
//! `Draft::annotate` adds a change such as an owner or a grant to a draft. `ownership_of` returns the change that gives
//! a definition to the current user, or `None` if the server is to own it. `own_loss` finds a right that the owner of a
//! definition lacks. With `must_exist`, a change fails if its user or role has been deleted before it is applied.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind};
use daybook_connector_statements::sink::{SinkDefinition, sink_of_view};
use daybook_handle::Definition;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_statement::ObjectClass;
use daybook_text::is_temporary;
use daybook_view::Draft;

use crate::authorize::owner_rights::{described, missing_right, own_loss};
use crate::authorize::privileges::default_grants::{DefaultGrant, stored_in};
use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges, resource_of};
use crate::context::define_error::permission_denied;
use crate::context::engine_context::EngineContext;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::draft_error;
use crate::execute::session_state::SessionState;

/// Adds the owner, and what follows from its rights, after each definition that `changes` create. Every command that
/// creates one without a draft passes through here.
pub(super) fn with_owners(privileges: &Privileges, changes: Vec<DefinitionChange>) -> Vec<DefinitionChange> {
    let with_owner = |change: DefinitionChange| {
        let added = match &change {
            DefinitionChange::Create(create) => [ownership_changes(privileges, create), kept_topic(privileges, create)],
            _ => [None, None],
        };
        [change].into_iter().chain(added.into_iter().flatten())
    };
    changes.into_iter().flat_map(with_owner).collect()
}

/// Whether a table that this user creates over `topic` lifts the default retention of that topic.
pub(super) fn may_keep_topic(privileges: &Privileges, topic: &str) -> bool {
    privileges.identity.allows(Operation::AlterConfigs, Resource::topic(topic))
}

/// The change that makes a new table keep the records of its topic, if it may.
fn kept_topic(privileges: &Privileges, create: &CreateDefinition) -> Option<DefinitionChange> {
    let new = CatalogItem::new(Definition::new(create.kind, create.name.clone(), create.text.clone(), UNCOMMITTED));
    let topic = new.unkept_topic().filter(|topic| may_keep_topic(privileges, topic))?;
    Some(new.keep_topic(topic))
}

/// `None` if the server is the owner.
fn ownership_changes(privileges: &Privileges, create: &CreateDefinition) -> Option<DefinitionChange> {
    // While the first users are added to a running system, anonymous clients are still administrators. The server owns
    // what they create, so that their views keep running after anonymous clients have lost these rights.
    let identity = &privileges.identity;
    let is_server = identity.is_anonymous() && identity.is_administrator();

    // A policy belongs to its table.
    if is_server || create.kind == DefinitionKind::Policy { None } else { identity.ownership_of(&create.name) }
}

/// For a change that `draft` already has: adds the owner, and checks that it may run the new text.
pub(super) fn settle_owner(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    change: &Change,
    draft: &mut Draft,
) -> Result<(), SqlError> {
    let (name, owner) = match change {
        // The view of a sink gets its owner with the change of that sink, which follows.
        Change::Create(CreateDefinition { name, .. }) | Change::Alter(AlterDefinition { name, .. })
            if sink_of_view(name).is_some() =>
        {
            return Ok(());
        }
        Change::Create(create) => (&create.name, ownership_changes(privileges, create)),
        Change::Alter(AlterDefinition { name, .. })
        | Change::AddColumn { name, .. }
        | Change::SetOptions { name, .. } => {
            let old = definitions.get(name).cloned();
            (name, old.map(|old| claim(privileges, &old)).transpose()?.flatten())
        }
        _ => return Ok(()),
    };

    let kept = if let Change::Create(create) = change { kept_topic(privileges, create) } else { None };
    for added in owner.into_iter().chain(kept) {
        draft.annotate(added).map_err(|error| draft_error(privileges, definitions, error))?;
    }

    let all = Arc::clone(draft.definitions());
    if let Some((sink, view)) = all.get(name).zip(all.get(&SinkDefinition::name_of_view(name)))
        && sink.owner != view.owner
    {
        let owner =
            DefinitionChange::SetOwner { name: view.name.clone(), owner: sink.owner.clone(), must_exist: false };
        draft.annotate(owner).map_err(|error| draft_error(privileges, definitions, error))?;
    }

    let all = draft.definitions();
    all.get(name).map_or(Ok(()), |new| check_owner_rights(privileges, new, all))
}

/// Like `settle_owner`, for a definition that is proposed without a draft.
pub(super) fn check_new_definition(
    privileges: &Privileges,
    definitions: &Arc<SqlCatalog>,
    create: &CreateDefinition,
) -> Result<(), SqlError> {
    let Some(DefinitionChange::SetOwner { owner, .. }) = ownership_changes(privileges, create) else { return Ok(()) };
    let CreateDefinition { kind, name, text, uses } = create.clone();

    let new = Definition { owner, uses, ..Definition::new(kind, name, text, UNCOMMITTED) };
    check_owner_rights(privileges, &Arc::new(CatalogItem::new(new)), definitions)
}

/// Checks that the user may give `old` a new text, and that its owner may run it. Returns the changes of the owner that
/// must accompany it.
pub(super) fn check_new_text(
    privileges: &Privileges,
    definitions: &Arc<SqlCatalog>,
    old: &CatalogItem,
    alter: &AlterDefinition,
) -> Result<Vec<DefinitionChange>, SqlError> {
    let claimed = claim(privileges, old)?.map(|_| privileges.identity.current_user().to_owned());
    let text = alter.text.clone();
    let uses = alter.uses.clone();
    let owner = claimed.clone().or(old.owner.clone());

    let new = Definition { text, uses, owner, ..old.stored().clone() };
    check_owner_rights(privileges, &Arc::new(CatalogItem::new(new)), definitions)?;
    Ok(if claimed.is_some() { transfer_ownership(&privileges.shared, old, claimed.as_deref()) } else { Vec::new() })
}

/// A new text runs with the rights of the owner, so other users must not choose it. If the server is the owner, a user who
/// could also drop the definition and create it again becomes its owner by the returned change.
fn claim(privileges: &Privileges, old: &CatalogItem) -> Result<Option<DefinitionChange>, SqlError> {
    let identity = &privileges.identity;
    // A table with its own topic reads nothing else, so it does not use the rights of its owner. A view that is
    // refreshed on a schedule has its own topic too, but runs a query.
    let uses_rights = (old.is_scheduled() || !privileges.shared.has_own_topic(old))
        && old.kind != DefinitionKind::Policy
        && !daybook_text::is_temporary(&old.name);
    let Some(claimed) = identity.ownership_of(&old.name).filter(|_| uses_rights && !identity.owns(old)) else {
        return Ok(None);
    };

    let may = |operation| privileges.permits(operation, resource_of(old));
    if old.owner.is_none() && may(Operation::Delete) && may(Operation::Create) {
        return Ok(Some(claimed));
    }
    Err(must_be_owner(privileges, old))
}

/// Records the denial.
pub(crate) fn must_be_owner(privileges: &Privileges, definition: &CatalogItem) -> SqlError {
    let _ = privileges.identity.deny(Operation::Alter, resource_of(definition));
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied: must be owner of {}", described(definition)))
        .with_hint("its owner or an administrator can give it to one of your roles with ALTER … OWNER TO")
}

/// Fails if the owner of `new` lacks a right that it needs. The rights of the session were checked before, but they can
/// be greater: in the background, an owner has no JWT with groups, and no client address that a rule allows.
fn check_owner_rights(privileges: &Privileges, new: &Arc<CatalogItem>, all: &Arc<SqlCatalog>) -> Result<(), SqlError> {
    let Some(loss) = own_loss(&privileges.shared, new, all) else { return Ok(()) };
    let message = format!("permission denied: {} could not run: {}", described(new), loss.reason(new, false));
    let error = SqlError::new(INSUFFICIENT_PRIVILEGE, message);

    let identity = &privileges.identity;
    let is_own = new.owner.as_deref() == Some(identity.current_user());
    if !is_own || missing_right(&privileges.shared, identity.clone(), new, all).is_some() {
        return Err(error.with_hint("grant that right first, or choose another owner"));
    }
    Err(error
        .with_detail("the groups of a token and the rules for one host apply only to a connection")
        .with_hint("SET ROLE to a role that has this right, and run the statement again"))
}

/// The changes that give a definition to `owner`. The view of a sink goes with its sink.
pub(super) fn transfer_ownership(
    shared: &EngineContext,
    definition: &CatalogItem,
    owner: Option<&str>,
) -> Vec<DefinitionChange> {
    let view = definition.uses.iter().filter(|used| sink_of_view(used) == Some(&definition.name[..]));
    view.chain([&definition.name]).map(|name| set_owner(shared, name.clone(), owner.map(str::to_owned))).collect()
}

pub(super) fn set_owner(shared: &EngineContext, name: String, owner: Option<String>) -> DefinitionChange {
    let must_exist = owner.as_deref().is_some_and(|owner| shared.access.state().knows(owner));
    DefinitionChange::SetOwner { name, owner, must_exist }
}

/// COMMIT checks this again. It asks about the user who has signed in, as `SET ROLE` does.
pub(super) fn authorize_owner(privileges: &Privileges, owner: Option<&str>) -> Result<(), SqlError> {
    let identity = privileges.identity.as_session_user();
    let allowed = match owner {
        // The owner can be a name that only a certificate or a token has.
        _ if identity.is_administrator() => Ok(()),
        Some(owner) => identity.acting_as(owner).map(drop),
        None => identity.authorize_administrator("acting as the server"),
    };
    allowed.map_err(|denied| permission_denied(&denied))
}

/// The grants that belong in the command that creates a definition.
pub(super) fn default_grants_of(session: &SessionState, create: &CreateDefinition) -> Vec<DefinitionChange> {
    let definitions = session.definitions();
    let state = session.shared.access.state();
    let mut all = stored_in(definitions.public_schema(), false);
    if let Some(schema) = definitions.schema(definitions.split_name(&create.name).0) {
        all.extend(stored_in(schema, true));
    }

    let creator = session.privileges.identity.current_user();
    let class =
        ObjectClass::of(create.kind).filter(|_| !is_temporary(&create.name) && sink_of_view(&create.name).is_none());
    let grant = |DefaultGrant { grantee, privileges, .. }| DefinitionChange::Grant {
        name: create.name.clone(),
        must_exist: grantee.name().is_some_and(|name| state.knows(name)),
        grantee,
        privileges: privileges.into_iter().collect(),
    };
    all.into_iter().filter(|each| each.creator == creator && Some(each.class) == class).map(grant).collect()
}

/// Records the denial.
pub(super) fn not_grantor(privileges: &Privileges, name: &str) -> SqlError {
    let _ = privileges.identity.deny(Operation::Alter, Resource::view(name));
    let message = format!("permission denied: must be owner of \"{}\"", name.trim_end_matches('.'));
    SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("ask its owner or an administrator")
}
