//! The running Raft group of one shard.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{Entry, Outcome};
use daybook_types::{Lsn, NodeId, Term};
use daybook_wal::Wal;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::BasicNode;
use openraft::raft::VoteRequest;
use openraft::type_config::alias::CommittedLeaderIdOf;
use openraft::{Config, Raft, RaftMetrics, ServerState, SnapshotPolicy};
use thiserror::Error;

use crate::config::{Answering, Commands, LogId, Types, Vote, lsn_of, term_of};
use crate::log_store::LogStore;
use crate::network::NoPeers;
use crate::openraft_state_machine::{ApplyTarget, Machine};

/// Entries that openraft hands to the WAL in one append at most.
const APPEND_ENTRIES_MAX: u64 = 256;

/// One shard's consensus. Lives on the shard's thread.
pub struct Consensus<M: ApplyTarget> {
    raft: Raft<Types, Machine<M>>,
    wal: Arc<Wal>,
}

/// Called when a proposal is applied, or when it is known that it will not be.
pub type Done = Box<dyn FnOnce(Result<(Lsn, Vec<Outcome>), ProposalFailure>) + Send>;

/// Why an accepted proposal was not applied.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum ProposalFailure {
    #[error("this node does not lead the shard")]
    NotLeader,
}

/// The engine has stopped, after a failed write or on request.
#[derive(Clone, Debug, Error)]
#[error("consensus has stopped: {cause}")]
pub struct Stopped {
    pub cause: Arc<str>,
}

/// The status of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub term: Term,
    /// Whether this node leads and has applied the first entry of its term.
    pub is_leader: bool,
    pub applied: Lsn,
    /// LSN of the last checkpoint.
    pub checkpoint: Lsn,
}

impl<M: ApplyTarget> Consensus<M> {
    /// Starts the group's only voter and waits until it leads and everything in the WAL is applied.
    ///
    /// `meta` is the consensus metadata of the last checkpoint, if any.
    pub async fn start(node: NodeId, wal: Arc<Wal>, derived: M, meta: Option<Bytes>) -> Result<Self, StartError> {
        let config = Config {
            cluster_name: "daybook".to_owned(),
            heartbeat_interval: 500,
            election_timeout_min: 2_000,
            election_timeout_max: 3_000,
            max_payload_entries: APPEND_ENTRIES_MAX,
            // The shard triggers snapshots, based on WAL size.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            // A leader that lost its unsynced tail must not continue in its old term, because other members may have
            // that tail.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        let config = Arc::new(config.validate().map_err(|error| StartError::Engine { cause: error.to_string() })?);
        let log = LogStore::open(Arc::clone(&wal)).map_err(StartError::Storage)?;
        let machine = Machine::new(derived, meta, log.clone()).map_err(StartError::Storage)?;
        let next = machine.applied().map_or(Lsn(0), Lsn::next);
        let first = wal.purged().map_or(Lsn(0), |(_, purged)| purged.next());
        if first > next {
            return Err(StartError::Gap { next, first });
        }
        let recover_to = wal.last().map(|(_, lsn)| lsn.0);
        let id = u64::from(node.0);
        let engine = |error: &dyn std::fmt::Display| StartError::Engine { cause: error.to_string() };

        let raft = Raft::new(id, config, NoPeers, log, machine).await.map_err(|error| engine(&error))?;
        // If replay fails, calls report only that the engine has stopped. The cause is in its metrics.
        let engine = |error: &dyn std::fmt::Display| match &raft.metrics().borrow_watched().running_state {
            Err(cause) => engine(cause),
            Ok(()) => engine(error),
        };
        if !raft.is_initialized().await.map_err(|error| engine(&error))? {
            let members = BTreeMap::from([(id, BasicNode::default())]);
            raft.initialize(members).await.map_err(|error| engine(&error))?;
        }
        // No other node can lead, so do not wait for an election timeout.
        raft.trigger().elect(false).await.map_err(|error| engine(&error))?;
        let recovered = |metrics: &RaftMetrics<Types>| {
            leads(metrics) && metrics.last_applied.as_ref().map(|log_id| log_id.index()) >= recover_to
        };
        raft.wait(None).metrics(recovered, "lead and apply the log").await.map_err(|error| engine(&error))?;
        Ok(Self { raft, wal })
    }

    /// Proposes an entry and returns once the engine has it. Proposals are appended in call order.
    ///
    /// `done` receives `NotLeader` unless this node leads in `term`.
    pub async fn propose(&self, term: Term, entry: Entry, done: Done) -> Result<(), Stopped> {
        let answering = Answering::new(move |result: openraft::raft::ClientWriteResult<Types>| {
            done(match result {
                Ok(response) => Ok((Lsn(response.log_id.index()), response.data)),
                Err(_) => Err(ProposalFailure::NotLeader),
            });
        });
        self.raft
            .write(Commands(Arc::new(entry)))
            .with_leader(CommittedLeaderIdOf::<Types>::new(term.0))
            .responder(answering)
            .await
            .map_err(|error| self.stopped(&error))
    }

    /// Requests a checkpoint of everything applied so far. The WAL up to that point is freed afterwards.
    pub async fn request_checkpoint(&self) -> Result<(), Stopped> {
        self.raft.trigger().snapshot().await.map_err(|error| self.stopped(&error))
    }

    /// Waits until a checkpoint holds everything up to `lsn`.
    pub async fn checkpointed(&self, lsn: Lsn) -> Result<(), Stopped> {
        let mut progress = self.raft.watch_snapshot_progress();
        let reached = |held: &Option<LogId>| held.as_ref().is_some_and(|log_id| lsn_of(log_id) >= lsn);
        tokio::select! {
            reached = progress.wait_until(reached) => match reached {
                Ok(_) => Ok(()),
                // The engine has stopped; get the cause from it.
                Err(_) => Err(self.failed().await),
            },
            stopped = self.failed() => Err(stopped),
        }
    }

    /// Gives up leadership, and starts no election until [`Self::campaign`]. All proposals must have been answered.
    pub async fn step_down(&self) -> Result<(), Stopped> {
        // A leader steps down when it sees a higher term. The vote of that term goes to an id that no node can have.
        const NO_NODE: u64 = u64::MAX;
        self.raft.runtime_config().elect(false);
        let last = self.wal.last().map(|(term, lsn)| crate::config::log_id(term, lsn));
        let last = last.max(self.raft.metrics().borrow_watched().last_applied);
        let mut request = VoteRequest::new(Vote::new(self.status().term.0 + 1, NO_NODE), last);
        request.leadership_transfer = true;
        self.raft.vote(request).await.map_err(|error| self.stopped(&error))?;
        self.wait_until_leads(false).await
    }

    /// Starts an election and waits until this node leads.
    pub async fn campaign(&self) -> Result<(), Stopped> {
        self.raft.trigger().elect(false).await.map_err(|error| self.stopped(&error))?;
        self.wait_until_leads(true).await?;
        self.raft.runtime_config().elect(true);
        Ok(())
    }

    async fn wait_until_leads(&self, wanted: bool) -> Result<(), Stopped> {
        let wait = self.raft.wait(None);
        let changed = wait.metrics(|metrics| leads(metrics) == wanted, "change of leadership").await;
        changed.map(drop).map_err(|error| self.stopped(&error))
    }

    pub fn status(&self) -> Status {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lsn = |log_id: Option<&LogId>| log_id.map_or(Lsn(0), lsn_of);
        // The metrics include the checkpoint found at startup, but the progress watch reports a new one first.
        let checkpoint = lsn(metrics.snapshot.as_ref()).max(lsn(self.raft.watch_snapshot_progress().get().as_ref()));
        Status {
            term: Term(metrics.current_term),
            is_leader: leads(&metrics),
            applied: lsn(metrics.last_applied.as_ref()),
            checkpoint,
        }
    }

    /// Waits until the engine stops by itself, which it does when storage fails.
    pub async fn failed(&self) -> Stopped {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(error) = &metrics.borrow_and_update().running_state {
                return self.stopped(error);
            }
            if metrics.changed().await.is_err() {
                return self.stopped(&"the engine has stopped");
            }
        }
    }

    pub async fn stop(self) {
        // It only fails if the engine's task panicked, which has been logged then.
        let _ = self.raft.shutdown().await;
    }

    fn stopped(&self, error: &dyn std::fmt::Display) -> Stopped {
        // Prefer the WAL's error, which has the original disk message. The engine wraps it, and waiters learn only that
        // the engine stopped.
        let own = self.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
        let cause = self.wal.failure().map(|failure| failure.to_string()).or(own).unwrap_or_else(|| error.to_string());
        Stopped { cause: cause.into() }
    }
}

/// Why consensus can't start.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("can't read stored consensus state: {0}")]
    Storage(#[source] io::Error),
    #[error(
        "entries are missing: the derived state needs the log from LSN {next} on, but the log begins at {first}; \
         restore the data directory from a backup"
    )]
    Gap { next: Lsn, first: Lsn },
    #[error("consensus can't start: {cause}")]
    Engine { cause: String },
}

fn leads(metrics: &RaftMetrics<Types>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.last_applied.as_ref().map(term_of) == Some(Term(metrics.current_term))
}
