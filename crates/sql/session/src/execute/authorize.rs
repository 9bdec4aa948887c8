//! The permissions that each kind of statement needs. What a query reads is checked when its names are resolved.

use daybook_auth::{Operation, Resource};
use daybook_command::DropDefinition;
use daybook_query::{CreateFunction, CreateView, SqlError};
use daybook_shards::{DefinitionKind, Definitions};
use daybook_source::InquiryAction;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

use crate::internal_relations::is_internal;
use crate::privileges::{INSUFFICIENT_PRIVILEGE, Privileges, Readable, permission_denied, resource_of};
use crate::session::Session;
use crate::statement::Kind;
use crate::{Statement, TransactionState};

impl Session {
    /// The match has no wildcard, so that a new kind of statement needs a decision here.
    pub(super) fn authorize(&mut self, statement: &Statement) -> Result<(), SqlError> {
        let privileges = &self.privileges;
        if privileges.identity.is_administrator() {
            return Ok(());
        }
        privileges.admit()?;
        if !matches!(&*statement.kind, Kind::Transaction(_)) {
            privileges.of_session_user().authorize_reads(&self.transaction.inputs)?;
        }
        match &*statement.kind {
            // They are checked when the topic is known.
            Kind::Write(_) | Kind::Merge(_) | Kind::Truncate(_) | Kind::CopyIn(..) | Kind::CreateTable(_) => Ok(()),
            Kind::CreateView(view) => {
                privileges.authorize(Operation::Create, Resource::view(&view.name))?;
                if view.or_replace {
                    privileges.authorize(Operation::Alter, Resource::view(&view.name))?;
                }
                self.authorize_inputs_and_changelog(view)
            }
            Kind::CreateFunction(function) => {
                let name = CreateFunction::definition_name(&function.name);
                let mut needed = [Operation::Create].into_iter().chain(function.or_replace.then_some(Operation::Alter));
                needed.try_for_each(|operation| privileges.authorize(operation, Resource::view(&name)))
            }
            Kind::Explain { statement, .. } => match &**statement {
                Kind::CreateView(view) => self.authorize_inputs_and_changelog(view),
                _ => Ok(()),
            },
            Kind::ExplainView(name) => {
                let name = &name.stored();
                let privileges = privileges.committed();
                privileges.authorize(Operation::Read, Resource::view(name))?;
                match self.shared.definitions().get(name) {
                    Some(found) if is_internal(found) => Ok(()),
                    _ => privileges.authorize_reads(&self.names().inputs_of(name)?),
                }
            }
            Kind::Drop(drop) => drop
                .names
                .iter()
                .try_for_each(|name| privileges.authorize_drop(&self.definitions(), name, drop.cascade)),
            Kind::Rename(rename) => self.authorize_rename(rename.kind, &rename.name.stored(), &rename.to.stored()),
            Kind::Alter(alter) => self.authorize_alter(alter).and_then(|()| self.refuse_restricted_change(&alter.name)),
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
            Kind::Source(_) | Kind::TableOfSource(_) => privileges
                .identity
                .authorize_administrator("using sources")
                .map_err(|denied| permission_denied(&denied)),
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
            Kind::Sink(sink) => self.authorize_sink(sink),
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

    pub(super) fn authorize_inputs(&mut self, mut inputs: Vec<Readable>) -> Result<(), SqlError> {
        self.privileges.authorize_reads(&inputs)?;
        if self.transaction.state != TransactionState::Idle {
            inputs.retain(|input| !self.transaction.inputs.contains(input));
            self.transaction.inputs.extend(inputs);
        }
        Ok(())
    }

    pub(super) fn authorize_inputs_and_changelog(&mut self, view: &CreateView) -> Result<(), SqlError> {
        let uses =
            self.names().inspecting().uses_of(&view.select).map_err(|error| SqlError { position: None, ..error })?;
        self.refuse_way_around_policies(view, &uses.restricted)?;
        self.authorize_inputs(uses.reads)?;
        let Some(topic) = view.options.get("topic") else { return Ok(()) };
        self.privileges.authorize_output(topic, view.options.get("format").map(String::as_str))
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
