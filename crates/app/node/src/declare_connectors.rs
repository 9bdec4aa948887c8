//! Applies the sources and sinks of the configuration file when the server starts (decision 143).
//!
//! Invariant: each is applied at most once, and not after its definition has changed since the start. So neither a new
//! leader nor a new SQL process undoes a statement. Apply decides that, because an attempt can be on its way while a
//! statement runs (decision 168).

use std::time::Duration;

use daybook_connector_api::source::Sources;
use daybook_connector_statements::options::SecretKeys;
use daybook_connector_statements::sink::SinkDefinition;
use daybook_connector_statements::source::SourceDefinition;
use daybook_handle::{Services, ShardHandle};
use daybook_session::SqlError;
use daybook_types::Lsn;
use daybook_world::Backoff;

use crate::connector_settings::source_kinds;
use crate::sql_process::SqlProcess;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Applies the sources in the background, because a member of a cluster can be without a leader.
pub(crate) fn declare_sources(services: &mut Services, sources: Vec<SourceDefinition>, keys: &SecretKeys) {
    for source in sources {
        services.add_local(|shard, stop| {
            let name = source.name.clone();
            let main = shard.clone();
            let keys = keys.clone();
            let attempt = move |since| {
                let shard = main.clone();
                let source = source.clone();
                let keys = keys.clone();
                async move { Sources::declare(&shard, vec![source], &source_kinds(), &keys, Some(since)).await }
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
            stop.cancel(apply_once(shard, name, move |since| sql.clone().declare_sink(sink.text(), since)))
        });
    }
}

/// Repeats `attempt` until it succeeds, or until the definition `name` is created, altered or dropped in another way. Its
/// argument is the last entry that this member had applied at its start.
fn apply_once<F: Future<Output = Result<(), SqlError>>>(
    shard: ShardHandle,
    name: String,
    attempt: impl Fn(Lsn) -> F,
) -> impl Future<Output = ()> {
    let since = shard.applied();

    async move {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut reported = None;
        loop {
            // A member that is behind has not seen the latest statements.
            if shard.catch_up().await.is_ok() {
                if shard.definitions().may_have_changed(&name, since) {
                    return;
                }

                let Err(error) = attempt(since).await else { return };
                let error = error.to_string();
                if reported.as_ref() != Some(&error) && !shard.definitions().may_have_changed(&name, since) {
                    tracing::warn!(name, %error, "cannot apply a source or sink of the configuration file yet");
                    reported = Some(error);
                }
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}
