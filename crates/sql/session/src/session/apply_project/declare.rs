//! Runs the statements of a *project*, a folder of `CREATE` statements that `daybook apply` deploys. They describe the
//! wanted state, so each must also work if its object exists already.
//!
//! For example, the project has `CREATE TABLE t (a int, b int)` and `CREATE VIEW v …`. If the server has `t` without
//! `b`, this file runs an `ALTER TABLE` that adds it. The view is created with `OR REPLACE`. If that has changed
//! nothing, it is taken back, so that nothing is rebuilt.
//!
//! `apply_project.rs` calls `declare_all` for each stage, inside an open transaction. The methods extend its
//! `Deployment`, the state of one run, and add each difference to `changes`, the report for the user.
//!
//! A *dry run* does everything in one transaction, and rolls it back. So it cannot create what no transaction can
//! contain, such as a role, a topic or a source. It then sets `lacks_inputs`, so that a statement which fails for a
//! missing input is only postponed.

use std::collections::BTreeSet;

use daybook_connector_statements::sink::{ConnectionAction, SinkAction, SinkStatement};
use daybook_connector_statements::source::{SourceDefinition, SourceStatement};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexDefinition};
use daybook_statement::{Kind, Statement, TableOfSource};
use daybook_table::CreateTable;
use daybook_text::sqlstate;

use super::Deployment;
use crate::authorize::authorize_statement;
use crate::execute::dump::{object_in_sql, sql_name};
use crate::execute::pending::draft::{current_draft, take_pending};
use crate::execute::project::changes::{ListedChange, first_difference};
use crate::execute::project::connectors::{check_topic, declare_connection, declared_source, wait_for_copy};
use crate::execute::project::declaration::{Declaration, Subject, implied, located};
use crate::execute::project::managed::{Managed, refuse_other_project};
use crate::execute::source::replace_source;
use crate::resolve::resolved_table;
use crate::session::Session;

const DETAIL_CHARACTERS_MAX: usize = 100;

impl Deployment<'_> {
    pub(super) async fn declare_all(&mut self, declarations: &[Declaration]) -> Result<(), SqlError> {
        for declaration in declarations {
            // A *view on a schedule* is a materialized view with the option `refresh`. If it is new or changed, its
            // statement runs its whole query, so its inputs must be committed first.
            if !self.is_dry_run && self.is_changed_schedule(declaration) {
                self.lacks_inputs = true;
                self.postponed.push(declaration.clone());
                continue;
            }

            let earlier_count = self.session.state.transaction.pending.len();
            match self.declare(declaration).await {
                Err(error) if self.lacks_inputs && is_about_missing_input(&error) => {
                    self.take_back(earlier_count);
                    self.postpone(declaration);
                }
                declared => declared.map_err(|error| located(error, &declaration.statement))?,
            }
        }
        Ok(())
    }

    /// Runs the postponed statements. A missing input is now an error. `end_stage` commits, and begins a new
    /// transaction.
    pub(super) async fn declare_postponed(&mut self) -> Result<(), SqlError> {
        self.lacks_inputs = false;
        for declaration in std::mem::take(&mut self.postponed) {
            // A sink needs the committed table of a view on a schedule.
            if matches!(*declaration.statement.kind, Kind::Sink(_)) {
                self.end_stage().await?;
            }
            self.declare(&declaration).await.map_err(|error| located(error, &declaration.statement))?;
        }
        Ok(())
    }

    fn postpone(&mut self, declaration: &Declaration) {
        self.postponed.push(declaration.clone());
        if !self.is_dry_run {
            return;
        }

        let change = match &declaration.subject {
            Subject::Definition { kind, name } => {
                let exists = self.session.state.definitions().get(name).is_some();
                ListedChange::new(if exists { "replace" } else { "create" }, kind, name)
                    .with_detail("is not checked, because its input does not exist yet")
            }
            Subject::Index { relation, name, .. } => {
                ListedChange::new("create", "index", name.as_ref().unwrap_or(relation))
            }
            _ => ListedChange::new("alter", "", "").with_detail(shortened(&declaration.statement)),
        };
        self.changes.push(change);
    }

    async fn declare(&mut self, Declaration { statement, subject, .. }: &Declaration) -> Result<(), SqlError> {
        let state = &self.session.state;
        match (subject, &*statement.kind) {
            (Subject::Role(name), _) if state.shared.access.state().knows(name) => {}
            (Subject::Role(name), _) => self.create_alone(statement, ListedChange::new("create", "role", name)).await?,
            (Subject::Topic(name), Kind::CreateTopic(topic)) if state.shared.shard.catalog().topic(name).is_some() => {
                authorize_statement(&state.privileges, &state.definitions(), &statement.kind)?;
                check_topic(&state.shared, name, topic.options.clone())?;
            }
            (Subject::Topic(name), _) => {
                self.create_alone(statement, ListedChange::new("create", "topic", name)).await?
            }
            (Subject::Definition { kind, name }, _) => self.declare_definition(statement, *kind, name).await?,
            (Subject::Index { relation, name, index }, _) => {
                self.declare_index(statement, relation, name.as_deref(), index).await?
            }
            (Subject::Annotation, _) => self.annotate(statement).await?,
        }
        Ok(())
    }

    /// Commits, and runs a statement that no transaction can contain. A dry run only checks the rights and reports it.
    async fn create_alone(&mut self, statement: &Statement, change: ListedChange) -> Result<(), SqlError> {
        let state = &self.session.state;
        authorize_statement(&state.privileges, &state.definitions(), &statement.kind)?;
        self.execute_alone(statement).await?;
        self.lacks_inputs |= self.is_dry_run;
        self.changes.push(change);
        Ok(())
    }

    /// Creates the definition `name`, or makes the existing one equal to `statement`. `implied` parses a statement that
    /// is needed for that, but is not in the project.
    async fn declare_definition(
        &mut self,
        statement: &Statement,
        kind: DefinitionKind,
        name: &str,
    ) -> Result<(), SqlError> {
        let before = self.session.state.definitions();
        let earlier_count = self.session.state.transaction.pending.len();
        let existing = before.get(name).map(|existing| &**existing);
        existing.map_or(Ok(()), |existing| refuse_other_project(existing, self.project))?;

        let mut detail = String::new();
        match (&*statement.kind, existing.filter(|existing| existing.shown_kind() == kind)) {
            (Kind::Source(SourceStatement::Create { definition, with_tables, .. }), existing) => {
                return self.declare_source(statement, definition, *with_tables, existing).await;
            }
            (Kind::TableOfSource(_), None) => {
                return self.create_alone(statement, ListedChange::new("create", kind, name)).await;
            }
            (Kind::TableOfSource(table), Some(existing)) => return check_captured_table(table, existing),
            (Kind::CreateTable(_), Some(existing)) => return self.alter_table(statement, existing).await,
            (Kind::CreateSchema { .. }, Some(_)) => return Ok(()),
            (Kind::Connection(connection), _) => {
                authorize_statement(&self.session.state.privileges, &before, &statement.kind)?;
                if let ConnectionAction::Create { definition, .. } = &connection.action {
                    detail = declare_connection(&mut self.session.state, definition).await?.join(", ");
                }
            }
            (Kind::CreateView(view), _) => self.declare_view(statement, view, existing).await?,
            (Kind::CreateFunction(function), Some(_)) => {
                let mut function = function.clone();
                function.or_replace = true;
                self.execute_as(statement, Kind::CreateFunction(function)).await?
            }
            (Kind::Sink(SinkStatement { name, action: SinkAction::Create { definition, relations, .. } }), Some(_)) => {
                let definition = definition.clone();
                let relations = relations.clone();
                let action = SinkAction::Create { definition, if_not_exists: false, or_replace: true, relations };
                self.execute_as(statement, Kind::Sink(SinkStatement { name: name.clone(), action })).await?
            }
            (Kind::Policy(_), Some(existing)) => {
                self.execute(&implied(&format!("DROP {}", object_in_sql(&before, existing)), Some(statement))?).await?;
                self.execute(statement).await?
            }
            _ => self.execute(statement).await?,
        }

        let after = self.session.state.definitions();
        let Some(declared) = after.get(name) else {
            return Err(SqlError::new(sqlstate::INVALID_SCHEMA_NAME, "a project needs search_path = public")
                .with_hint("run SET search_path = public, and write the schema of all other definitions"));
        };
        if first_difference(&before, &after).is_none() {
            self.take_back(earlier_count);
        } else {
            let action = if existing.is_some() { "replace" } else { "create" };
            if existing.is_none() && declared.sink().is_ok_and(|sink| !sink.skips_load()) {
                detail = "sends all existing rows".to_owned();
            }
            self.replaced.extend(existing.map(|_| name.to_owned()));
            self.changes.push(ListedChange::of(action, declared).with_detail(detail));
        }
        Ok(())
    }

    async fn declare_source(
        &mut self,
        statement: &Statement,
        declared: &SourceDefinition,
        with_tables: bool,
        existing: Option<&CatalogItem>,
    ) -> Result<(), SqlError> {
        let name = &declared.name;
        let Some(existing) = existing else {
            self.create_alone(statement, ListedChange::new("create", DefinitionKind::Source, name)).await?;
            return self.wait_for_source(name).await;
        };

        let state = &self.session.state;
        authorize_statement(&state.privileges, &state.definitions(), &statement.kind)?;
        let (source, changed) = declared_source(&state.shared, declared)?;
        if !changed.is_empty() {
            self.changes.push(ListedChange::of("replace", existing).with_detail(changed.join(", ")));
            self.lacks_inputs |= self.is_dry_run;
        }

        // An interrupted run can have created the source without its tables. It has then not recorded the source as a
        // part of the project (`is_defined`) either, so in that case the remaining steps are repeated.
        if self.is_dry_run || changed.is_empty() && Managed::of(existing, self.project).is_defined {
            return Ok(());
        }
        if !changed.is_empty() {
            let notices = replace_source(&mut self.session.state, &source).await?;
            notices.into_iter().for_each(|notice| self.notify(notice));
        }
        if with_tables {
            let create = Kind::Source(SourceStatement::CreateTables { name: name.clone() });
            self.execute_alone(&Statement { kind: create.into(), ..statement.clone() }).await?;
        }
        self.wait_for_source(name).await
    }

    async fn wait_for_source(&mut self, name: &str) -> Result<(), SqlError> {
        if self.is_dry_run { Ok(()) } else { wait_for_copy(&mut self.session.state, name).await }
    }

    async fn alter_table(&mut self, statement: &Statement, existing: &CatalogItem) -> Result<(), SqlError> {
        let state = &self.session.state;
        // The project cannot alter a table that the user may not see. The plain statement reports that the name is taken.
        if !state.privileges.sees(existing) {
            return self.execute(statement).await;
        }
        let parsed = resolved_table(&state.resolver(), &CreateTable::parse(&statement.text)?, &existing.name)?;
        let wanted = parsed.split_unique()?.0.split_row_options()?.0;

        // The same applies to a table of a source, unless the statement declares it over its topic. A dump does that
        // after the source was dropped.
        let present = existing.table()?;
        if existing.captured().is_some() && wanted.definition.topic != present.topic {
            return self.execute(statement).await;
        }
        if let Some((own, declared)) = present.own_topic.as_ref().zip(wanted.definition.own_topic.as_ref()) {
            let partitions = (declared.partitions != own.partitions).then(|| declared.partitions.to_string());
            let configs =
                declared.configs.clone().into_iter().filter(|(name, value)| own.configs.get(name) != Some(value));
            check_topic(
                &state.shared,
                &present.topic,
                configs.chain(partitions.map(|count| ("partitions".to_owned(), count))),
            )?;
        }

        // Each pass makes the next `ALTER TABLE` action that brings the table closer to its statement. An action that
        // is needed twice has not helped, and would repeat forever. Surplus columns are dropped only after the views
        // have been replaced, because the old ones can read them.
        let mut done = BTreeSet::new();
        loop {
            let definitions = self.session.state.definitions();
            let table = definitions.get(&existing.name).ok_or_else(|| SqlError::unknown_relation(&existing.name))?;
            let Some(action) = table.create_table()?.next_change(&wanted)? else {
                let surplus = table.create_table()?.surplus_columns(&wanted);
                self.surplus_columns.extend(surplus.into_iter().map(|column| (table.name.clone(), column)));
                return Ok(());
            };
            if !done.insert(action.clone()) {
                let message = format!("table \"{}\" still differs from its statement after {action}", table.name);
                return Err(SqlError::unsupported(message).with_hint("write it as SHOW CREATE TABLE does"));
            }

            let alter = implied(&format!("ALTER TABLE {} {action}", sql_name(&definitions, table)), Some(statement))?;
            self.execute(&alter).await.map_err(|error| SqlError { position: None, ..error })?;
            self.changes.push(ListedChange::of("alter", table).with_detail(action));
        }
    }

    /// Creates the index, or drops and creates it if it differs. One without a `name` is recognized by its definition.
    async fn declare_index(
        &mut self,
        statement: &Statement,
        relation: &str,
        name: Option<&str>,
        index: &IndexDefinition,
    ) -> Result<(), SqlError> {
        let definitions = self.session.state.definitions();
        let indexes = |session: &Session| session.state.definitions().get(relation).map(|found| found.indexes());
        let before = indexes(self.session).unwrap_or_default();
        let is_meant = |(stored, present): &(&String, &IndexDefinition)| match name {
            Some(name) => definitions.split_name(stored).1 == name,
            None => *present == index,
        };

        let existing = before.iter().find(is_meant);
        let mut stored = existing.map(|(stored, _)| stored.clone());
        if existing.is_none_or(|(_, present)| present != index) {
            if let Some((found, stored)) = definitions.get(relation).zip(stored.clone()) {
                self.remove_indexes(found, &BTreeSet::from([stored])).await?;
            }
            self.execute(statement).await?;

            let after = indexes(self.session).unwrap_or_default();
            stored = stored.or_else(|| after.into_keys().find(|stored| !before.contains_key(stored)));
            let action = if existing.is_some() { "replace" } else { "create" };
            self.changes.extend(stored.iter().map(|stored| ListedChange::new(action, "index", stored)));
        }
        self.declared.entry(relation.to_owned()).or_default().indexes.extend(stored);
        Ok(())
    }

    /// Runs a statement that sets a grant, a comment or an option, and takes it back if it has changed nothing. In both
    /// cases, `declared` records it, so that a later run can remove it if the project no longer has it.
    async fn annotate(&mut self, statement: &Statement) -> Result<(), SqlError> {
        let before = current_draft(&self.session.state);
        let earlier_count = self.session.state.transaction.pending.len();
        self.execute(statement).await?;

        let after = current_draft(&self.session.state);
        let changes = Vec::from_iter(after.changes().skip(before.changes().count()));
        if changes.iter().any(|change| matches!(change, daybook_command::DefinitionChange::Alter(_))) {
            return Err(SqlError::unsupported("in a project, this option belongs in the CREATE statement"));
        }
        Managed::note(&mut self.declared, changes.into_iter());

        let changed = first_difference(before.definitions(), after.definitions());
        match changed.as_ref().and_then(|name| after.definitions().get(name)) {
            Some(changed) => self.changes.push(ListedChange::of("alter", changed).with_detail(shortened(statement))),
            None => self.take_back(earlier_count),
        }
        Ok(())
    }

    /// Keeps only the first `earlier_count` changes of the transaction.
    pub(super) fn take_back(&mut self, earlier_count: usize) {
        let state = &mut self.session.state;
        let earlier_count = earlier_count.min(state.transaction.pending.len());
        take_pending(&state.privileges, &mut state.transaction, &state.at, earlier_count);
    }
}

/// Fails if the `existing` table differs from the `declared` one. Its columns follow the database, so only what it
/// captures is compared.
fn check_captured_table(declared: &TableOfSource, existing: &CatalogItem) -> Result<(), SqlError> {
    let types_of = |types: Vec<(String, String)>| BTreeSet::from_iter(types.into_iter().map(|(column, _)| column));
    let is_same = existing.captured().is_some_and(|captured| {
        let types = captured.declared_types().map(|(column, sql_type)| (column.to_string(), sql_type.to_string()));
        captured.upstream == declared.table && types_of(types.collect()) == types_of(declared.types.clone())
    });
    if is_same {
        return Ok(());
    }

    let message = format!("table \"{}\" exists, and has another origin or other declared types", existing.name);
    Err(SqlError::new(sqlstate::DUPLICATE_TABLE, message)
        .with_hint("correct the statement, or declare a table with another name"))
}

pub(super) fn is_about_missing_input(error: &SqlError) -> bool {
    [
        sqlstate::UNDEFINED_TABLE,
        sqlstate::UNDEFINED_COLUMN,
        sqlstate::UNDEFINED_FUNCTION,
        sqlstate::UNDEFINED_OBJECT,
        sqlstate::INVALID_SCHEMA_NAME,
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        // A view gets this for a topic that does not exist.
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
    ]
    .contains(&error.sqlstate)
}

/// The beginning of a statement, on one line.
fn shortened(statement: &Statement) -> String {
    let line = Vec::from_iter(statement.text.split_whitespace()).join(" ");
    match line.char_indices().nth(DETAIL_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}
