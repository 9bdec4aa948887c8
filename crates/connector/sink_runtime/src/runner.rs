//! Runs one sink on the member that holds its lease, and connects again after every fault.
//!
//! The supervisor creates a [`Runner`] for each version of the sink's definition. One attempt has these steps:
//!
//! 1. Check the rights of the sink's owner, resolve its secrets, and plan how each table is read (`planning`).
//! 2. Wait until the inputs can be read. For example, a source may still be copying a table.
//! 3. Connect to the target, which creates or alters its tables.
//! 4. Take a new *epoch* from the log, and *claim* the target with it. The target then refuses all lower epochs, so a
//!    former leader cannot write any more.
//! 5. Pass the connection to `upserts`, `append_records` or `append_growing_result`, which return only with a fault.
//!
//! The fault decides what follows. After an outage, the sink is shown as retrying, and pauses briefly. After an error
//! that a user must correct, it is shown as failed, and retries slowly. If one of several tables fails repeatedly, the
//! next attempt omits it. If the target has a higher epoch, the next attempt asks the log for one above that.
//!
//! [`Environment`] has what all sinks of a node share, and tells the supervisor which definitions to run.
//!
//! Terms:
//!
//! - The *lease* is the right of one member of the cluster to run this sink.
//! - A *changelog* is the topic to which a materialized view writes its changes. It runs as a sink for which
//!   `log.of_view` is set, and its state is shown with the view.
//! - A *load* sends all rows of a table. A *captured* table is one that a source copies from a database.
//! - `Fault::Incomplete` is not an error. It starts the next attempt without a report.
//!
//! `stopped` has the tables that the next connection omits. A *consistent* sink omits none, so that its target always
//! shows all tables at one LSN. The *supervisor* starts and ends the runners of a node as definitions and leases
//! change.

mod after_restore;
mod planning;
mod waits;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_command::{DefinitionId, NeededRecords, SinkChange, Stage};
use daybook_connector_api::lifecycle::{Attempts, Connectors, DefinitionVersions, Leases};
use daybook_connector_api::sink::{Epoch, SeparateTargets, SinkPosition, TargetError, TargetGroup, TargetKind};
use daybook_connector_statements::recent_errors::{RecentError, error_code};
use daybook_connector_statements::sink::{CONSISTENT_OPTION, ConnectorPolicy, SinkDefinition, SinkOptions, SinkState};
use daybook_connector_statements::source::SourceControl;
use daybook_handle::{Definition, DefinitionKind, Definitions, HeldLease, LeaseKeeper, ShardClient};
use daybook_text::{SqlError, sqlstate};
use daybook_view::{DraftError, OwnerVerdict, SinkFeed, SinkPlan, Views, changelog_of};
use tokio::sync::mpsc;

pub(crate) use self::planning::connect;
use crate::event_target::{ConditionalTarget, EventTarget};
use crate::fault::{Fault, INCOMPLETE, check_owner_rights};
use crate::incomplete_tables::{CapturedTopics, check_captured_rows, check_complete};
use crate::local_claims::LocalPaths;
use crate::parking::shortened;
use crate::progress::{SinkLog, dropped_columns};
use crate::stopped_tables::{Cause, Omitted, StoppedTables};
use crate::table_progress::{ONLY_TABLE, StoredTables};
use crate::topic_target::TopicTarget;
use crate::upserts::VerifyRequest;
use crate::writer::{ClaimedTable, Connection};
use crate::{append_growing_result, append_records, upserts};

/// How often a sink checks whether the copies of its tables have ended.
const COPY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the other tables wait for such a copy, unless the sink is consistent. Most migrations need less.
const COPY_WAIT_MAX: Duration = Duration::from_secs(60);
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
#[derive(Clone)]
pub(crate) struct Environment {
    pub shard: ShardClient,
    pub views: Views,
    /// `None` if the server has no sources.
    pub sources: Option<Arc<dyn SourceControl>>,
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
    /// Stores the state of the sink. The log refuses its commands once this member has lost the lease.
    pub log: SinkLog,
    pub requests: mpsc::Receiver<VerifyRequest>,
    stopped: StoppedTables,
}

impl Connectors for Environment {
    type Api = mpsc::Sender<VerifyRequest>;
    type Runner = Runner;
    const THREAD_NAME: &'static str = "sink";
    const STACK_BYTES: usize = daybook_view::STACK_BYTES;

    fn runs(&self, stored: &Definition) -> bool {
        self.sink_of(stored).is_some()
    }

    fn leases(&self, keeper: &mut LeaseKeeper, connectors: &[&Definition]) -> Leases {
        self.views.locator().poll_leases(keeper, connectors)
    }

    fn unfenced_target(&self, stored: &Definition) -> Option<String> {
        self.sink_of(stored).filter(|_| stored.kind != DefinitionKind::Sink)?.written_topic().map(str::to_owned)
    }

    fn further_inputs(&self, stored: &Definition) -> Vec<String> {
        let tables = self.sink_of(stored).map(|sink| self.views.definitions().tables_of_sink(&sink));
        tables.iter().flatten().map(|table| table.name.clone()).collect()
    }

    fn prepare(
        self: &Arc<Self>,
        stored: &Definition,
        lease: &HeldLease,
        versions: &DefinitionVersions,
    ) -> Option<(Self::Api, Runner)> {
        let mut sink = self.sink_of(stored)?;
        sink.paused |= stored.is_paused_by_server();

        let shard = self.shard.under(lease);
        // A sink waits until its entries are on disk, so that no target gets rows which a power failure could remove
        // from the log. A changelog needs no such wait: its records follow their input in the same log, and would be
        // lost with it.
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
                stopped: StoppedTables::default(),
            },
        ))
    }

    fn run(runner: Runner) -> impl Future<Output = ()> {
        runner.run()
    }

    /// Removes the local directories of dropped sinks. After a failure, the next change of the definitions tries again.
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
        let mut attempts = Attempts::new(PAUSE_MIN, PAUSE_MAX);
        let mut fenced_by = Epoch(0);
        if self.sink.paused {
            self.requests.close();
            while self.hold_records().await.is_err() {
                attempts.pause(FAILED_PAUSE).await;
            }
            return;
        }

        let mut failed_claims = 0;
        loop {
            let started = Instant::now();
            let epoch = self.log.stored().epoch;
            let mut options = None;
            let attempt = Box::pin(waits::reporting(self.log.clone(), self.connect_and_write(fenced_by, &mut options)));
            let Err(fault) = attempts.run(attempt, |cause| TargetError::invalid(cause).into()).await;
            let is_ending = self.log.shard.has_lost_lease() || self.is_outdated();
            if matches!(fault, Fault::Incomplete) || is_ending || self.waits_for_own_view() {
                attempts.pause(Duration::ZERO).await;
                continue;
            }
            if let Fault::LostWrites(reason) = fault {
                return self.wait_for_operator(reason).await;
            }
            let error = TargetError::from(fault);
            let has_claimed = self.log.stored().epoch != epoch;
            let message = error.to_string();
            let message = shortened(&options.map_or_else(|| message.clone(), |options| options.explain(&message)));
            if let TargetError::InvalidTable(name, _) = &error
                && self.stopped.note_failure(name, &message)
            {
                continue;
            }

            if started.elapsed() > FAILED_PAUSE_MAX {
                failed_claims = 0;
            }
            let (state, pause_min) = match error {
                TargetError::Invalid(_) | TargetError::InvalidTable(..) if has_claimed => {
                    failed_claims += 1;
                    (SinkState::Failed, (FAILED_PAUSE * failed_claims).min(FAILED_PAUSE_MAX))
                }
                TargetError::Invalid(_) | TargetError::InvalidTable(..) => (SinkState::Failed, FAILED_PAUSE),
                TargetError::Unavailable(_) => (SinkState::Retrying, Duration::ZERO),
                TargetError::Fenced(epoch) => {
                    fenced_by = epoch;
                    (SinkState::Retrying, Duration::ZERO)
                }
            };
            // A view shows only the failures of its changelog. Its other faults come from the log, and quote no rows.
            let can_quote_rows = has_claimed && (self.log.of_view.is_none() || state == SinkState::Failed);
            self.report(state, message, can_quote_rows).await;

            attempts.pause(pause_min).await;
        }
    }

    /// Whether the sink or an input has another definition now, so that the supervisor is about to start the next run.
    fn is_outdated(&self) -> bool {
        self.environment.versions_of(&self.log.name, &self.log.shard.definitions()) != self.versions
    }

    /// Whether the sink is the changelog of a view that cannot feed it. The view reports the reason.
    fn waits_for_own_view(&self) -> bool {
        let views = &self.environment.views;
        let can_feed = || views.view(&self.sink.name).is_some_and(|view| !view.is_stopped() && !view.lacks_rights());
        self.log.of_view.is_some() && !can_feed()
    }

    async fn report(&mut self, state: SinkState, error: String, can_quote_rows: bool) {
        while let Ok(request) = self.requests.try_recv() {
            let _ = request.answer.send(Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, &error)));
        }

        if state != SinkState::Waiting {
            self.note_error(&error, can_quote_rows);
        }
        let reported = self.log.report(state, Some(error.clone())).await;
        let code = error_code(&error);
        let error =
            if can_quote_rows { "it can quote a row, so only daybook.sinks or daybook.views shows it" } else { &error };
        match reported {
            Ok(false) => {}
            _ if state == SinkState::Waiting => {
                tracing::info!(sink = self.sink.name, reason = error, "sink waits for its input")
            }
            _ if state == SinkState::Failed => tracing::error!(sink = self.sink.name, code, error, "sink has failed"),
            _ => tracing::warn!(sink = self.sink.name, code, error, "sink will retry"),
        }
    }

    /// The errors of a changelog are listed with its view.
    fn note_error(&self, text: &str, can_quote_rows: bool) {
        let shard = &self.log.shard;
        let error = RecentError { member: Some(shard.node()), ..RecentError::new(shard.now(), text, can_quote_rows) };
        if self.log.of_view.is_none() {
            self.log.note_error(error);
        } else if let Some(view) = self.environment.views.view(&self.sink.name) {
            view.note_changelog_error(error);
        }
    }

    async fn connect_and_write(
        &mut self,
        fenced_by: Epoch,
        resolved: &mut Option<SinkOptions>,
    ) -> Result<Infallible, Fault> {
        let environment = Arc::clone(&self.environment);
        let log = self.log.clone();
        if let Some((changelog, view)) =
            log.of_view.as_ref().and_then(|own| Some((own, environment.views.view(&log.name)?)))
        {
            view.attach_changelog(&changelog.shared_with_view);
        }
        self.add_columns().await?;
        self.hold_records().await?;
        let verdict = environment.views.owner_verdict(self.definition);
        check_owner_rights(verdict.clone(), std::iter::empty())?;
        let options = resolved.insert(environment.options_of(&self.sink)?).clone();

        if options.flag(CONSISTENT_OPTION, false)? {
            self.stopped.require_consistency();
        }
        self.stopped.end_pause();
        let denial = self.stop_denied_tables(&verdict)?;
        // The error of a plan can name a table that the owner may not see.
        let plans = self.plans().map_err(|error| denial.map_or_else(|| error.into(), Fault::Target))?;
        self.stop_wrong_tables(&plans)?;
        self.wait_for_sources(&plans).await?;
        self.wait_for_inputs(&plans).await?;
        let (omitted_plans, plans): (Vec<_>, Vec<_>) =
            plans.into_iter().partition(|plan| self.stopped.contains(plan.table.name.as_ref()));
        let omitted = self.stopped.omitted(omitted_plans.iter().map(|plan| id_of(plan).to_owned()).collect());

        // The plans can have a table that was created after the first check.
        let names = plans.iter().filter_map(|plan| plan.table.name.as_ref());
        check_owner_rights(environment.views.owner_verdict(self.definition), names)?;
        // Connecting alters the target, and the name of the input can belong to another table by now.
        if self.is_outdated() {
            return Err(Fault::Incomplete);
        }

        let (kind, mut specs) = environment.targets_of(&self.sink, &plans, &options)?;
        let local_paths = LocalPaths::expect_claims(&log.shard, &self.sink, kind, &plans, &mut specs)?;
        let target = match kind {
            Some(kind) => connect(kind, specs).await?,
            None if self.sink.appends_conditionally() => {
                SeparateTargets::of_one(Box::new(ConditionalTarget::connect(&environment, log, &self.sink).await?))
            }
            None if self.sink.appends_events() => {
                let target = EventTarget::connect(&environment, log, &self.sink, &plans[0]).await?;
                SeparateTargets::of_one(Box::new(target))
            }
            None => {
                let target = TopicTarget::connect(&environment, log, specs.remove(0), &plans[0]).await?;
                SeparateTargets::of_one(Box::new(target))
            }
        };

        // A view keeps its changes only from the position of the whole sink on, so an omitted table can lose them. A
        // load would repair that, but not if the sink never loads, or if the target needs every change. Such a sink
        // omits no table.
        let delivery = target.delivery();
        if omitted.is_some() && (self.sink.skips_load() || delivery.needs_every_change) {
            self.stopped.require_consistency();
            return Err(Fault::Incomplete);
        }

        let connection = self.claim(target, &plans, omitted, options, fenced_by).await?;
        local_paths.note_claims(&self.log, connection.epoch, self.sink.reloads).await?;
        let dropped = dropped_columns(&*connection.target, &plans);
        let all_plans = Vec::from_iter(plans.iter().chain(&omitted_plans));
        self.log.note_target(kind, &connection.options, &all_plans, dropped).await?;
        self.write(connection, plans).await
    }

    /// One plan for each table. A table without stored rows has none, and is stopped.
    fn plans(&mut self) -> Result<Vec<SinkPlan>, SqlError> {
        let Self { environment, sink, stopped, .. } = self;
        if !sink.input.has_several_tables() {
            return environment.plans(sink);
        }
        environment
            .views
            .sink_planner()
            .plan_sink_tables_or_omit(sink, &mut |name, error| stopped.stop(name, SinkState::Failed, &error.message))
    }

    /// Stops the tables that the owner may not read, and returns the error of one. Fails if the sink cannot continue
    /// without them.
    fn stop_denied_tables(&mut self, verdict: &OwnerVerdict) -> Result<Option<TargetError>, Fault> {
        let OwnerVerdict::WithoutTables(denied) = verdict else { return Ok(None) };
        for (name, reason) in denied.iter() {
            if !self.stopped.stop_for(name, Cause::Denied, reason) {
                return Err(TargetError::invalid(reason).into());
            }
        }
        Ok(denied.values().next().map(TargetError::invalid))
    }

    /// Stops the tables whose captured rows are known to be wrong. Fails if the sink cannot continue without one of them.
    fn stop_wrong_tables(&mut self, plans: &[SinkPlan]) -> Result<(), Fault> {
        let definitions = self.environment.views.definitions();
        for plan in plans {
            let input = if let SinkFeed::View(view) = &plan.feed { view.view.name() } else { self.sink.name.clone() };
            let Err(fault) = check_captured_rows(&definitions, &input, self.log.shard.applied()) else { continue };
            let reason = TargetError::from(fault).to_string();
            if !plan.table.name.as_ref().is_some_and(|name| self.stopped.stop_for(name, Cause::WrongRows, &reason)) {
                return Err(TargetError::Invalid(reason).into());
            }
        }
        Ok(())
    }

    /// Waits until the stored inputs can be read. This precedes the claim, because some targets keep each claim, such as
    /// Iceberg as a snapshot.
    async fn wait_for_inputs(&mut self, plans: &[SinkPlan]) -> Result<(), Fault> {
        let shard = self.log.shard.clone();
        let stored = self.log.stored();
        let tables = StoredTables::read(&stored)?;

        let began = Instant::now();
        'plans: for plan in plans {
            if let SinkFeed::Growing(input) = &plan.feed {
                append_growing_result::check_view(input, shard.applied()).await?;
            }
            let can_wait = tables.can_wait(id_of(plan));
            let SinkFeed::View(view) = &plan.feed else { continue };

            // A restored view can have rows that were already erased in the target.
            while stored.restored_ends.is_some()
                && daybook_view::erasure::awaits_erasure(&self.environment.views, &view.view.name())
            {
                self.report(SinkState::Waiting, AWAITS_ERASURE.to_owned(), false).await;
                tokio::time::sleep(COPY_INTERVAL).await;
            }
            let name = plan.table.name.as_ref();
            if can_wait || self.stopped.contains(name) {
                continue;
            }

            let reason = name.map(|name| format!("table {name}: ")).unwrap_or_default() + INCOMPLETE;
            let is_behind = tables.get(id_of(plan)).is_behind;
            let captured = CapturedTopics::of(view, plans.len() > 1);
            while let Err(fault) = check_complete(&[&captured], &shard, shard.applied()) {
                if !matches!(fault, Fault::Incomplete) {
                    return Err(fault.of_table(name));
                }
                let has_waited = is_behind || began.elapsed() > COPY_WAIT_MAX;
                if has_waited && name.is_some_and(|name| self.stopped.stop(name, SinkState::Waiting, &reason)) {
                    continue 'plans;
                }
                self.report(SinkState::Waiting, reason.clone(), false).await;
                tokio::time::sleep(COPY_INTERVAL).await;
            }
            // A changelog does not wait for a copy, but it must not show NULLs that the database never had.
            if view.awaits_values() {
                self.report(SinkState::Waiting, reason, false).await;
                return Err(Fault::Incomplete);
            }
            upserts::check_view(view, shard.applied()).await.map_err(|fault| fault.of_table(name))?;
        }
        Ok(())
    }

    async fn claim(
        &self,
        mut target: Box<dyn TargetGroup>,
        plans: &[SinkPlan],
        omitted: Option<Omitted>,
        options: SinkOptions,
        fenced_by: Epoch,
    ) -> Result<Connection, Fault> {
        let epoch = self.next_epoch(fenced_by).await?;
        let found = target.claim(epoch).await?;
        assert_eq!(found.len(), plans.len(), "a claim answers for each table");
        let used = found.iter().flatten().map(|found| found.version.epoch()).max();
        if let Some(used) = used.filter(|used| *used >= epoch) {
            return Err(TargetError::Fenced(used).into());
        }

        let claimed = |(table, (plan, found)): (usize, (&SinkPlan, Option<SinkPosition>))| ClaimedTable {
            id: id_of(plan).to_owned(),
            name: plan.table.name.clone(),
            keys: plan.keys.clone(),
            labels: labels_of(plan, &*target, table),
            had_position: found.is_some(),
            found: found.filter(|found| found.sink == self.sink.id),
        };
        let tables = plans.iter().zip(found).enumerate().map(claimed).collect();
        Ok(Connection {
            target,
            log: self.log.clone(),
            environment: Arc::clone(&self.environment),
            definition: self.definition,
            sink: self.sink.id,
            reloads: self.sink.reloads,
            skips_load: self.sink.skips_load(),
            versions: self.versions.clone(),
            tables,
            omitted,
            options,
            epoch,
        })
    }

    async fn write(&mut self, connection: Connection, plans: Vec<SinkPlan>) -> Result<Infallible, Fault> {
        let ahead = self.tables_with_lost_writes(&connection, &plans)?;
        let mut views = Vec::new();
        for plan in plans {
            match (plan.feed, &plan.topics[..]) {
                (SinkFeed::View(view), _) => views.push(*view),
                (SinkFeed::Growing(input), _) => {
                    return append_growing_result::run(connection, *input).await;
                }
                (SinkFeed::Records(query), [topic]) => return append_records::run(connection, *topic, query).await,
                _ => {
                    let problem = "its input now needs stored state; drop the sink and create it again";
                    return Err(TargetError::invalid(problem).into());
                }
            }
        }
        upserts::run(connection, views, &ahead, self.environment.scratch_of(&self.sink), &mut self.requests).await
    }

    /// Makes retention wait for a sink of appends that has never reached its target. After that, each
    /// position that the sink stores names the records that it still needs.
    ///
    /// A sink that appends the result of a join or a window stores its first *mark* instead, which is an LSN at which a
    /// batch of rows ends. A restore can then tell which rows the result had.
    async fn hold_records(&self) -> Result<(), Fault> {
        let stored = self.log.stored();
        if !stored.progress.is_empty() || self.sink.input.has_several_tables() {
            return Ok(());
        }

        let plan = self.environment.plan(&self.sink)?;
        let change = match (&plan.feed, &plan.topics[..]) {
            (SinkFeed::Records(_), &[topic]) if stored.needed.as_ref().is_none_or(|needed| needed.topic != topic) => {
                let needed = Some(NeededRecords { topic, from: Vec::new() });
                SinkChange::Advance { epoch: stored.epoch, progress: stored.progress, needed, parked: Vec::new() }
            }
            (SinkFeed::Growing(_), _) if stored.mark.is_none() => SinkChange::Mark { epoch: stored.epoch },
            _ => return Ok(()),
        };

        // The log takes progress only from a sink that it knows.
        self.log.report(SinkState::Starting, None).await?;
        self.log.update(change).await.map(drop)
    }

    /// If the relation that the sink reads has gained columns, rebuilds the sink's own view of it with these columns.
    async fn add_columns(&self) -> Result<(), Fault> {
        match self.environment.views.sink_planner().add_sink_columns(&self.sink) {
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

    /// Takes a new epoch from the log, which is higher than the epoch `fenced_by` that the target has reported. Only a
    /// member that still holds the lease can do that.
    async fn next_epoch(&self, fenced_by: Epoch) -> Result<Epoch, Fault> {
        // Epochs that come from the clock end at half of the range. One this high is not real, and following it would
        // use up the rest.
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

/// Computes [`ClaimedTable::labels`]. A name that the target changes by itself is omitted, so its rename needs no load.
fn labels_of(plan: &SinkPlan, target: &dyn TargetGroup, table: usize) -> String {
    let renames_columns = target.column_ids(table).is_some();
    let columns = plan.table.columns.iter().zip(plan.keys.schema().fields()).filter_map(|(column, field)| {
        let name = if renames_columns { "" } else { field.name().as_str() };
        Some(format!("\0{} {name}", column.id?))
    });

    // The basis has the ids of the columns of a stored table already.
    let is_stored_table = matches!(&plan.feed, SinkFeed::View(input) if input.view.is_table());
    let columns = columns.filter(|_| !(renames_columns && is_stored_table));

    let name = plan.table.name.iter().filter(|_| !target.renames_table(table));
    name.map(ToString::to_string).chain(columns).collect()
}

/// The id under which the log knows a table of a sink.
pub(crate) fn id_of(plan: &SinkPlan) -> &str {
    if plan.table.name.is_some() { &plan.table.id } else { ONLY_TABLE }
}
