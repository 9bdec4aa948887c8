//! Runs one sink: plans it, connects and claims its target, and starts again after every fault.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_command::{DefinitionId, NeededRecords, SinkChange, Stage};
use daybook_lifecycle::{Attempts, Connectors, DefinitionVersions};
use daybook_shards::{Definition, DefinitionKind, Definitions, ShardClient};
use daybook_sink::{ConnectionKind, ConnectorPolicy, SinkDefinition, SinkInput, SinkOptions, SinkState};
use daybook_sink_target::{
    Epoch, SinkCluster, SinkMode, TAKE_OVER_OPTION, Target, TargetError, TargetKind, TargetOptions, TargetSpec,
    record_schema,
};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{RulesVersion, Term};
use daybook_view::{DraftError, RowKeys, SinkFeed, SinkPlan, Views, changelog_of};
use tokio::sync::mpsc;

use crate::copies::CapturedTopics;
use crate::fault::{Fault, INCOMPLETE, check_owner_rights};
use crate::parking::shortened;
use crate::progress::SinkLog;
use crate::topic_target::{self, TopicTarget};
use crate::upserts::VerifyRequest;
use crate::writer::Connection;
use crate::{appends, upserts};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a sink checks whether the copies of its tables have ended.
const COPY_INTERVAL: Duration = Duration::from_millis(200);
/// How often a sink in a cluster with older rules checks whether they were upgraded.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);
const AWAITS_ERASURE: &str = "its restored view has erased records; daybook.erasures shows the progress";
const REQUESTS_MAX: usize = 4;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The least pause after a fault that someone must correct.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// If such faults follow the claim, each attempt can repeat a load. The pause then grows up to this.
const FAILED_PAUSE_MAX: Duration = Duration::from_secs(60);
/// An epoch is at least the seconds since this time (2026), so it exceeds those of lost entries and of dropped sinks.
const EPOCH_START_SECONDS: i64 = 1_767_225_600;
const EPOCH_MAX: u32 = i32::MAX as u32;

/// What all sinks of a node share.
pub(crate) struct Environment {
    pub shard: ShardClient,
    pub views: Views,
    pub policy: ConnectorPolicy,
    pub scratch: PathBuf,
    /// `None` if this node runs only the changelogs of views.
    pub kinds: Option<&'static [TargetKind]>,
}

pub(crate) struct Runner {
    pub environment: Arc<Environment>,
    pub sink: SinkDefinition,
    pub definition: DefinitionId,
    pub versions: DefinitionVersions,
    /// Fenced to one term.
    pub log: SinkLog,
    pub requests: mpsc::Receiver<VerifyRequest>,
}

impl Connectors for Environment {
    type Api = mpsc::Sender<VerifyRequest>;
    type Runner = Runner;

    fn runs(&self, stored: &Definition) -> bool {
        self.sink_of(stored).is_some()
    }

    fn unfenced_target(&self, stored: &Definition) -> Option<String> {
        self.sink_of(stored).filter(|_| stored.kind != DefinitionKind::Sink)?.written_topic().map(str::to_owned)
    }

    fn prepare(
        self: &Arc<Self>,
        stored: &Definition,
        term: Term,
        versions: &DefinitionVersions,
    ) -> Option<(Self::Api, Runner)> {
        let (sink, shard) = (self.sink_of(stored)?, self.shard.fenced(term));
        // The log cannot lose the input of a view's changelog without losing its later records too.
        let shard = if stored.kind == DefinitionKind::Sink { shard.acknowledging(Stage::Durable) } else { shard };
        let log = SinkLog::new(shard, stored);
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        Some((
            sender,
            Runner {
                environment: Arc::clone(self),
                sink,
                definition: stored.id,
                versions: versions.clone(),
                log,
                requests,
            },
        ))
    }

    fn run(runner: Runner) -> impl Future<Output = ()> {
        runner.run()
    }

    /// What cannot be removed now is tried again at the next change.
    fn clean_up(&self, _: &Definitions) {
        let definitions = self.views.definitions();
        let sinks = definitions.sinks().cloned().chain(definitions.all().filter_map(|view| changelog_of(view)));
        let used = Vec::from_iter(sinks.map(|sink| self.scratch_of(&sink)));

        let found = std::fs::read_dir(&self.scratch).into_iter().flatten().flatten();
        for path in found.map(|entry| entry.path()).filter(|path| !used.contains(path)) {
            tokio::task::spawn_blocking(|| std::fs::remove_dir_all(path));
        }
    }
}

impl Runner {
    async fn run(mut self) {
        let (mut attempts, mut fenced_by) = (Attempts::new(PAUSE_MIN, PAUSE_MAX), Epoch(0));
        if self.sink.paused {
            self.requests.close();
            while self.hold_records().await.is_err() {
                attempts.pause(FAILED_PAUSE).await;
            }
            return;
        }

        let mut failed_claims = 0;
        loop {
            let (started, epoch, mut options) = (Instant::now(), self.log.stored().epoch, None);
            let attempt = Box::pin(self.connect_and_write(fenced_by, &mut options));
            let Err(fault) = attempts.run(attempt, |cause| TargetError::invalid(cause).into()).await;
            if matches!(fault, Fault::Incomplete) || self.waits_for_own_view() {
                attempts.pause(Duration::ZERO).await;
                continue;
            }
            let (error, has_claimed) = (TargetError::from(fault), self.log.stored().epoch != epoch);

            if started.elapsed() > FAILED_PAUSE_MAX {
                failed_claims = 0;
            }
            let (state, pause_min) = match error {
                TargetError::Invalid(_) if has_claimed => {
                    failed_claims += 1;
                    (SinkState::Failed, (FAILED_PAUSE * failed_claims).min(FAILED_PAUSE_MAX))
                }
                TargetError::Invalid(_) => (SinkState::Failed, FAILED_PAUSE),
                TargetError::Unavailable(_) => (SinkState::Retrying, Duration::ZERO),
                TargetError::Fenced(epoch) => {
                    fenced_by = epoch;
                    (SinkState::Retrying, Duration::ZERO)
                }
            };
            let message = error.to_string();
            let message = shortened(&options.map_or_else(|| message.clone(), |options| options.redact(&message)));
            // A view shows only the failures of its changelog. Its other faults come from the log, and quote no rows.
            let can_quote_rows = has_claimed && (self.log.of_view.is_none() || state == SinkState::Failed);
            self.report(state, message, can_quote_rows).await;

            attempts.pause(pause_min).await;
        }
    }

    /// Whether the sink is the changelog of a view that cannot feed it. The view reports the reason.
    fn waits_for_own_view(&self) -> bool {
        let Environment { shard, views, .. } = &*self.environment;
        let can_feed = || views.view(&self.sink.name).is_some_and(|view| !view.is_stopped() && !view.lacks_rights());
        self.log.of_view.is_some() && !(shard.leads().is_some() && can_feed())
    }

    async fn report(&mut self, state: SinkState, error: String, can_quote_rows: bool) {
        while let Ok(request) = self.requests.try_recv() {
            let _ = request.answer.send(Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, &error)));
        }

        let reported = self.log.report(state, Some(error.clone())).await;
        let error =
            if can_quote_rows { "it can quote a row, so only daybook.sinks or daybook.views shows it" } else { &error };
        match reported {
            Ok(false) => {}
            _ if state == SinkState::Waiting => {
                tracing::info!(sink = self.sink.name, reason = error, "sink waits for its input")
            }
            _ if state == SinkState::Failed => tracing::error!(sink = self.sink.name, error, "sink has failed"),
            _ => tracing::warn!(sink = self.sink.name, error, "sink will retry"),
        }
    }

    async fn connect_and_write(
        &mut self,
        fenced_by: Epoch,
        resolved: &mut Option<SinkOptions>,
    ) -> Result<Infallible, Fault> {
        let (environment, log) = (Arc::clone(&self.environment), self.log.clone());
        if let Some((changelog, view)) =
            log.of_view.as_ref().and_then(|own| Some((own, environment.views.view(&log.name)?)))
        {
            view.attach_changelog(&changelog.shared_with_view);
        }
        self.add_columns().await?;
        self.hold_records().await?;
        check_owner_rights(environment.views.owner_verdict(self.definition))?;
        let options = resolved.insert(environment.options_of(&self.sink)?).clone();

        let plan = environment.plan(&self.sink)?;
        // Some targets keep each claim, such as Iceberg as a snapshot.
        if let SinkFeed::View(view) = &plan.feed {
            let captured = CapturedTopics::of(view);
            while let Err(fault) = captured.check_complete(&log.shard, log.shard.applied()) {
                if !matches!(fault, Fault::Incomplete) {
                    return Err(fault);
                }
                self.report(SinkState::Waiting, INCOMPLETE.to_owned(), false).await;
                tokio::time::sleep(COPY_INTERVAL).await;
            }

            // A restored view can have rows that were already erased in the target.
            while log.stored().restored_ends.is_some() && environment.views.awaits_erasure(&view.view.name()) {
                self.report(SinkState::Waiting, AWAITS_ERASURE.to_owned(), false).await;
                tokio::time::sleep(COPY_INTERVAL).await;
            }

            upserts::check_view(view, log.shard.applied()).await?;
        }

        let (kind, spec) = environment.target_of(&self.sink, &plan, &options)?;
        let scratch = spec.scratch_directory.clone();
        let lacks_timeline = kind.is_some() && !spec.cluster.stores_timeline;
        let mut target = match kind {
            Some(kind) => connect(kind, spec).await?,
            None => Box::new(TopicTarget::connect(log.clone(), spec, &plan).await?),
        };

        let epoch = self.next_epoch(fenced_by).await?;
        let found = target.claim(epoch).await?;
        if let Some(used) = found.as_ref().map(|found| found.version.epoch()).filter(|used| *used >= epoch) {
            return Err(TargetError::Fenced(used).into());
        }

        log.note_target(&options, plan.keys.schema()).await?;

        let SinkDefinition { id: sink, reloads, .. } = self.sink;
        let connection = Connection {
            target,
            log,
            views: environment.views.clone(),
            definition: self.definition,
            sink,
            reloads,
            versions: self.versions.clone(),
            keys: plan.keys,
            options,
            epoch,
            found,
        };
        let write = async {
            match (plan.feed, &plan.topics[..]) {
                (SinkFeed::View(view), _) => upserts::run(connection, *view, scratch, &mut self.requests).await,
                (SinkFeed::Records(query), [topic]) => appends::run(connection, *topic, query).await,
                _ => {
                    Err(TargetError::invalid("its input now needs stored state; drop the sink and create it again")
                        .into())
                }
            }
        };

        tokio::select! {
            ended = write => ended,
            // Until the next claim, any cluster with a sink of this name could adopt the target.
            () = environment.upgraded(), if lacks_timeline => {
                Err(TargetError::unavailable("the cluster was upgraded, so the sink claims its target again").into())
            }
        }
    }

    /// Makes retention wait for a sink of appends that has never reached its target. After that, each
    /// position that the sink stores names the records that it still needs.
    async fn hold_records(&self) -> Result<(), Fault> {
        let stored = self.log.stored();
        if !stored.progress.is_empty() {
            return Ok(());
        }

        let plan = self.environment.plan(&self.sink)?;
        let (SinkFeed::Records(_), &[topic]) = (&plan.feed, &plan.topics[..]) else { return Ok(()) };
        let needed = Some(NeededRecords { topic, from: Vec::new() });
        if stored.needed == needed {
            return Ok(());
        }

        // The log takes progress only from a sink that it knows.
        self.log.report(SinkState::Starting, None).await?;
        let change = SinkChange::Advance { epoch: stored.epoch, progress: stored.progress, needed, parked: Vec::new() };
        self.log.update(change).await.map(drop)
    }

    async fn add_columns(&self) -> Result<(), Fault> {
        match self.environment.views.add_sink_columns(&self.sink) {
            Ok(Some(change)) => self.log.shard.propose(change).await?.answer.map_err(TargetError::unavailable)?,
            Ok(None) => {}
            Err(DraftError::Invalid(error)) if error.sqlstate == sqlstate::IO_ERROR => {
                return Err(TargetError::unavailable(error).into());
            }
            Err(error) => {
                tracing::warn!(sink = self.sink.name, %error, "sink continues with the earlier columns of its table")
            }
        }
        Ok(())
    }

    /// Only a node that still leads can outbid the epoch that it has seen in the target.
    async fn next_epoch(&self, fenced_by: Epoch) -> Result<Epoch, Fault> {
        if fenced_by.0 >= EPOCH_MAX / 4 * 3 {
            return Err(
                TargetError::invalid("the epoch in the target is damaged; delete the sink's position there").into()
            );
        }

        let seconds = (self.log.shard.now().0 / 1000 - EPOCH_START_SECONDS).clamp(0, (EPOCH_MAX / 2).into());
        let epoch_min = (fenced_by.0 + 1).max(seconds as u32);
        let epoch = self.log.update(SinkChange::Claim { epoch_min }).await?;
        assert!(
            (u64::from(epoch_min)..=EPOCH_MAX.into()).contains(&epoch),
            "an epoch exceeds all earlier ones and fits 31 bits"
        );
        Ok(Epoch(epoch as u32))
    }
}

pub(crate) async fn connect(kind: &TargetKind, spec: TargetSpec) -> Result<Box<dyn Target>, TargetError> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, (kind.connect)(spec)).await;
    connected.map_err(|_| TargetError::Unavailable(format!("the target has not answered for {CONNECT_TIMEOUT:?}")))?
}

impl Environment {
    /// The sink that this node runs for a definition.
    fn sink_of(&self, stored: &Definition) -> Option<SinkDefinition> {
        let item = || self.views.definitions().item_of(stored);
        match stored.kind {
            DefinitionKind::Sink if self.kinds.is_some() => item().sink().ok().cloned(),
            DefinitionKind::MaterializedView => changelog_of(&item()),
            _ => None,
        }
    }

    pub fn plan(&self, sink: &SinkDefinition) -> Result<SinkPlan, SqlError> {
        let SinkInput::Topic(name) = &sink.input else {
            return self.views.plan_sink(sink, sink.input.select().unwrap_or_default());
        };
        if sink.requires_upserts() {
            return Err(SqlError::unsupported("the records of a topic can only be appended")
                .with_hint("for upserts, create a table with a key over the topic"));
        }

        let unknown = || SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("topic \"{name}\" does not exist"));
        let topics = vec![self.shard.catalog().topic(name).ok_or_else(unknown)?.id];
        let keys = RowKeys::named(&record_schema(), sink.key.as_deref().unwrap_or(&["key".to_owned()]))?;
        Ok(SinkPlan { keys, topics, feed: SinkFeed::Records(None) })
    }

    /// The options of the sink and of its connection, with the current values of their secrets.
    pub fn options_of(&self, sink: &SinkDefinition) -> Result<SinkOptions, SqlError> {
        let Some((name, kind)) = sink.connection.as_ref().zip(self.kind_of(sink)?) else {
            return SinkOptions::from_iter(&sink.options).resolve(&self.policy);
        };

        let kind = ConnectionKind { names: kind.names, options: kind.connection_options() };
        self.views
            .definitions()
            .connection(name)?
            .connection()?
            .options_with(&kind, &sink.options)?
            .resolve(&self.policy)
    }

    /// `None` for a topic of this cluster.
    fn kind_of(&self, sink: &SinkDefinition) -> Result<Option<&'static TargetKind>, SqlError> {
        let kinds = self.kinds.unwrap_or_default();
        let kind = kinds.iter().find(|kind| kind.names.contains(&&*sink.kind));
        if kind.is_none() && sink.written_topic().is_none() {
            let names = Vec::from_iter(kinds.iter().flat_map(|kind| kind.names).copied().chain(["topic"]));
            return Err(SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("\"{}\" is not a kind of target", sink.kind),
            )
            .with_hint(format!("the kinds are {}", names.join(", "))));
        }
        Ok(kind)
    }

    /// The kind is `None` for a topic of this cluster. Fails if the connection of the sink does not allow the target.
    pub fn target_of(
        &self,
        sink: &SinkDefinition,
        plan: &SinkPlan,
        options: &SinkOptions,
    ) -> Result<(Option<&'static TargetKind>, TargetSpec), SqlError> {
        let kind = self.kind_of(sink)?;
        let known = kind.map_or(topic_target::OPTIONS.to_vec(), |kind| {
            [kind.options, kind.connection_options().as_slice(), &[TAKE_OVER_OPTION]].concat()
        });
        if let Some(name) = options.values().keys().find(|name| !known.contains(&name.as_str())) {
            return Err(SqlError::invalid_parameter(format!("a sink into {} has no option \"{name}\"", sink.kind))
                .with_hint(format!("the options are mode, key, {}", known.join(", "))));
        }

        let options = TargetOptions(options.values().clone());
        let take_over = options.parsed(TAKE_OVER_OPTION).map_err(Fault::from)?.unwrap_or(0);
        let spec = TargetSpec {
            id: sink.id,
            name: sink.first_name().to_owned(),
            mode: if matches!(plan.feed, SinkFeed::Records(_)) { SinkMode::Append } else { SinkMode::Upsert },
            schema: Arc::clone(plan.keys.schema()),
            key: plan.keys.columns().to_vec(),
            is_records: matches!(plan.feed, SinkFeed::Records(None)),
            options,
            files_directory: self.policy.directory.clone(),
            may_use_aws_role: self.policy.may_use_aws_role,
            active_sinks: self.active_sinks(),
            cluster: SinkCluster::new(&self.shard.timelines(), take_over, self.stores_timelines()),
            scratch_directory: self.scratch_of(sink),
        };

        if let Some((name, kind)) = sink.connection.as_ref().zip(kind) {
            let definitions = self.views.definitions();
            let connection = definitions.connection(name)?.connection()?;
            let targets = (kind.targets)(&spec).map_err(Fault::from)?;
            targets.iter().try_for_each(|target| connection.check_target(target))?;
        }
        Ok((kind, spec))
    }

    /// Its files can contain keys. An erasure changes the name, so that every member removes them.
    pub fn scratch_of(&self, sink: &SinkDefinition) -> PathBuf {
        let suffix = self.views.sink_rebuilt_at(sink).map(|lsn| format!("-{lsn}")).unwrap_or_default();
        self.scratch.join(format!("{}{suffix}", sink.id))
    }

    /// Whether all members can read an owner that includes a timeline.
    fn stores_timelines(&self) -> bool {
        self.shard.rules() >= RulesVersion::CLUSTER_OPERATIONS
    }

    /// Waits until [`Self::stores_timelines`] is true.
    async fn upgraded(&self) {
        while !self.stores_timelines() {
            tokio::time::sleep(UPGRADE_INTERVAL).await;
        }
    }

    fn active_sinks(&self) -> Vec<String> {
        self.views.definitions().sinks().filter(|sink| !sink.paused).map(|sink| sink.first_name().to_owned()).collect()
    }
}
