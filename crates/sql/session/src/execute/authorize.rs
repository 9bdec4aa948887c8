//! The permissions that each kind of statement needs. What a query reads is checked when its names are resolved.

pub(crate) mod inputs;

use daybook_auth::{Operation, Resource};
use daybook_command::DropDefinition;
use daybook_connector_statements::source::InquiryAction;
use daybook_handle::{DefinitionKind, Definitions};
use daybook_query::{CreateFunction, SqlError};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

use self::inputs::authorize_inputs_and_changelog;
use super::alter::authorize_alter;
use super::sink::authorize_sink;
use crate::Statement;
use crate::execute::policy::restrictions::refuse_restricted_change;
use crate::execute::rename::rights::authorize_rename;
use crate::internal_relations::{is_internal, is_replacement, refuse_view_of_sink};
use crate::privileges::{INSUFFICIENT_PRIVILEGE, Privileges, permission_denied, resource_of};
use crate::session_state::SessionState;
use crate::statement::Kind;

/// The match has no wildcard, so that a new kind of statement needs a decision here.
pub(crate) fn authorize(session: &mut SessionState, statement: &Statement) -> Result<(), SqlError> {
    let privileges = &session.privileges;
    if privileges.identity.is_administrator() {
        return Ok(());
    }
    privileges.admit()?;
    if !matches!(&*statement.kind, Kind::Transaction(_)) {
        privileges.of_session_user().authorize_reads(&session.transaction.inputs)?;
    }
    match &*statement.kind {
        // They are checked when the topic is known.
        Kind::Write(_) | Kind::Merge(_) | Kind::Truncate(_) | Kind::CopyIn(..) | Kind::CreateTable(_) => Ok(()),
        Kind::CreateView(view) => {
            privileges.authorize(Operation::Create, Resource::view(&view.name))?;
            if view.or_replace {
                privileges.authorize(Operation::Alter, Resource::view(&view.name))?;
            }
            authorize_inputs_and_changelog(session, view)
        }
        Kind::CreateFunction(function) => {
            let name = CreateFunction::definition_name(&function.name);
            let mut needed = [Operation::Create].into_iter().chain(function.or_replace.then_some(Operation::Alter));
            needed.try_for_each(|operation| privileges.authorize(operation, Resource::view(&name)))
        }
        Kind::Explain { statement, .. } => match &**statement {
            Kind::CreateView(view) => authorize_inputs_and_changelog(session, view),
            _ => Ok(()),
        },
        Kind::ExplainView(name) => {
            let name = &name.stored();
            let privileges = privileges.committed();
            privileges.authorize(Operation::Read, Resource::view(name))?;
            match session.shared.definitions().get(name) {
                Some(found) if is_internal(found) => Ok(()),
                _ => privileges.authorize_reads(&session.names().inputs_of(name)?),
            }
        }
        Kind::Drop(drop) => {
            drop.names.iter().try_for_each(|name| privileges.authorize_drop(&session.definitions(), name, drop.cascade))
        }
        Kind::Rename(rename) => authorize_rename(session, rename.kind, &rename.name.stored(), &rename.to.stored()),
        Kind::Alter(alter) => {
            authorize_alter(session, alter).and_then(|()| refuse_restricted_change(session, &alter.name))
        }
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
        Kind::Connection(_) => privileges
            .identity
            .authorize_administrator("changing connections")
            .map_err(|denied| permission_denied(&denied)),
        Kind::Sink(sink) => authorize_sink(&session.privileges, sink),
        // They are checked when their objects and roles are known.
        Kind::Grant(_) | Kind::Role(_) => Ok(()),
        Kind::Query(_)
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
    /// The usual errors list the dependent views, whose names the user may not be allowed to see.
    pub(crate) fn authorize_drop(&self, definitions: &SqlCatalog, name: &str, cascade: bool) -> Result<(), SqlError> {
        // The name of a sink's rule is not that of a view.
        match definitions.get(name).filter(|found| found.kind != DefinitionKind::Sink || self.identity.owns(found)) {
            Some(found) if self.permits_on(Operation::Delete, found) => {}
            Some(found) => return Err(self.denial(Operation::Delete, resource_of(found))),
            None => self.authorize(Operation::Delete, Resource::view(name))?,
        }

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

/// Fails if the statement would change or drop the view of a sink.
pub(crate) fn refuse_internal_target(session: &SessionState, kind: &Kind) -> Result<(), SqlError> {
    match kind {
        Kind::Alter(alter) => refuse_view_of_sink(&alter.name),
        Kind::Drop(drop) => {
            let definitions = session.definitions();
            let is_left = |name: &str| definitions.get(name).is_some_and(|found| is_replacement(found));
            drop.names.iter().filter(|name| !is_left(name)).try_for_each(|name| refuse_view_of_sink(name))
        }
        _ => Ok(()),
    }
}
