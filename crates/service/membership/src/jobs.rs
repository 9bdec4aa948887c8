//! Gives up the moves of replicas and the removals of members that make no progress.
//!
//! Each is a *job* with a deadline in the log. A fixed deadline would be too short for a large shard. So the leader of
//! shard 0 measures how many bytes the target has stored, and extends the deadline whenever that has grown. If the
//! deadline passes, or an operator cancels the job, the replicas stay where they were.
//!
//! A *move* copies a replica of a data shard, which is a Raft group with the records of some partitions, to its
//! `targets`. A *removal* lasts until all replicas of a member have moved. Shard 0 is the main log, and stores the
//! jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_command::{ExtendJob, StopJob};
use daybook_handle::{JobKind, JobState, ShardHandle, ShardMap};
use daybook_types::{NodeId, ShardId};

use crate::balance::shard_bytes;
use crate::change::ChangeError::{self, Refused};
use crate::change::Refusal;
use crate::replicas::replicas;

/// The deadline of a job that makes progress is extended this many times within its timeout.
const EXTENSIONS_PER_TIMEOUT: u64 = 10;
/// A new leader stops no job for this long, because no progress was recorded while the cluster had no leader.
const GRACE_TIME_MAX: Duration = Duration::from_secs(60);

/// How far a running job has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobProgress {
    pub remaining_bytes: u64,
    /// Only for a move.
    pub total_bytes: Option<u64>,
    /// What the targets of a move have on their disks, including their logs.
    stored_bytes: u64,
}

/// The progress of each running job by its id, as the members last reported it. Any member can call this.
pub fn job_progress(main: &ShardHandle, map: &ShardMap) -> BTreeMap<u64, JobProgress> {
    let reports = main.member_reports();
    let size = |shard: ShardId| shard_bytes(shard, &map.shards[&shard], &reports).unwrap_or(0);
    let stored = |shard: ShardId, node: &NodeId| {
        let replica = reports.get(node).and_then(|report| report.replicas.get(&shard));
        replica.map_or(0, |replica| replica.disk_bytes)
    };

    let mut all = BTreeMap::new();
    for (id, running) in map.jobs.running_moves() {
        let bytes = size(running.shard);
        let copies = || running.targets.iter().map(|node| stored(running.shard, node));
        let progress = JobProgress {
            remaining_bytes: copies().map(|copied| bytes.saturating_sub(copied)).sum(),
            total_bytes: Some(bytes * running.targets.len() as u64),
            stored_bytes: copies().sum(),
        };
        all.insert(id, progress);
    }

    for (id, job) in map.jobs.running() {
        let JobKind::Removal(node) = job.kind else { continue };
        let remaining = |shard: ShardId| match map.jobs.running_moves().find(|(_, running)| running.shard == shard) {
            Some((id, running)) if map.sources(running).contains(&node) => all[&id].remaining_bytes,
            _ => size(shard),
        };

        let held = map.active().filter(|(_, info)| replicas(info).any(|replica| replica.node == node));
        let remaining_bytes = held.map(|(shard, _)| remaining(shard)).sum();
        all.insert(id, JobProgress { remaining_bytes, total_bytes: None, stored_bytes: 0 });
    }
    all
}

/// Extends the deadlines of the jobs that have made progress, and stops one job that is overdue.
pub(crate) async fn supervise(main: &ShardHandle, timeout: Duration, led_for: Duration) -> Result<(), ChangeError> {
    let map = main.shard_map().borrow().clone();
    let progress = job_progress(main, &map);
    let timeout_ms = timeout.as_millis() as u64;
    let now_ms = main.clock().now_ms();

    for (id, job) in Vec::from_iter(map.jobs.running()) {
        // Only a new maximum counts, because a copy that fails and starts again is no progress.
        let copied_bytes = progress[&id].stored_bytes.max(job.copied_bytes);
        let has_progressed = match job.kind {
            JobKind::Move(_) => copied_bytes > job.copied_bytes,
            // It may wait for the target of any move, and each move has its own deadline.
            JobKind::Removal(_) => map.jobs.running_moves().next().is_some(),
        };
        let is_due = now_ms.abs_diff(job.updated_at.0) >= timeout_ms / EXTENSIONS_PER_TIMEOUT;

        if job.timeout_ms != timeout_ms || (has_progressed && is_due) {
            main.propose(ExtendJob { job: id, copied_bytes, timeout_ms }).await?;
        } else if now_ms >= job.deadline().0 && led_for >= timeout.min(GRACE_TIME_MAX) {
            if main.propose(StopJob { job: id, is_overdue: true }).await? {
                tracing::warn!(job = id, timeout_ms, "stopped a job that made no progress; see daybook cluster jobs");
            }
            return Ok(());
        }
    }
    Ok(())
}

/// Stops a job for an operator. It can be repeated.
pub(crate) async fn cancel(main: &ShardHandle, job: u64) -> Result<(), ChangeError> {
    if main.propose(StopJob { job, is_overdue: false }).await? {
        tracing::info!(job, "canceled a job");
        return Ok(());
    }

    let map = main.shard_map().borrow().clone();
    match map.jobs.by_id.get(&job).map(|found| found.state) {
        Some(JobState::Canceled) => Ok(()),
        _ => Err(Refused(Refusal::NotRunning { job })),
    }
}
