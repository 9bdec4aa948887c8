//! Renames of functions, schemas, sinks and sources, and the rights for all renames (decision 165).
//!
//! The owner and the grants belong to a definition, but access rules belong to names. Invariants: a rename gives its user no
//! right that the user has lacked, and it ends no denial.

use std::sync::Arc;

use daybook_auth::{Acl, Operation, Permission, Resource};
use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_query::SqlError;
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, TEMPORARY, sqlstate};
use daybook_view::Draft;

use super::define::refuse_system_name;
use super::done;
use super::pending::Change;
use crate::Answer;
use crate::define_error::refusal;
use crate::internal_relations::is_internal;
use crate::privileges::{INSUFFICIENT_PRIVILEGE, permission_denied};
use crate::search_path::schema_exists;
use crate::session::Session;
use crate::statement::Rename;

/// Those that a rule can allow on an existing definition.
const OPERATIONS: [Operation; 4] = [Operation::Read, Operation::Alter, Operation::Delete, Operation::Describe];

impl Session {
    pub(super) async fn rename_definition(&mut self, rename: &Rename) -> Result<Answer, SqlError> {
        let Rename { tag, kind, .. } = rename;
        let name = rename.name.stored();
        let to = rename.to.stored();
        if matches!(kind, DefinitionKind::Sink | DefinitionKind::Source) {
            self.refuse_in_transaction(tag)?;
        }
        if name
            .strip_suffix('.')
            .is_some_and(|schema| [PUBLIC, TEMPORARY].contains(&schema) || SYSTEM_SCHEMAS.contains(&schema))
        {
            let message =
                format!("cannot rename schema \"{}\", because the system requires it", &name[..name.len() - 1]);
            return Err(SqlError::new(sqlstate::RESERVED_NAME, message).with_hint("move its objects with SET SCHEMA"));
        }

        let definitions = self.definitions();
        let found = definitions.get(&name).filter(|found| found.kind == *kind).ok_or_else(|| match kind {
            DefinitionKind::Function | DefinitionKind::Schema => {
                refusal(&DefinitionRefusal::Unknown { name: name.clone() })
            }
            _ => SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist")),
        })?;

        refuse_system_name(&to)?;
        match kind {
            // As for relations, a move to the same schema does nothing.
            DefinitionKind::Function if to == name => return Ok(done(tag)),
            DefinitionKind::Function => {
                let (schema, new_name) = definitions.split_name(&to);
                let renamed = found.function()?.with_name((schema, new_name.strip_suffix("()").unwrap_or(new_name)))?;
                let checked = renamed.check(None, &self.context().with_names(Arc::new(self.names().unchecked())));
                checked.map_err(|error| SqlError { position: None, ..error })?;
            }
            DefinitionKind::Schema => {
                let schema = to.strip_suffix('.').unwrap_or(&to);
                if schema_exists(&definitions, schema) {
                    return Err(refusal(&DefinitionRefusal::Exists { kind: *kind, name: to }));
                }
                self.schema_definition(schema)?;
            }
            DefinitionKind::Sink => _ = found.sink()?.renamed(&to)?,
            _ => {}
        }

        self.change(Change::Rename { name, to }).await?.map_err(|error| refusal(&error))?;
        Ok(done(tag))
    }

    /// Two sources or sinks with the same first name would use the same slot, topics or target.
    pub(super) fn check_first_name(&self, kind: DefinitionKind, name: &str, first_name: &str) -> Result<(), SqlError> {
        if first_name != name && !self.shared.views.stores_attributes() {
            return Err(refusal(&DefinitionRefusal::NeedsUpgrade));
        }
        if self.definitions().by_first_name(kind, first_name).is_none() {
            return Ok(());
        }

        let message =
            format!("another {kind} had the name \"{first_name}\" first, and other systems still know it by that name");
        Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
            .with_hint(format!("create the {kind} with another name, and then rename it")))
    }

    /// `kind` can be that of any relation for the others.
    pub(super) fn authorize_rename(&self, kind: DefinitionKind, name: &str, to: &str) -> Result<(), SqlError> {
        let privileges = &self.privileges;
        if kind == DefinitionKind::Source {
            let allowed = privileges.identity.authorize_administrator("renaming a source");
            return allowed.map_err(|denied| permission_denied(&denied));
        }

        privileges.authorize(Operation::Delete, resource(kind, name))?;
        privileges.authorize(Operation::Create, resource(kind, to))?;
        self.refuse_gained_rights(kind, name, to)?;

        let definitions = self.definitions();
        let mut members = (kind == DefinitionKind::Schema).then(|| definitions.members(name)).into_iter().flatten();
        members.try_for_each(|member| {
            self.refuse_gained_rights(member.kind, &member.name, &member.name.replacen(name, to, 1)).map_err(|_| {
                let message = "permission denied: renaming a schema requires the rights to rename each object in it";
                SqlError::new(INSUFFICIENT_PRIVILEGE, message)
            })
        })
    }

    /// The user needs each right that its rules give for the new name. Rules can also show the rows to others under that name,
    /// so the user always needs READ.
    fn refuse_gained_rights(&self, kind: DefinitionKind, name: &str, to: &str) -> Result<(), SqlError> {
        let has_rows = !matches!(kind, DefinitionKind::Schema | DefinitionKind::Sink);
        let is_needed = |operation: &Operation| {
            has_rows && *operation == Operation::Read || self.privileges.identity.allows(*operation, resource(kind, to))
        };
        let mut needed = OPERATIONS.into_iter().filter(is_needed);
        needed.try_for_each(|operation| self.privileges.authorize(operation, resource(kind, name)))?;

        // The owner of a table can have lost the right to read its topic.
        let table = self.named_definition(name).filter(|found| found.kind == DefinitionKind::Table);
        match table.filter(|_| self.privileges.identity.allows(Operation::Read, Resource::view(to))) {
            Some(table) => self.privileges.authorize_reads(&[self.privileges.readable(&table)]),
            None => Ok(()),
        }
    }

    /// Fails if a rule denies something for the former name of a definition, and no rule denies it for the new name.
    pub(super) fn refuse_ended_denials(&self, draft: &Draft) -> Result<(), SqlError> {
        let renamed = draft.renamed();
        if renamed.is_empty() {
            return Ok(());
        }

        let state = self.shared.access.state();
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
                let sees_rules = self.privileges.identity.allows(Operation::Describe, Resource::CLUSTER);
                return Err(if sees_rules { error.with_detail(ended.to_string()) } else { error });
            }
        }
        Ok(())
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
