//! Checks that a rename neither gives its user a right nor ends a denial.
//!
//! Grants belong to a definition and follow it, but access rules apply to names. Suppose that a rule allows Eve to read
//! everything that begins with `eve_`. If she could rename `pay` to `eve_pay`, she could read it. Likewise, a rule that
//! denies reading `pay` would no longer apply under another name.

use daybook_auth::{Acl, Operation, Permission, Resource};
use daybook_command::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_view::Draft;

use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges};
use crate::context::define_error::permission_denied;
use crate::context::internal_relations::{is_internal, named_definition};

/// The operations that a rule can allow on an existing definition.
const OPERATIONS: [Operation; 4] = [Operation::Read, Operation::Alter, Operation::Delete, Operation::Describe];

/// Checks the rights to rename `name` to `to`. All kinds of relations have the same rules, so `kind` need not be exact
/// for them.
pub(crate) fn authorize_rename(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    kind: DefinitionKind,
    name: &str,
    to: &str,
) -> Result<(), SqlError> {
    if kind == DefinitionKind::Source {
        let allowed = privileges.identity.authorize_administrator("renaming a source");
        return allowed.map_err(|denied| permission_denied(&denied));
    }

    privileges.authorize(Operation::Delete, resource(kind, name))?;
    privileges.authorize(Operation::Create, resource(kind, to))?;
    refuse_gained_rights(privileges, definitions, kind, name, to)?;

    let mut members = (kind == DefinitionKind::Schema).then(|| definitions.members(name)).into_iter().flatten();
    members.try_for_each(|member| {
        refuse_gained_rights(privileges, definitions, member.kind, &member.name, &member.name.replacen(name, to, 1))
            .map_err(|_| {
                let message = "permission denied: renaming a schema requires the rights to rename each object in it";
                SqlError::new(INSUFFICIENT_PRIVILEGE, message)
            })
    })
}

/// The user needs each right that its rules give for the new name. Rules can also show the rows to others under that name,
/// so the user always needs READ.
fn refuse_gained_rights(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    kind: DefinitionKind,
    name: &str,
    to: &str,
) -> Result<(), SqlError> {
    let has_rows = !matches!(kind, DefinitionKind::Schema | DefinitionKind::Sink);
    let is_needed = |operation: &Operation| {
        has_rows && *operation == Operation::Read || privileges.identity.allows(*operation, resource(kind, to))
    };
    let mut needed = OPERATIONS.into_iter().filter(is_needed);
    needed.try_for_each(|operation| privileges.authorize(operation, resource(kind, name)))?;

    // The owner of a table can have lost the right to read its topic.
    let table = named_definition(definitions, name).filter(|found| found.kind == DefinitionKind::Table);
    match table.filter(|_| privileges.identity.allows(Operation::Read, Resource::view(to))) {
        Some(table) => privileges.authorize_reads(&[privileges.readable(&table)]),
        None => Ok(()),
    }
}

/// What the access rules call a definition of this kind.
fn resource(kind: DefinitionKind, name: &str) -> Resource<'_> {
    if kind == DefinitionKind::Sink { Resource::sink(name) } else { Resource::view(name) }
}

/// Whether `wide` applies to all users, hosts and operations of `narrow`.
fn includes(wide: &Acl, narrow: &Acl) -> bool {
    (wide.principal == narrow.principal || wide.principal == "User:*")
        && (wide.host == narrow.host || wide.host == "*")
        && (wide.operation == narrow.operation || wide.operation == Operation::All)
}

/// Fails if a rule denies something for the former name of a definition, and no rule denies it for the new name.
pub(crate) fn refuse_ended_denials(privileges: &Privileges, draft: &Draft) -> Result<(), SqlError> {
    let renamed = draft.renamed();
    if renamed.is_empty() {
        return Ok(());
    }

    let state = privileges.shared.access.state();
    let is_denial = |acl: &&Acl| acl.permission == Permission::Deny && acl.operation != Operation::Create;
    let denials = Vec::from_iter(state.acls().filter(is_denial));

    for (former, name) in &renamed {
        let Some(found) = draft.definitions().get(name) else { continue };
        if is_internal(found) || found.kind == DefinitionKind::Policy {
            continue;
        }

        let of_type = || denials.iter().filter(|acl| acl.resource_type == resource(found.kind, name).resource_type);
        let remains = |old: &Acl| of_type().any(|new| new.covers(name) && includes(new, old));
        if let Some(ended) = of_type().find(|old| old.covers(former) && !remains(old)) {
            let message =
                format!("an access rule denies a right on \"{former}\", and would not apply after the rename");
            let error = SqlError::new(INSUFFICIENT_PRIVILEGE, message)
                .with_hint("first create the same denial for the new name, or for a prefix of both names");
            let sees_rules = privileges.identity.allows(Operation::Describe, Resource::CLUSTER);
            return Err(if sees_rules { error.with_detail(ended.to_string()) } else { error });
        }
    }
    Ok(())
}
