//! `Consensus`, the running Raft group of one shard on this member. It wraps openraft, which this crate calls the
//! *engine*.
//!
//! The shard's main task uses it to propose entries, to read who leads, and to request checkpoints and *purges*, which
//! free the start of the log. This file has the state and these basic operations. Other files add methods for
//! elections, members and reads.
//!
//! A member has *caught up* when it has applied an entry that it proposed after its start. A *probe* is a regular
//! request that asks a voter where its log ends. The *gate* can make apply wait for another shard, and `fitness` has
//! the reasons why this member should not lead.
//!
//! openraft's snapshot is our *checkpoint*: the applied state on disk, after which the earlier log is no longer needed.
//! A *single node* is a group without other members.

use std::sync::Arc;

use daybook_command::{Entry, Member, MemberId, Outcome, ProposalSender, ProposeError, SnapshotNeeded};
use daybook_types::{Lsn, Term};
use daybook_wal::Wal;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::type_config::alias::{CommittedLeaderIdOf, WatchReceiverOf};
use openraft::{Raft, RaftMetrics, ServerState};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clock::ShardClock;
use crate::config::{Answering, Commands, LogId, Types, lsn_of, term_of};
use crate::fitness_to_lead::Fitness;
use crate::forward::{RecentOutcomes, SeenCalls};
use crate::gate::Gate;
use crate::log_store::LogStore;
use crate::openraft_state_machine::{ApplyTarget, Machine};
use crate::options::ClusterOptions;
use crate::peers::{Inbound, Peers};
use crate::probe::Probes;
use crate::receive::HasSpace;

/// One shard's consensus. Lives on the shard's thread.
pub struct Consensus<M: ApplyTarget> {
    pub(crate) raft: Raft<Types, Machine<M>>,
    /// openraft's latest state, which `metrics` reads.
    pub(crate) watched: WatchReceiverOf<Types, RaftMetrics<Types>>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) log: LogStore,
    pub(crate) peers: Arc<Peers>,
    pub(crate) clock: Arc<ShardClock>,
    pub(crate) fitness: Fitness,
    pub(crate) gate: Gate,
    /// The queue of the shard's main task, which gets the commands that followers forward.
    pub(crate) proposals: ProposalSender,
    /// The last applied entry, and the outcomes that a forwarded request waits for.
    pub(crate) recent: Arc<Mutex<RecentOutcomes>>,
    pub(crate) term_at_start: Term,
    /// Given the LSN of the last checkpoint, whether appends must wait for the next one.
    pub(crate) is_log_full: Box<dyn Fn(Lsn) -> bool + Send + Sync>,
    pub(crate) has_space: HasSpace,
    pub(crate) local: Mutex<Local>,
    pub(crate) local_changed: Notify,
    /// Keeps received appends in order while they wait for room.
    pub(crate) append_turn: tokio::sync::Mutex<()>,
    /// Held during a change of members or of the leader.
    pub(crate) change_turn: tokio::sync::Mutex<()>,
}

/// What this member knows in addition to openraft.
#[derive(Default)]
pub(crate) struct Local {
    /// The entry up to which a restarted learner applies its log without a leader, or 0.
    pub replays_to: Lsn,
    /// The last term in which this member has given up its leadership. openraft follows once the disk allows it.
    pub resigned: Term,
    pub is_handing_over: bool,
    /// Whether this member starts no election.
    pub abstains: bool,
    /// Whether the WAL can lack entries that this member has acknowledged, after damage or a power failure.
    pub may_have_lost_writes: bool,
    /// The cause of `may_have_lost_writes` is damage.
    pub is_log_incomplete: bool,
    /// When this member started, until it has caught up.
    pub started_at: Option<Instant>,
    /// The last member that was refused a vote. An incomplete log may not name it.
    pub candidate: Option<Member>,
    /// The voters that answered the last regular probe.
    pub probes: Probes,
    /// With `may_have_lost_writes`: the end of the longest log among the voters, if enough of them have answered.
    pub longest_log: Option<LogId>,
    pub snapshot_needed: Option<SnapshotNeeded>,
    /// The first entry of the last append for which the disk had no space.
    pub refused_entry: Lsn,
    /// Recognizes a forwarded request that arrives twice.
    pub forwarded: SeenCalls,
    pub failure: Option<Arc<str>>,
}

/// Called when a proposal is applied or has failed. In a minority it may never be called.
pub type Done = Box<dyn FnOnce(Result<(Lsn, Vec<Outcome>), ProposeError>) + Send>;

/// The engine has stopped, after a failed write or on request.
#[derive(Clone, Debug, Error)]
#[error("consensus has stopped: {cause}")]
pub struct Stopped {
    pub cause: Arc<str>,
}

/// The status of the engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub term: Term,
    /// Whether this node leads and has applied the first entry of its term. Once it ends, it stays false for the term.
    pub is_leader: bool,
    /// New proposals must wait.
    pub is_handing_over: bool,
    /// This member if `is_leader`, or another one that is in contact.
    pub leader: Option<MemberId>,
    pub applied: Lsn,
    /// LSN of the last checkpoint.
    pub checkpoint: Lsn,
    /// LSN of the latest membership.
    pub membership: Lsn,
    /// The latest membership is joint or not committed.
    pub is_changing_members: bool,
    /// The group has no other member.
    pub is_alone: bool,
    /// At least this many members have a committed entry.
    pub quorum: usize,
}

impl<M: ApplyTarget> Consensus<M> {
    pub fn id(&self) -> MemberId {
        self.peers.own.id
    }

    pub fn options(&self) -> &ClusterOptions {
        &self.peers.options
    }

    pub fn inbound(&self) -> Inbound {
        Inbound(Arc::downgrade(&self.peers))
    }

    /// Proposes an entry and returns once the engine has it. Proposals are appended in call order. Each of `written` is
    /// notified when the operating system has the entry.
    ///
    /// `done` receives `NotLeader` if the entry was not appended, and `Unknown` if another leader may still commit it.
    pub async fn propose(
        &self,
        term: Term,
        entry: Entry,
        written: Vec<Arc<Notify>>,
        done: Done,
    ) -> Result<(), Stopped> {
        let answering = Answering::new(move |result: openraft::raft::ClientWriteResult<Types>| {
            done(match result {
                Ok(response) => Ok((Lsn(response.log_id.index()), response.data)),
                Err(ClientWriteError::ForwardToLeader(_)) => Err(ProposeError::NotLeader),
                Err(_) => Err(ProposeError::Unknown),
            });
        });
        self.raft
            .write(Commands { written, ..Commands::new(entry) })
            .with_leader(CommittedLeaderIdOf::<Types>::new(term.0))
            .responder(answering)
            .await
            .map_err(|error| self.stopped(&error))
    }

    /// Whether more may be appended now. If not, a checkpoint or an fsync must complete first.
    pub fn has_room(&self, status: &Status) -> bool {
        // If nothing new is applied, no checkpoint can help, and only further appends can commit the log.
        let awaits_checkpoint = status.applied > status.checkpoint && (self.is_log_full)(status.checkpoint);
        // A single node may block in the WAL instead, because it has no heartbeats to send or answer.
        !awaits_checkpoint && (status.is_alone || self.wal.has_room())
    }

    /// Requests a checkpoint of everything applied so far. It is ignored while another checkpoint is being written.
    pub async fn request_checkpoint(&self) -> Result<(), Stopped> {
        self.raft.trigger().snapshot().await.map_err(|error| self.stopped(&error))
    }

    /// Requests that the log be freed up to `lsn`, or up to the last checkpoint if that is earlier.
    pub async fn request_purge(&self, lsn: Lsn) -> Result<(), Stopped> {
        let Some(checkpoint) = self.metrics(|metrics| metrics.snapshot) else { return Ok(()) };
        if self.log.purge_point().is_some_and(|point| lsn_of(&point) >= lsn) {
            return Ok(());
        }
        let point = if lsn >= lsn_of(&checkpoint) { Ok(Some(checkpoint)) } else { self.log.id_at(lsn) };
        if point.is_err() && self.wal.damaged().is_some() {
            // The entry is in a damaged file. The repair of the WAL will purge up to the checkpoint, which includes
            // this request.
            return Ok(());
        }

        self.log.set_purge_point(point.map_err(|error| self.stopped(&error))?);
        self.raft.trigger().purge_log(lsn.0).await.map_err(|error| self.stopped(&error))
    }

    /// Waits until the engine has handled all earlier requests.
    pub async fn settle(&self) -> Result<(), Stopped> {
        self.raft.is_initialized().await.map(drop).map_err(|error| self.stopped(&error))
    }

    /// The last applied entry. No caller has received a later one from this member.
    pub fn applied(&self) -> Lsn {
        self.recent.lock().applied
    }

    /// The snapshot that this member must pull, if the leader's log begins after the end of its own.
    pub fn snapshot_needed(&self) -> Option<SnapshotNeeded> {
        let applied = self.applied();
        // A member that has applied nothing also reports LSN 0, although it lacks that entry.
        self.local.lock().snapshot_needed.clone().filter(|needed| needed.lsn > applied || applied == Lsn(0))
    }

    /// The current status of the engine. Fails if the engine has stopped, for example after a storage failure.
    pub fn status(&self) -> Result<Status, Stopped> {
        let status = self.metrics(|metrics| metrics.running_state.is_ok().then(|| self.status_from(metrics)));
        status.ok_or_else(|| self.stopped(&"the engine has stopped"))
    }

    fn status_from(&self, metrics: &RaftMetrics<Types>) -> Status {
        let lsn = |log_id: &Option<LogId>| log_id.as_ref().map_or(Lsn(0), lsn_of);
        let local = self.local.lock();
        let term = Term(metrics.current_term);
        let membership = &metrics.membership_config;
        let is_leader = metrics.state == ServerState::Leader
            && metrics.last_applied.as_ref().map(term_of) == Some(term)
            && local.resigned < term;
        let is_in_contact = |leader: &u64| {
            let contact = self.peers.contact(*leader);
            !contact.is_lost && contact.led_at.is_some_and(|at| at.elapsed() < self.options().lease())
        };
        let voter_sets = membership.get_joint_config();
        Status {
            term,
            is_leader,
            is_handing_over: local.is_handing_over,
            leader: metrics.current_leader.filter(|leader| is_leader || is_in_contact(leader)).map(MemberId::from_u64),
            applied: lsn(&metrics.last_applied),
            checkpoint: lsn(&metrics.snapshot),
            membership: lsn(membership.log_id()),
            is_changing_members: voter_sets.len() > 1 || *membership.log_id() > metrics.local_committed,
            is_alone: !local.is_log_incomplete && membership.nodes().map(|(id, _)| *id).eq([metrics.id]),
            quorum: voter_sets.iter().map(|voters| voters.len() / 2 + 1).min().unwrap_or(1),
        }
    }

    /// Waits until `holds`, which is checked after every change in the engine, and once per heartbeat interval.
    pub async fn until(&self, holds: impl Fn(&Status) -> bool) -> Result<Status, Stopped> {
        let mut watched = self.watched.clone();
        drop(watched.borrow_and_update());
        loop {
            let status = self.status()?;
            if holds(&status) {
                return Ok(status);
            }
            tokio::select! {
                biased;
                changed = watched.changed() => changed.map_err(|_| self.stopped(&"the engine has stopped"))?,
                () = self.local_changed.notified() => {}
            }
        }
    }

    pub async fn stop(&self) {
        self.gate.stop();
        self.announce_resignation();
        // It only fails if the engine's task panicked, which has been logged then.
        let _ = self.raft.shutdown().await;
    }

    pub(crate) async fn fail(&self, cause: String) {
        self.local.lock().failure.get_or_insert_with(|| cause.into());
        self.stop().await;
    }

    pub(crate) fn metrics<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        read(&self.watched.borrow_watched())
    }

    pub(crate) fn stopped(&self, error: &dyn std::fmt::Display) -> Stopped {
        // Prefer the WAL's error, which has the original disk message. The engine wraps it, and waiters learn only that
        // the engine stopped.
        let own = self.metrics(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string));
        let cause = self.wal.failure().map(|failure| failure.to_string()).or(own).unwrap_or_else(|| error.to_string());
        Stopped { cause: self.local.lock().failure.clone().unwrap_or_else(|| cause.into()) }
    }
}
