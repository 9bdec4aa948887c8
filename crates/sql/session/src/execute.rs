//! Describes and executes statements according to their kind.

mod alter;
mod audit;
mod authorize;
mod comment;
mod connection;
mod define;
mod explain;
mod function;
mod grant;
mod index;
mod own_changes;
mod owner;
mod owner_statements;
pub(crate) mod pending;
mod placement;
mod policy;
mod query;
mod rename;
mod replace;
mod role;
mod schema;
pub(crate) mod setting;
mod show;
mod sink;
mod source;
mod subscribe;
mod topic;
mod transaction;
pub(crate) mod write;

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_text::sqlstate;

pub(crate) use self::grant::{AccessChange, default_grants};
pub(crate) use self::query::{Rows, types_of};
use self::write::Work;
use crate::session::Session;
use crate::statement::{CursorStatement, Kind, SettingStatement, TableForm};
use crate::{Answer, Described, SqlError, Statement};

impl Session {
    pub(crate) async fn describe_kind(
        &mut self,
        kind: &Arc<Kind>,
        given: &[Option<DataType>],
    ) -> Result<Described, SqlError> {
        let texts = |names: &[&str]| Described { parameters: vec![], schema: Some(text_schema(names)) };
        Ok(match &**kind {
            Kind::Query(query) => {
                let planned = self.planned(kind, query, given)?;
                Described { parameters: planned.parameters.clone(), schema: Some(Arc::clone(&planned.schema)) }
            }
            Kind::Subscribe(subscribe) => {
                let planned = self.planned(kind, &subscribe.query, &subscribe.with_option_types(given.to_vec()))?;
                let schema = Some(subscribe::schema(&planned.schema, subscribe));
                Described { parameters: planned.parameters.clone(), schema }
            }
            Kind::Sink(sink) => crate::catalog::sinks::describe(&sink.action),
            Kind::Source(source) => crate::catalog::sources::describe_statement(source),
            Kind::SourceInquiry(inquiry) => crate::catalog::sources::describe(&inquiry.action),
            Kind::Write(write) => self.describe_writes(std::slice::from_ref(&**write), given)?,
            Kind::Merge(clauses) => self.describe_writes(clauses, given)?,
            Kind::Explain { .. } | Kind::ExplainView(_) => texts(&["QUERY PLAN"]),
            Kind::Setting(SettingStatement::Show(name)) => texts(&[setting::shown_name(name)]),
            Kind::Show(show) => texts(show.columns()),
            Kind::Setting(SettingStatement::ShowAll) => texts(&["name", "setting", "description"]),
            Kind::Cursor(CursorStatement::Fetch { name, moves_only: false, .. }) => {
                Described { parameters: vec![], schema: Some(self.cursor(name)?.schema()) }
            }
            Kind::Cursor(CursorStatement::Declare { statement, .. }) => {
                Described { schema: None, ..Box::pin(self.describe_kind(&statement.kind, given)).await? }
            }
            Kind::Execute { name, .. } => {
                let statement = self.prepared_statement(name)?;
                let described = Box::pin(self.describe_kind(&statement.kind, &[])).await?;
                Described { parameters: vec![], schema: described.schema }
            }
            _ => Described { parameters: vec![], schema: None },
        })
    }

    pub(crate) async fn execute_resolved(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        let definitions = self.definitions();
        self.resolved_with = Arc::downgrade(&definitions);
        let mut resolved = self.resolved(statement)?;
        if resolved.as_ref().is_some_and(|resolved| resolved.creates_temporary()) && !self.has_temporary_schema() {
            Box::pin(self.create_temporary_schema()).await?;
            resolved = self.resolved(statement)?;
        }
        self.execute_kind(resolved.as_ref().unwrap_or(statement), parameters).await
    }

    pub(crate) async fn execute_kind(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        self.refuse_internal_target(&statement.kind)?;
        self.authorize(statement)?;

        // Each execution moves this future several times, so it contains only those of the most frequent statements.
        match &*statement.kind {
            Kind::Empty => Ok(Answer::Empty),
            Kind::Query(query) => self.select(&statement.kind, query, parameters).await,
            Kind::Subscribe(subscribe) => Box::pin(self.subscribe(&statement.kind, subscribe, parameters)).await,
            Kind::Explain { analyze, verbose, statement } => {
                Box::pin(self.explain(*analyze, *verbose, statement, parameters)).await
            }
            Kind::ExplainView(name) => Box::pin(self.explain_view(&statement.text, &name.stored())).await,
            Kind::Copy(copy) => Box::pin(self.copy(&statement.kind, copy, parameters)).await,
            Kind::Write(write) => Box::pin(self.write(Work::Rows(write, parameters))).await,
            Kind::Merge(clauses) => Box::pin(self.write(Work::Merge(clauses, parameters))).await,
            Kind::Truncate(truncate) => Box::pin(self.write(Work::Truncate(truncate))).await,
            Kind::CopyIn(write, format) => Box::pin(self.start_copy(write, format)).await,
            Kind::CreateTable(table) => match table.form {
                TableForm::OverTopic => Box::pin(self.create_table(&statement.text, &table.name)).await,
                _ => Box::pin(self.write(Work::CreateTable(&statement.text, table))).await,
            },
            Kind::TableOfSource(table) => Box::pin(self.create_table_of_source(table)).await,
            Kind::Sink(sink) => Box::pin(self.sink(sink, parameters)).await,
            Kind::Connection(connection) => Box::pin(self.connection(connection)).await,
            Kind::Source(source) => Box::pin(self.source(source)).await,
            Kind::SourceInquiry(inquiry) => Box::pin(self.inquire(inquiry)).await,
            Kind::CreateView(view) => Box::pin(self.create_view(view)).await,
            Kind::Drop(drop) => Box::pin(self.drop_definitions(drop)).await,
            Kind::Rename(rename) => Box::pin(self.rename_definition(rename)).await,
            Kind::Alter(alter) => Box::pin(self.alter_relation(alter)).await,
            Kind::PlaceIndex { if_exists, name, label } => {
                Box::pin(self.place_index(&name.stored(), label.clone(), *if_exists)).await
            }
            Kind::DropIndex { if_exists, name } => Box::pin(self.drop_index(&name.stored(), *if_exists)).await,
            Kind::CreateFunction(function) => Box::pin(self.create_function(function)).await,
            Kind::CreateSchema { if_not_exists, name, owner } => {
                Box::pin(self.create_schema(name.as_deref(), owner.as_ref(), *if_not_exists)).await
            }
            Kind::Owner(owner) => Box::pin(self.change_owners(owner)).await,
            Kind::Comment(comment) => Box::pin(self.comment(comment)).await,
            Kind::DiscardTemporary => Box::pin(self.discard_temporary()).await,
            Kind::Show(show) => Box::pin(self.show(show)).await,
            Kind::Refresh(name) => self.refresh(&name.stored()),
            Kind::Policy(policy) => Box::pin(self.policy(policy)).await,
            Kind::Grant(grant) => Box::pin(self.grant(grant)).await,
            Kind::Acl(acl) => Box::pin(self.change_acl(acl)).await,
            Kind::CreateTopic(topic) => Box::pin(self.create_topic(topic)).await,
            Kind::Role(role) => Box::pin(self.role(role)).await,
            Kind::SetSessionUser(user) => self.set_session_authorization(user),
            Kind::Setting(setting) => self.setting(setting),
            Kind::Transaction(transaction) => self.transact(transaction).await,
            Kind::Cursor(cursor) => Box::pin(self.cursor_statement(&statement.text, cursor, parameters)).await,
            Kind::Prepare { name, statement } => self.prepare(name, statement),
            Kind::Execute { name, arguments } => Box::pin(self.execute_prepared(name, arguments.as_ref())).await,
            Kind::Nothing { tag } => Ok(done(tag)),
        }
    }

    fn prepare(&mut self, name: &str, statement: &Statement) -> Result<Answer, SqlError> {
        if self.prepared.contains_key(name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        if self.prepared.len() >= PREPARED_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the limit of {PREPARED_MAX} prepared statements has been reached"),
            )
            .with_hint("DEALLOCATE unused statements"));
        }
        self.prepared.insert(name.to_owned(), statement.clone());
        Ok(done("PREPARE"))
    }

    fn prepared_statement(&self, name: &str) -> Result<Statement, SqlError> {
        let found = self.prepared.get(name).cloned();
        found.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, format!("prepared statement \"{name}\" does not exist"))
        })
    }

    async fn execute_prepared(
        &mut self,
        name: &str,
        arguments: Option<&crate::statement::QueryStatement>,
    ) -> Result<Answer, SqlError> {
        let statement = self.prepared_statement(name)?;
        let values = match arguments {
            Some(arguments) => self.row_of(arguments).await?,
            None => vec![],
        };
        Box::pin(self.execute_kind(&statement, &values)).await
    }
}

/// Maximum statements per session prepared with SQL PREPARE.
const PREPARED_MAX: usize = 10_000;

pub(crate) fn done(tag: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: None }
}

pub(crate) fn text_schema(names: &[&str]) -> SchemaRef {
    Arc::new(Schema::new(names.iter().map(|name| Field::new(*name, DataType::Utf8, true)).collect::<Vec<_>>()))
}
