//! Applies the sources and sinks of the configuration file when the server starts (decision 143).
//!
//! Invariant: each is applied at most once, and not after its definition has changed since the start. So neither a new
//! leader nor a new SQL process undoes a statement.

use std::time::Duration;

use daybook_capture::Sources;
use daybook_session::SqlError;
use daybook_shards::{Definitions, Services, ShardHandle};
use daybook_sink::SinkDefinition;
use daybook_source::SourceDefinition;
use daybook_world::Backoff;

use crate::connector_settings::source_kinds;
use crate::sql_process::SqlProcess;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Applies the sources in the background, because a member of a cluster can be without a leader.
pub(crate) fn declare_sources(services: &mut Services, sources: Vec<SourceDefinition>) {
    for source in sources {
        services.add_local(|shard, stop| {
            let name = source.name.clone();
            let main = shard.clone();
            let attempt = move || {
                let shard = main.clone();
                let source = source.clone();
                async move { Sources::declare(&shard, vec![source], &source_kinds()).await }
            };
            stop.cancel(apply_once(shard, name, attempt))
        });
    }
}

/// Applies the sinks in the background, because an input can be created later and a target can be unavailable.
pub(crate) fn declare_sinks(services: &mut Services, sql: &SqlProcess, sinks: Vec<SinkDefinition>) {
    for sink in sinks {
        services.add_local(|shard, stop| {
            let name = sink.name.clone();
            let sql = sql.clone();
            stop.cancel(apply_once(shard, name, move || sql.clone().declare_sink(sink.text())))
        });
    }
}

/// Repeats `attempt` until it succeeds, or until the definition `name` is created, altered or dropped in another way.
fn apply_once<F: Future<Output = Result<(), SqlError>>>(
    shard: ShardHandle,
    name: String,
    attempt: impl Fn() -> F,
) -> impl Future<Output = ()> {
    let mut definitions = shard.watch_definitions();
    let at_start = definitions.borrow().get(&name).map(|found| found.altered);

    async move {
        let has_changed = |all: &Definitions| all.get(&name).map(|found| found.altered) != at_start;
        let changed = async { definitions.wait_for(|all| has_changed(all)).await.is_ok() };

        let shard = &shard;
        let name = name.as_str();
        let attempts = async move {
            let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            let mut reported = None;
            loop {
                // A member that is behind has not seen the latest statements.
                if shard.catch_up().await.is_ok() {
                    if has_changed(&shard.definitions()) {
                        return;
                    }

                    let Err(error) = attempt().await else { return };
                    if reported.as_ref() != Some(&error) {
                        tracing::warn!(name, %error, "cannot apply a source or sink of the configuration file yet");
                        reported = Some(error);
                    }
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        };

        tokio::select! {
            biased;
            _ = changed => {}
            () = attempts => {}
        }
    }
}
