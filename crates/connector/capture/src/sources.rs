//! Runs one task for each source that is defined in the log of a shard.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use daybook_command::{AlterDefinition, CreateDefinition};
use daybook_event_store::EventStore;
use daybook_postgres::CaptureError;
use daybook_shards::{Definition, DefinitionKind, Service, ShardHandle, StopSignal};
use daybook_source::{
    ConnectorPolicy, SourceControl, SourceDefinition, SourceState, SourceStatus, SqlError, TableName, UpstreamTable,
};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::error;

use crate::task::Task;
use crate::writer::topic;

/// A query can block a thread until upstream transactions end; other sources must continue meanwhile.
const THREADS: usize = 4;
/// How long a source may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the status that other members show is renewed.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const DISABLED: &str = "this node was started without sources";
const DISABLED_REMEDY: &str = "Start it without --without-sources, and with node.run_sources = true.";

/// A handle to the running sources. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct Sources {
    inner: Arc<Inner>,
}

struct Inner {
    store: EventStore,
    is_enabled: bool,
    policy: ConnectorPolicy,
    running: watch::Sender<BTreeMap<String, Running>>,
    handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

/// A source's task.
struct Running {
    altered: Lsn,
    status: watch::Receiver<SourceStatus>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

impl Sources {
    /// Starts the threads for sources. The sources themselves run as a [`Service`]. Unless `is_enabled`, no source
    /// runs and no statement connects to an upstream database.
    pub fn new(store: EventStore, is_enabled: bool, policy: ConnectorPolicy) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .enable_all()
            .thread_name("source")
            .build()?;
        let inner = Inner {
            store,
            is_enabled,
            policy,
            running: watch::Sender::default(),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Writes these source definitions to the log, unless it already has identical ones.
    pub async fn declare(shard: &ShardHandle, sources: Vec<SourceDefinition>) -> Result<(), SqlError> {
        for source in sources {
            let (kind, name, text, uses) = (DefinitionKind::Source, source.name.clone(), source.text(), Vec::new());
            let definitions = shard.definitions();
            let answer = match definitions.get(&name) {
                Some(known) if known.kind == kind && known.text == text => continue,
                Some(_) => shard.propose(AlterDefinition { kind, name, text, uses }).await,
                None => shard.propose(CreateDefinition { kind, name, text, uses }).await,
            };
            let refused = |what: String| error_of(format!("source {}: {what}", source.name), None);
            answer.map_err(|error| refused(error.to_string()))?.map_err(|refusal| refused(refusal.to_string()))?;
        }
        Ok(())
    }
}

impl Service for Sources {
    const NAME: &'static str = "sources";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        ((), Arc::clone(&self.inner).supervise(self.inner.store.through(shard), stop))
    }
}

/// A runtime cannot be waited for from inside another runtime, so it shuts down in the background.
impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            daybook_world::drop_in_background(runtime);
        }
    }
}

impl Inner {
    async fn supervise(self: Arc<Self>, store: EventStore, stop: StopSignal) {
        let mut definitions = self.store.shard().watch_definitions();
        loop {
            let defined = Arc::clone(&definitions.borrow_and_update());
            let wanted: BTreeMap<&str, &Arc<Definition>> =
                defined.of_kind(DefinitionKind::Source).map(|source| (source.name.as_str(), source)).collect();
            let is_right = |name: &str, running: &Running| {
                wanted.get(name).is_some_and(|definition| definition.altered == running.altered)
            };
            let wrong: Vec<String> = {
                let running = self.running.borrow();
                running
                    .iter()
                    .filter(|(name, running)| !is_right(name, running))
                    .map(|(name, _)| name.clone())
                    .collect()
            };
            for name in wrong {
                self.end(&name).await;
            }
            for (name, definition) in wanted {
                if self.is_enabled && !self.running.borrow().contains_key(name) {
                    self.begin(&store, definition);
                }
            }
            tokio::select! {
                changed = definitions.changed() => if changed.is_err() { break },
                () = stop.wait() => break,
                () = self.keep_reporting() => {}
            }
        }
        self.store.shard().report_sources(BTreeMap::new());
        let all: Vec<String> = self.running.borrow().keys().cloned().collect();
        for running in all.iter() {
            self.running.borrow().get(running).inspect(|running| {
                running.stop.send_replace(true);
            });
        }
        for name in all {
            self.end(&name).await;
        }
    }

    /// Does not return.
    async fn keep_reporting(&self) {
        loop {
            if self.store.shard().is_replicated() {
                self.store.shard().report_sources(self.reports());
            }
            if self.running.borrow().is_empty() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    fn reports(&self) -> BTreeMap<String, String> {
        let all = self.running.borrow();
        all.iter().map(|(name, source)| (report_key(name, source.altered), source.status.borrow().to_json())).collect()
    }

    fn begin(&self, store: &EventStore, definition: &Definition) {
        let source = match SourceDefinition::parse(&definition.text) {
            Ok(source) => Arc::new(source.with_policy(&self.policy)),
            Err(error) => {
                error!(source = definition.name, %error, "cannot read the stored definition of the source");
                return;
            }
        };
        let (stop, stopped) = watch::channel(false);
        let status = watch::Sender::default();
        let watched = status.subscribe();
        let task = Task { store: store.clone(), source, status, stop: stopped };
        let task = self.handle.spawn(task.run());
        let running = Running { altered: definition.altered, status: watched, stop, task };
        self.running.send_modify(|all| {
            all.insert(definition.name.clone(), running);
        });
    }

    /// Stops the task of a source, and only then removes it from the running sources.
    async fn end(&self, name: &str) {
        let mut ending = None;
        self.running.send_if_modified(|all| {
            if let Some(running) = all.get_mut(name) {
                running.stop.send_replace(true);
                let done = self.handle.spawn(async {});
                ending = Some(std::mem::replace(&mut running.task, done));
            }
            false
        });
        let Some(mut task) = ending else { return };
        if tokio::time::timeout(STOP_TIMEOUT, &mut task).await.is_err() {
            error!(source = name, "the source did not stop in time");
            task.abort();
        }
        self.running.send_modify(|all| {
            all.remove(name);
        });
    }

    /// Runs blocking work on a thread where it does not delay other tasks.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, CaptureError> + Send + 'static,
    ) -> Result<T, SqlError> {
        if !self.is_enabled {
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, DISABLED).with_hint(DISABLED_REMEDY));
        }
        let done = self.handle.spawn(async move { work() }).await;
        let done = done.map_err(|error| error_of(error.to_string(), None))?;
        done.map_err(|error| error_of(error.what, error.remedy))
    }
}

#[async_trait]
impl SourceControl for Sources {
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError> {
        let source = source.with_policy(&self.inner.policy);
        Ok(self.inner.blocking(move || daybook_postgres::examine(&source, is_new)).await?.warnings)
    }

    async fn table(&self, source: &SourceDefinition, name: &TableName) -> Result<UpstreamTable, SqlError> {
        let shard = self.inner.store.shard();
        let (definition, progress) = (source.with_policy(&self.inner.policy), shard.source_progress(&source.name).body);
        let tables = self.inner.blocking(move || daybook_postgres::upstream_tables(&definition, &progress)).await?;
        let table = tables.into_iter().find(|table| table.name == *name);
        let table = table.ok_or_else(|| error_of(format!("table {name} does not exist in the database"), None))?;
        topic(shard, source, &table.topic).await.map_err(|error| error_of(error.to_string(), None))?;
        Ok(table)
    }

    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        if !self.inner.is_enabled {
            return Ok(vec![format!("its replication slot and publications were kept, because {DISABLED}")]);
        }
        // The source reads from its slot until its task has ended.
        let mut running = self.inner.running.subscribe();
        let ended = running.wait_for(|all| !all.contains_key(&source.name));
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        let source = source.with_policy(&self.inner.policy);
        self.inner.blocking(move || daybook_postgres::drop_upstream(&source)).await
    }

    fn status(&self, name: &str) -> Option<SourceStatus> {
        if !self.inner.is_enabled {
            let state = SourceState::Stopped { reason: DISABLED.to_owned(), remedy: Some(DISABLED_REMEDY.to_owned()) };
            return Some(SourceStatus { state, ..SourceStatus::default() });
        }
        let shard = self.inner.store.shard();
        if shard.follows() {
            let (key, reports) = (report_key(name, shard.definitions().get(name)?.altered), shard.member_reports());
            return SourceStatus::from_json(reports.get(&shard.leader()?.node)?.sources.get(&key)?);
        }
        let running = self.inner.running.borrow();
        let status = running.get(name)?.status.borrow().clone();
        Some(status)
    }
}

/// The LSN keeps a source from showing the status of an earlier one with its name.
fn report_key(name: &str, altered: Lsn) -> String {
    format!("{name}-{}", altered.0)
}

fn error_of(what: String, hint: Option<String>) -> SqlError {
    SqlError { hint, ..SqlError::invalid_parameter(what) }
}
