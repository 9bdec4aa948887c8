//! Creates the SQL tables through which queries read what a source captures.
//!
//! A source writes the changes of each database table to a topic. This file generates the `CREATE TABLE` statement over
//! that topic, with the columns that the database has. It does so for one table (`CREATE TABLE … FROM SOURCE`), or for
//! all tables of the source together with their schemas.

use std::collections::BTreeSet;

use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal};
use daybook_connector_statements::source::{CapturedTable, DatabaseSource, SourceDefinition, TableName, UpstreamTable};
use daybook_handle::ShardClient;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::TableOfSource;
use daybook_table::TableDefinition;
use daybook_text::{SYSTEM_SCHEMAS, sqlstate, stored_name};

use super::Notices;
use super::lookup::{defined_source, source_control};
use crate::context::define_error::refusal;
use crate::context::engine_context::EngineContext;
use crate::execute::answer::Answer;
use crate::execute::create_and_drop::{create_definition, joined, notice_of_missed_rows};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_together;
use crate::execute::pending::validate::TEXT_BYTES_MAX;
use crate::execute::reserved_names::refuse_system_name;
use crate::execute::schema::schema_definition;
use crate::execute::session_state::SessionState;
use crate::resolve::search_path::schema_exists;

const OTHER_NAME: &str = "Create the source without FOR, give this table another name with CREATE TABLE … FROM SOURCE, \
                          and add the others with ALTER SOURCE … CREATE TABLES.";

/// Creates a table over the topic of an upstream table, with the upstream columns.
pub(crate) async fn create_table_of_source(
    session: &mut SessionState,
    table: &TableOfSource,
) -> Result<Answer, SqlError> {
    const TAG: &str = "CREATE TABLE";
    let TableOfSource { name, if_not_exists, types, source, table, label, .. } = table;
    session.transaction.refuse_in_transaction(TAG)?;

    let source = session.shared.database_source(&defined_source(&session.shared, source)?.0)?;
    if !source.takes(table) {
        let error =
            SqlError::new(sqlstate::UNDEFINED_TABLE, format!("the source {} does not capture {table}", source.name));
        return Err(error.with_hint(format!("ALTER SOURCE {} ADD TABLE {table}", source.name)));
    }

    let upstream = upstream_table(&session.shared, &source, table).await?;
    // An invalid statement must create no topic, but the ids of the columns are final only when the topic has them.
    table_definition(&session.shared.shard, &source, &upstream, name, types)?;
    source_control(&session.shared)?.ensure_topics(&source, vec![upstream.clone()]).await?;
    let create = table_definition(&session.shared.shard, &source, &upstream, name, types)?;

    let missed_rows = notice_of_missed_copy(&session.shared, &source, &upstream, name);
    let notice = joined([upstream.warning, missed_rows]);
    if label.is_none() || session.definitions().get(name).is_some() {
        return create_definition(session, create, *if_not_exists, TAG, notice).await;
    }

    let table = TableDefinition::parse(&create.text)?;
    let placement = daybook_view::table_option_change(&table, daybook_sql_catalog::MEMBERS_OPTION, label.clone())?;
    change_together(session, vec![Change::Create(create), Change::Annotate(vec![placement])]).await?;
    Ok(Answer::Done { tag: TAG.to_owned(), notice })
}

/// The source does not copy the rows again for a new table, so the notice names the statement that does.
fn notice_of_missed_copy(
    shared: &EngineContext,
    source: &DatabaseSource,
    upstream: &UpstreamTable,
    name: &str,
) -> Option<String> {
    let notice = notice_of_missed_rows(shared, name, upstream.topic.as_str())?;
    Some(format!("{notice}; to get them, run ALTER SOURCE {} COPY TABLE {}", source.name, upstream.name))
}

/// The schemas and tables for the captured tables that no SQL table follows yet. Creates their topics.
pub(super) async fn missing_tables(
    session: &mut SessionState,
    source: &SourceDefinition,
) -> Result<(Vec<DefinitionChange>, Notices), SqlError> {
    let source = session.shared.database_source(source)?;
    let control = source_control(&session.shared)?;
    let mut tables = control.tables(&source).await?;

    let definitions = session.definitions();
    // A new source copies all rows, also into a topic that an earlier one has left.
    let exists = definitions.get(&source.name).is_some();
    // A *captured* table is a SQL table that follows a table of the source's database (`upstream`). It names its source
    // by `first_name`, which a rename does not change.
    let captured = definitions.of_kind(DefinitionKind::Table).filter_map(|table| table.captured());
    let followed = Vec::from_iter(captured.filter(|table| table.source == source.first_name()));
    let names = BTreeSet::from_iter(followed.iter().map(|table| &table.upstream));
    let topics = BTreeSet::from_iter(followed.iter().filter(|_| exists).map(|table| &table.topic));
    tables.retain(|table| !names.contains(&table.name) && !topics.contains(&table.topic));
    tables.retain(|table| source.takes(&table.name) && !table.columns.is_empty());

    let mut creates = Vec::new();
    let mut schemas = BTreeSet::new();
    let mut notices = Vec::new();
    for table in &tables {
        let about_table = |error: SqlError| {
            let message = format!("cannot create a table for {}: {}", table.name, error.message);
            SqlError { message, ..error }.with_hint(OTHER_NAME)
        };
        if schemas.insert(&table.name.schema) && !schema_exists(&definitions, &table.name.schema) {
            creates.push(
                schema_definition(&session.privileges, &session.definitions(), &table.name.schema)
                    .map_err(about_table)?,
            );
        }
        let name = free_name(&session.definitions(), &source, &table.name).map_err(about_table)?;
        creates.push(table_definition(&session.shared.shard, &source, table, &name, &[]).map_err(about_table)?);
        notices.extend(notice_of_missed_copy(&session.shared, &source, table, &name).filter(|_| exists));
    }

    if creates.iter().map(|create| create.text.len()).sum::<usize>() > TEXT_BYTES_MAX {
        let message = format!("the definitions of {} tables exceed {TEXT_BYTES_MAX} bytes", tables.len());
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
            .with_hint("Begin with fewer tables, then use ALTER SOURCE … ADD TABLE and CREATE TABLES."));
    }

    notices.insert(0, format!("created {} table{}", tables.len(), if tables.len() == 1 { "" } else { "s" }));
    control.ensure_topics(&source, tables.clone()).await?;

    // The ids of the columns are final only now.
    for (create, table) in creates.iter_mut().filter(|create| create.kind == DefinitionKind::Table).zip(&tables) {
        *create = table_definition(&session.shared.shard, &source, table, &create.name, &[])?;
    }
    Ok((creates.into_iter().map(DefinitionChange::Create).collect(), notices))
}

pub(super) async fn check_copy(
    shared: &EngineContext,
    source: &SourceDefinition,
    table: &TableName,
) -> Result<(), SqlError> {
    upstream_table(shared, source, table).await.map(drop)
}

fn free_name(
    definitions: &SqlCatalog,
    source: &SourceDefinition,
    TableName { schema, table }: &TableName,
) -> Result<String, SqlError> {
    if SYSTEM_SCHEMAS.contains(&schema.as_str()) {
        return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("the schema \"{schema}\" is reserved")));
    }

    let name = stored_name(Some(schema), table);
    let existing = definitions.get(&name).map(|found| found.kind);
    match existing.or((name == source.name).then_some(DefinitionKind::Source)) {
        Some(kind) => Err(refusal(&DefinitionRefusal::Exists { kind, name })),
        None => Ok(name),
    }
}

async fn upstream_table(
    shared: &EngineContext,
    source: &SourceDefinition,
    name: &TableName,
) -> Result<UpstreamTable, SqlError> {
    let found = source_control(shared)?.tables(source).await?.into_iter().find(|table| table.name == *name);
    found.ok_or_else(|| SqlError::invalid_parameter(format!("table {name} does not exist in the database")))
}

fn table_definition(
    shard: &ShardClient,
    source: &DatabaseSource,
    upstream: &UpstreamTable,
    name: &str,
    types: &[(String, String)],
) -> Result<CreateDefinition, SqlError> {
    refuse_system_name(name)?;
    let topic = shard.catalog().topic(&upstream.topic).cloned();
    let history = topic.as_ref().map(|topic| shard.schema_history(topic.id)).unwrap_or_default();
    let mut captured = CapturedTable::new(source.first_name(), upstream, &history, types)?;
    captured.format = source.format;
    captured.subject = topic.and_then(|topic| topic.settings.value_schema.subject.clone());

    let text = captured.text(name);
    // A position would refer to the generated statement.
    TableDefinition::parse(&text).map_err(|error| SqlError { position: None, ..error })?;
    Ok(CreateDefinition { kind: DefinitionKind::Table, name: name.to_owned(), text, uses: vec![] })
}
