//! Decides when a member without a leader stops serving clients.
//!
//! Suppose that a member is cut off, and an administrator then deletes a user on the leader. The member does not learn
//! that, and would answer the stale reads of that user permanently. So it counts the time since it was last up to date,
//! and becomes *outdated* at a limit. A new leader alone does not end this: the member must first apply what it has missed.
//!
//! A *standby*, which is a member in a second region, has its own limit. It also serves after a restart without a
//! leader, so it stores that time in its member file.

use std::sync::Arc;
use std::time::Duration;

use daybook_cluster_api::Local;
use daybook_command::ShardStatus;
use daybook_settings::Settings;
use daybook_world::{Clock, RealClock};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// After a longer time without a leader, a read barrier must confirm that the member is up to date.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5);
/// A standby stores the time this often within its limit. After a restart, it can become outdated one interval early.
const STORES_PER_LIMIT: u32 = 20;
const STORE_INTERVAL_MAX: Duration = Duration::from_secs(600);

pub(crate) struct StaleReadLimit {
    local: Arc<Local>,
    in_primary_region: Duration,
    as_standby: Duration,
    started_at: Instant,
    /// For how long the member had not been up to date when this process started.
    age_at_start: Duration,
    up_to_date_at: Option<Instant>,
    stored_at: Option<Instant>,
}

impl StaleReadLimit {
    pub fn new(local: &Arc<Local>, settings: &Settings) -> Self {
        let age_ms = local.file.get().up_to_date_at_ms.map_or(0, |at_ms| RealClock.now_ms().saturating_sub(at_ms));
        Self {
            local: Arc::clone(local),
            in_primary_region: Duration::from_millis(settings.cluster.stale_reads_ms_max),
            as_standby: Duration::from_millis(settings.cluster.standby_stale_reads_ms_max),
            started_at: Instant::now(),
            age_at_start: Duration::from_millis(age_ms.max(0) as u64),
            up_to_date_at: None,
            stored_at: None,
        }
    }

    /// Never returns.
    pub async fn enforce(mut self) {
        let mut status = self.local.main.shard.status();
        loop {
            let has_contact = matches!(timeout(CHECK_INTERVAL, status.wait_for(receives_log)).await, Ok(Ok(_)));
            if has_contact && self.confirm().await {
                self.up_to_date_at = Some(Instant::now());
                self.store_time();
            }
            self.publish();

            // Without contact, the next wait is the pause, unless the shard has stopped.
            if has_contact || status.has_changed().is_err() {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Whether a member that receives the log has applied all that it missed. The first contact after a start needs no
    /// read barrier, because the status shows when the member has caught up.
    async fn confirm(&self) -> bool {
        let shard = &self.local.main.shard;
        let has_gap = self.up_to_date_at.is_some_and(|at| at.elapsed() >= UNCONFIRMED_MAX);
        if !has_gap || is_alone(&shard.status().borrow()) {
            return true;
        }

        // The limit may have passed while the process was paused.
        self.publish();
        shard.catch_up().await.is_ok()
    }

    fn publish(&self) {
        let (age, limit) = self.age_and_limit();
        let is_outdated = age > limit;
        metrics::gauge!("daybook_cluster_is_outdated").set(u8::from(is_outdated));

        let has_changed = self.local.main.shard.set_outdated(is_outdated);
        if has_changed && is_outdated {
            tracing::warn!(?age, ?limit, "refusing clients until this member is up to date with a leader");
        } else if has_changed {
            tracing::info!("this member is up to date again");
        }
    }

    fn age_and_limit(&self) -> (Duration, Duration) {
        // The server of `daybook restore --follow` has no leader. Its lag behind the bucket counts, but only while it
        // cannot advance.
        if let Some(follower) = self.local.follower.get() {
            let status = follower.status();
            let lag_seconds = if status.problem.is_some() { status.lag_seconds } else { 0.0 };
            return (Duration::from_secs(lag_seconds as u64), self.as_standby);
        }

        // `serves_stale_reads` is true on a standby: a member outside the primary region that has no vote.
        let age = self.up_to_date_at.unwrap_or(self.started_at).elapsed();
        match self.local.main.shard.serves_stale_reads() {
            true if self.up_to_date_at.is_none() => (self.age_at_start + age, self.as_standby),
            true => (age, self.as_standby),
            false => (age, self.in_primary_region),
        }
    }

    /// Does not wait for the disk, because a disk that hangs must not suspend the limit.
    fn store_time(&mut self) {
        let interval = STORE_INTERVAL_MAX.min(self.as_standby / STORES_PER_LIMIT);
        if !self.local.main.shard.serves_stale_reads() || self.stored_at.is_some_and(|at| at.elapsed() < interval) {
            return;
        }

        self.stored_at = Some(Instant::now());
        let file = Arc::clone(&self.local.file);
        let now_ms = RealClock.now_ms();
        spawn_blocking(move || {
            if let Err(error) = file.update(|file| file.up_to_date_at_ms = Some(now_ms)) {
                tracing::warn!(%error, "after a restart without a leader, stale reads can end too early");
            }
        });
    }
}

/// `waiting_for` names a reason, other than a failure, why the member should not get client requests now.
fn receives_log(status: &ShardStatus) -> bool {
    is_alone(status) || (status.failure.is_none() && status.waiting_for().is_none())
}

/// Without other members, no rights can change elsewhere. A single node thus continues its reads after a failure.
fn is_alone(status: &ShardStatus) -> bool {
    status.follows_bucket || matches!(&status.members[..], [only] if only.id == status.member)
}
