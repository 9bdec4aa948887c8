//! The stage that decides what a user may do. This file has the permissions that each kind of statement needs.
//!
//! What a query reads is known only when it is planned, so the later stages ask the modules here:
//! - `privileges`: what the user may read, write and see. `file_user` passes that on to the readers of files.
//! - `row_security`: which policies apply. `policy_bypass` and `renames` refuse changes that would evade a restriction.
//! - `owner_rights`: whether the owner of a view still has the rights for its inputs.
//! - `read_only_request`: a request that must have no effect.
//!
//! `Privileges` (in `privileges.rs`) checks the rights of the session's user. `permits_on` combines the *access rules*,
//! which are Kafka's ACLs, with the owner and the grants of a definition. `authorize` fails if a right is missing,
//! `admit` fails if the user is no longer signed in, and `identity.deny` records a refusal for the audit. The rules
//! call every table, view and function a "view". A *replacement* is a hidden view that is built to take the place of
//! one whose query changes.

mod file_user;
pub(crate) mod owner_rights;
pub(crate) mod policy_bypass;
pub(crate) mod privileges;
pub(crate) mod read_only_request;
pub(crate) mod renames;
pub(crate) mod row_security;

use daybook_auth::{Operation, Resource};
use daybook_command::DropDefinition;
use daybook_connector_statements::sink::{SinkAction, SinkStatement};
use daybook_connector_statements::source::InquiryAction;
use daybook_handle::{DefinitionKind, Definitions};
use daybook_query::{CreateFunction, SqlError};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_statement::{Alter, AlterAction, Kind};
use daybook_text::sqlstate;

use crate::authorize::policy_bypass::refuse_restricted_change;
use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges, resource_of};
use crate::authorize::renames::authorize_rename;
use crate::context::define_error::permission_denied;
use crate::context::internal_relations::{is_replacement, refuse_view_of_sink};

/// The match has no wildcard, so that a new kind of statement needs a decision here.
pub(crate) fn authorize_statement(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    kind: &Kind,
) -> Result<(), SqlError> {
    refuse_internal_target(definitions, kind)?;
    if privileges.identity.is_administrator() {
        return Ok(());
    }
    privileges.admit()?;

    match kind {
        // They are checked when the topic is known.
        Kind::Write(_) | Kind::Merge(_) | Kind::Truncate(_) | Kind::CopyIn(..) | Kind::CreateTable(_) => Ok(()),
        Kind::CreateView(view) => {
            privileges.authorize(Operation::Create, Resource::view(&view.name))?;
            if view.or_replace {
                privileges.authorize(Operation::Alter, Resource::view(&view.name))?;
            }
            Ok(())
        }
        Kind::CreateFunction(function) => {
            if function.is_javascript() {
                authorize_javascript(privileges)?;
            }
            let name = CreateFunction::definition_name(&function.name);
            let mut needed = [Operation::Create].into_iter().chain(function.or_replace.then_some(Operation::Alter));
            needed.try_for_each(|operation| privileges.authorize(operation, Resource::view(&name)))
        }
        Kind::ExplainView(name) => privileges.committed().authorize(Operation::Read, Resource::view(&name.stored())),
        Kind::Drop(drop) => {
            drop.names.iter().try_for_each(|name| privileges.authorize_drop(definitions, name, drop.cascade))
        }
        Kind::Rename(rename) => {
            authorize_rename(privileges, definitions, rename.kind, &rename.name.stored(), &rename.to.stored())
        }
        Kind::Alter(alter) => authorize_alter(privileges, definitions, alter),
        // It is checked when the view of the index is known.
        Kind::PlaceIndex { .. } | Kind::DropIndex { .. } => Ok(()),
        // It is checked when the relation is known.
        Kind::Policy(_) => Ok(()),
        // It is checked when the definition is known.
        Kind::Comment(_) | Kind::Owner(_) => Ok(()),
        // Tools send CREATE SCHEMA IF NOT EXISTS before each run, so it is checked only if it has an effect.
        Kind::CreateSchema { .. } => Ok(()),
        Kind::Refresh(name) => privileges.authorize(Operation::Describe, Resource::view(&name.stored())),
        // A source connects to any address with the server's files and environment, and writes to any topic.
        Kind::Source(_) | Kind::TableOfSource(_) => {
            privileges.identity.authorize_administrator("using sources").map_err(|denied| permission_denied(&denied))
        }
        Kind::SourceInquiry(inquiry) => match inquiry.action {
            InquiryAction::Wait { .. } => privileges.authorize(Operation::Describe, Resource::CLUSTER),
            // It reads whole tables in the database, and shows their keys.
            InquiryAction::Verify { .. } => privileges
                .identity
                .authorize_administrator("VERIFY SOURCE")
                .map_err(|denied| permission_denied(&denied)),
        },
        Kind::Acl(_) => privileges.authorize(Operation::Alter, Resource::CLUSTER),
        // Some configs need more rights, which only the requests of Kafka and HTTP check.
        Kind::CreateTopic(_) => privileges
            .identity
            .authorize_administrator("CREATE TOPIC")
            .map_err(|denied| permission_denied(&denied).with_hint("use daybook topic create")),
        // It ignores row policies, and also changes the views and sinks of other users.
        Kind::Erase(_) => {
            privileges.identity.authorize_administrator("ERASE").map_err(|denied| permission_denied(&denied))
        }
        Kind::AlterTopic(_) => privileges
            .identity
            .authorize_administrator("ALTER TOPIC")
            .map_err(|denied| permission_denied(&denied).with_hint("use daybook topic alter")),
        Kind::Connection(_) => privileges
            .identity
            .authorize_administrator("changing connections")
            .map_err(|denied| permission_denied(&denied)),
        Kind::Sink(sink) => authorize_sink(privileges, sink),
        // Each of its statements is checked.
        Kind::Project(_) => Ok(()),
        // They are checked when their objects and roles are known.
        Kind::Grant(_) | Kind::Role(_) => Ok(()),
        Kind::Query(_)
        | Kind::Shaped(_)
        | Kind::Explain { .. }
        | Kind::Subscribe(_)
        | Kind::Copy(_)
        | Kind::Cursor(_)
        | Kind::Prepare { .. }
        | Kind::Execute { .. }
        | Kind::Show(_)
        | Kind::Empty
        | Kind::Setting(_)
        | Kind::DiscardTemporary
        | Kind::SetSessionUser(_)
        | Kind::Transaction(_)
        | Kind::Nothing { .. } => Ok(()),
    }
}

impl Privileges {
    /// Fails unless the user may drop `name`, and with `cascade` all that depends on it. Without `cascade`, it fails if
    /// the user may not see one of the dependents, because the usual error would list their names.
    pub(crate) fn authorize_drop(&self, definitions: &SqlCatalog, name: &str, cascade: bool) -> Result<(), SqlError> {
        // A `DROP` of a table or a view can name a sink by mistake. Unless the user owns that sink, the rules for views
        // decide, as for a name that does not exist.
        match definitions.get(name).filter(|found| found.kind != DefinitionKind::Sink || self.identity.owns(found)) {
            Some(found) if self.permits_on(Operation::Delete, found) => {}
            Some(found) => return Err(self.denial(Operation::Delete, resource_of(found))),
            None => self.authorize(Operation::Delete, Resource::view(name))?,
        }

        // A drop on a copy of the catalog finds all dependents. Temporary ones and the policies of a dropped table need
        // no right of their own.
        let mut trial = Definitions::clone(definitions);
        let Some(kind) = trial.get(name).map(|found| found.kind) else { return Ok(()) };
        let dropped = Definitions::drop(&mut trial, &DropDefinition { kind, name: name.to_owned(), cascade: true });
        let permanent = dropped.iter().flatten().filter(|name| !daybook_text::is_temporary(name));
        let goes_with_table = |policy: &CatalogItem| {
            policy.as_policy().is_some_and(|(table, _)| dropped.iter().flatten().any(|name| name == table))
        };
        for view in permanent.filter_map(|name| definitions.get(name)).filter(|found| !goes_with_table(found)) {
            if cascade && !self.permits_on(Operation::Delete, view) {
                let _ = self.identity.deny(Operation::Delete, resource_of(view));
                let message =
                    format!("permission denied: \"{name}\" is used by a view or sink that this user may not drop");
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message));
            }
            if !cascade && !self.permits_on(Operation::Describe, view) {
                return Err(SqlError::new(
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!("\"{name}\" is used by a view or sink of another user; ask an administrator"),
                ));
            }
        }
        Ok(())
    }
}

/// Fails unless the user may create functions in JavaScript. Only an access rule allows that, and CREATE on a schema
/// does not.
fn authorize_javascript(privileges: &Privileges) -> Result<(), SqlError> {
    let rule = Resource::view(CreateFunction::JAVASCRIPT_RULE);
    privileges.identity.authorize(Operation::Create, rule).map_err(|_| {
        SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied for language javascript")
            .with_hint("ask an administrator for GRANT USAGE ON LANGUAGE javascript")
    })
}

/// Fails if the statement would change or drop the hidden view that computes the query of a sink. A replacement of such
/// a view, which a failed statement has left, may be dropped.
fn refuse_internal_target(definitions: &SqlCatalog, kind: &Kind) -> Result<(), SqlError> {
    match kind {
        Kind::Alter(alter) => refuse_view_of_sink(&alter.name),
        Kind::Drop(drop) => {
            let is_left = |name: &str| definitions.get(name).is_some_and(|found| is_replacement(found));
            drop.names.iter().filter(|name| !is_left(name)).try_for_each(|name| refuse_view_of_sink(name))
        }
        _ => Ok(()),
    }
}

/// The rights on the sink itself. `check_sink` adds those that depend on its definition.
pub(crate) fn authorize_sink(privileges: &Privileges, statement: &SinkStatement) -> Result<(), SqlError> {
    let needed: &[Operation] = match statement.action {
        SinkAction::Create { or_replace: true, .. } => &[Operation::Create, Operation::Alter],
        SinkAction::Create { .. } => &[Operation::Create],
        SinkAction::Alter(_) | SinkAction::Retry(_) | SinkAction::Skip(_) | SinkAction::Finish { .. } => {
            &[Operation::Alter]
        }
        SinkAction::Drop { .. } => &[Operation::Delete],
        SinkAction::Verify { repair: false } => &[Operation::Read],
        SinkAction::Verify { repair: true } => &[Operation::Read, Operation::Alter],
        SinkAction::Wait { .. } => &[Operation::Describe],
    };
    needed.iter().try_for_each(|operation| privileges.authorize(*operation, Resource::sink(&statement.name)))
}

fn authorize_alter(privileges: &Privileges, definitions: &SqlCatalog, alter: &Alter) -> Result<(), SqlError> {
    let name = &alter.name;
    match &alter.action {
        _ if daybook_text::is_temporary(name) => {}
        AlterAction::Rename { to } => authorize_rename(privileges, definitions, DefinitionKind::View, name, to)?,
        _ => privileges.authorize(Operation::Alter, Resource::view(name))?,
    }
    refuse_restricted_change(privileges, definitions, name)
}
