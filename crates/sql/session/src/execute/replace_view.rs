//! Builds the replacements of materialized views, before the entry that switches to them is proposed.
//!
//! A view or a table that the log cannot produce again is replaced or dropped only with `daybook.allow_data_loss`.

use std::sync::Arc;
use std::time::Duration;

use daybook_auth::{Operation, Resource};
use daybook_command::{ChangeDefinitions, DefinitionChange};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_handle::{DefinitionKind, ShardClient};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{Replacement, SnapshotError, ViewState};

use crate::define_error::{propose, refusal};
use crate::engine_context::EngineContext;
use crate::execute::pending::draft::{sees_view, view_in_message};
use crate::interruption::check_interruption;
use crate::privileges::INSUFFICIENT_PRIVILEGE;
use crate::scan_error::snapshot_error;
use crate::session_state::SessionState;
use crate::view_progress;

/// How often the reports of the other members are checked.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// A replacement is ready when it reaches the end of the log within this time.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Replacements that are in the log. Those that remain are removed with this value, also if the statement is cancelled.
pub(super) struct Building {
    shard: ShardClient,
    runtime: tokio::runtime::Handle,
    pub replacements: Vec<Replacement>,
    pub created: Lsn,
}

/// Returns when all members that are in sync can switch without a delay.
pub(super) async fn build_replacements(
    session: &mut SessionState,
    replacements: Vec<Replacement>,
) -> Result<Building, SqlError> {
    refuse_loss(session, &replacements).await?;
    let started =
        tokio::spawn(Building::start(session.shared.shard.clone(), session.shared.definitions(), replacements)).await;
    let building = started.map_err(|error| SqlError::internal(error.to_string()))??;

    for replacement in &building.replacements {
        wait_until_built(session, replacement).await?;
    }

    // Retention can have removed records before the replacement read them.
    let has_missed = |new: &Replacement| {
        session.shared.views.view(&new.create.name).is_some_and(|view| view.has_missed_input() || view.is_elsewhere())
    };
    if building.replacements.iter().any(has_missed) {
        refuse_loss(session, &building.replacements).await?;
    }
    Ok(building)
}

pub(super) async fn refuse_loss(session: &mut SessionState, replacements: &[Replacement]) -> Result<(), SqlError> {
    for name in replacements.iter().filter_map(|replacement| replacement.discards.as_ref()) {
        let is_allowed = session.settings.allows_data_loss();
        if is_allowed && session.privileges.permits(Operation::Delete, Resource::view(name)) {
            continue;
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
        if sink.is_some_and(|sink| reads_no_query(sink, &definitions) || session.shared.views.copies_rows(&name)) {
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

/// A table that owns its topic is meant to be dropped with its data.
fn refuse_dropped_rows(shared: &EngineContext, table: &CatalogItem) -> Result<(), SqlError> {
    let shard = &shared.shard;
    let name = &table.table()?.topic;
    let topic = shard.catalog().topic(name).filter(|_| table.own_topic().is_none()).map(|topic| topic.id);
    if topic.is_none_or(|topic| shard.topic_history(topic).trimmed <= table.created) {
        return Ok(());
    }

    let message = format!("the change would drop table \"{}\", which can be the only copy of some rows", table.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!("records of topic \"{name}\" are no longer available"))
        .with_hint("a new table would use only the remaining records; keep this one, or SET daybook.allow_data_loss = on to drop it"))
}

/// Why the log cannot produce the view `name` again, if that is so.
async fn rebuild_loss(shared: &EngineContext, name: &str) -> Result<Option<String>, SqlError> {
    let views = shared.views.clone();
    let name = name.to_owned();
    let check = move || views.rebuild_loss(&name, &|| check_interruption().is_err());

    let loss = tokio::task::spawn_blocking(daybook_account::inherit(check)).await;
    loss.map_err(|error| SqlError::internal(error.to_string()))?
}

async fn wait_until_built(
    session: &mut SessionState,
    Replacement { view: name, create, .. }: &Replacement,
) -> Result<(), SqlError> {
    let shard = session.shared.shard.clone();
    let views = session.shared.views.clone();
    let dropped = || refusal(&daybook_command::DefinitionRefusal::Changed { name: create.name.clone() });
    let view = views.view(&create.name).ok_or_else(dropped)?;
    if view.is_elsewhere() {
        return wait_until_built_elsewhere(session, name, &create.name).await;
    }

    let built = async {
        loop {
            match view.wait(shard.applied(), LAG_MAX).await.and_then(|()| view.check_rows()) {
                Ok(()) if views.building_member(&create.name).is_none() => return Ok(()),
                Ok(()) | Err(SnapshotError::NotYet { .. }) => tokio::time::sleep(REPORT_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    };
    let notices = if sees_view(&session.privileges, &session.definitions(), name) {
        session.at.notices.clone()
    } else {
        Default::default()
    };
    let Err(cause) = view_progress::report_until(&view, &notices, built).await else { return Ok(()) };

    let message = format!(
        "the replacement of {} has failed, so nothing was changed",
        view_in_message(&session.privileges, &session.definitions(), name)
    );
    let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    // The cause can quote a value from the inputs of any definition of the transaction.
    let is_shown = session.privileges.identity.is_administrator();
    Err(if is_shown {
        error.with_detail(snapshot_error(&cause).message)
    } else {
        error.with_hint("run its query to see the cause")
    })
}

async fn wait_until_built_elsewhere(session: &mut SessionState, name: &str, replacement: &str) -> Result<(), SqlError> {
    let views = session.shared.views.clone();
    while views.building_member(replacement).is_some() {
        tokio::time::sleep(REPORT_INTERVAL).await;
    }

    let failing_rows = || views.has_failing_rows_elsewhere(replacement).then(|| "it has failing rows".to_owned());
    let Some(cause) = views.failure_elsewhere(replacement).or_else(failing_rows) else { return Ok(()) };
    let message = format!(
        "the replacement of {} has failed, so nothing was changed",
        view_in_message(&session.privileges, &session.definitions(), name)
    );
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(cause)
        .with_hint("check its members in daybook.placements, or run its query to see the cause"))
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

    let mut trial = definitions.clone();
    // The log refuses the same change, and that error is reported.
    if changes.iter().any(|change| trial.change(change, UNCOMMITTED, Default::default()).is_err()) {
        return Vec::new();
    }

    let stored =
        definitions.all().filter(|item| item.kind == DefinitionKind::MaterializedView || item.is_stored_table());
    stored.filter(|item| item.future_name().is_none() && trial.by_id(item.id).is_none()).collect()
}

impl Building {
    /// Takes the place of replacements with the same names, whose statement then fails if it is still running.
    async fn start(
        shard: ShardClient,
        definitions: Arc<SqlCatalog>,
        replacements: Vec<Replacement>,
    ) -> Result<Self, SqlError> {
        let mut changes = Vec::new();
        let mut definitions = SqlCatalog::clone(&definitions);
        for replacement in &replacements {
            if replacement.is_left_in(&definitions) {
                definitions
                    .change(&replacement.removal(), Lsn(0), Default::default())
                    .map_err(|error| refusal(&error))?;
                changes.push(replacement.removal());
            }
        }
        changes.extend(replacements.iter().flat_map(Replacement::creation));

        let applied =
            shard.propose(ChangeDefinitions { expected: vec![], changes }).await.map_err(|error| propose(&error))?;
        applied.answer.map_err(|error| refusal(&error))?;
        shard.wait_applied(applied.lsn).await;
        Ok(Self { shard, runtime: tokio::runtime::Handle::current(), replacements, created: applied.lsn })
    }

    /// The condition under which the temporary names still belong to these replacements.
    pub fn expected(&self) -> impl Iterator<Item = (String, Lsn)> {
        self.replacements.iter().map(|replacement| (replacement.create.name.clone(), self.created))
    }
}

impl Drop for Building {
    fn drop(&mut self) {
        let removal = |(expected, replacement): (_, &Replacement)| ChangeDefinitions {
            expected: vec![expected],
            changes: vec![replacement.removal()],
        };
        let removals: Vec<_> = self.expected().zip(&self.replacements).map(removal).collect();
        let shard = self.shard.clone();

        // If this fails, they remain until they are dropped or the statement is repeated.
        if !removals.is_empty() {
            self.runtime.spawn(async move { drop(shard.propose_all(removals).await) });
        }
    }
}

/// Whether the sink computes its rows with its own query, or with that of a plain view.
pub(super) fn has_query(sink: &SinkDefinition, definitions: &SqlCatalog) -> bool {
    match &sink.input {
        SinkInput::Query(_) => true,
        SinkInput::Relation(name) => definitions.get(name).is_some_and(|found| found.kind == DefinitionKind::View),
        SinkInput::Topic(_) | SinkInput::Source(_) | SinkInput::Schema(_) | SinkInput::Tables(_) => false,
    }
}
