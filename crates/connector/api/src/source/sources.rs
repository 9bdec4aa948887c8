//! The service that runs the sources of a node, and through which SQL statements reach them.
//!
//! The SQL layer opens no connections. For `CREATE SOURCE`, `DROP SOURCE`, `WAIT FOR SOURCE` and similar statements, it
//! calls the trait `SourceControl`, which [`Sources`] implements. Calls that connect to the other system get a thread
//! of their own, because client libraries can block. Sources run only on the leader, so the service also reports their
//! status to the other members.
//!
//! A *source* copies data from another system, its *upstream*, into topics. The `Supervisor` runs each one, and its
//! `api_of` returns the context of a source that runs on this member. Its `environment` has the log (`shard`) and the
//! drivers. The *progress* is the stored state from which a source continues. A *promotion* ends the copy, so that
//! clients can write to the topics. `Polled::NotYet` tells the statement to ask again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use daybook_connector_statements::source::{
    CaughtUp, ConnectorPolicy, DatabaseSource, Polled, Promotion, SourceControl, SourceDefinition, SourceKind,
    SourceState, SourceStatus, SqlError, TableName, UpstreamCounter, UpstreamTable, Verified, VerifyRequest,
};
use daybook_event_store::EventStore;
use daybook_handle::{
    AbilityChecks, Definition, DefinitionKind, Definitions, ShardHandle, StopSignal, Work, WorkCheck, WorkKind,
};
use daybook_text::sqlstate;
use daybook_types::NodeRole;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::lifecycle::Supervisor;
use crate::source::runner::{Environment, OwnerLoss};
use crate::source::verifications::Verifications;
use crate::source::{
    CaptureError, NodeParts, SourceContext, Upstream, UpstreamKind, create_table_topics, ensure_table_topic,
    register_tables,
};

/// For the tasks that sources start. The sources themselves run in the pool of their supervisor.
const THREADS: usize = 4;
/// How long a source may take to end. A query can block it until upstream transactions end.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the status that other members show is renewed.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The sources of a shard. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Sources {
    supervisor: Arc<Supervisor<Environment>>,
    threads: Arc<Threads>,
    verifications: Verifications,
}

#[derive(Debug)]
struct Threads {
    handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl Sources {
    /// Runs the defined sources whenever this node leads. Unless `is_enabled`, nothing connects to another system.
    pub fn start(
        store: EventStore,
        is_enabled: bool,
        policy: ConnectorPolicy,
        kinds: &'static [UpstreamKind],
        parts: NodeParts,
        owner_loss: OwnerLoss,
    ) -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(THREADS).enable_all().thread_name("source").build()?;
        let threads = Arc::new(Threads { handle: runtime.handle().clone(), runtime: Some(runtime) });

        let shard = store.shard().clone().into();
        let recent_errors = Default::default();
        let environment = Environment { store, is_enabled, policy, kinds, parts, owner_loss, recent_errors };
        let supervisor = Supervisor::start(shard, environment, threads.handle.clone())?;
        Ok(Self { supervisor, threads, verifications: Verifications::default() })
    }

    /// Reports to the other members until the node stops, and then ends all sources.
    pub async fn serve(self, stop: StopSignal) {
        let serving = async {
            tokio::select! {
                () = self.keep_reporting() => {}
                () = self.check_abilities() => {}
            }
        };
        stop.cancel(serving).await;
        if timeout(STOP_TIMEOUT, self.supervisor.close()).await.is_err() {
            tracing::error!("a source did not stop in time");
        }
    }

    /// The source `name`, for work that any member does. The error says why it must not work now.
    pub fn active(&self, name: &str, kind: SourceKind) -> Option<Result<SourceContext, &'static str>> {
        let environment = &self.supervisor.environment;
        let definitions = self.shard().definitions();
        let stored = definitions.get(name).filter(|stored| stored.kind == DefinitionKind::Source)?;
        let source = environment.parse(stored).filter(|source| source.kind == kind)?;
        Some(match () {
            () if !environment.is_enabled => Err("this member was started without sources"),
            () if source.paused => Err("the source is paused"),
            () if (environment.owner_loss)(stored, &definitions).is_some() => {
                Err("the source has stopped; see daybook.sources")
            }
            () => Ok(environment.context(&source, self.shard().clone())),
        })
    }

    fn shard(&self) -> &ShardHandle {
        self.supervisor.environment.store.shard()
    }

    async fn keep_reporting(&self) {
        let mut watched = self.shard().watch_definitions();
        let mut has_reported = false;
        loop {
            let definitions = Arc::clone(&watched.borrow_and_update());
            if self.shard().is_replicated() {
                let report =
                    |stored: &Arc<Definition>| Some((report_key(stored), self.local_status(&stored.name)?.to_json()));
                let reports: BTreeMap<_, _> = definitions.of_kind(DefinitionKind::Source).filter_map(report).collect();
                // An empty report is sent only once, to withdraw the previous one.
                if std::mem::replace(&mut has_reported, !reports.is_empty()) || has_reported {
                    self.shard().report_sources(reports);
                }
            }

            let has_sources = definitions.of_kind(DefinitionKind::Source).next().is_some();
            tokio::select! {
                changed = watched.changed() => if changed.is_err() { return },
                () = sleep(REPORT_INTERVAL), if has_sources => {}
            }
        }
    }

    /// Finds out whether a source that fails on the leader could run on this member. If only the leader cannot reach
    /// the other system, the leadership then moves. Never returns.
    async fn check_abilities(&self) {
        let mut checks = AbilityChecks::new(WorkKind::Source);
        loop {
            sleep(AbilityChecks::INTERVAL).await;
            let shard = self.shard();
            if !shard.is_replicated() {
                continue;
            }

            let definitions = shard.definitions();
            let may_lead = shard.own_role() == NodeRole::Voter;
            let sources = definitions.of_kind(DefinitionKind::Source).filter(|_| may_lead);
            let all = sources.filter_map(|stored| self.work_check(stored, &definitions)).collect();
            checks.run(&shard.clone().into(), all).await;
        }
    }

    /// `None` for a source that must not connect now.
    fn work_check(&self, stored: &Definition, definitions: &Definitions) -> Option<WorkCheck> {
        let environment = &self.supervisor.environment;
        let source =
            environment.parse(stored).filter(|source| !source.paused && source.promotion != Promotion::Done)?;
        if (environment.owner_loss)(stored, definitions).is_some() {
            return None;
        }

        let state = self.local_status(&stored.name).map(|status| status.state);
        let is_failing =
            environment.is_enabled && matches!(state, Some(SourceState::Retrying { .. } | SourceState::Stopped { .. }));
        let sources = self.clone();
        // `false` says that the source is not new, so its objects in the other system may exist.
        let check = async move { sources.examine(&source, false).await.map(drop).map_err(|error| error.message) };
        Some(WorkCheck { work: Work::source(stored.id), name: stored.name.clone(), is_failing, check: Box::pin(check) })
    }

    fn local_status(&self, name: &str) -> Option<SourceStatus> {
        let status = self.supervisor.api_of(name)?.status.borrow().clone();
        let id = self.shard().definitions().get(name)?.id;
        let recent_errors = self.supervisor.environment.recent_errors.lock().get(&id).cloned().unwrap_or_default();
        Some(SourceStatus { recent_errors, ..status })
    }

    /// Runs `work`, which may block, until it ends or the caller no longer waits.
    async fn call<T: Send + 'static, F: Future<Output = Result<T, CaptureError>> + Send>(
        &self,
        source: &SourceDefinition,
        work: impl FnOnce(Box<dyn Upstream>, SourceContext) -> F + Send + 'static,
    ) -> Result<T, SqlError> {
        let environment = &self.supervisor.environment;
        let upstream = environment
            .upstream(source.kind)
            .map_err(|error| SqlError { sqlstate: sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, ..error.into() })?;
        let context = environment.context(source, self.shard().clone());

        let (mut answer, answered) = oneshot::channel();
        self.supervisor.spawn(async move {
            let done = tokio::select! {
                done = work(upstream, context.clone()) => done,
                () = answer.closed() => return,
            };
            let _ = answer.send(done.map_err(|error| context.explain(error)));
        });
        Ok(answered.await.map_err(|_| SqlError::internal("the call to the upstream system was interrupted"))??)
    }
}

#[async_trait]
impl SourceControl for Sources {
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError> {
        self.call(source, move |upstream, context| async move { upstream.examine(&context, is_new).await }).await
    }

    async fn tables(&self, source: &SourceDefinition) -> Result<Vec<UpstreamTable>, SqlError> {
        let progress = self.shard().source_progress(&source.name).body;
        self.call(source, |upstream, context| async move { upstream.tables(&context, &progress).await }).await
    }

    async fn ensure_topics(&self, source: &SourceDefinition, tables: Vec<UpstreamTable>) -> Result<(), SqlError> {
        let source = DatabaseSource::of(source)?;
        let topics = Vec::from_iter(tables.iter().map(|table| (table.topic.clone(), table.has_key())));
        create_table_topics(self.shard(), &source, &topics).await?;
        for (topic, has_key) in topics {
            ensure_table_topic(self.shard(), &source, &topic, has_key).await?;
        }
        Ok(register_tables(self.shard(), &source, &tables).await?)
    }

    async fn counters(
        &self,
        source: &SourceDefinition,
        tables: Vec<TableName>,
    ) -> Result<Vec<UpstreamCounter>, SqlError> {
        self.call(source, |upstream, context| async move { upstream.counters(&context.database()?, &tables).await })
            .await
    }

    async fn map_position(&self, source: &SourceDefinition, position: String) -> Result<u64, SqlError> {
        self.call(source, |upstream, context| async move { upstream.map_position(&context, &position).await }).await
    }

    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        if !self.supervisor.environment.is_enabled {
            let kept =
                |objects: &str| format!("its {objects} were kept, because this node was started without sources");
            return Ok(Vec::from_iter(source.kind.upstream_objects.map(kept)));
        }

        // The source uses these objects until its run has ended.
        let _ = timeout(STOP_TIMEOUT, self.supervisor.ended(&source.name)).await;
        self.call(source, |upstream, context| async move { upstream.remove(&context).await }).await
    }

    async fn catch_up(&self, name: &str, age: Duration) -> Result<Polled<CaughtUp>, SqlError> {
        let Some(run) = self.supervisor.api_of(name) else { return Ok(Polled::NotYet(SourceState::Connecting)) };
        Ok(run.catch_ups.wait(age, &run.status, || self.shard().applied()).await)
    }

    async fn verify(&self, request: &VerifyRequest) -> Result<Polled<Verified>, SqlError> {
        match self.supervisor.api_of(&request.source) {
            Some(run) => self.verifications.poll(&run, request, &self.threads.handle).await,
            None => Ok(Polled::NotYet(SourceState::Connecting)),
        }
    }

    fn status(&self, name: &str) -> Option<SourceStatus> {
        let shard = self.shard();
        let definitions = self.shard().definitions();
        let stored = definitions.get(name).filter(|stored| stored.kind == DefinitionKind::Source)?;
        let Some(source) = self.supervisor.environment.parse(stored) else {
            let reason = "this version of Daybook cannot read the definition".to_owned();
            let state = SourceState::Stopped { reason, remedy: Some("Upgrade this member.".to_owned()) };
            return Some(SourceStatus { state, ..SourceStatus::default() });
        };

        let mut status = if shard.follows() {
            SourceStatus::from_json(
                shard.member_reports().get(&shard.leader()?.node)?.sources.get(&report_key(stored))?,
            )?
        } else {
            self.local_status(name)?
        };

        let is_working =
            matches!(status.state, SourceState::Connecting | SourceState::Copying | SourceState::Streaming);
        if is_working && source.promotion != Promotion::None {
            status.state = SourceState::Promoting;
        }
        Some(status)
    }
}

/// A runtime cannot be waited for from inside another runtime, so it shuts down in the background.
impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            daybook_world::drop_in_background(runtime);
        }
    }
}

/// The LSN keeps a source from showing the status of an earlier definition.
fn report_key(stored: &Definition) -> String {
    format!("{}-{}", stored.name, stored.altered.0)
}
