//! Finds out whether this member could run a sink that is failing.
//!
//! The cause can be one member, which lacks a route to the target, a password file, or the changes that the sink has not
//! sent. So while a sink fails, every member checks its input, reads its secrets and signs in to the target, without
//! changing anything. If only some members succeed, one of them takes over the sink. If the target is down for all,
//! nothing moves.
//!
//! A *sink* writes a table or a view to another system, its *target*. `AbilityChecks` decides when to run each
//! `WorkCheck`, and records the results for the other members. `owner_verdict` says whether the owner of the sink still
//! has the rights to run it.

use std::sync::{Arc, Weak};

use daybook_connector_api::lifecycle::Supervisor;
use daybook_connector_api::sink::{TargetError, TargetKind, TargetSpec, reach_servers};
use daybook_connector_statements::sink::{SinkDefinition, SinkOptions, SinkState};
use daybook_handle::{AbilityChecks, DefinitionKind, StoredSink, Work, WorkCheck, WorkKind};
use daybook_sql_catalog::CatalogItem;
use daybook_view::{NextBatch, OwnerVerdict, SinkFeed, SinkPlan};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::append_growing_result::UNKNOWN_ROWS;
use crate::fault::Fault;
use crate::local_claims::LocalPaths;
use crate::progress::{DeliveryProgress, Report, from_json};
use crate::runner::{Environment, id_of};
use crate::table_progress::{LoadState, StoredTables};

/// The kind of a sink's target, and the spec of its first table, if it has one.
type FirstTarget = (&'static TargetKind, Option<TargetSpec>);

/// Returns when the sinks are dropped.
pub(crate) async fn check_abilities(supervisor: Weak<Supervisor<Environment>>) {
    let mut checks = AbilityChecks::new(WorkKind::Sink);
    loop {
        sleep(AbilityChecks::INTERVAL).await;
        let Some(environment) = supervisor.upgrade().map(|alive| Arc::clone(&alive.environment)) else { return };
        let shard = environment.shard.clone();

        if shard.is_replicated()
            && let Ok(all) = spawn_blocking(move || work_checks(&environment)).await
        {
            checks.run(&shard, all).await;
        }
    }
}

fn work_checks(environment: &Arc<Environment>) -> Vec<WorkCheck> {
    let role = environment.shard.member_roles().role(environment.shard.node());
    if environment.kinds.is_none() || !WorkKind::Sink.is_possible_for(role) {
        return Vec::new();
    }

    let definitions = environment.views.definitions();
    definitions.of_kind(DefinitionKind::Sink).filter_map(|item| work_check(environment, item)).collect()
}

/// `None` for a sink that must not connect now.
fn work_check(environment: &Arc<Environment>, item: &CatalogItem) -> Option<WorkCheck> {
    let sink = item.sink().ok().filter(|sink| !sink.paused)?.clone();
    // A copy, or a second region that takes over, can have paused a sink whatever its own options say.
    if item.is_paused_by_server() {
        return None;
    }

    let report: Report = from_json(&environment.shard.sink(item.name.clone()).report).ok()?;
    let is_failing = matches!(report.state, SinkState::Retrying | SinkState::Failed);

    let environment = Arc::clone(environment);
    let id = item.id;
    let resolve = move || match environment.views.owner_verdict(id) {
        OwnerVerdict::Stopped(reason) => Err(reason),
        // Its first table can be one that the owner may not read.
        OwnerVerdict::WithoutTables(_) => Ok((environment.options_of(&sink).map_err(|error| error.message)?, None)),
        _ => first_target(&environment, &sink).map_err(|fault| TargetError::from(fault).to_string()),
    };
    let check = async move {
        let (options, target) = spawn_blocking(resolve).await.map_err(|error| error.to_string())??;
        let Some((kind, spec)) = target else { return Ok(()) };
        reach_servers(kind.server_options, options.values()).await?;

        let Some(spec) = spec else { return Ok(()) };
        (kind.sign_in)(spec).await.map_err(|error| options.explain(&error.to_string()))
    };
    Some(WorkCheck { work: Work::sink(id), name: item.name.clone(), is_failing, check: Box::pin(check) })
}

/// The options of `sink` with this member's secrets, and its target, unless that is in this cluster.
fn first_target(environment: &Environment, sink: &SinkDefinition) -> Result<(SinkOptions, Option<FirstTarget>), Fault> {
    let options = environment.options_of(sink)?;
    let plans = match sink.input.has_several_tables() {
        true => environment.views.sink_planner().plan_sink_tables_or_omit(sink, &mut |_, _| true)?,
        false => environment.plans(sink)?,
    };

    let (kind, mut specs) = environment.targets_of(sink, &plans, &options)?;
    LocalPaths::expect_claims(&environment.shard, sink, kind, &plans, &mut specs)?;
    check_input(&environment.shard.sink(sink.name.clone()), sink, plans)?;
    Ok((options, kind.map(|kind| (kind, specs.into_iter().next()))))
}

/// Fails if this member lacks unsent changes that no load can replace, for example because it was down during a migration.
fn check_input(stored: &StoredSink, sink: &SinkDefinition, plans: Vec<SinkPlan>) -> Result<(), Fault> {
    let progress: DeliveryProgress = from_json(&stored.progress)?;
    let Some(committed) = progress.last_commit().map(|commit| commit.lsn) else { return Ok(()) };
    let tables = StoredTables::read(stored)?;

    for plan in plans {
        let table = tables.get(id_of(&plan));
        match plan.feed {
            SinkFeed::View(view) if sink.skips_load() && table.load == LoadState::Complete => {
                view.check_changes_after(table.reached(committed))?;
            }
            SinkFeed::Growing(input) if input.next_batch(committed)? == NextBatch::Unknown => {
                return Err(TargetError::invalid(UNKNOWN_ROWS).into());
            }
            _ => {}
        }
    }
    Ok(())
}
