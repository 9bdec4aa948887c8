//! `CREATE TABLE` without `FROM TOPIC`, and `CREATE TABLE … AS`.
//!
//! The rows of every table are the records of a topic, so such a table gets a topic of its own. This file chooses its
//! name and its configs, and inserts the rows of the query. The commit creates the topic, the table and the rows in one
//! entry.
//!
//! `session.transaction.pending` has the changes of definitions in the open transaction, and `session.at.writes` its
//! records and new topics. `definitions()` includes these changes. A `Run` (`run.rs`) is the state of one write.
//! `options.is_named` means that the statement has chosen the name of the topic. The rows of a temporary table stay in
//! the session, and get no topic in the log.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::datatypes::Field;
use daybook_auth::{Operation, Resource};
use daybook_catalog::{Topic, topic_config};
use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal};
use daybook_handle::OWN_TOPIC_KEY;
use daybook_query::SqlError;
use daybook_sql_catalog::{Commented, SqlCatalog, stored_text};
use daybook_statement::write::{InsertSource, OnConflict, Write, WriteAction};
use daybook_statement::{NewTable, TableForm, TableOfQuery};
use daybook_table::write::{ROW_BYTES_MAX, Writes, assign, type_name};
use daybook_table::{CreateTable, OwnTopic, TableDefinition};
use daybook_text::{is_temporary, sqlstate};
use daybook_types::{TopicId, TopicName};
use daybook_value::Comparison;

use super::buffer::with_writes;
use super::commit_rows::{freed_topics, own_topic};
use super::describe::plan_part;
use super::existing_rows::query_part;
use super::like::table_like;
use super::plan::Query;
use super::reads::end_reads;
use super::rows::{default_values, insert_result, start_run};
use super::run::Run;
use super::target::require_on_topic;
use super::unique_index::{add_index, index_of_constraint};
use crate::authorize::privileges::readable::Readable;
use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges};
use crate::context::define_error::refusal;
use crate::context::temporary::temporary_topic;
use crate::execute::answer::{Answer, RowsTag, done};
use crate::execute::create_and_drop::{
    create_definition, notice_of_kept_rows, row_option_changes, skipped, with_schemas,
};
use crate::execute::definition_inputs::authorize_inputs;
use crate::execute::fixed_times::fixed_table;
use crate::execute::open_transaction::CreatedTable;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::current_draft;
use crate::execute::pending::{change_definition, extend_last_change};
use crate::execute::reserved_names::refuse_relation_name;
use crate::execute::session_state::SessionState;
use crate::execute::temporary::create_temporary_rows;
use crate::resolve::resolved_table;

const TAG: &str = "CREATE TABLE";

pub(super) async fn create_table_and_topic(
    session: &mut SessionState,
    text: &str,
    table: &NewTable,
) -> Result<Answer, SqlError> {
    let NewTable { name, if_not_exists, form, .. } = table;
    session.privileges.authorize(Operation::Create, Resource::view(name))?;
    refuse_relation_name(name)?;
    match session.definitions().get(name).map(|found| found.kind) {
        Some(DefinitionKind::Table) if *if_not_exists => return Ok(skipped(TAG, name)),
        Some(kind) => return Err(refusal(&DefinitionRefusal::Exists { kind, name: name.clone() })),
        None => {}
    }

    let TableForm::Result(TableOfQuery { head, names, clauses, query, has_data }) = form else {
        let earlier_changes = session.transaction.pending.len();
        let writes = session.at.writes.lock().as_ref().map(Writes::savepoint).unwrap_or_default();
        let (statement, comments, copied) = match form {
            TableForm::Like(like) => table_like(session, like)?,
            _ => (CreateTable::parse(text)?, Vec::new(), Vec::new()),
        };
        let (statement, unique) = statement.split_unique()?;
        let statement = resolved_table(&session.resolver(), &statement, name)?;
        let statement = fixed_table(session, &statement)?;
        define_with_topic(session, &statement).await?;

        let can_have_indexes = statement.definition.is_keyed() && !is_temporary(name);
        let copied = copied.into_iter().filter(|index| can_have_indexes || index.is_unique());
        let indexes =
            Vec::from_iter(unique.into_iter().map(index_of_constraint).chain(copied.map(|index| (None, index))));
        for index in indexes {
            add_index(session, name, index).await?;
        }
        if !comments.is_empty() {
            let item = session.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
            let mut changes = Vec::new();
            for (column, text) in comments {
                changes.extend(Commented::Column(&column).changes(&item, Some(text)));
            }
            change_definition(session, Change::Annotate(changes)).await?.map_err(|error| refusal(&error))?;
        }
        if !matches!(form, TableForm::Like(_)) && !is_temporary(name) {
            // A following `ADD PRIMARY KEY` takes this statement back, and creates the table again with that key.
            let changes = earlier_changes..session.transaction.pending.len();
            let created = CreatedTable { text: text.to_owned(), table: table.clone(), changes, writes };
            session.transaction.created_table = Some(Box::new(created));
        }
        return Ok(done(TAG));
    };
    let query = Query::new(query.clone());
    let statement = CreateTable::of_result(head, &columns_of(session, &query, names)?, clauses)?;
    let statement = resolved_table(&session.resolver(), &statement, name)?;

    // The query begins first, because the new table can hide one of its inputs in the search path.
    let result = if *has_data { Some(query_part(session, &query, &[]).await?) } else { None };
    let mut run = define_with_topic(session, &statement).await.map_err(super::plan::without_position)?;
    let Some(result) = result else { return Ok(done("CREATE TABLE AS")) };

    insert_result(session, &mut run, result).await?;
    end_reads(&session.privileges, &mut session.transaction, &session.at, &run)?;
    Ok(done(&RowsTag::Select.complete(run.count)))
}

/// The names and types of the columns for the result of a query. The first ones get `names`.
fn columns_of(session: &mut SessionState, query: &Query, names: &[String]) -> Result<Vec<(String, String)>, SqlError> {
    let planned = plan_part(session, query, &[])?;
    if names.len() > planned.schema.fields().len() {
        return Err(SqlError::syntax("the table has more names than the query has columns"));
    }

    let definitions = session.definitions();
    let columns = planned.schema.fields().iter().enumerate().map(|(at, field)| {
        // The precision that the planner has derived must not limit later rows.
        let kind: String = type_name(field).split(['(', ')']).step_by(2).collect();
        let is_varchar = kind == "text" && field.metadata().contains_key(daybook_value::VARCHAR_KEY);
        let kind = if is_varchar { "varchar".to_owned() } else { kind };
        let kind = compared_type(field, &definitions).unwrap_or(kind);
        (names.get(at).unwrap_or(field.name()).clone(), kind + &daybook_value::Locale::clause_of(field))
    });
    Ok(columns.collect())
}

/// The type for a copy of `field`, if its text stands for a type of another database, such as an enum. The copy must
/// compare and sort as the original does. A `char(n)` needs no clause, because its copy loses the padding.
pub(super) fn compared_type(field: &Field, definitions: &SqlCatalog) -> Option<String> {
    let comparison = match Comparison::of_field(field).filter(|own| *own != Comparison::Char)? {
        // The column of a materialized view has only the name of its enum.
        Comparison::Enum(kind) => {
            let order = kind.name.as_ref().and_then(|name| definitions.enum_order(name));
            Comparison::Enum(order.map_or(kind, |order| order.kind))
        }
        other => other,
    };
    let plain = Some(type_name(field)).filter(|plain| plain.trim_end_matches("[]") == "text")?;
    Some(format!("{plain} COMPARED AS {}", comparison.clause()))
}

/// Adds the table and its topic to the transaction. Returns the state of an `INSERT` into the new table, with which
/// `CREATE TABLE … AS` writes its rows.
async fn define_with_topic(session: &mut SessionState, statement: &CreateTable) -> Result<Run, SqlError> {
    let (statement, row_options) = statement.split_row_options()?;
    let row_options = row_option_changes(session, &statement.definition, row_options)?;
    let temporary =
        is_temporary(&statement.definition.name).then(|| temporary_topic(&statement.definition)).transpose()?;
    let statement = with_schemas(&session.privileges, &statement)?;
    let table = statement.definition.clone();
    let options =
        table.own_topic.as_deref().ok_or_else(|| SqlError::syntax("FROM TOPIC cannot be combined with AS"))?;
    let topic = temporary.map_or_else(|| choose_topic(session, &table, options), Ok)?;
    let configs = first_configs(&table, options)?;

    let statement = if options.is_named { statement } else { statement.with_topic(topic.as_str())? };
    let text = stored_text(statement.text(), &table.scope);
    let uses = session.definitions().functions_of(&table);
    let create = CreateDefinition { kind: DefinitionKind::Table, name: table.name.clone(), text, uses };
    create_definition(session, create, false, TAG, None).await?;
    if is_temporary(&table.name) {
        create_temporary_rows(&session.privileges, &session.at, &table, topic);
    } else {
        let topic = Topic::new(TopicId(uuid::Uuid::new_v4()), topic, options.partitions, configs);
        let name = table.name.clone();
        let key = OWN_TOPIC_KEY.to_owned();
        let value = Some(topic.id.0.to_string());
        extend_last_change(session, vec![DefinitionChange::SetProperty { name, key, value, must_exist: vec![] }])?;
        extend_last_change(session, row_options)?;
        if let Some(notice) = notice_of_kept_rows(&table, &topic) {
            session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
        }
        with_writes(&session.shared, &session.at, |writes| writes.create_topic(topic));
    }

    // A table that cannot be written, or an invalid default, is reported now.
    let run = start_run(session, &insert(table.name), &[]).await?;
    for (at, column) in table.columns.iter().enumerate() {
        if column.default.is_some() {
            assign(&default_values(session, &run, at, 1).await?, column, run.zone)?;
        }
    }
    Ok(run)
}

/// Chooses the name of the new table's topic, and checks the rights for it. It is normally the name of the table. But a
/// renamed table keeps its topic, so a new table with the former name gets a topic such as `orders_2`.
fn choose_topic(
    session: &mut SessionState,
    table: &TableDefinition,
    options: &OwnTopic,
) -> Result<TopicName, SqlError> {
    let definitions = session.definitions();
    let catalog = session.shared.shard.catalog();
    let owned: BTreeSet<_> = definitions.all().filter_map(own_topic).collect();
    let mut names =
        [table.topic.clone()].into_iter().chain((2..).map(|number: usize| format!("{}_{number}", table.topic)));
    let mut name = names.find(|name| options.is_named || !owned.contains(name)).unwrap_or_default();

    let needed = [Operation::Create, Operation::Read, Operation::Write];
    let may_have_name =
        needed.iter().all(|operation| session.privileges.identity.allows(*operation, Resource::topic(&name)));
    if may_have_name || options.is_named || !session.privileges.creates_in_schema(&table.name) {
        require_on_topic(&session.privileges, &mut session.transaction, Operation::Create, &name)?;
        require_on_topic(&session.privileges, &mut session.transaction, Operation::Write, &name)?;
        authorize_inputs(&session.privileges, &mut session.transaction, vec![Readable::Topic(name.clone())])?;
    } else {
        name = unclaimed_topic(&session.privileges, &table.topic, options)?;
    }

    // The name of a topic is free again if this transaction has dropped the table that owned it.
    let exists =
        catalog.topic(&name).is_some() && !freed_topics(current_draft(session).base(), &definitions).contains(&name);
    if exists || owned.contains(&name) || catalog.is_reserved(&name) {
        let hint = format!("add FROM TOPIC '{name}' to use its records, or WITH (topic = '…') to create another topic");
        return Err(
            SqlError::new(sqlstate::DUPLICATE_TABLE, format!("topic \"{name}\" already exists")).with_hint(hint)
        );
    }

    if name != table.name && !options.is_named {
        let notice = format!("the topic of table \"{}\" is \"{name}\"", table.name);
        session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
    }
    TopicName::new(&name).map_err(|error| SqlError::invalid_parameter(error.to_string()))
}

/// The name of the topic for a user who may create the table, but has no rights on topics. Kafka producers could later
/// begin to write to any name that this user can choose, and the table would then show their records to the user. So
/// the name has a random part.
pub(super) fn unclaimed_topic(privileges: &Privileges, wanted: &str, options: &OwnTopic) -> Result<String, SqlError> {
    // Such configs can name other topics and subjects, or make the topic a category of streams.
    if let Some(config) = options.configs.keys().find(|config| config.starts_with("daybook.")) {
        let message = format!("permission denied: the option {config} needs CREATE, READ and WRITE on the topic");
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("omit the option"));
    }

    let name = format!("{wanted}.{:012x}", uuid::Uuid::new_v4().as_u64_pair().0 >> 16);
    if privileges.identity.denies(Operation::Create, &[Resource::topic(&name)]) {
        privileges.authorize(Operation::Create, Resource::topic(&name))?;
    }
    Ok(name)
}

/// The configs with which the topic of `table` is created. They override the server's defaults for retention and
/// compaction, which could otherwise remove rows.
pub(crate) fn first_configs(table: &TableDefinition, options: &OwnTopic) -> Result<BTreeMap<String, String>, SqlError> {
    let mut configs = topic_config::of_table(table.replaces_by_key());
    configs.insert("max.message.bytes".to_owned(), ROW_BYTES_MAX.to_string());
    configs.extend(options.configs.clone());

    let checked = configs.iter().try_for_each(|(name, value)| topic_config::check(name, value));
    checked.and_then(|()| topic_config::check_together(&configs)).map_err(|error| {
        SqlError::invalid_parameter(error.to_string()).with_hint(
            "the options are retain, history, members, on_error, topic, partitions, and the configs of a topic",
        )
    })?;
    Ok(configs)
}

fn insert(table: String) -> Write {
    Write::new(
        (Some("public".to_owned()), table),
        WriteAction::Insert { columns: None, source: InsertSource::Copy, conflict: OnConflict::default() },
    )
}
