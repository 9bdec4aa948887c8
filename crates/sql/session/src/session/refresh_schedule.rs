//! Refreshes each materialized view with the option `refresh` when its interval has passed. Such a view is not
//! maintained incrementally, but runs its whole query each time.
//!
//! Only the leader does this. The log has the time of each view's last refresh, so a new leader continues the schedule.
//! If a former leader is still computing, the commit refuses one of the two refreshes.
//!
//! After an erasure in its input, a view is refreshed at once. That refresh writes all rows again, so that the erasure
//! can then remove all earlier records from the topic of the view.
//!
//! This file extends `Sql`, the handle of the SQL engine. In its `shared` state, `shard` is the handle of the log, and
//! `follows()` is true on a member that is not the leader. `follows_bucket` marks a read-only node that follows the
//! backups of another. The rows of such a view are the records of its own topic. An *erasure* permanently removes
//! chosen records, and a *follow-up* is the further erasure that removes their copies from that topic.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use daybook_account::{Account, Interruption};
use daybook_command::{ChangeDefinitions, DefinitionChange, DefinitionId};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, RefreshStatus};
use daybook_text::{sqlstate, written_name};
use daybook_types::Lsn;
use daybook_view::erasure::FollowUps;
use futures::FutureExt;
use tokio::task::JoinHandle;

use crate::context::define_error::propose;
use crate::execute::refresh_times::RefreshTimes;
use crate::execute::scheduled_view::owner_name;
use crate::execute::write::{Work, execute_write};
use crate::session::engine::Sql;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Further views wait, so that refreshes leave processors and memory for the queries of clients.
const RUNNING_MAX: usize = 4;
/// The pause after a failure doubles between these. It is never longer than the interval of the view.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// The time of the log can differ from that of this process, so a long wait is computed again.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// What the leader remembers about one view. Dropping it cancels a running refresh.
struct Schedule {
    /// The version of the definition.
    altered: Lsn,
    /// The view is not due before this, unless an erasure needs it.
    check_at: Instant,
    /// Set after a failure. An erasure then waits for `check_at` too.
    retry_pause: Option<Duration>,
    /// Returns whether it has succeeded.
    running: Option<JoinHandle<bool>>,
    /// The resource account of the last refresh, as soon as its statement has started. It can interrupt that statement.
    statement: Arc<OnceLock<Account>>,
}

impl Sql {
    /// Runs until it is cancelled.
    pub async fn refresh_on_schedule(self) {
        let mut changes = self.shared.shard.watch_definitions();
        let mut schedules = BTreeMap::new();
        loop {
            changes.mark_unchanged();
            let definitions = self.shared.definitions();
            let views = Vec::from_iter(definitions.all().filter(|item| item.is_scheduled()).cloned());
            if views.is_empty() {
                schedules.clear();
                if changes.changed().await.is_err() {
                    return;
                }
            } else if self.shared.follows_bucket || self.shared.shard.follows() {
                schedules.clear();
            } else {
                self.start_due_refreshes(views, &mut schedules);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn start_due_refreshes(&self, mut views: Vec<Arc<CatalogItem>>, schedules: &mut BTreeMap<DefinitionId, Schedule>) {
        let mut earlier = std::mem::take(schedules);
        for view in &views {
            let mut schedule = earlier.remove(&view.id).unwrap_or_else(|| Schedule::new(view));
            schedule.update(view);
            schedules.insert(view.id, schedule);
        }

        let mut running = schedules.values().filter(|schedule| schedule.running.is_some()).count();
        // The view that has waited longest gets the next free place.
        views.sort_by_key(|view| schedules[&view.id].check_at);
        for view in views {
            let Some(schedule) = schedules.get_mut(&view.id) else { continue };
            let is_time = schedule.check_at <= Instant::now();
            if running == RUNNING_MAX || schedule.running.is_some() || schedule.retry_pause.is_some() && !is_time {
                continue;
            }

            let shard = &self.shared.shard;
            // These are the erasures in the input of the view whose data its own topic can still have.
            let follow_ups = daybook_view::erasure::take_follow_ups(
                &self.shared.views,
                &view.name,
                view.altered,
                shard.applied(),
                |_| true,
            );
            if follow_ups.is_some() || is_time && self.is_due(&view, schedule) {
                schedule.statement = Arc::default();
                let refresh = self.clone().refresh(view, follow_ups, Arc::clone(&schedule.statement));
                schedule.running = Some(tokio::spawn(refresh));
                running += 1;
            }
        }
    }

    /// If the view is not due, chooses when to ask again. A `REFRESH` statement also postpones it.
    fn is_due(&self, view: &CatalogItem, schedule: &mut Schedule) -> bool {
        let shard = &self.shared.shard;
        let Some((_, time)) = RefreshStatus::of(view, shard).refreshed else { return true };

        let remaining = times_of(view).remaining(time, shard.record_time());
        if !remaining.is_zero() {
            schedule.check_at = Instant::now() + remaining.min(WAIT_MAX);
            schedule.retry_pause = None;
        }
        remaining.is_zero()
    }

    /// Returns whether it has succeeded.
    async fn refresh(
        self,
        view: Arc<CatalogItem>,
        follow_ups: Option<FollowUps>,
        statement: Arc<OnceLock<Account>>,
    ) -> bool {
        let shard = &self.shared.shard;
        // The rule erases the values of the records up to the present end of the view's topic. It is made before the
        // refresh, which writes all rows again after that end, and is proposed only if the refresh succeeds.
        let rule = follow_ups.as_ref().and_then(|due| due.rule(shard));
        if let Err(error) = Box::pin(self.refresh_as_owner(&view, follow_ups.is_some(), &statement)).await {
            self.note_failure(&view, &error).await;
            return false;
        }

        if let Some(due) = follow_ups {
            due.propose(shard, rule).await;
        }
        true
    }

    /// The statement counts against the limits of the owner, and `pg_stat_activity` shows it.
    async fn refresh_as_owner(
        &self,
        view: &CatalogItem,
        writes_all_rows: bool,
        statement: &OnceLock<Account>,
    ) -> Result<(), SqlError> {
        self.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
        let owner = self.shared.access.owner_of(view);
        let mut session = self.session(owner, owner_name(view), "daybook", "refresh");

        let name = written_name(self.shared.definitions().split_name(&view.name));
        let statements = session.parse(&format!("REFRESH MATERIALIZED VIEW {name}"))?;
        let running = session.start_statement(&statements[0])?;
        session.measure(&running, &statements[0]);
        statement.get_or_init(|| running.account.clone());
        let work = Work::Refresh { view: view.id, writes_all_rows };
        running.run(pin!(execute_write(&mut session.state, work))).await.map(drop)
    }

    /// Stores the SQLSTATE of a failed refresh in the log, where `daybook.views` finds it. A serialization error only
    /// means that a concurrent change has won, and is not stored. The message can quote a value, so it is not logged.
    async fn note_failure(&self, view: &CatalogItem, error: &SqlError) {
        let shard = &self.shared.shard;
        let is_known = RefreshStatus::of(view, shard).failure.as_deref() == Some(error.sqlstate);
        if is_known || error.sqlstate == sqlstate::SERIALIZATION_FAILURE {
            return;
        }
        tracing::warn!(view = %view.name, sqlstate = error.sqlstate, "a refresh has failed; the view keeps its rows");

        let is_same = DefinitionChange::ExpectId { name: view.name.clone(), id: view.id };
        let changes = vec![is_same, RefreshStatus::failure_change(&view.name, error.sqlstate)];
        let expected = vec![(view.name.clone(), view.altered)];
        // If this fails, the next attempt stores it.
        let _ = shard.propose(ChangeDefinitions { expected, changes }).await;
    }
}

impl Schedule {
    fn new(view: &CatalogItem) -> Self {
        Self {
            altered: view.altered,
            check_at: Instant::now(),
            retry_pause: None,
            running: None,
            statement: Arc::default(),
        }
    }

    /// Takes the outcome of a refresh that has ended, and notices a new definition.
    fn update(&mut self, view: &CatalogItem) {
        if let Some(task) = self.running.take_if(|task| task.is_finished()) {
            let has_succeeded = matches!(task.now_or_never(), Some(Ok(true)));
            let pause = self.retry_pause.map_or(RETRY_PAUSE_MIN, |pause| pause * 2);
            self.retry_pause = (!has_succeeded).then(|| pause.min(RETRY_PAUSE_MAX).min(times_of(view).pause_max()));
            self.check_at = Instant::now() + self.retry_pause.unwrap_or_default();
        }

        if self.altered != view.altered {
            self.altered = view.altered;
            self.check_at = Instant::now();
        }
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        if let Some(task) = &self.running {
            task.abort();
        }
        // A task that computes notices only an interruption.
        if let Some(statement) = self.statement.get() {
            statement.interrupt(Interruption::Ended);
        }
    }
}

/// A stored statement has a valid interval. If it cannot be read, each refresh fails and reports that.
fn times_of(view: &CatalogItem) -> RefreshTimes {
    view.view().and_then(RefreshTimes::of).unwrap_or(RefreshTimes::After(RETRY_PAUSE_MAX))
}
