//! Passes each kind of statement to its handler in `execute/`. There is one `match` that describes a statement (the
//! types of its parameters and its result), and one that executes it. A new kind of statement is connected here.
//!
//! This file extends `Session` (`session.rs`), which serves one connection. Its `state` has all that the handlers need,
//! such as the rights, the settings and the transaction, and `prepared` has the statements of `PREPARE`. `Kind` is the
//! parsed statement, and `given` are the parameter types that the client has specified.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_statement::{CursorStatement, Kind, SettingStatement, Statement, TableForm};

use crate::authorize::authorize_statement;
use crate::execute::answer::{Answer, Described, done};
use crate::execute::definition_inputs::authorize_definition_inputs;
use crate::execute::source::{self, tables};
use crate::execute::write::{self, Work, copy_in, describe};
use crate::execute::{
    alter, comment, connection, create_and_drop, erase, explain, function, grant, index, owner_statements, policy,
    query, rename, role, scheduled_view, schema, setting, shared_query, show, sink, subscribe, temporary, topic,
    transaction,
};
use crate::resolve;
use crate::session::Session;

impl Session {
    pub(crate) async fn describe_kind(
        &mut self,
        kind: &Arc<Kind>,
        given: &[Option<DataType>],
    ) -> Result<Described, SqlError> {
        let texts = |names: &[&str]| Described { parameters: vec![], schema: Some(text_schema(names)) };
        Ok(match &**kind {
            Kind::Query(query) => {
                let planned = query::plan_query(&mut self.state, kind, query, given)?;
                Described { parameters: planned.parameters.clone(), schema: Some(Arc::clone(&planned.schema)) }
            }
            // A shaped query has not necessarily been parsed. Its text without constants finds a plan that sessions
            // share.
            Kind::Shaped(shaped) => shared_query::describe(&mut self.state, shaped, given)?,
            Kind::Subscribe(subscribe) => {
                let planned = query::plan_query(
                    &mut self.state,
                    kind,
                    &subscribe.query,
                    &subscribe.with_option_types(given.to_vec()),
                )?;
                let schema = Some(subscribe::schema(&planned.schema, subscribe));
                Described { parameters: planned.parameters.clone(), schema }
            }
            Kind::Sink(sink) => sink::results::describe(&sink.action),
            Kind::Source(source) => source::results::describe_statement(source),
            Kind::SourceInquiry(inquiry) => source::results::describe(&inquiry.action),
            Kind::Write(write) => describe::describe_writes(&mut self.state, std::slice::from_ref(&**write), given)?,
            Kind::Merge(clauses) => describe::describe_writes(&mut self.state, clauses, given)?,
            Kind::Erase(erase) => erase::describe(&self.state, erase, given)?,
            Kind::Explain { statement, .. } => {
                let parameters = match &**statement {
                    Kind::Query(query) => query::plan_query(&mut self.state, kind, query, given)?.parameters.clone(),
                    _ => Vec::new(),
                };
                Described { parameters, ..texts(&["QUERY PLAN"]) }
            }
            Kind::ExplainView(_) => texts(&["QUERY PLAN"]),
            Kind::Setting(SettingStatement::Show(name)) => texts(&[setting::shown_name(name)]),
            Kind::Show(show) => texts(show.columns()),
            Kind::Project(_) => texts(&crate::execute::project::changes::COLUMNS),
            Kind::Setting(SettingStatement::ShowAll) => texts(&["name", "setting", "description"]),
            Kind::Cursor(CursorStatement::Fetch { name, moves_only: false, .. }) => {
                Described { parameters: vec![], schema: Some(self.state.cursors.get(name)?.schema()) }
            }
            Kind::Cursor(CursorStatement::Declare { statement, .. }) => {
                Described { schema: None, ..Box::pin(self.describe_kind(&statement.kind, given)).await? }
            }
            Kind::Execute { name, .. } => {
                let statement = self.prepared.statement(name)?;
                let described = Box::pin(self.describe_kind(&statement.kind, &[])).await?;
                Described { parameters: vec![], schema: described.schema }
            }
            _ => Described { parameters: vec![], schema: None },
        })
    }

    /// Finds the schemas of the names in the statement by the search path, checks the rights, and runs it.
    pub(crate) async fn execute_resolved(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        let definitions = self.state.definitions();
        self.state.request.resolved_with = Arc::downgrade(&definitions);
        let mut resolved = resolve::resolve_statement(&self.state.resolver(), statement)?;
        if resolved.as_ref().is_some_and(|resolved| resolved.creates_temporary())
            && !temporary::has_temporary_schema(&self.state.definitions())
        {
            // The schema for temporary objects is created at its first use, and the names are then resolved again with
            // it.
            Box::pin(temporary::create_temporary_schema(&mut self.state)).await?;
            resolved = resolve::resolve_statement(&self.state.resolver(), statement)?;
        }
        self.execute_kind(resolved.as_ref().unwrap_or(statement), parameters).await
    }

    async fn execute_kind(&mut self, statement: &Statement, parameters: &[ScalarValue]) -> Result<Answer, SqlError> {
        let state = &mut self.state;
        authorize_statement(&state.privileges, &state.definitions(), &statement.kind)?;
        authorize_definition_inputs(state, &statement.kind)?;

        // Each execution moves this future several times, so it must be small. The futures of all but the most frequent
        // statements are therefore boxed.
        match &*statement.kind {
            Kind::Empty => Ok(Answer::Empty),
            Kind::Query(query) => query::select(state, &statement.kind, query, parameters).await,
            Kind::Shaped(shaped) => shared_query::select(state, shaped, parameters).await,
            Kind::Subscribe(subscribe) => {
                Box::pin(subscribe::execute_subscribe(state, &statement.kind, subscribe, parameters)).await
            }
            Kind::Explain { analyze, verbose, statement } => {
                Box::pin(explain::explain(state, *analyze, *verbose, statement, parameters)).await
            }
            Kind::ExplainView(name) => Box::pin(explain::explain_view(state, &statement.text, &name.stored())).await,
            Kind::Copy(copy) => Box::pin(query::copy(state, &statement.kind, copy, parameters)).await,
            Kind::Write(write) => Box::pin(write::execute_write(state, Work::Rows(write, parameters))).await,
            Kind::Merge(clauses) => Box::pin(write::execute_write(state, Work::Merge(clauses, parameters))).await,
            Kind::Truncate(truncate) => Box::pin(write::execute_write(state, Work::Truncate(truncate))).await,
            Kind::Erase(erase) => Box::pin(erase::execute_erase(state, erase, parameters)).await,
            Kind::CopyIn(write, format) => Box::pin(copy_in::start_copy(state, write, format)).await,
            Kind::CreateTable(table) => match table.form {
                TableForm::OverTopic => {
                    Box::pin(create_and_drop::create_table(state, &statement.text, &table.name)).await
                }
                _ => Box::pin(write::execute_write(state, Work::CreateTable(&statement.text, table))).await,
            },
            Kind::TableOfSource(table) => Box::pin(tables::create_table_of_source(state, table)).await,
            Kind::Sink(sink) => Box::pin(sink::execute_sink(state, sink, parameters)).await,
            Kind::Connection(connection) => Box::pin(connection::execute_connection(state, connection)).await,
            Kind::Source(source) => Box::pin(source::execute_source(state, source)).await,
            Kind::SourceInquiry(inquiry) => Box::pin(source::inquire(state, inquiry)).await,
            Kind::CreateView(view) => Box::pin(create_and_drop::create_view(state, view)).await,
            Kind::Drop(drop) => Box::pin(create_and_drop::drop_definitions(state, drop)).await,
            Kind::Rename(rename) => Box::pin(rename::rename_definition(state, rename)).await,
            Kind::Alter(alter) => Box::pin(alter::alter_relation(state, alter)).await,
            Kind::PlaceIndex { if_exists, name, label } => {
                Box::pin(index::place_index(state, &name.stored(), label.clone(), *if_exists)).await
            }
            Kind::DropIndex { if_exists, name } => Box::pin(index::drop_index(state, &name.stored(), *if_exists)).await,
            Kind::CreateFunction(function) => Box::pin(function::create_function(state, function)).await,
            Kind::CreateSchema { if_not_exists, name, owner } => {
                Box::pin(schema::create_schema(state, name.as_deref(), owner.as_ref(), *if_not_exists)).await
            }
            Kind::Owner(owner) => Box::pin(owner_statements::change_owners(state, owner)).await,
            Kind::Comment(comment) => Box::pin(comment::execute_comment(state, comment)).await,
            Kind::DiscardTemporary => Box::pin(temporary::discard_temporary(state)).await,
            Kind::Show(show) => Box::pin(show::execute_show(state, show)).await,
            Kind::Refresh(name) => Box::pin(scheduled_view::refresh(state, &name.stored())).await,
            Kind::Policy(policy) => Box::pin(policy::execute_policy(state, policy)).await,
            Kind::Grant(grant) => Box::pin(grant::execute_grant(state, grant)).await,
            Kind::Acl(acl) => Box::pin(grant::change_acl(state, acl)).await,
            Kind::CreateTopic(topic) => Box::pin(topic::create_topic(state, topic)).await,
            Kind::AlterTopic(alter) => Box::pin(topic::alter_topic(state, alter)).await,
            Kind::Role(role) => Box::pin(role::execute_role(state, role)).await,
            Kind::SetSessionUser(user) => role::set_session_authorization(state, user),
            Kind::Setting(setting) => setting::execute_setting(state, &mut self.prepared, setting),
            Kind::Transaction(transaction) => transaction::transact(state, transaction).await,
            Kind::Cursor(cursor) => Box::pin(self.cursor_statement(&statement.text, cursor, parameters)).await,
            Kind::Project(project) => Box::pin(self.apply_project(project)).await,
            Kind::Prepare { name, statement } => self.prepared.prepare(name, statement),
            Kind::Execute { name, arguments } => Box::pin(self.execute_prepared(name, arguments.as_ref())).await,
            Kind::Nothing { tag } => Ok(done(tag)),
        }
    }

    async fn execute_prepared(
        &mut self,
        name: &str,
        arguments: Option<&daybook_statement::QueryStatement>,
    ) -> Result<Answer, SqlError> {
        let statement = self.prepared.statement(name)?;
        let values = match arguments {
            Some(arguments) => query::row_of(&mut self.state, arguments).await?,
            None => vec![],
        };
        Box::pin(self.execute_kind(&statement, &values)).await
    }

    async fn cursor_statement(
        &mut self,
        text: &str,
        statement: &CursorStatement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        match statement {
            CursorStatement::Declare { name, hold, statement } => {
                self.state.cursors.check_new(name, *hold, statement, self.state.transaction.state)?;
                let answer = Box::pin(self.execute_kind(statement, parameters)).await?;
                let answer = answer.continuing(self.state.client.running_statement()?, None);
                self.state.cursors.declare(text, name, *hold, answer, self.state.transaction.state)
            }
            CursorStatement::Fetch { name, count, moves_only } => {
                let wait = self.state.settings.wait();
                self.state.cursors.fetch(name, *count, *moves_only, wait).await
            }
            CursorStatement::Close(name) => self.state.cursors.close(name.as_deref()),
        }
    }
}

fn text_schema(names: &[&str]) -> SchemaRef {
    Arc::new(Schema::new(names.iter().map(|name| Field::new(*name, DataType::Utf8, true)).collect::<Vec<_>>()))
}
