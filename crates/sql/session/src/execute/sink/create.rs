//! `CREATE [OR REPLACE] SINK`, and the checks of the sinks that a transaction has changed.
//!
//! The statement checks only rights and options. The commit connects to the target, because that creates tables and columns
//! there, which a rollback could not remove.
//!
//! A sink sends a table, a view or a query to another system, its *target*. If its query needs state, it gets a hidden
//! materialized view, which is created and replaced with it. Otherwise it converts the records of one topic directly
//! (`bound.topic`). To *bind* a sink is to store what its names mean now, so that later renames do not change it.
//!
//! `pending` has the changes of definitions in the open transaction, one for each statement. Each has a *draft*: the
//! catalog as it is after that change, whose `base()` is the catalog before the transaction. A definition with `created
//! == UNCOMMITTED` exists only in a draft. A sink that `requires_appends` can only add rows to its target, and cannot
//! correct them.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind, DefinitionRefusal, DropDefinition};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_query::{CreateView, SqlError, StoredQuery};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED, query_of_sink, stored_text};
use daybook_text::sqlstate;
use daybook_view::{SinkPlanner, Views};

use super::tables::{warnings_about_tables, with_bound_options};
use super::{check_sink, defined_sink, refuse_lost_position, sink_control, without_position};
use crate::context::define_error::refusal;
use crate::execute::definition_barriers::scope_with_barriers;
use crate::execute::fixed_times::fixed_sink;
use crate::execute::open_transaction::definition_change::{Change, Pending};
use crate::execute::pending::change_together;
use crate::execute::pending::draft::view_in_message;
use crate::execute::refuse_data_loss::has_query;
use crate::execute::reserved_names::{check_first_name, refuse_system_name};
use crate::execute::session_state::SessionState;
use crate::execute::source::STORED_SECRET;
use crate::scan::as_of_removed_records::refuse_compacted_versions;

const COMPUTED_IN_UTC: &str = "the query of a sink is computed in UTC, not in the time zone of this session; for local \
    times, use AT TIME ZONE, or let the sink read a materialized view";

/// A sink with the present meaning of its names.
struct BoundSink {
    sink: SinkDefinition,
    /// The definitions that it depends on, including its view.
    uses: Vec<String>,
    view: Option<OwnView>,
}

/// The materialized view that computes the query of a sink.
struct OwnView {
    statement: String,
    create: CreateDefinition,
}

/// Returns warnings.
pub(super) async fn create_sink(session: &mut SessionState, sink: &SinkDefinition) -> Result<Vec<String>, SqlError> {
    refuse_system_name(&sink.name)?;
    if let Some(found) = session.definitions().get(&sink.name) {
        let hint = match found.kind {
            DefinitionKind::Sink => "use CREATE OR REPLACE SINK, or choose another name",
            _ => "give the sink its own name, and name its target with an option such as table",
        };
        return Err(refusal(&DefinitionRefusal::Exists { kind: found.kind, name: sink.name.clone() }).with_hint(hint));
    }
    session.privileges.authorize(Operation::Create, Resource::sink(sink.first_name()))?;
    check_first_name(&session.definitions(), DefinitionKind::Sink, sink.first_name())?;

    let sink = fixed_sink(session, &sink.with_new_id(), None)?;
    let BoundSink { sink, uses, view } = bind_sink(session, &sink, true)?;
    let text = stored_text(&sink.stored_text(session.shared.options.secret_keys())?, &sink.scope);
    let create = CreateDefinition { kind: DefinitionKind::Sink, name: sink.name.clone(), text, uses };

    let warnings = warnings_about(session, &sink);
    let creates = view.map(|view| view.create).into_iter().chain([create]);
    change_together(session, creates.map(Change::Create).collect()).await?;
    Ok(warnings)
}

/// Replaces a sink. It keeps its id, and so its position and its *parked* rows, which the target has refused. Returns
/// warnings.
pub(super) async fn replace_sink(session: &mut SessionState, given: &SinkDefinition) -> Result<Vec<String>, SqlError> {
    let definitions = session.definitions();
    let (stored, old) = defined_sink(&definitions, &given.name)?;
    let old_input = definitions.spelled_sink(&old).input;
    let given = &fixed_sink(session, given, Some(&old_input))?;
    let has_new_input = old_input != given.input;
    let mut new = old.replaced_by(given.clone())?;
    new.scope.has_barriers |= old.scope.has_barriers && !has_new_input;
    let BoundSink { sink, uses, view } = bind_sink(session, &new, has_new_input)?;
    refuse_lost_position(&session.shared, &definitions, &old, &sink)?;
    refuse_other_feed(&definitions, &old, &sink, view.is_some())?;

    // The stored statement has its secrets encrypted, and each encryption gives another text. A new text would restart
    // the sink, so the old encrypted options are kept if their values are the same.
    let keys = session.shared.options.secret_keys();
    let statement = match keys.decrypt(&old.options) {
        Ok(options) if options == sink.options => {
            SinkDefinition { options: old.options.clone(), ..sink.clone() }.text()
        }
        _ => sink.stored_text(keys)?,
    };
    let text = stored.text_with(&statement, &sink.scope);
    let is_changed = text != stored.current_text() || view.is_some() != stored.uses.contains(&sink.view_name());
    let alter = AlterDefinition { kind: stored.kind, name: sink.name.clone(), text, uses };

    let mut changes = Vec::from_iter(is_changed.then_some(Change::Alter(alter)));
    match (definitions.get(&sink.view_name()), view) {
        (None, Some(view)) => changes.insert(0, Change::Create(view.create)),
        (Some(_), Some(OwnView { statement: text, create: CreateDefinition { kind, name, uses, .. } })) => {
            changes.insert(0, Change::Alter(AlterDefinition { kind, name, text, uses }));
        }
        (Some(old), None) => {
            changes.push(Change::DropAll(vec![DropDefinition {
                kind: old.kind,
                name: old.name.clone(),
                cascade: false,
            }]));
        }
        (None, None) => {}
    }

    let warnings = if is_changed { warnings_about(session, &sink) } else { Vec::new() };
    change_together(session, changes).await?;
    Ok(warnings)
}

/// Checks the targets of the sinks that `pending` has created or replaced. `definitions` are those after the commit.
pub(crate) async fn check_targets(
    session: &mut SessionState,
    pending: &[Pending],
    definitions: &Arc<SqlCatalog>,
) -> Result<(), SqlError> {
    for item in changed_sinks(pending, definitions) {
        let sink = item.sink()?;
        refuse_uncommitted_tables(definitions, item)?;
        let checked = sink_control(&session.shared)?.check(sink, Arc::clone(definitions.stored())).await;
        let warnings = checked.map_err(without_position)?;
        if !warnings.is_empty() {
            session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, warnings.join("; ")));
        }
    }
    Ok(())
}

/// The part of [`check_targets`] that does not connect.
pub(crate) fn check_options(session: &SessionState, definitions: &Arc<SqlCatalog>) -> Result<(), SqlError> {
    for item in changed_sinks(&session.transaction.pending, definitions) {
        let checked = sink_control(&session.shared)?.check_options(item.sink()?, Arc::clone(definitions.stored()));
        checked.map_err(|error| SqlError { message: format!("sink \"{}\": {}", item.name, error.message), ..error })?;
    }
    Ok(())
}

/// Fails if `CASCADE` has dropped a sink in the transaction.
///
/// Tools such as dbt drop with `CASCADE` what they are about to create again, and do not know about sinks. The target would
/// silently stop receiving changes.
pub(crate) fn refuse_cascade_to_sinks(session: &SessionState) -> Result<(), SqlError> {
    let pending = &session.transaction.pending;
    let Some(sink) = (0..pending.len()).find_map(|at| cascaded_sinks(pending, at).pop()) else { return Ok(()) };

    let named = view_in_message(&session.privileges, pending[0].draft.base(), &sink);
    let message = format!("CASCADE would drop {named}, whose target would no longer be updated");
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("use CREATE OR REPLACE, which keeps the sink, or run DROP SINK first"))
}

/// The names of the sinks that the change at the index `at` has dropped by a cascade.
pub(crate) fn cascaded_sinks(pending: &[Pending], at: usize) -> Vec<String> {
    let Pending { change: Change::Drop(_), draft, .. } = &pending[at] else { return Vec::new() };
    let before = at.checked_sub(1).map_or(draft.base(), |earlier| pending[earlier].draft.definitions());
    let names = before.of_kind(DefinitionKind::Sink).map(|sink| &sink.name);
    names.filter(|name| draft.definitions().get(name).is_none()).cloned().collect()
}

fn changed_sinks<'d>(pending: &[Pending], definitions: &'d SqlCatalog) -> Vec<&'d Arc<CatalogItem>> {
    let names = pending.iter().filter_map(|each| match &each.change {
        Change::Create(CreateDefinition { name, .. }) | Change::Alter(AlterDefinition { name, .. }) => Some(name),
        _ => None,
    });
    let changed = BTreeSet::from_iter(names).into_iter().filter_map(|name| definitions.get(name));
    changed.filter(|item| item.kind == DefinitionKind::Sink).collect()
}

/// Checks the rights of the user, and binds the sink. With `has_new_input`, a query over events omits those of the
/// streams that are deleted or truncated now.
fn bind_sink(session: &mut SessionState, sink: &SinkDefinition, has_new_input: bool) -> Result<BoundSink, SqlError> {
    let mut sink = with_bound_options(session, sink);
    let mut uses = check_sink(session, &sink)?;
    // A sink of a table or a view follows its columns instead.
    if let Some(select) = query_of_sink(&sink).filter(|_| matches!(sink.input, SinkInput::Query(_))) {
        let scope = scope_with_barriers(session, &select, (!has_new_input).then_some(&select));
        let select = select.with_scope(scope);
        let names = Arc::new(session.names().inspecting());
        sink.scope = session.context().with_names(names).bind_query(&select).map_err(without_position)?;
    }

    sink_control(&session.shared)?;
    let views = session.shared.views.with_draft(session.definitions());
    let view = view_of_sink(session, &views, &sink).map_err(without_position)?;
    let reads_records = view.is_none() && has_query(&sink, &session.definitions());
    if reads_records && has_new_input {
        views.sink_planner().bind_hidden_events(&mut sink).map_err(without_position)?;
    }
    sink.bound.topic = if view.is_some() { None } else { views.sink_planner().topic_of_query(&sink)? };

    uses.extend(view.as_ref().map(|view| view.create.name.clone()));
    Ok(BoundSink { sink, uses, view })
}

fn view_of_sink(session: &SessionState, views: &Views, sink: &SinkDefinition) -> Result<Option<OwnView>, SqlError> {
    let Some(select) = views.sink_planner().view_needed_by(sink)? else { return Ok(None) };
    let name = sink.view_name();
    let view = CreateView::materialized(&name, &StoredQuery::new(&select).with_scope(sink.scope.clone()))?;

    let checked =
        session.shared.views.checker().check_for_sink(&view, session.definitions(), sink.requires_appends())?;
    // A query that reads all versions of a table's rows is refused if compaction has removed some. An existing view may
    // keep its state, and then does not read them again. Otherwise its commit makes this check.
    if !session.settings.partial_history() && session.definitions().get(&name).is_none() {
        refuse_compacted_versions(&session.shared.shard, &checked.inputs)?;
    }
    let statement = stored_text(view.text(), &sink.scope);
    let text = checked.text(&statement);
    let create = CreateDefinition { kind: DefinitionKind::MaterializedView, name, text, uses: checked.uses };
    Ok(Some(OwnView { statement, create }))
}

/// The position of a sink is an LSN, the number of a row, or the offsets of one topic. It cannot become another of these.
fn refuse_other_feed(
    definitions: &SqlCatalog,
    old: &SinkDefinition,
    new: &SinkDefinition,
    has_view: bool,
) -> Result<(), SqlError> {
    let read_topic = |sink: &SinkDefinition| match &sink.input {
        SinkInput::Topic(name) => (Some(name.clone()), None),
        _ => (None, sink.bound.topic),
    };
    let had_view = definitions.get(&old.view_name()).is_some();
    if read_topic(old) == read_topic(new) && (had_view == has_view || !new.requires_appends()) {
        return Ok(());
    }

    let message = format!("sink \"{}\" could not keep its position with this input", old.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(
            "a sink that converts the records of one topic cannot change to another topic, or to a query with state",
        )
        .with_hint("drop the sink and create it again; with load = 'false', it begins with the next change"))
}

/// A sink refers to a table and to its topic by ids that only the commit assigns.
fn refuse_uncommitted_tables(definitions: &SqlCatalog, item: &CatalogItem) -> Result<(), SqlError> {
    let sink = item.sink()?;
    let mut inputs = definitions.tables_of_sink(sink);
    inputs.extend(definitions.named_input(sink).cloned());
    if SinkPlanner::reads_records(sink, definitions) {
        inputs.extend(item.uses.iter().filter_map(|name| definitions.get(name)).cloned());
    }

    let mut inputs = inputs.into_iter();
    let Some(table) = inputs.find(|input| input.kind == DefinitionKind::Table && input.created == UNCOMMITTED) else {
        return Ok(());
    };

    let message = format!("sink \"{}\" cannot be created in one transaction with table \"{}\"", item.name, table.name);
    Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message).with_hint("commit the table first"))
}

fn warnings_about(session: &SessionState, sink: &SinkDefinition) -> Vec<String> {
    let definitions = session.definitions();
    let mut warnings = Vec::from_iter(sink.has_stored_secret().then(|| STORED_SECRET.to_owned()));
    warnings.extend(warnings_about_tables(&session.privileges, &definitions, sink));
    if session.settings.time_zone() != "UTC" && has_query(sink, &definitions) {
        warnings.push(COMPUTED_IN_UTC.to_owned());
    }
    warnings
}
