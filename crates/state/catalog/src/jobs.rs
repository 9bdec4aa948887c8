//! Tracks the move of a data shard's replica, or the removal of a member, as a *job* that can be watched, canceled or
//! given up.
//!
//! A data shard is a Raft group that stores some partitions, and its *plan* lists the members that should have it. Each
//! new plan has a higher *generation*. The plan and the set of *draining* members, whose replicas must move away, say
//! what must happen. But a move to a member that cannot store the replica would never end. So a job adds an id, a
//! deadline, the previous plan to return to, and the outcome.
//!
//! Invariants: a move runs only while its plan is the shard's current one and is not completed. A removal runs only
//! while its member is draining.
//!
//! `ShardMap` (`data_shards.rs`) is the replicated list of all data shards, and has the `jobs`. For each shard,
//! `wanted` is the current plan, and `report` is the last message of its leader, with the actual `voters` and the
//! generation that it has `completed`. A shard `is_formed` once any plan was completed. `standbys` are replicas without
//! a vote in a second region, which already have the data. `last_incarnation` is the counter from which new replicas
//! get their identities.

use std::collections::BTreeMap;

use daybook_command::{ExtendJob, PlanShard, StopJob};
use daybook_types::codec::Codec;
use daybook_types::{NodeId, ShardId, TimestampMs};

use crate::ShardMap;

/// A job starts with this timeout. The leader then replaces it if `cluster.job_timeout_ms` differs.
const FIRST_TIMEOUT_MS: u64 = 300_000;
/// The jobs that ended last are kept.
const ENDED_JOBS_MAX: usize = 100;
/// The target of a move that was stopped is avoided for this many timeouts.
const PAUSE_TIMEOUTS: u64 = 2;

/// The running jobs, and the last ones that have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct Jobs {
    last_id: u64,
    pub by_id: BTreeMap<u64, Job>,
}

/// One move or removal.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Job {
    pub kind: JobKind,
    pub state: JobState,
    pub started_at: TimestampMs,
    /// When it last made progress, or when it ended.
    pub updated_at: TimestampMs,
    pub timeout_ms: u64,
    /// The most that the targets of a move had stored when its deadline was extended.
    pub copied_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum JobKind {
    #[codec(tag = 1)]
    Move(Move),
    #[codec(tag = 0)]
    Removal(NodeId),
}

/// A plan that needs a copy of a shard on another member.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Move {
    pub shard: ShardId,
    /// The generation of the plan that has started this move.
    pub generation: u64,
    /// The plan to which the shard returns if the move is stopped.
    pub previous: Vec<NodeId>,
    /// The members that receive a copy.
    pub targets: Vec<NodeId>,
}

/// Whether a job is running, or how it has ended. The numbers are part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub enum JobState {
    Running = 0,
    Completed = 1,
    Canceled = 2,
    Overdue = 3,
    /// Another plan has replaced the move, or the removal that needed it was stopped.
    Superseded = 4,
}

impl ShardMap {
    /// Starts a job if the plan that was just applied to `shard` needs a copy. `before` is the map without that plan.
    pub fn start_move(&mut self, shard: ShardId, before: &Self, time: TimestampMs) {
        let Some(earlier) = before.shards.get(&shard).filter(|info| info.is_formed) else { return };
        let info = &self.shards[&shard];
        let is_voter = |node: &NodeId| info.report.as_ref().is_some_and(|report| report.voters.contains(node));
        let lacking = info.wanted.iter().filter(|replica| !earlier.standbys.contains(replica));
        let targets: Vec<_> = lacking.map(|replica| replica.node).filter(|node| !is_voter(node)).collect();
        if targets.is_empty() {
            return;
        }

        // The shard has never reached the plan of an unfinished move, so it cannot return to that.
        let previous = match before.jobs.running_moves().find(|(_, running)| running.shard == shard) {
            Some((_, running)) => running.previous.clone(),
            None => earlier.wanted.iter().map(|replica| replica.node).collect(),
        };
        let started = Move { shard, generation: info.generation, previous, targets };
        self.jobs.start(JobKind::Move(started), time);
    }

    /// Starts a job for a member that is draining, unless it has one.
    pub fn start_removal(&mut self, node: NodeId, time: TimestampMs) {
        let kind = JobKind::Removal(node);
        if self.draining.contains(&node) && !self.jobs.running().any(|(_, job)| job.kind == kind) {
            self.jobs.start(kind, time);
        }
    }

    /// Ends the jobs that the map shows as done or replaced. Call it after each change of the map.
    pub fn end_jobs(&mut self, time: TimestampMs) {
        let ended: Vec<_> = self.jobs.running().filter_map(|(id, job)| Some((id, self.outcome(job)?))).collect();
        for (id, state) in ended {
            self.jobs.end(id, state, time);
        }
    }

    /// Applies `StopJob`. Returns whether the job was running.
    pub fn stop_job(&mut self, stop: StopJob, time: TimestampMs, last_incarnation: &mut u32) -> bool {
        self.end_jobs(time);
        let Some((_, job)) = self.jobs.running().find(|(id, _)| *id == stop.job) else { return false };

        let moves = match job.kind.clone() {
            JobKind::Move(stopped) => vec![stopped],
            JobKind::Removal(node) => {
                self.draining.remove(&node);
                let moves = self.jobs.running_moves().map(|(_, running)| running);
                moves.filter(|running| self.sources(running).contains(&node)).cloned().collect()
            }
        };
        self.jobs.end(stop.job, if stop.is_overdue { JobState::Overdue } else { JobState::Canceled }, time);

        for Move { shard, generation, previous, .. } in moves {
            let planned = self.plan(&PlanShard { shard, generation, nodes: previous }, last_incarnation);
            assert_eq!(planned, Ok(()), "a running move has the current generation, and returns to a valid plan");
        }
        self.end_jobs(time);
        true
    }

    /// The members that lose their replica through a running move.
    pub fn sources(&self, running: &Move) -> Vec<NodeId> {
        let wanted = &self.shards[&running.shard].wanted;
        running.previous.iter().copied().filter(|node| wanted.iter().all(|replica| replica.node != *node)).collect()
    }

    fn outcome(&self, job: &Job) -> Option<JobState> {
        match &job.kind {
            JobKind::Removal(node) => (!self.draining.contains(node)).then_some(JobState::Completed),
            JobKind::Move(Move { shard, generation, .. }) => {
                let info = &self.shards[shard];
                let is_completed = info.report.as_ref().is_some_and(|report| report.completed == *generation);
                match info.generation == *generation {
                    true => is_completed.then_some(JobState::Completed),
                    false => Some(JobState::Superseded),
                }
            }
        }
    }
}

impl Jobs {
    pub fn running(&self) -> impl Iterator<Item = (u64, &Job)> {
        self.by_id.iter().filter(|(_, job)| job.state == JobState::Running).map(|(id, job)| (*id, job))
    }

    pub fn running_moves(&self) -> impl Iterator<Item = (u64, &Move)> {
        self.running().filter_map(|(id, job)| Some((id, job.as_move()?)))
    }

    /// The stopped moves whose targets the planner avoids at `now`. The start of a removal ends all these pauses,
    /// because the removal may need those members.
    pub fn paused_moves(&self, now: TimestampMs) -> impl Iterator<Item = &Move> {
        let removals = self.by_id.values().filter(|job| job.as_move().is_none());
        let last_removal = removals.map(|job| job.started_at).max();

        let is_paused = move |job: &&Job| {
            let until = later(job.updated_at, job.timeout_ms.saturating_mul(PAUSE_TIMEOUTS));
            let was_stopped = matches!(job.state, JobState::Canceled | JobState::Overdue);
            was_stopped && now < until && last_removal < Some(job.updated_at)
        };
        self.by_id.values().filter(is_paused).filter_map(Job::as_move)
    }

    /// Applies `ExtendJob`.
    pub fn extend(&mut self, extend: ExtendJob, time: TimestampMs) {
        if let Some(job) = self.by_id.get_mut(&extend.job).filter(|job| job.state == JobState::Running) {
            job.updated_at = time;
            job.timeout_ms = extend.timeout_ms;
            job.copied_bytes = extend.copied_bytes;
        }
    }

    fn start(&mut self, kind: JobKind, time: TimestampMs) {
        let job = Job {
            kind,
            state: JobState::Running,
            started_at: time,
            updated_at: time,
            timeout_ms: FIRST_TIMEOUT_MS,
            copied_bytes: 0,
        };
        self.last_id += 1;
        self.by_id.insert(self.last_id, job);
    }

    fn end(&mut self, id: u64, state: JobState, time: TimestampMs) {
        let ended = || self.by_id.iter().filter(|(_, job)| job.state != JobState::Running);
        let oldest = ended().min_by_key(|(_, job)| job.updated_at).map(|(id, _)| *id);
        if let Some(oldest) = oldest.filter(|_| ended().count() >= ENDED_JOBS_MAX) {
            self.by_id.remove(&oldest);
        }

        let job = self.by_id.get_mut(&id).expect("a running job is never forgotten");
        job.state = state;
        job.updated_at = time;
    }
}

impl Job {
    /// When a running job is overdue, unless it makes progress before.
    pub fn deadline(&self) -> TimestampMs {
        later(self.updated_at, self.timeout_ms)
    }

    pub fn as_move(&self) -> Option<&Move> {
        if let JobKind::Move(found) = &self.kind { Some(found) } else { None }
    }
}

fn later(time: TimestampMs, by_ms: u64) -> TimestampMs {
    TimestampMs(time.0.saturating_add_unsigned(by_ms))
}
