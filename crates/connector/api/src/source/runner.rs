//! Runs one source on the leader, for one term and one version of its definition.
//!
//! The [`Runner`] calls the code for the kind of source, and connects again after an error. It stops if retrying cannot
//! help, or if the owner of the source has lost a right. While the source is paused or stopped, it still updates the
//! figures in its status, such as the WAL that the database retains.
//!
//! It also completes a *promotion*, which ends a copy so that clients can write to its topics. When the source has
//! reached the end of its upstream, the runner marks the definition as promoted. The next run then releases the topics.
//!
//! A *source* copies data from another system, its *upstream*, into topics. The supervisor (`lifecycle/supervisor.rs`)
//! creates a runner through `Connectors::prepare`, and cancels it when the definition or the leader changes. The
//! `SourceContext` has the parsed definition, the status that users see, and the log (`shard`). Its proposals are
//! *fenced*: they are refused after this Raft term.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{AlterDefinition, ChangeDefinitions, DefinitionChange, DefinitionId, ReleaseTopics};
use daybook_connector_statements::recent_errors::{RecentError, RecentErrors, error_code};
use daybook_connector_statements::source::{
    Alteration, ConnectionDefinition, ConnectorPolicy, Promotion, SourceDefinition, SourceKind, SourceState,
    SourceStatus,
};
use daybook_event_store::EventStore;
use daybook_handle::{Definition, DefinitionKind, Definitions, HeldLease, ShardHandle, connection_name};
use daybook_types::{Lsn, TimestampMs};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::lifecycle::{Attempts, Connectors, DefinitionVersions};
use crate::source::{CaptureError, NodeParts, SourceContext, Upstream, UpstreamKind, source_kinds};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// How often the figures of a source that does not run are renewed, and how long that may take.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the status is searched for tables that have stopped.
const STOPS_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the reason and the remedy if the owner of a source may no longer run it.
pub type OwnerLoss = Box<dyn Fn(&Definition, &Definitions) -> Option<(String, String)> + Send + Sync>;

/// What all sources of a node share.
pub(crate) struct Environment {
    pub store: EventStore,
    pub is_enabled: bool,
    pub policy: ConnectorPolicy,
    pub kinds: &'static [UpstreamKind],
    pub parts: NodeParts,
    pub owner_loss: OwnerLoss,
    /// The errors of each source that have occurred on this node since it was started.
    pub recent_errors: Mutex<BTreeMap<DefinitionId, RecentErrors>>,
}

pub(crate) struct Runner {
    environment: Arc<Environment>,
    context: SourceContext,
    /// The last change of the definition.
    altered: Lsn,
    definition: DefinitionId,
}

impl Environment {
    pub fn context(&self, source: &SourceDefinition, shard: ShardHandle) -> SourceContext {
        let stored = source.connection().and_then(|name| shard.definitions().get(&connection_name(name)).cloned());
        let connection = stored.and_then(|stored| {
            let name = stored.shown_name().to_owned();
            Some(ConnectionDefinition { name, ..ConnectionDefinition::parse(&stored.text).ok()? })
        });

        SourceContext {
            source: source.with_access(&self.policy, connection),
            store: self.store.through(shard),
            status: watch::Sender::default(),
            catch_ups: Default::default(),
            comparisons: Default::default(),
            temporary_files: self.parts.temporary_files.clone(),
        }
    }

    /// Creates the driver for a kind of source. Fails if this node runs no sources, or does not have that kind.
    pub fn upstream(&self, kind: SourceKind) -> Result<Box<dyn Upstream>, CaptureError> {
        if !self.is_enabled {
            return Err(CaptureError::lost(
                "this node was started without sources",
                "Start it without --without-sources, and with node.run_sources = true.",
            ));
        }

        let declared = self.kinds.iter().find(|declared| declared.source == kind);
        let declared = declared.ok_or_else(|| CaptureError::new(format!("this node has no source FROM {kind}")))?;
        Ok((declared.upstream)(&self.parts))
    }

    /// Parses the stored definition of a source, with its current name and connection. Returns `None` if a newer
    /// version has written the definition.
    pub fn parse(&self, stored: &Definition) -> Option<SourceDefinition> {
        let source = SourceDefinition::parse(&stored.text, &source_kinds(self.kinds)).ok()?.renamed(&stored.name);

        // A source depends only on its connection, which can have been renamed.
        let current = stored.uses.first().and_then(|used| used.strip_suffix(connection_name("").as_str()));
        let mut source = current.map(|current| source.using(current)).unwrap_or(source);
        source.paused |= stored.is_paused_by_server() && source.promotion != Promotion::Done;
        Some(source)
    }
}

impl Connectors for Environment {
    type Api = Arc<SourceContext>;
    type Runner = Runner;
    const THREAD_NAME: &'static str = "source";
    const STACK_BYTES: usize = 8 * 1024 * 1024;

    fn runs(&self, stored: &Definition) -> bool {
        stored.kind == DefinitionKind::Source
    }

    fn prepare(
        self: &Arc<Self>,
        stored: &Definition,
        lease: &HeldLease,
        _: &DefinitionVersions,
    ) -> Option<(Self::Api, Runner)> {
        let context = self.context(&self.parse(stored)?, self.store.shard().fenced(lease.term?));
        let runner = Runner { environment: Arc::clone(self), context, altered: stored.altered, definition: stored.id };
        if runner.context.source.paused {
            runner.enter(SourceState::Paused);
        }
        Some((Arc::new(runner.context.clone()), runner))
    }

    async fn run(runner: Runner) {
        let source = &runner.context.source;
        loop {
            let loss = tokio::select! {
                biased;
                loss = runner.next_loss(None), if source.promotion != Promotion::Done => loss,
                () = runner.work() => return,
                never = runner.note_stopped_tables() => match never {},
            };
            runner.wait_for_rights(loss).await;
            runner.enter(if source.paused { SourceState::Paused } else { SourceState::Connecting });
        }
    }

    fn clean_up(&self, definitions: &Definitions) {
        self.recent_errors.lock().retain(|id, _| definitions.by_id(*id).is_some());
    }
}

impl Runner {
    /// Runs the source unless it is paused. If it is, or after an error that stops it, this only renews the figures.
    async fn work(&self) {
        if !self.context.source.paused && self.retry().await.is_ok() {
            return;
        }

        loop {
            self.observe().await;
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    /// Shows why the source has stopped, until its owner may run it again.
    async fn wait_for_rights(&self, mut loss: Option<(String, String)>) {
        while let Some((reason, remedy)) = loss.clone() {
            error!(source = self.context.source.name, reason, remedy, "the source has stopped");
            self.note_error(&reason, false, None);
            self.enter(SourceState::Stopped { reason, remedy: Some(remedy) });
            loss = self.next_loss(loss.as_ref()).await;
        }
    }

    /// Waits until the *loss*, which is the reason and the remedy for a right that the owner lacks, differs from
    /// `known`.
    async fn next_loss(&self, known: Option<&(String, String)>) -> Option<(String, String)> {
        let shard = self.environment.store.shard();
        let mut access = shard.watch_access();
        let mut changes = shard.watch_definitions();
        loop {
            // A dropped source stays as it is until the supervisor ends it.
            let definitions = shard.definitions();
            let loss = definitions.by_id(self.definition).map(|own| (self.environment.owner_loss)(own, &definitions));
            if let Some(loss) = loss.filter(|loss| loss.as_ref() != known) {
                return loss;
            }

            // The senders are part of the shard's state, which `self` keeps alive.
            tokio::select! {
                _ = access.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns when a phase of the promotion is complete, or with an error that stops the source.
    async fn retry(&self) -> Result<(), CaptureError> {
        let source = &self.context.source.name;
        let mut attempts = Attempts::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let Err(error) = attempts.run(self.attempt(), CaptureError::new).await else { return Ok(()) };

            let error = self.context.explain(error);
            let reason = error.what.clone();
            let remedy = error.remedy.clone();
            let logged =
                if error.quotes_data { "it can quote a row, so only daybook.sources shows it" } else { &reason };
            let code = error_code(&reason);
            self.note_error(&reason, error.quotes_data, None);
            if error.stops {
                error!(source, code, reason = logged, remedy, "the source has stopped");
                self.enter(SourceState::Stopped { reason, remedy });
                return Err(error);
            }

            warn!(source, code, reason = logged, remedy, "restarting the source");
            self.enter(SourceState::Retrying { reason, remedy });
            tokio::join!(attempts.pause(Duration::ZERO), self.observe());
        }
    }

    async fn attempt(&self) -> Result<(), CaptureError> {
        let source = &self.context.source;
        let shard = self.context.shard();
        // The definition changes first, so that no run can write to a topic that clients write to.
        if source.promotion == Promotion::Done {
            shard.propose(ReleaseTopics { source: source.name.clone() }).await?;
            self.enter(SourceState::Promoted);
            return Ok(());
        }

        self.environment.upstream(source.kind)?.run(&self.context).await?;
        if source.promotion != Promotion::Requested {
            return Err(CaptureError::new("the connection has ended"));
        }

        // `force` marks the promotion as done instead of requested. The changed definition ends this run.
        let text = source.altered(&Alteration::Promote { force: true })?.text();
        let uses = Vec::from_iter(source.connection().map(connection_name));
        let alter = AlterDefinition { kind: DefinitionKind::Source, name: source.name.clone(), text, uses };
        let change = ChangeDefinitions {
            expected: vec![(source.name.clone(), self.altered)],
            changes: vec![DefinitionChange::Alter(alter)],
        };
        info!(source = source.name, "the source has reached the end and is being promoted");
        shard.propose(change).await?.map(drop).map_err(|refusal| CaptureError::new(refusal.to_string()))
    }

    /// Asks the other system for the figures in the status, such as the retained WAL, without reading any changes.
    async fn observe(&self) {
        let definitions = self.environment.store.shard().definitions();
        if definitions.by_id(self.definition).is_none_or(|stored| stored.belongs_to_original()) {
            return;
        }

        let Ok(upstream) = self.environment.upstream(self.context.source.kind) else { return };
        if !matches!(timeout(OBSERVE_INTERVAL, upstream.observe(&self.context)).await, Ok(Ok(()))) {
            self.context.status.send_modify(forget_figures);
        }
    }

    /// Remembers the error of each table that stops while the source runs. Never returns.
    async fn note_stopped_tables(&self) -> Infallible {
        let mut known = BTreeSet::new();
        loop {
            sleep(STOPS_INTERVAL).await;
            let status = self.context.status.borrow();
            let stops = status
                .stopped_tables()
                .map(|(table, stop)| (table.name.to_string(), stop.reason.clone(), stop.quotes_data));
            let stops = BTreeSet::from_iter(stops);
            for (table, reason, quotes_data) in stops.difference(&known) {
                self.note_error(reason, *quotes_data, Some(table.clone()));
            }
            known = stops;
        }
    }

    fn note_error(&self, text: &str, quotes_data: bool, table: Option<String>) {
        let shard = self.environment.store.shard();
        let error = RecentError::new(TimestampMs(shard.clock().now_ms()), text, quotes_data);
        let error = RecentError { table, member: Some(shard.node()), ..error };
        self.environment.recent_errors.lock().entry(self.definition).or_default().note(error);
    }

    fn enter(&self, state: SourceState) {
        self.context.status.send_modify(|status| {
            if status.state != state {
                forget_figures(status);
            }
            status.state = state;
        });
    }
}

/// Removes the lag and the retained WAL from the status, because old figures would make the source look current.
fn forget_figures(status: &mut SourceStatus) {
    status.server_lsn = 0;
    status.behind_records = None;
    status.behind_ms = None;
    status.wal_retained_bytes = None;
}
