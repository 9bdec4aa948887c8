//! Turns the state of consensus into the `ShardStatus` that the rest of the node watches.
//!
//! Services start and stop by this status, and protocols find the leader in it. Each change wakes all watchers. So a
//! single node publishes only significant changes, such as a new term or a failure, and not each applied entry. In a
//! cluster, the progress of the members is also published once per heartbeat.
//!
//! A *shard* is one Raft group with its state. Shard 0 is on all members, and *data shards* are further groups for
//! records. In `StartMode::Follow`, a read-only server applies the log that another cluster has uploaded to a bucket.
//! It names itself as the leader, but never leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{Leadership, MemberId, MemberStatus, ShardStatus};
use daybook_consensus::{StartMode, Status, Stopped};
use daybook_types::{Lsn, ShardId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::apply::{Crash, Engine};

pub(crate) struct Publisher {
    sender: watch::Sender<ShardStatus>,
    crash: Crash,
    /// The gauges describe shard 0. Replicas of data shards are counted by their supervisor.
    pub sets_gauges: bool,
    /// Whether this member has applied everything that was committed when it started.
    pub caught_up: bool,
    /// The applied LSN at the last two samples, which are an election timeout apart. A member in sync has the older one.
    samples: [Lsn; 2],
    sampled_at: Instant,
    /// Since when this leader has tried to reach each member that has not answered yet.
    unreached: BTreeMap<MemberId, Instant>,
}

impl Publisher {
    pub fn new(shard: ShardId, sender: watch::Sender<ShardStatus>, crash: Crash) -> Self {
        Self {
            sender,
            crash,
            sets_gauges: shard == ShardId(0),
            caught_up: false,
            samples: [Lsn(0); 2],
            sampled_at: Instant::now(),
            unreached: BTreeMap::new(),
        }
    }

    pub fn publish(&mut self, consensus: &Engine, status: &Status) {
        let follows_bucket = consensus.options().mode == StartMode::Follow;
        self.caught_up |= status.is_leader || follows_bucket;
        if self.caught_up {
            // A member that may have lost writes restricts its votes. That ends here.
            consensus.note_caught_up();
        }
        let members = self.members(consensus, status);
        self.sender.send_if_modified(|shown| {
            let before = shown.clone();
            let continued = shown.leadership.filter(|leadership| leadership.term == status.term);
            let leadership = continued.unwrap_or(Leadership { term: status.term, since: status.applied });
            shown.serving = true;
            shown.term = status.term;
            shown.leadership = status.is_leader.then_some(leadership);
            shown.checkpoint = status.checkpoint;
            shown.member = consensus.id();
            shown.follows_bucket = follows_bucket;
            shown.leader = if follows_bucket { Some(shown.member) } else { status.leader };
            shown.members = members;
            shown.changing_members = status.is_changing_members;
            shown.applied = status.applied;
            shown.caught_up = self.caught_up;
            shown.replays_to = consensus.replays_to();
            shown.is_waiting_for_space = shown.is_disk_full && consensus.lacks_refused_entry();
            shown.snapshot_needed = consensus.snapshot_needed();
            if let Some(leader) = shown.leader.filter(|_| !status.is_alone && shown.leader != before.leader) {
                tracing::info!(leader = leader.node.0, term = status.term.0, "the shard has a leader");
            }
            *shown != before
        });
    }

    fn members(&mut self, consensus: &Engine, status: &Status) -> Vec<MemberStatus> {
        let age = self.sampled_at.elapsed();
        let interval = consensus.options().election_timeout;
        if age >= interval || self.samples[0] == Lsn(0) {
            // If the last sample is not between one and two intervals old, both samples begin again at the present LSN.
            let older = if (interval..2 * interval).contains(&age) { self.samples[1] } else { status.applied };
            self.samples = [older, status.applied];
            self.sampled_at = Instant::now();
        }
        let unreached = std::mem::take(&mut self.unreached);
        let mut members = consensus.members(self.samples[0]);
        for member in &mut members {
            if !status.is_leader {
                member.matched = None;
                member.silent_for = None;
                member.in_sync = false;
            } else if member.silent_for.is_none() {
                let since = unreached.get(&member.id).copied().unwrap_or_else(Instant::now);
                self.unreached.insert(member.id, since);
                member.silent_for = Some(since.elapsed());
            }
        }
        members
    }

    pub fn publish_storage(&self, is_disk_full: bool, is_log_purged: bool) {
        self.sender.send_if_modified(|shown| {
            let before = (shown.is_disk_full, shown.is_log_purged);
            shown.is_disk_full = is_disk_full;
            shown.is_log_purged = is_log_purged;
            before != (is_disk_full, is_log_purged)
        });
    }

    pub fn publish_failure(&self, stopped: &Stopped, is_log_damaged: bool) {
        self.sender.send_modify(|status| status.is_log_damaged = is_log_damaged);

        let crash = self.crash.cause();
        self.fail(crash.unwrap_or(&stopped.cause), crash.is_some());
    }

    fn fail(&self, cause: &Arc<str>, has_crashed: bool) {
        tracing::error!(%cause, "the shard no longer accepts writes; reads continue");
        if self.sets_gauges {
            metrics::gauge!("daybook_shard_failed").set(1.0);
        }
        self.sender.send_modify(|status| {
            status.failure = Some(Arc::clone(cause));
            status.has_crashed = has_crashed;
        });
    }

    pub fn publish_no_leader(&self) {
        self.sender.send_modify(|status| {
            status.leadership = None;
            status.leader = None;
        });
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fail(&"internal error; this is a bug in Daybook, please report it".into(), true);
        }

        self.publish_no_leader();
    }
}
