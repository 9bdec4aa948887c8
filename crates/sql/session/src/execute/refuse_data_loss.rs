//! Refuses to drop or replace a view or a table whose rows cannot be computed again, unless `daybook.allow_data_loss`
//! is on.
//!
//! A materialized view keeps its result when retention removes the records that it has read. For example, a view can
//! have the totals of five years over a topic that keeps one week. It is then the only copy of that data, and a new
//! view would silently have only the last week. The same holds for the rows of a stored table.
//!
//! A `Replacement` is the new version of a materialized view, and `discards` names the view whose state it does not
//! keep. A sink with a query has a hidden view, which is checked too. A view has *failing rows* if its query raises an
//! error for some input rows, and is *stalled* if it cannot continue at all. A sink that only appends would never get
//! those rows from a new view.
//!
//! `shared.views` is the runtime of the views on this member. A view `is_elsewhere` if only other members keep it, and
//! its failures are then known from their reports. A *stored* table is one with a key, whose rows are kept on disk
//! apart from its topic. A *project* is a folder of statements that `daybook apply` deploys. Details about a loss can
//! quote the inputs of a view, so only a user who may read those gets them.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::DefinitionChange;
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, check_interruption};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::sqlstate;
use daybook_view::{Replacement, ViewState};

use crate::authorize::privileges::INSUFFICIENT_PRIVILEGE;
use crate::context::engine_context::EngineContext;
use crate::execute::pending::draft::view_in_message;
use crate::execute::session_state::SessionState;

const FAILED_ROWS_HINT: &str = "to get them, drop the sink, make the change, and create the sink again, which then sends all \
    rows; to omit them, SET daybook.allow_data_loss = on";

pub(super) async fn refuse_loss(session: &mut SessionState, replacements: &[Replacement]) -> Result<(), SqlError> {
    for name in replacements.iter().filter_map(|replacement| replacement.discards.as_ref()) {
        let is_allowed = session.settings.allows_data_loss();
        if is_allowed && session.privileges.permits(Operation::Delete, Resource::view(name)) {
            continue;
        }

        if let Some(sink) = sink_with_failed_rows(&session.shared, name) {
            let named = view_in_message(&session.privileges, &session.definitions(), sink);
            let message =
                format!("the query of {named} has failed for some rows, and a new query would not append them");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(FAILED_ROWS_HINT));
        }
        let Some(cause) = rebuild_loss(&session.shared, name).await? else { continue };

        let message = format!(
            "the change would rebuild {}, which would lose a part of its result",
            view_in_message(&session.privileges, &session.definitions(), name)
        );
        if is_allowed {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied: {message}"))
                .with_hint("this requires the right to drop that view"));
        }

        let other_way = match session.shared.views.view(name).map(|view| view.status().state) {
            Some(ViewState::Stalled { .. }) => "",
            _ => "create a new view that reads this one, or ",
        };
        let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint(format!("{other_way}SET daybook.allow_data_loss = on to use only the remaining records"));
        return Err(if sees_inputs_of(session, name) { error.with_detail(cause) } else { error });
    }
    Ok(())
}

/// The sink that appends the rows of `view`, if that has failing rows or is stalled. A replacement would omit them.
///
/// A sink of events does not count, because it stops before such rows and gets them from the replacement.
pub(crate) fn sink_with_failed_rows<'v>(shared: &EngineContext, view: &'v str) -> Option<&'v str> {
    let name = daybook_connector_statements::sink::sink_of_view(view)?;
    let definitions = shared.definitions();
    let sink = definitions.get(name)?.sink().ok()?;
    let handle = shared.views.view(view)?;
    let has_failed = handle.failing_count() > 0
        || matches!(handle.status().state, ViewState::Stalled { .. })
        || shared.views.any_other_copy(view, |copy| {
            copy.has_failing_rows || handle.is_elsewhere() && (copy.omits_failing_rows || copy.is_stalled)
        });
    (sink.requires_appends() && !sink.appends_events() && has_failed).then_some(name)
}

/// Fails if `changes` drop a materialized view that the log cannot produce again, directly or by a cascade.
///
/// The view of a sink counts only if it combines rows. A new sink would then write wrong totals over the right ones.
pub(super) async fn refuse_dropped_loss(
    session: &mut SessionState,
    changes: &[DefinitionChange],
) -> Result<(), SqlError> {
    if session.settings.allows_data_loss() {
        return Ok(());
    }

    let definitions = session.shared.definitions();
    let (tables, views): (Vec<_>, Vec<_>) =
        dropped_relations(&definitions, changes).into_iter().partition(|dropped| dropped.is_stored_table());
    for view in views {
        let name = view.name.clone();
        let sink = daybook_connector_statements::sink::sink_of_view(&name);
        if can_be_recreated(&session.shared, &name) {
            continue;
        }
        let Some(cause) = rebuild_loss(&session.shared, &name).await? else { continue };

        let message = format!(
            "the change would drop {}, which is the only copy of a part of its result",
            view_in_message(&session.privileges, &session.definitions(), sink.unwrap_or(&name))
        );
        let other_way = match sink {
            Some(_) => "a new sink would use only the remaining records; stop this one with ALTER SINK … PAUSE",
            None => "a new view would use only the remaining records; keep this one",
        };
        let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint(format!("{other_way}, or SET daybook.allow_data_loss = on to drop it"));
        return Err(if sees_inputs_of(session, &name) { error.with_detail(cause) } else { error });
    }
    tables.into_iter().try_for_each(|table| refuse_dropped_rows(&session.shared, table))
}

/// What is lost if `dropped` is dropped. Unlike a statement that names it, a project must also ask before it drops a table
/// with its own topic.
pub(crate) async fn loss_by_drop(shared: &EngineContext, dropped: &CatalogItem) -> Result<Option<String>, SqlError> {
    if dropped.shown_kind() == DefinitionKind::Table {
        let has_only_copy = dropped.is_stored_table() && refuse_dropped_rows(shared, dropped).is_err();
        return Ok((has_only_copy || dropped.own_topic().is_some()).then(|| "its rows".to_owned()));
    }
    if dropped.kind != DefinitionKind::MaterializedView || can_be_recreated(shared, &dropped.name) {
        return Ok(None);
    }
    Ok(rebuild_loss(shared, &dropped.name).await?.map(|cause| format!("a part of its result, because {cause}")))
}

/// Whether `view` belongs to a sink, and a new sink would write no wrong rows even if records are gone.
fn can_be_recreated(shared: &EngineContext, view: &str) -> bool {
    let sink = daybook_connector_statements::sink::sink_of_view(view);
    sink.is_some_and(|sink| reads_no_query(sink, &shared.definitions()) || shared.views.copies_rows(view))
}

/// A table that owns its topic is meant to be dropped with its data.
fn refuse_dropped_rows(shared: &EngineContext, table: &CatalogItem) -> Result<(), SqlError> {
    let shard = &shared.shard;
    let name = &table.table()?.topic;
    let topic = shard.catalog().topic(name).filter(|_| table.own_topic().is_none()).map(|topic| topic.id);
    // `trimmed` is the LSN at which the topic last lost old records. The table never had those that were lost before
    // it.
    if topic.is_none_or(|topic| shard.topic_history(topic).trimmed <= table.created) {
        return Ok(());
    }

    let message = format!("the change would drop table \"{}\", which can be the only copy of some rows", table.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!("records of topic \"{name}\" are no longer available"))
        .with_hint("a new table would use only the remaining records; keep this one, or SET daybook.allow_data_loss = on to drop it"))
}

/// Why the log cannot produce the view `name` again, if that is so.
pub(crate) async fn rebuild_loss(shared: &EngineContext, name: &str) -> Result<Option<String>, SqlError> {
    let views = shared.views.clone();
    let name = name.to_owned();
    let check = move || views.rebuild_loss(&name, &|| check_interruption().is_err());

    let loss = tokio::task::spawn_blocking(daybook_account::inherit(check)).await;
    loss.map_err(|error| SqlError::internal(error.to_string()))?
}

fn sees_inputs_of(session: &SessionState, name: &str) -> bool {
    session.shared.views.view(name).is_some_and(|view| session.names().sees_stall_reason(&view))
}

/// Whether the sink `name` sends a table as it is. That is known even if its view has no plan.
fn reads_no_query(name: &str, definitions: &SqlCatalog) -> bool {
    let sink = definitions.get(name).and_then(|stored| stored.sink().ok());
    sink.is_some_and(|sink| !has_query(sink, definitions))
}

/// The materialized views and stored tables of `definitions` that `changes` drop, by their names before the changes.
///
/// Replacements are omitted, because they have no readers yet.
fn dropped_relations<'d>(definitions: &'d SqlCatalog, changes: &[DefinitionChange]) -> Vec<&'d Arc<CatalogItem>> {
    if !changes.iter().any(|change| matches!(change, DefinitionChange::Drop(_))) {
        return Vec::new();
    }

    let mut trial = Arc::new(definitions.clone());
    // The changes are tried on a copy of the catalog, to find what their cascades drop. If one fails here, the log will
    // refuse it too, and the client gets that error.
    if changes.iter().any(|change| trial.change(change, UNCOMMITTED, Default::default()).is_err()) {
        return Vec::new();
    }

    let stored =
        definitions.all().filter(|item| item.kind == DefinitionKind::MaterializedView || item.is_stored_table());
    stored.filter(|item| item.future_name().is_none() && trial.by_id(item.id).is_none()).collect()
}

/// Whether the sink computes its rows with its own query, or with that of a plain view.
pub(super) fn has_query(sink: &SinkDefinition, definitions: &SqlCatalog) -> bool {
    match &sink.input {
        SinkInput::Query(_) => true,
        SinkInput::Relation(name) => definitions.get(name).is_some_and(|found| found.kind == DefinitionKind::View),
        SinkInput::Topic(_) | SinkInput::Source(_) | SinkInput::Schema(_) | SinkInput::Tables(_) => false,
    }
}
