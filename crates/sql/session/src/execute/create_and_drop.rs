//! Executes `CREATE VIEW`, `CREATE MATERIALIZED VIEW`, `CREATE TABLE … FROM TOPIC` and `DROP`.
//!
//! Tables, views and the like are *definitions* in the catalog, which stores their text and what they depend on. For
//! `CREATE VIEW big AS SELECT * FROM orders WHERE total > 100`, this file plans the query, which checks it and finds
//! the dependency on `orders`. It passes the text and that dependency to `pending.rs`, which proposes the change to the
//! log. In a transaction, the change instead waits in `transaction.pending` for `COMMIT`, and only
//! `session.definitions()` includes it.
//!
//! `session/dispatch.rs` calls `create_table`, `create_view` and `drop_definitions`. A table that gets a topic of its
//! own is created in `write/create_table.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::logical_expr::LogicalPlan;
use daybook_auth::{Grantee, Operation, Privilege, Resource};
use daybook_catalog::Topic;
use daybook_command::{
    AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal, DropDefinition, Stage,
};
use daybook_query::{CreateView, QueryContext, SqlError, StoredQuery, result_columns};
use daybook_sql_catalog::{REFRESH_OPTION, SqlCatalog, stored_text};
use daybook_statement::{Drop, DropKind, Kind, QueryStatement};
use daybook_table::{CreateTable, Inferred, Relation, TableDefinition, with_schema_ids};
use daybook_text::{is_temporary, sqlstate};
use daybook_types::Lsn;
use daybook_value::type_of_field;
use daybook_view::table_option_change;

use super::dbt::creates_forgotten_view;
use super::owner::{default_grants_of, may_keep_topic};
use super::pending::{change_definition, change_together, commit_pending};
use super::proposal::wait_for_view;
use super::reserved_names::{refuse_relation_name, refuse_system_name};
use super::scheduled_view::{other_maintenance, suggest_schedule};
use super::schema::check_dropped_schemas;
use super::sink::create::cascaded_sinks;
use super::write::{Work, execute_write};
use crate::authorize::authorize_statement;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::authorize::row_security::refuse_stored_result;
use crate::context::define_error::refusal;
use crate::context::engine_context::EngineContext;
use crate::context::notices::counted;
use crate::context::settings::{Settings, checked_time_zone};
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, done};
use crate::execute::definition_barriers::scope_with_barriers;
use crate::execute::definition_inputs::authorize_inputs;
use crate::execute::fixed_times::{fixed_table, fixed_view};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::take_pending;
use crate::execute::session_state::SessionState;
use crate::plan::functions::advisory_locks::misplaced_lock_call;
use crate::plan::functions::set_config::misplaced_call;
use crate::plan::inputs::Uses;
use crate::plan::plan;
use crate::resolve::resolved_table;
use crate::scan::as_of_removed_records::refuse_compacted_versions;

/// Creates a table over a topic that is not its own.
pub(crate) async fn create_table(session: &mut SessionState, text: &str, name: &str) -> Result<Answer, SqlError> {
    if is_temporary(name) {
        return Err(crate::context::temporary::without_topic());
    }
    let table = resolved_table(&session.resolver(), &CreateTable::parse(text)?, name)?;
    session.privileges.authorize(Operation::Create, Resource::view(&table.definition.name))?;
    authorize_inputs(
        &session.privileges,
        &mut session.transaction,
        vec![Readable::Topic(table.definition.topic.clone())],
    )?;

    let table = fixed_table(session, &table)?;
    let table = with_schemas(&session.privileges, &table)?;
    if table.has_columns() {
        return define_table(session, &table, None).await;
    }
    if skips_table(&session.definitions(), &table.definition) {
        return Ok(skipped("CREATE TABLE", &table.definition.name));
    }

    let shard = session.shared.shard.clone();
    let inferred = tokio::task::spawn_blocking(daybook_account::inherit(move || table.infer(&shard))).await;
    let Inferred { statement, records } = inferred.map_err(|error| SqlError::internal(error.to_string()))??;
    let origin = if records == 0 { "the format".to_owned() } else { counted(records, "record") };
    let notice = format!("the columns were inferred from {origin}:\n{}", statement.text());
    define_table(session, &statement, Some(notice)).await
}

/// Adds to a `CREATE TABLE` statement the schemas from the schema registry that it uses, and their *subjects* (their
/// names there). Fails unless the user may read them.
pub(super) fn with_schemas(privileges: &Privileges, table: &CreateTable) -> Result<CreateTable, SqlError> {
    with_schema_ids(table, &privileges.shared.shard, &|subject| privileges.authorize_schemas(subject))
}

/// Checks and stores a `CREATE TABLE` that has its columns. Options about its stored rows are not a part of the stored
/// text, so they become further changes in the same commit.
async fn define_table(
    session: &mut SessionState,
    statement: &CreateTable,
    notice: Option<String>,
) -> Result<Answer, SqlError> {
    let (statement, options) = statement.split_row_options()?;
    let table = statement.definition.clone();
    let options = row_option_changes(session, &table, options)?;
    let is_skipped = skips_table(&session.definitions(), &table);
    if !is_skipped {
        refuse_ignored_removals(&session.definitions(), &table)?;
    }
    let missed_rows = notice_of_missed_rows(&session.shared, &table.name, &table.topic).filter(|_| table.is_keyed());
    let catalog = session.shared.shard.catalog();
    let ends_retention = |topic: &Topic| {
        catalog.has_unchosen_retention(topic)
            && topic.settings.retention_bytes_limit().is_none()
            && may_keep_topic(&session.privileges, &table.topic)
    };
    let limited = catalog.topic(&table.topic).filter(|topic| !ends_retention(topic));
    let kept_rows = limited.and_then(|topic| notice_of_kept_rows(&table, topic));
    let text = stored_text(statement.text(), &table.scope);
    let name = table.name.clone();
    let if_not_exists = table.if_not_exists;
    refuse_system_name(&name)?;
    let uses = session.definitions().functions_of(&table);
    let relation = Relation::table(table);
    relation
        .decoder(&session.shared.shard)
        .map_err(|error| SqlError::new(sqlstate::SYNTAX_ERROR, error.to_string()))?;
    let notice = match relation.topics(&session.shared.shard.catalog()) {
        Ok(_) => joined([notice, missed_rows, kept_rows]),
        Err(error) => Some(format!("{error}; it cannot be read until the topic exists")),
    };
    let create = CreateDefinition { kind: DefinitionKind::Table, name, text, uses };
    if options.is_empty() || is_skipped {
        return create_definition(session, create, if_not_exists, "CREATE TABLE", notice).await;
    }

    change_together(session, vec![Change::Create(create), Change::Annotate(options)]).await?;
    Ok(Answer::Done { tag: "CREATE TABLE".to_owned(), notice })
}

/// The notice for a new *keyed* table, which stores the last row of each key even after retention has removed its
/// record. `None` unless the topic has already lost records, whose rows the new table then lacks.
pub(super) fn notice_of_missed_rows(shared: &EngineContext, table: &str, topic: &str) -> Option<String> {
    let id = shared.shard.catalog().topic(topic)?.id;
    (shared.shard.topic_history(id).trimmed > Lsn(0)).then(|| {
        format!(
            "old records of topic \"{topic}\" were removed, so table \"{table}\" lacks the rows that have not \
             been written since"
        )
    })
}

/// Whether `IF NOT EXISTS` applies.
fn skips_table(definitions: &SqlCatalog, table: &TableDefinition) -> bool {
    let is_table = definitions.get(&table.name).is_some_and(|found| found.kind == DefinitionKind::Table);
    table.if_not_exists && is_table
}

/// Creates or replaces a view. `views.check_with` compiles a materialized view without starting it, and returns its
/// columns and inputs. `suggest_schedule` adds a hint if the option `refresh` would avoid the error. `moved` turns a
/// position in the query into one in the whole statement.
pub(crate) async fn create_view(session: &mut SessionState, view: &CreateView) -> Result<Answer, SqlError> {
    let tag = if view.materialized { "CREATE MATERIALIZED VIEW" } else { "CREATE VIEW" };
    if view.materialized { refuse_system_name(&view.name) } else { refuse_relation_name(&view.name) }?;
    let moved = |error: SqlError| match view.select_offset {
        Some(offset) => error.moved_by(offset),
        None => SqlError { position: None, ..error },
    };

    // The statement is stored with the zone, so that it has the same meaning in every session and on every member.
    let mut zoned = in_time_zone(&session.settings, view)?;
    // In these two cases, the client expects a new view, but the existing one is replaced to keep its readers.
    if keeps_sinks_of_dropped(session, view) || creates_forgotten_view(session, view) {
        zoned.or_replace = true;
        authorize_statement(&session.privileges, &session.definitions(), &Kind::CreateView(zoned.clone()))?;
        remove_indexes_and_grants(session, &view.name).await?;
    }
    let notice = notice_of_other_zone(&session.definitions(), view, zoned.time_zone());
    let view = &zoned;

    // A *scheduled* view is a materialized view that runs its whole query periodically. It is stored as a table, so its
    // `kind` is `Table`, and only its `shown_kind` is what statements call it. `OR REPLACE` cannot switch between a
    // scheduled view and an incrementally maintained one.
    let is_scheduled = view.options.contains_key(REFRESH_OPTION);
    let existing = session.definitions().get(&view.name).cloned();
    match existing.filter(|found| view.materialized && found.shown_kind() == DefinitionKind::MaterializedView) {
        Some(found) if view.or_replace && found.is_scheduled() != is_scheduled => {
            return Err(other_maintenance(&view.name));
        }
        Some(found) if view.if_not_exists && !view.or_replace && (is_scheduled || found.is_scheduled()) => {
            return Ok(skipped(tag, &view.name));
        }
        Some(found) if !view.or_replace && found.is_scheduled() => {
            return Err(refusal(&DefinitionRefusal::Exists { kind: found.shown_kind(), name: view.name.clone() }));
        }
        _ => {}
    }
    if is_scheduled {
        Box::pin(execute_write(session, Work::CreateView(view))).await?;
        return Ok(Answer::Done { tag: tag.to_owned(), notice });
    }

    let fixed = fixed_view(session, view)?;
    let replaced = session.definitions().get(&view.name).and_then(|old| Some(old.view().ok()?.select.clone()));
    let scope = scope_with_barriers(session, &fixed.select, replaced.as_ref());
    let fixed = fixed.with_scope(scope.clone());
    let view = &view.clone().with_scope(scope);
    // `names` resolves the names in the query, and checks the right to read them. This plan never runs, so row
    // policies are only recorded (`inspecting`).
    let names = Arc::new(session.names().inspecting());
    let (checked, uses) = if view.materialized {
        let checked = session.shared.views.checker().check_with(view, Arc::clone(&names.definitions));
        let checked = checked.map_err(|error| moved(suggest_schedule(session, view, error)))?;
        // The plan of a materialized view omits the checks of operand types, so that a new check cannot stop an
        // existing view. A new view is therefore also planned as a query.
        let context = QueryContext::in_time_zone(Arc::clone(&names) as _, view.time_zone());
        let query = context.plan_stored(&view.select).map_err(moved)?;
        check_types(&checked.schema, &query, &context)
            .map_err(|error| moved(suggest_schedule(session, view, error)))?;
        // `restricted` has the inputs whose row policies apply to this user.
        refuse_stored_result(&names.uses().restricted)?;
        // A query that reads all versions of a table's rows is refused if compaction has removed some. An existing view
        // may keep its state, and then does not read them again. Otherwise its commit makes this check.
        if !session.settings.partial_history() && names.definitions.get(&view.name).is_none() {
            refuse_compacted_versions(&session.shared.shard, &checked.inputs)?;
        }
        let uses = checked.uses.clone();
        (Some(checked), uses)
    } else {
        (None, check_select(session, &view.select).map_err(moved)?.definitions)
    };
    // The scope records what each name in the query means now, so that a later rename does not change the view.
    let scope = session.context().with_names(names).bind_query(&fixed.select).map_err(moved)?;
    let text = &stored_text(fixed.text(), &scope);
    let stored = checked.map_or_else(|| text.clone(), |checked| checked.text(text));

    let kind = if view.materialized { DefinitionKind::MaterializedView } else { DefinitionKind::View };
    let exists = session.definitions().get(&view.name).map(|found| found.kind);
    if view.or_replace && exists == Some(kind) {
        let alter = AlterDefinition { kind, name: view.name.clone(), text: text.to_owned(), uses };
        return alter_definition(session, alter, tag).await.map(|_| Answer::Done { tag: tag.to_owned(), notice });
    }
    let create = CreateDefinition { kind, name: view.name.clone(), text: stored, uses };
    create_definition(session, create, view.if_not_exists, tag, None).await
}

/// If the previous statement of the transaction has dropped the materialized view with this name, and thereby a sink, takes
/// that back and returns true. The caller then replaces the view, so the sink continues. dbt refreshes a view in this way.
fn keeps_sinks_of_dropped(session: &mut SessionState, view: &CreateView) -> bool {
    let pending = &session.transaction.pending;
    let Some(last) = pending.len().checked_sub(1).filter(|_| view.materialized) else { return false };
    let is_dropped = matches!(&pending[last].change, Change::Drop(drop)
        if drop.name == view.name && drop.kind == DefinitionKind::MaterializedView);
    if !is_dropped || view.options.contains_key(REFRESH_OPTION) || cascaded_sinks(pending, last).is_empty() {
        return false;
    }

    take_pending(&session.privileges, &mut session.transaction, &session.at, last);
    let notice =
        format!("materialized view \"{}\" is replaced instead of dropped, so that its sinks continue", view.name);
    session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
    true
}

/// Leaves a view with the indexes and grants that a new one would have. It keeps its row policies and its dependents.
async fn remove_indexes_and_grants(session: &mut SessionState, view: &str) -> Result<(), SqlError> {
    let definitions = session.definitions();
    let Some(old) = definitions.get(view) else { return Ok(()) };

    let name = || old.name.clone();
    let mut changes = Vec::from_iter(old.indexes().into_keys().map(|index| Change::DropIndex { name: name(), index }));
    let revoke = |(grantee, privileges): (&Grantee, &BTreeSet<Privilege>)| DefinitionChange::Revoke {
        name: name(),
        grantee: grantee.clone(),
        privileges: privileges.iter().copied().collect(),
    };
    let create = CreateDefinition { kind: old.kind, name: name(), text: String::new(), uses: Vec::new() };
    changes.push(Change::Annotate(old.grants.iter().map(revoke).chain(default_grants_of(session, &create)).collect()));
    change_together(session, changes).await
}

/// Fails unless the `columns` of a materialized view have the types that its `query` returns to a client.
///
/// A view is optimized with other rules than a query, so a fault in one of them could otherwise store another type.
fn check_types(columns: &Schema, query: &LogicalPlan, context: &QueryContext) -> Result<(), SqlError> {
    let first_difference = |returned: &Schema| {
        let mut pairs = columns.fields().iter().zip(returned.fields());
        let (stored, returned) = pairs.find(|(stored, returned)| type_of_field(stored) != type_of_field(returned))?;
        Some((stored.name(), type_of_field(stored), type_of_field(returned)))
    };

    // Most types are final before optimization.
    let planned = query.schema().as_arrow();
    if first_difference(planned).is_none() {
        return Ok(());
    }

    let returned = result_columns(planned, context.optimize(query)?.schema().as_arrow());
    let Some((name, stored, returned)) = first_difference(&returned) else { return Ok(()) };
    let message =
        format!("column \"{name}\" would have the type {stored} in the view, but has the type {returned} in its query");
    Err(SqlError::unsupported(message).with_hint("cast the column to the type that you need"))
}

/// The notice for a statement that moves an existing materialized view to `zone` without naming that zone.
fn notice_of_other_zone(definitions: &SqlCatalog, view: &CreateView, zone: &str) -> Option<String> {
    if !view.materialized || view.options.contains_key("time_zone") {
        return None;
    }

    let earlier = definitions.get(&view.name)?.view().ok()?.time_zone();
    (earlier != zone).then(|| {
        format!(
            "materialized view \"{}\" had the time zone {earlier}, and now has that of this session, {zone}; dates \
             and local times in its result can change; to keep the earlier zone, repeat the statement with the \
             option time_zone = '{earlier}'",
            view.name
        )
    })
}

/// The view with the time zone that it will keep if it is materialized: that of its option, or else the session's.
pub(super) fn in_time_zone(settings: &Settings, view: &CreateView) -> Result<CreateView, SqlError> {
    let zone = match view.options.get("time_zone") {
        Some(written) => checked_time_zone(written)?,
        None => settings.time_zone().to_owned(),
    };

    if !view.materialized || zone == view.time_zone() {
        return Ok(view.clone());
    }
    view.with_options(&[("time_zone".to_owned(), Some(zone))].into())
}

/// Plans a view's SELECT and returns what it depends on, directly or indirectly.
pub(super) fn check_select(session: &mut SessionState, select: &StoredQuery) -> Result<Uses, SqlError> {
    let context = session.context().with_columns_of(select);
    let names = Arc::new(session.names().inspecting());
    let query = QueryStatement::stored(select)?;
    let planned = plan(&context, &names, &query, &[])?;
    if !planned.parameters.is_empty() {
        return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "a view cannot have parameters")
            .with_hint("put the condition in the query that reads the view"));
    }
    if planned.sets_config {
        return Err(misplaced_call());
    }
    if !planned.lock_columns.is_empty() {
        return Err(misplaced_lock_call());
    }
    if planned.uses.system {
        return Err(SqlError::unsupported("a view cannot read catalog relations")
            .with_hint("catalog relations show the current state of the server, not the contents of the log"));
    }
    Ok(planned.uses)
}

/// Makes the change that creates a definition. Outside a transaction, it then waits for a new materialized view, unless
/// the setting `daybook.ack` asks for an earlier answer than `durable`.
pub(super) async fn create_definition(
    session: &mut SessionState,
    create: CreateDefinition,
    if_not_exists: bool,
    tag: &str,
    notice: Option<String>,
) -> Result<Answer, SqlError> {
    let name = create.name.clone();
    let kind = create.kind;
    match change_definition(session, Change::Create(create)).await? {
        Ok(_) => {
            let is_applied =
                session.transaction.state == TransactionState::Idle && session.settings.stage() >= Stage::Durable;
            if kind == DefinitionKind::MaterializedView && is_applied {
                wait_for_view(&session.shared, &session.settings, &name).await;
            }
            Ok(Answer::Done { tag: tag.to_owned(), notice })
        }
        Err(DefinitionRefusal::Exists { kind: found, .. }) if if_not_exists && found == kind => Ok(skipped(tag, &name)),
        Err(error) => Err(refusal(&error)),
    }
}

pub(super) async fn alter_definition(
    session: &mut SessionState,
    alter: AlterDefinition,
    tag: &str,
) -> Result<Answer, SqlError> {
    change_definition(session, Change::Alter(alter)).await?.map_err(|error| refusal(&error))?;
    Ok(done(tag))
}

/// A statement with several names drops all or none of them.
pub(crate) async fn drop_definitions(session: &mut SessionState, drop: &Drop) -> Result<Answer, SqlError> {
    if drop.names.len() == 1 || session.transaction.state != TransactionState::Idle {
        return drop_each(session, drop).await;
    }
    // An open transaction collects the changes for one commit. `drop_each` then never waits, so the statement cannot be
    // cancelled before the state is restored.
    session.transaction.state = TransactionState::Open;
    let answer = drop_each(session, drop).await;
    session.transaction.state = TransactionState::Idle;
    let pending = take_pending(&session.privileges, &mut session.transaction, &session.at, 0);
    if answer.is_ok() {
        commit_pending(session, pending).await?;
    }
    answer
}

async fn drop_each(session: &mut SessionState, drop: &Drop) -> Result<Answer, SqlError> {
    let tag = format!("DROP {}", drop.kind.words());
    let kind = match drop.kind {
        DropKind::Table => DefinitionKind::Table,
        DropKind::Function | DropKind::Aggregate => DefinitionKind::Function,
        DropKind::Schema => check_dropped_schemas(&drop.names).map(|()| DefinitionKind::Schema)?,
        DropKind::View => DefinitionKind::View,
        DropKind::MaterializedView => DefinitionKind::MaterializedView,
    };
    let mut notices = Vec::new();
    for name in &drop.names {
        // A view with the option `refresh` is dropped as a materialized view, but is stored as a table.
        let kind = match session.definitions().get(name).filter(|found| found.is_scheduled()) {
            Some(view) if kind == view.shown_kind() => view.kind,
            Some(view) => {
                return Err(refusal(&DefinitionRefusal::OtherKind { kind: view.shown_kind(), name: name.clone() }));
            }
            None => kind,
        };
        let command = DropDefinition { kind, name: name.clone(), cascade: drop.cascade };
        match change_definition(session, Change::Drop(command)).await? {
            Ok(gone) => {
                // The view of a sink is dropped with the sink, which is also listed.
                let is_listed = |other: &&String| {
                    *other != name && daybook_connector_statements::sink::sink_of_view(other).is_none()
                };
                let others: Vec<_> = gone.iter().filter(is_listed).map(String::as_str).collect();
                if !others.is_empty() {
                    notices.push(format!("drop cascades to {}", others.join(", ")));
                }
            }
            Err(DefinitionRefusal::Unknown { .. }) if drop.if_exists => {
                let name = name.trim_end_matches('.');
                notices.push(format!("{} \"{name}\" does not exist, skipping", drop.kind.words().to_lowercase()));
            }
            Err(error) => return Err(refusal(&error)),
        }
    }
    Ok(Answer::Done { tag, notice: (!notices.is_empty()).then(|| notices.join("; ")) })
}

/// The changes that give a new table the options of its stored rows.
pub(super) fn row_option_changes(
    session: &SessionState,
    table: &TableDefinition,
    options: BTreeMap<String, String>,
) -> Result<Vec<DefinitionChange>, SqlError> {
    if options.contains_key(daybook_sql_catalog::HISTORY_OPTION) {
        super::table_history::check_history(session, table)?;
    }
    options.into_iter().map(|(name, value)| table_option_change(table, &name, Some(value))).collect()
}

/// `None` unless retention can remove the record of a row that `table` keeps.
pub(super) fn notice_of_kept_rows(table: &TableDefinition, topic: &Topic) -> Option<String> {
    let settings = &topic.settings;
    let deletes = settings.cleanup_delete && (settings.retention_ms >= 0 || settings.retention_bytes >= 0);
    (deletes && table.is_keyed()).then(|| {
        format!(
            "retention removes old records from topic \"{}\", but table \"{}\" keeps their rows and is then their only copy",
            topic.name, table.name
        )
    })
}

/// One notice with a line for each of `notices`.
pub(super) fn joined(notices: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    notices.into_iter().flatten().reduce(|first, second| format!("{first}\n{second}"))
}

pub(super) fn skipped(tag: &str, name: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(format!("relation \"{name}\" already exists, skipping")) }
}

/// Fails if the new `table` would read the topic of another table, but not its removals.
///
/// A *removal* is the record that `UPDATE` or `DELETE` writes to take a row back. Only a table with `ENVELOPE CHANGES`
/// understands it.
fn refuse_ignored_removals(definitions: &SqlCatalog, table: &TableDefinition) -> Result<(), SqlError> {
    let removes =
        |other: &TableDefinition| other.topic == table.topic && other.own_topic.is_some() && other.has_removals();
    if table.has_removals() || table.format.is_whole() || !definitions.tables().any(removes) {
        return Ok(());
    }
    let message = format!("UPDATE and DELETE write records that remove rows to topic \"{}\"", table.topic);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("add ENVELOPE CHANGES, create a view of the table that owns the topic, or read it with records()"))
}
