//! `ALTER … OWNER TO`, `REASSIGN OWNED` and `DROP OWNED`, with the conditions of PostgreSQL.
//!
//! A definition runs with the rights of its owner, so a user can give one only to a role as which it may act.
//!
//! The owner `None` is the server. A definition *stops* while its owner lacks a right on one of its inputs, and
//! `own_loss` finds such a right. A node is *open* while it has no users.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_auth::{Acl, Operation, Resource};
use daybook_command::{DefinitionChange, DefinitionKind, DropDefinition, Grantee};
use daybook_handle::{Definition, connection_name};
use daybook_query::{RoleName, SqlError};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_statement::{AlterOwner, OwnerStatement};
use daybook_text::{is_temporary, quoted, sqlstate};

use super::owner::{authorize_owner, must_be_owner, set_owner, transfer_ownership};
use super::pending::change_together;
use crate::authorize::owner_rights::{described, missing_right, own_loss};
use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges, resource_of};
use crate::context::client_connection::ClientConnection;
use crate::context::define_error::{permission_denied, refusal};
use crate::context::internal_relations::is_internal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::{current_draft, draft_error};
use crate::execute::role::lookup::role_named;
use crate::execute::session_state::SessionState;
use crate::plan::catalog::pg::OWNER_NAME;

pub(crate) async fn change_owners(session: &mut SessionState, statement: &OwnerStatement) -> Result<Answer, SqlError> {
    match statement {
        OwnerStatement::Alter(alter) => alter_owner(session, alter).await,
        OwnerStatement::Reassign { owners, to } => {
            let owners = authorized_owners(&session.privileges, &session.client, &session.definitions(), owners)?;
            let to = authorized_owner(&session.privileges, &session.client, &session.definitions(), to)?;
            give(session, owned_by(&session.definitions(), &owners), to).await.map(|()| done("REASSIGN OWNED"))
        }
        OwnerStatement::Drop { owners, cascade } => {
            let owners = authorized_owners(&session.privileges, &session.client, &session.definitions(), owners)?;
            drop_owned(session, &owners, *cascade).await.map(|()| done("DROP OWNED"))
        }
    }
}

async fn alter_owner(session: &mut SessionState, alter: &AlterOwner) -> Result<Answer, SqlError> {
    let found = match definition_to_give(session, alter) {
        Err(error) if alter.if_exists && error.sqlstate != INSUFFICIENT_PRIVILEGE => {
            let notice = Some(format!("{}, skipping", error.message));
            return Ok(Answer::Done { tag: alter.tag.to_owned(), notice });
        }
        found => found?,
    };
    if found.shown_kind() != alter.kind && !(alter.kind == DefinitionKind::Table && found.kind.is_relation()) {
        let message = format!("\"{}\" is a {}, not a {}", found.shown_name(), found.shown_kind(), alter.kind);
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    if !session.privileges.identity.owns(&found) {
        return Err(must_be_owner(&session.privileges, &found));
    }

    let to = authorized_owner(&session.privileges, &session.client, &session.definitions(), &alter.to)?;
    if is_temporary(&found.name) && found.owner != to {
        return Err(SqlError::unsupported("a temporary object belongs to its session, so its owner cannot change"));
    }
    if let Some(to) = to.as_deref().filter(|_| found.owner != to && !session.privileges.identity.is_administrator()) {
        authorize_new_owner(&session.privileges, &found, to)?;
    }
    give(session, vec![found], to).await.map(|()| done(alter.tag))
}

/// Finds the definition that `alter` names. Only a user who could see it learns that it does not exist.
fn definition_to_give(session: &SessionState, alter: &AlterOwner) -> Result<Arc<CatalogItem>, SqlError> {
    let definitions = session.definitions();
    let schema = alter.name.schema.as_deref();
    let written = &alter.name.name;
    let name = match alter.kind {
        DefinitionKind::Schema => format!("{}.", alter.name.stored()),
        DefinitionKind::Connection => connection_name(&alter.name.stored()),
        DefinitionKind::Source | DefinitionKind::Sink => alter.name.stored(),
        DefinitionKind::Function => session.search_path().resolve_function(schema, written.trim_end_matches("()")),
        _ => session.search_path().resolve(schema, written),
    };

    let public = definitions.public_schema();
    if alter.kind == DefinitionKind::Schema && name == public.name {
        return Ok(definitions.item_of(public));
    }
    let is_visible =
        |found: &Arc<CatalogItem>| session.privileges.identity.owns(found) || session.privileges.sees(found);
    if let Some(found) = session.named_definition(&name).filter(is_visible) {
        return Ok(found);
    }

    let resource = if alter.kind == DefinitionKind::Sink { Resource::sink(&name) } else { Resource::view(&name) };
    session.privileges.authorize(Operation::Describe, resource)?;
    Err(match alter.kind {
        DefinitionKind::Connection | DefinitionKind::Source | DefinitionKind::Sink => {
            let message = format!("{} \"{}\" does not exist", alter.kind, alter.name.stored());
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
        }
        _ => refusal(&daybook_command::DefinitionRefusal::Unknown { name }),
    })
}

/// The new owner must be able to create the definition. For a schema, PostgreSQL asks that of the current user.
fn authorize_new_owner(privileges: &Privileges, definition: &CatalogItem, owner: &str) -> Result<(), SqlError> {
    let identity = match definition.kind {
        DefinitionKind::Schema => privileges.identity.clone(),
        _ => privileges.identity.acting_as(owner).map_err(|denied| permission_denied(&denied))?,
    };
    privileges.of(identity).authorize(Operation::Create, resource_of(definition))
}

/// Gives `definitions` to the owner `to`. It first tries that in a *draft*, a private copy of the catalog, and warns of
/// each definition that would stop because its new owner lacks a right.
async fn give(
    session: &mut SessionState,
    definitions: Vec<Arc<CatalogItem>>,
    to: Option<String>,
) -> Result<(), SqlError> {
    let given = Vec::from_iter(definitions.into_iter().filter(|each| each.owner != to));
    let changes =
        Vec::from_iter(given.iter().flat_map(|each| transfer_ownership(&session.shared, each, to.as_deref())));
    if changes.is_empty() {
        return Ok(());
    }

    let mut draft = current_draft(session);
    for change in &changes {
        draft
            .annotate(change.clone())
            .map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?;
    }

    let all = Arc::clone(draft.definitions());
    let mut warnings = Vec::new();
    for new in given.iter().filter_map(|each| all.get(&each.name)).filter(|new| !is_internal(new)) {
        if let Some(loss) = own_loss(&session.shared, new, &all) {
            let message = format!("{} has stopped: {}", described(new), loss.reason(new, false));
            warnings.push(SqlError::new(sqlstate::WARNING, message).with_hint("it continues when that is granted"));
            continue;
        }

        // A rule that denies this user a right does not apply to the user's roles. Giving a view to such a role must
        // not evade that rule. So the user, acting as the new owner, must have the rights too.
        let as_owner = to.as_deref().and_then(|to| session.privileges.identity.acting_as(to).ok());
        if let Some(right) = as_owner.and_then(|identity| missing_right(&session.shared, identity, new, &all)) {
            let message = format!("permission denied: {} needs {right}, which a rule denies", described(new));
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message));
        }
    }

    change_together(session, vec![Change::Annotate(changes)]).await?;
    warnings.into_iter().for_each(|warning| session.at.notices.push(warning));
    Ok(())
}

async fn drop_owned(
    session: &mut SessionState,
    owners: &BTreeSet<Option<String>>,
    cascade: bool,
) -> Result<(), SqlError> {
    if owners.contains(&None) {
        let message = format!("cannot drop the objects of {OWNER_NAME}, which stands for the server");
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("drop them by name"));
    }

    let mut remaining = session.definitions();
    let mut owned = remaining.inputs_first();
    // The session keeps its schema for temporary objects.
    let is_kept = |each: &CatalogItem| each.kind == DefinitionKind::Schema && is_temporary(&each.name);
    owned.retain(|each| owners.contains(&each.owner) && !is_kept(each));
    owned.reverse();
    // Dependents are now before their inputs. Functions come later still, because a policy can call one, and is dropped
    // only with its table. Schemas come last, when their objects are gone.
    owned.sort_by_key(|each| (each.kind == DefinitionKind::Schema, each.kind == DefinitionKind::Function));

    let mut drops = Vec::new();
    for definition in owned {
        refuse_source(&definition)?;
        if remaining.get(&definition.name).is_some() {
            session.privileges.authorize_drop(&remaining, &definition.name, cascade)?;
            let drop = DropDefinition { kind: definition.kind, name: definition.name.clone(), cascade };
            let change = DefinitionChange::Drop(drop.clone());
            remaining.change(&change, UNCOMMITTED, Default::default()).map_err(|error| refusal(&error))?;
            drops.push(drop);
        }
    }

    let others = remaining.all_with_public_schema().filter(|each| session.privileges.identity.owns(each));
    let mut revoked = Vec::from_iter(others.flat_map(|each| revocations(each, owners)));
    let public = remaining.public_schema();
    if owners.contains(&public.owner) && session.privileges.identity.is_administrator() {
        revoked.push(set_owner(&session.shared, public.name.clone(), None));
    }

    if drops.is_empty() && revoked.is_empty() {
        return Ok(());
    }
    change_together(session, vec![Change::DropAll(drops), Change::Annotate(revoked)]).await
}

fn owned_by(definitions: &SqlCatalog, owners: &BTreeSet<Option<String>>) -> Vec<Arc<CatalogItem>> {
    let owned = definitions.all_with_public_schema().filter(|each| owners.contains(&each.owner));
    owned
        .filter(|each| each.kind != DefinitionKind::Policy && !is_temporary(&each.name))
        .map(|each| definitions.item_of(each))
        .collect()
}

fn authorized_owners(
    privileges: &Privileges,
    client: &ClientConnection,
    definitions: &SqlCatalog,
    owners: &[RoleName],
) -> Result<BTreeSet<Option<String>>, SqlError> {
    owners.iter().map(|owner| authorized_owner(privileges, client, definitions, owner)).collect()
}

/// The name of an owner as which the user may act. `None` is the server.
pub(super) fn authorized_owner(
    privileges: &Privileges,
    client: &ClientConnection,
    definitions: &SqlCatalog,
    owner: &RoleName,
) -> Result<Option<String>, SqlError> {
    let name = role_named(privileges, client, owner);
    let access = &privileges.shared.access;
    if name == "*" {
        let error = SqlError::new(sqlstate::UNDEFINED_OBJECT, "PUBLIC cannot own an object");
        return Err(error.with_hint("name a user or a role"));
    }

    // On an open node, a client can send any name, and the server owns what it creates.
    let is_unchecked = name == client.user && (access.is_open() || privileges.identity.name() != name);
    let is_server = name == OWNER_NAME || name.is_empty() || is_unchecked && !access.state().knows(&name);
    let owner = (!is_server).then_some(name);
    authorize_owner(privileges, owner.as_deref())?;

    match owner {
        Some(name) if !is_known(privileges, definitions, &name) => {
            Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
                .with_hint("create it first; a name that only a certificate or a token has needs a rule or a grant"))
        }
        owner => Ok(owner),
    }
}

/// The name in a certificate or a token need not be stored. A misspelled name must not become an owner. But
/// `ISSUER::SUBJECT` is always accepted: such a user often has rights only through its token, and a dump must restore it.
fn is_known(privileges: &Privileges, definitions: &SqlCatalog, name: &str) -> bool {
    let state = privileges.shared.access.state();
    let principal = Acl::principal_of(name);
    let grantee = Grantee::Named(name.to_owned());
    let mut all = definitions.all_with_public_schema();

    state.knows(name)
        || name.contains("::")
        || name == privileges.identity.name()
        || all.any(|each| each.owner.as_deref() == Some(name) || each.grants.contains_key(&grantee))
        || state.acls().any(|acl| acl.principal == principal)
}

/// Dropping a source also changes its database, where ROLLBACK would have no effect.
fn refuse_source(definition: &Definition) -> Result<(), SqlError> {
    if definition.kind != DefinitionKind::Source {
        return Ok(());
    }
    let message = format!("DROP OWNED cannot drop {}, which has objects in another system", described(definition));
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint(format!("run DROP SOURCE {} first, or use REASSIGN OWNED", quoted(&definition.name))))
}

fn revocations(definition: &Definition, owners: &BTreeSet<Option<String>>) -> Vec<DefinitionChange> {
    let is_listed = |grantee: &Grantee| grantee.name().is_some_and(|name| owners.contains(&Some(name.to_owned())));
    let grants = definition.grants.iter().filter(|(grantee, _)| is_listed(grantee));
    let revoke = |(grantee, privileges): (&Grantee, &BTreeSet<_>)| DefinitionChange::Revoke {
        name: definition.name.clone(),
        grantee: grantee.clone(),
        privileges: privileges.iter().copied().collect(),
    };
    grants.map(revoke).collect()
}
