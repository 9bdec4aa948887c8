//! The service that runs the sinks of a node, and through which SQL statements reach them.
//!
//! The SQL layer calls the trait `SinkControl`, which [`Sinks`] implements. It checks the target for `CREATE SINK`,
//! computes the status and the lag, lists, retries and skips the *parked* rows that a target has refused, and waits for
//! a position. The state of a sink is in the log, so these calls work on every member. Only `VERIFY SINK` needs the
//! member that runs the sink.
//!
//! A member runs a sink while it holds its *lease*. A sink is *placed* if only some members may run it, for example
//! because of its option `members`. The other members may then lack its input. A *changelog* is a topic to which a view
//! writes its changes, and runs like a sink. A sink stores its *progress* (how far it has delivered) and its *report*
//! (its state and errors) in the log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use daybook_command::SinkChange;
use daybook_connector_api::lifecycle::Supervisor;
use daybook_connector_api::sink::{SinkMode, TargetError, TargetGroup, TargetKind};
use daybook_connector_statements::sink::{
    ConnectorPolicy, ParkedRow, SinkControl, SinkDefinition, SinkOptions, SinkState, SinkStatus, TableCounters,
    Verification,
};
use daybook_connector_statements::source::SourceControl;
use daybook_handle::{DefinitionId, DefinitionKind, Definitions, ShardClient, StoredSink};
use daybook_sql_catalog::CatalogItem;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, NodeId, Offset, TimestampMs};
use daybook_view::{SinkPlanner, Views, changelog_of};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::abilities::check_abilities;
use crate::fault::Fault;
use crate::lost_records::{HAS_LOST_RECORDS, is_passed};
use crate::parking::Parked;
use crate::progress::{DeliveryProgress, Report, SinkLog, from_json};
use crate::runner::{Environment, connect};
use crate::upserts::VerifyRequest;
use crate::{event_target, topic_target};

/// The longest pause between two looks at the position of a sink.
const WAIT_INTERVAL_MAX: Duration = Duration::from_millis(25);
/// How long a statement waits for a target, and how much longer for each table.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const TABLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A caller that has waited for less time looks at the position after each entry.
const EAGER_WAIT_MAX: Duration = Duration::from_millis(16);
const LAG_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const NO_HOLDER: &str = "no member runs it; start one that has its label and its input, or change its option members";

/// The sinks of a shard. Clones are cheap.
#[derive(Clone)]
pub struct Sinks(Arc<Supervisor<Environment>>);

impl Sinks {
    /// Runs the defined sinks and the changelogs of views whose leases this node gets. Each has its own directory
    /// in `scratch`. Without `kinds`, only the changelogs run.
    pub fn start(
        shard: ShardClient,
        views: Views,
        sources: Option<Arc<dyn SourceControl>>,
        policy: ConnectorPolicy,
        scratch: PathBuf,
        kinds: Option<&'static [TargetKind]>,
    ) -> std::io::Result<Self> {
        let environment = Environment { shard: shard.clone(), views, sources, policy, scratch, kinds };
        let supervisor = Supervisor::start(shard, environment, Handle::current())?;
        tokio::spawn(report_lags(Arc::downgrade(&supervisor)));
        tokio::spawn(check_abilities(Arc::downgrade(&supervisor)));
        Ok(Self(supervisor))
    }

    /// Stops all sinks. What they have not committed is sent again at the next start.
    pub async fn close(&self) {
        self.0.close().await;
    }

    fn shard(&self) -> &ShardClient {
        &self.0.environment.shard
    }

    fn definition(&self, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        let found = self
            .0
            .environment
            .views
            .definitions()
            .get(name)
            .filter(|found| found.kind == DefinitionKind::Sink)
            .cloned();
        found.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("sink \"{name}\" does not exist")))
    }

    fn log(&self, name: &str) -> Result<SinkLog, SqlError> {
        Ok(SinkLog::new(self.shard().clone(), self.definition(name)?.stored()))
    }

    /// Computes the row of a sink in `daybook.sinks`, from what the sink has stored in the log and from its lease.
    fn status(&self, definition: &CatalogItem) -> Result<SinkStatus, SqlError> {
        let sink = definition.sink()?;
        let stored = self.shard().sink(definition.name.clone());
        let progress: DeliveryProgress = from_json(&stored.progress)?;
        let report: Report = from_json(&stored.report)?;

        let holder = self.shard().lease_holder(definition.id);
        let is_placed = self.is_placed(definition);
        // Without a stored lease, the leader runs only a sink that is placed on it, or that has begun there.
        let may_run = |node: &NodeId| {
            !is_placed
                || !stored.report.is_empty()
                || self.0.environment.views.placement().includes(definition.id, *node)
        };
        let member = holder.filter(may_run);

        // A member without the input cannot compute the lag, so it takes what the other members have reported.
        let reported = || {
            self.shard()
                .member_reports()
                .values()
                .filter(|of| of.in_sync)
                .filter_map(|of| of.sink_lag_ms(definition.id))
                .min()
        };
        let reported = if self.has_input(sink) { None } else { reported() };
        let lag_ms = reported.unwrap_or_else(|| self.lag_ms(definition, sink, &stored, &progress, &report));

        let (state, last_error) = match member {
            _ if sink.paused || definition.is_paused_by_server() => (SinkState::Paused, report.error),
            None if is_placed => (SinkState::Retrying, Some(NO_HOLDER.to_owned())),
            _ => (report.state, report.error),
        };
        let own_view = definition
            .uses
            .contains(&sink.view_name())
            .then(|| self.0.environment.views.view(&sink.view_name()))
            .flatten();
        let has_lost_records = progress.has_lost_records && stored.parked_count > 0
            || state != SinkState::Running && is_passed(self.shard(), definition, &stored, &progress)
            || own_view.is_some_and(|view| view.has_lost_records());
        let last_error = last_error.or_else(|| has_lost_records.then(|| HAS_LOST_RECORDS.to_owned()));
        Ok(SinkStatus {
            name: sink.name.clone(),
            state,
            lsn: progress.committed.map(|committed| committed.lsn),
            lag_ms: Some(lag_ms),
            rows_written: progress.rows_written,
            parked_rows: stored.parked_count,
            last_error,
            recent_errors: report.recent_errors,
            has_lost_records,
            member,
        })
    }

    fn is_placed(&self, definition: &CatalogItem) -> bool {
        let views = &self.0.environment.views;
        views.definitions().all().any(|item| item.label().is_some())
            && views.placement().assignment(definition.id).is_some()
    }

    fn has_input(&self, sink: &SinkDefinition) -> bool {
        self.0.environment.views.sink_planner().views_of_sink(sink).iter().all(|view| !view.is_elsewhere())
    }

    /// The lags of the placed sinks whose input this member has.
    fn lags_to_report(&self) -> Vec<(DefinitionId, u64)> {
        let definitions = self.0.environment.views.definitions();
        let placed = definitions.of_kind(DefinitionKind::Sink).filter(|item| self.is_placed(item));
        let known = placed.filter(|item| item.sink().is_ok_and(|sink| self.has_input(sink)));
        known.filter_map(|item| Some((item.id, self.status(item).ok()?.lag_ms?))).collect()
    }

    /// The age of the oldest change that the target lacks. Without the input, this is only an upper bound.
    fn lag_ms(
        &self,
        definition: &CatalogItem,
        sink: &SinkDefinition,
        stored: &StoredSink,
        progress: &DeliveryProgress,
        report: &Report,
    ) -> u64 {
        // If the first missing change is unknown, it is not older than the last commit.
        let since = self.first_missing_change(sink, stored, progress).unwrap_or(Some(TimestampMs::NONE));
        let since = since.map(|time| if time.0 > 0 { time } else { progress.committed_at.max(definition.created_at) });
        // After a failure, the target can also lack rows that were committed.
        let since = since.into_iter().chain(report.failed_at).min();
        let own_lag_ms = since.map_or(0, |time| u64::try_from(self.shard().now().0 - time.0).unwrap_or(0));

        let views = self.0.environment.views.sink_planner().views_of_sink(sink);
        views.iter().map(|view| view.status().lag_ms).fold(own_lag_ms, u64::max)
    }

    /// The time of the oldest change that the target lacks, or `Some(None)` if it lacks nothing. `None` if that is
    /// unknown. `stored.needed` names the topic of a sink that appends records.
    fn first_missing_change(
        &self,
        sink: &SinkDefinition,
        stored: &StoredSink,
        progress: &DeliveryProgress,
    ) -> Option<Option<TimestampMs>> {
        let committed = progress.committed.as_ref()?;
        let Some(needed) = &stored.needed else {
            let views = self.0.environment.views.sink_planner().views_of_sink(sink);
            let times: Option<Vec<_>> = views.iter().map(|view| view.first_change_after(committed.lsn)).collect();
            return Some(times?.into_iter().flatten().min());
        };

        let offsets = committed.offsets.iter().copied().chain(std::iter::repeat(0));
        let is_at_end = |id, next, end| next >= end || self.shard().offset_gaps(id).first_from(next) >= end;
        let cut = self.shard().cut_of(&[needed.topic]);
        if cut.partitions().zip(offsets).all(|((id, cut), next)| is_at_end(id, Offset(next), cut.end)) {
            return Some(None);
        }
        Some(self.shard().cuts_after(committed.lsn, vec![needed.topic], 1)?.first().map(|cut| cut.time))
    }

    /// For a sink with several tables, their names by their ids. It is empty while the sink cannot be planned.
    fn table_names(&self, name: &str) -> Result<BTreeMap<String, String>, SqlError> {
        let plans = self.0.environment.plans(self.definition(name)?.sink()?).unwrap_or_default();
        Ok(plans.into_iter().filter_map(|plan| Some((plan.table.id, plan.table.name?.to_string()))).collect())
    }

    /// The environment in which sinks are planned over `definitions`.
    fn environment_of(&self, definitions: Arc<Definitions>) -> Environment {
        let views = &self.0.environment.views;
        let draft = views.definitions().followed_by(definitions);
        Environment { views: views.with_draft(Arc::new(draft)), ..Environment::clone(&self.0.environment) }
    }
}

impl Environment {
    /// Checks and prepares the target without *claiming* it, so a running writer is not fenced. `None` for a topic of
    /// this cluster.
    async fn open_target(
        &self,
        sink: &SinkDefinition,
        options: &SinkOptions,
    ) -> Result<Option<Box<dyn TargetGroup>>, SqlError> {
        let plans = self.plans(sink)?;
        let (kind, mut specs) = self.targets_of(sink, &plans, options)?;
        self.mark_added_targets(sink, kind, &mut specs);
        let inputs = Vec::from_iter(plans.into_iter().flat_map(|plan| plan.topics));
        if let Some(kind) = kind {
            let wait_max = CONNECT_TIMEOUT + TABLE_TIMEOUT * specs.len() as u32;
            let silent = |_| TargetError::Unavailable(format!("the target has not answered for {wait_max:?}"));
            let connected = timeout(wait_max, connect(kind, specs)).await.map_err(silent).flatten();
            return connected.map(Some).map_err(|error| redacted(error.into(), options));
        }

        self.refuse_second_writer(sink, specs[0].mode)?;
        if sink.appends_events() {
            event_target::prepare(&self.shard, sink, &inputs).await?;
        } else {
            topic_target::prepare(&self.shard, &sink.name, &specs[0], &inputs).await?;
        }
        daybook_view::refuse_cycle(&sink.name, &self.views.definitions(), &self.shard.catalog())?;
        Ok(None)
    }

    /// Fails if a sink or a changelog already writes to the topic, unless all of them append. A writer of upserts
    /// deletes the keys that it does not have, and so would delete the rows of the other.
    fn refuse_second_writer(&self, sink: &SinkDefinition, mode: SinkMode) -> Result<(), SqlError> {
        let definitions = self.views.definitions();
        let mut others = definitions
            .sinks()
            .filter(|other| other.name != sink.name && other.written_topic() == sink.written_topic());

        let appends = |other: &SinkDefinition| other.appends_events() || SinkPlanner::appends(other, &definitions);
        if others.any(|other| mode == SinkMode::Upsert && !sink.appends_events() || !appends(other))
            || definitions
                .all()
                .filter_map(|view| changelog_of(view))
                .any(|view| view.written_topic() == sink.written_topic())
        {
            return Err(SqlError::invalid_parameter("another sink or a view already writes to this topic")
                .with_hint("choose another topic; only sinks that append can share one"));
        }
        Ok(())
    }
}

#[async_trait]
impl SinkControl for Sinks {
    fn check_options(&self, sink: &SinkDefinition, definitions: Arc<Definitions>) -> Result<(), SqlError> {
        let environment = self.environment_of(definitions);
        environment.targets_of(sink, &environment.plans(sink)?, &environment.options_of(sink)?).map(drop)
    }

    async fn check(&self, sink: &SinkDefinition, definitions: Arc<Definitions>) -> Result<Vec<String>, SqlError> {
        let of_original = definitions.get(&sink.name).is_some_and(|stored| stored.belongs_to_original());
        if of_original && sink.written_topic().is_none() {
            self.check_options(sink, definitions)?;
            return Ok(vec![
                "this server is a copy, so the target is not checked until the sink is resumed".to_owned(),
            ]);
        }

        let environment = self.environment_of(definitions);
        let options = environment.options_of(sink)?;
        Ok(environment.open_target(sink, &options).await?.map(|target| target.notices()).unwrap_or_default())
    }

    async fn finish(&self, sink: &SinkDefinition, counters: &TableCounters) -> Result<Vec<String>, SqlError> {
        let options = self.0.environment.options_of(sink)?;
        let Some(mut target) = self.0.environment.open_target(sink, &options).await? else { return Ok(Vec::new()) };
        target.finish(counters).await.map_err(|error| redacted(error.into(), &options))
    }

    fn statuses(&self) -> Result<Vec<SinkStatus>, SqlError> {
        self.0.environment.views.definitions().of_kind(DefinitionKind::Sink).map(|sink| self.status(sink)).collect()
    }

    fn parked(&self, name: &str) -> Result<Vec<ParkedRow>, SqlError> {
        let stored = self.shard().parked_rows(name.to_owned());
        let tables = if stored.is_empty() { BTreeMap::new() } else { self.table_names(name)? };

        let rows = stored.into_iter().map(|(id, stored)| {
            let Parked { row, is_delete, lsn, time, shown, reason, .. } = Parked::decode(&stored.row)?;
            let table = row.table().and_then(|id| tables.get(id).cloned());
            let is_complete = serde_json::from_str::<serde::de::IgnoredAny>(&shown).is_ok();
            let row = if is_complete { shown } else { serde_json::json!({ "beginning": shown }).to_string() };
            Ok(ParkedRow { id, lsn, parked_at: time, table, is_delete, row, reason })
        });
        rows.collect()
    }

    async fn retry(&self, name: &str, id: Option<u64>) -> Result<u64, SqlError> {
        Ok(self.log(name)?.update(SinkChange::Retry { id }).await?)
    }

    async fn skip(&self, name: &str, id: Option<u64>) -> Result<u64, SqlError> {
        Ok(self.log(name)?.update(SinkChange::Skip { id }).await?)
    }

    async fn verify(&self, name: &str, repairs: bool) -> Result<Verification, SqlError> {
        let sink = self.definition(name)?.sink()?.clone();
        if SinkPlanner::appends(&sink, &self.0.environment.views.definitions()) {
            return Err(SqlError::unsupported(format!("sink \"{name}\" appends, and only upserts can be verified")));
        }

        if sink.is_changelog() {
            return Err(SqlError::unsupported(format!("sink \"{name}\" is a changelog, and cannot be verified"))
                .with_hint("ALTER SINK … RELOAD compares the topic with the input, and writes the differences"));
        }

        let stopped = || {
            SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("sink \"{name}\" is paused or was interrupted"),
            )
            .with_hint("try again when daybook.sinks shows it as running")
        };
        let requests = self.0.api_of(name).ok_or_else(stopped)?;
        let (answer, answered) = oneshot::channel();
        requests.send(VerifyRequest { repairs, answer }).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }

    /// Waits until the sink has committed `lsn` in its target. A position from before a restore (`restored_ends`) does
    /// not count, because that LSN can mean another entry now.
    async fn wait(&self, name: &str, lsn: Lsn) -> Result<(), SqlError> {
        self.shard().wait_applied(lsn).await;
        let started = Instant::now();

        loop {
            let log = self.log(name)?;
            let applied = self.shard().applied();
            let stored = log.stored();
            let progress: DeliveryProgress = from_json(&stored.progress)?;
            if stored.restored_ends.is_none() && progress.committed.is_some_and(|committed| committed.lsn >= lsn) {
                return Ok(());
            }

            // Without a request, a sink stores no new position for entries that do not change its input. A request that
            // fails during a change of the leader is repeated.
            if stored.flush_requested < lsn {
                let _ = log.update(SinkChange::Flush).await;
            }
            // The pause grows with the wait. Only a new entry of the log can change the stored position.
            if started.elapsed() > EAGER_WAIT_MAX {
                sleep((started.elapsed() / 16).min(WAIT_INTERVAL_MAX)).await;
            }
            let _ = timeout(WAIT_INTERVAL_MAX, self.shard().wait_applied(applied.next())).await;
        }
    }
}

/// Reports the lag of each placed sink to the members that lack its input, until the sinks are dropped.
async fn report_lags(supervisor: Weak<Supervisor<Environment>>) {
    loop {
        sleep(LAG_REPORT_INTERVAL).await;
        let Some(sinks) = supervisor.upgrade().map(Sinks) else { return };
        if sinks.shard().is_replicated() {
            let _ = tokio::task::spawn_blocking(move || sinks.shard().report_sink_lags(sinks.lags_to_report())).await;
        }
    }
}

fn redacted(fault: Fault, options: &SinkOptions) -> SqlError {
    let error = SqlError::from(fault);
    SqlError { message: options.explain(&error.message), ..error }
}
