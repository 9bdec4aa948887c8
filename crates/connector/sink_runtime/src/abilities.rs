//! Finds out whether this member could run the sinks that fail, so that their leases can move (decision 281).

use std::sync::{Arc, Weak};

use daybook_connector_api::lifecycle::Supervisor;
use daybook_connector_api::sink::reach_servers;
use daybook_connector_statements::sink::SinkState;
use daybook_handle::{AbilityChecks, DefinitionKind, Work, WorkCheck, WorkKind};
use daybook_sql_catalog::CatalogItem;
use daybook_view::OwnerVerdict;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::progress::{Report, from_json};
use crate::runner::Environment;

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

/// `None` for a sink that must not connect now, or whose target is this cluster.
fn work_check(environment: &Arc<Environment>, item: &CatalogItem) -> Option<WorkCheck> {
    let sink = item.sink().ok().filter(|sink| !sink.paused && sink.written_topic().is_none())?.clone();
    if item.is_paused_by_promotion() {
        return None;
    }

    let report: Report = from_json(&environment.shard.sink(item.name.clone()).report).ok()?;
    let is_failing = matches!(report.state, SinkState::Retrying | SinkState::Failed);

    let environment = Arc::clone(environment);
    let id = item.id;
    let resolve = move || match environment.views.owner_verdict(id) {
        OwnerVerdict::Stopped(reason) => Err(reason),
        _ => environment.options_of(&sink).map_err(|error| error.message),
    };
    let check = async move {
        let options = spawn_blocking(resolve).await.map_err(|error| error.to_string())??;
        reach_servers(options.values()).await
    };
    Some(WorkCheck { work: Work::sink(id), name: item.name.clone(), is_failing, check: Box::pin(check) })
}
