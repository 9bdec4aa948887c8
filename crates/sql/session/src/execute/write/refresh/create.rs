//! `CREATE [OR REPLACE] MATERIALIZED VIEW … WITH (refresh = …)`. The definition, its topic and its first rows are committed
//! together.
//!
//! Such a view is not maintained incrementally. It is stored like a table with a topic of its own, and each refresh
//! writes the difference to that topic.
//!
//! In the catalog, it has the kind `Table`. A `ResultTable` has its columns and the name of its topic, and the `Scope`
//! records what the names in its query meant when it was created.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind};
use daybook_handle::{OWN_TOPIC_KEY, SQL_ONLY_TOPIC_KEY};
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::{CatalogItem, ResultColumn, ResultTable, retain_change};
use daybook_statement::QueryStatement;
use daybook_table::OwnTopic;
use daybook_text::{Scope, sqlstate};
use daybook_types::{TopicId, TopicName};

use super::columns::result_columns;
use super::refresh_view;
use crate::authorize::row_security::refuse_stored_result;
use crate::execute::answer::{Answer, done};
use crate::execute::create_and_drop::check_select;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::extend_last_change;
use crate::execute::scheduled_view::{RETAIN_OPTION, check_options};
use crate::execute::session_state::SessionState;
use crate::execute::write::buffer::with_writes;
use crate::execute::write::create_table::{first_configs, unclaimed_topic};
use crate::execute::write::table_change::apply_change;
use crate::plan::plan;

/// Leaves room for the prefix and the random part within Kafka's limit for the name of a topic.
const NAME_CHARACTERS_MAX: usize = 200;

/// What the query of a new view reads and returns.
struct BoundQuery {
    scope: Scope,
    uses: Vec<String>,
    columns: Vec<ResultColumn>,
}

/// Creates or replaces the view. The caller must have added the session's time zone to the options of `view`.
pub(crate) async fn create_scheduled_view(session: &mut SessionState, view: &CreateView) -> Result<Answer, SqlError> {
    check_options(view)?;
    let BoundQuery { scope, uses, columns } = bind(session, view).map_err(|error| match view.select_offset {
        Some(offset) => error.moved_by(offset),
        None => SqlError { position: None, ..error },
    })?;
    // This prints the statement again, which omits `WITH NO DATA` from the stored text.
    let statement = view.with_options(&BTreeMap::new())?;
    let name = view.name.clone();
    let kind = DefinitionKind::Table;

    let replaced = session.named_definition(&name).filter(|found| view.or_replace && found.is_scheduled());
    if let Some(old) = &replaced {
        let text = replacing_table(old, columns)?.text(statement.text(), &scope);
        apply_change(session, Change::Alter(AlterDefinition { kind, name: name.clone(), text, uses })).await?;
    } else {
        let result = ResultTable { topic: topic_name(session, &name)?, columns };
        let topic = new_topic(session, &name, &result)?;
        let text = result.text(statement.text(), &scope);
        apply_change(session, Change::Create(CreateDefinition { kind, name: name.clone(), text, uses })).await?;

        let set = |key: &str, value: String| DefinitionChange::SetProperty {
            name: name.clone(),
            key: key.to_owned(),
            value: Some(value),
            must_exist: Vec::new(),
        };
        // The topic belongs to this view, and Kafka producers may not write to it.
        let properties = vec![set(OWN_TOPIC_KEY, topic.id.0.to_string()), set(SQL_ONLY_TOPIC_KEY, result.topic)];
        extend_last_change(session, properties)?;
        with_writes(&session.shared, &session.at, |writes| writes.create_topic(topic));
    }

    let retain = view.options.get(RETAIN_OPTION).cloned();
    if retain.is_some() || replaced.is_some() {
        extend_last_change(session, vec![retain_change(&name, retain)])?;
    }
    // The rows of the earlier query must not stay under the new one.
    if view.has_data || replaced.is_some() {
        let id = session.definitions().get(&name).ok_or_else(|| SqlError::unknown_relation(&name))?.id;
        Box::pin(refresh_view(session, id, false)).await?;
    }
    Ok(done("CREATE MATERIALIZED VIEW"))
}

fn bind(session: &mut SessionState, view: &CreateView) -> Result<BoundQuery, SqlError> {
    let uses = check_select(session, &view.select)?;
    refuse_stored_result(&uses.restricted)?;

    let names = Arc::new(session.names().inspecting());
    let context = session.context();
    let planned = plan(&context, &names, &QueryStatement::stored(&view.select)?, &[])?;
    let scope = context.with_names(names).bind_query(&view.select)?;
    Ok(BoundQuery { scope, uses: uses.definitions, columns: result_columns(&planned.schema) })
}

/// Readers know the columns by their positions. So, as in PostgreSQL's `CREATE OR REPLACE VIEW`, new ones must come last.
fn replacing_table(old: &CatalogItem, columns: Vec<ResultColumn>) -> Result<ResultTable, SqlError> {
    let old_columns = old.result_table().map_or(&[][..], |result| &result.columns[..]);
    for (at, kept) in old_columns.iter().enumerate() {
        if columns.get(at).is_none_or(|new| new.name != kept.name || new.sql_type != kept.sql_type) {
            let message = format!(
                "cannot drop, rename or move column \"{}\" of materialized view \"{}\", or change its type",
                kept.name, old.name
            );
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message)
                .with_hint("create a view with another name, and exchange their names in one transaction"));
        }
    }

    let result = ResultTable { topic: old.table()?.topic.clone(), columns };
    result.create_table((daybook_text::PUBLIC, &old.name))?;
    Ok(result)
}

/// The author of a view needs no rights on topics. If it could choose the name, Kafka producers could later write
/// there, and the view would show it their records. So the name has a random part.
fn topic_name(session: &SessionState, view: &str) -> Result<String, SqlError> {
    let legal = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '-') { c } else { '_' };
    let name = String::from_iter(view.chars().map(legal).take(NAME_CHARACTERS_MAX));
    unclaimed_topic(&session.privileges, &format!("view.{name}"), &topic_options())
}

/// Describes the topic for the rows of a new view. Fails if a table cannot have the columns of `result`.
fn new_topic(session: &SessionState, view: &str, result: &ResultTable) -> Result<Topic, SqlError> {
    let table = result.create_table(session.definitions().split_name(view))?.definition;
    let options = topic_options();
    let name = TopicName::new(&result.topic).map_err(|error| SqlError::invalid_parameter(error.to_string()))?;
    Ok(Topic::new(TopicId(uuid::Uuid::new_v4()), name, options.partitions, first_configs(&table, &options)?))
}

fn topic_options() -> OwnTopic {
    OwnTopic { is_named: false, partitions: 1, configs: BTreeMap::new() }
}
