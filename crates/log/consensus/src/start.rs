//! Starts consensus for one shard, from its WAL and its last checkpoint.
//!
//! Before the member sends any message, it checks that its disk has not lost its vote or acknowledged entries. It then
//! starts openraft, and the tasks that watch elections, leadership and clocks. A single node elects itself at once.
//! Every start begins a new term, so an entry that a power failure has lost is never replaced by another one with the
//! same term and LSN.
//!
//! The *witness* is a small file outside the WAL, with a copy of the vote and the last acknowledged entry. The `target`
//! applies the committed entries. In `StartMode::Follow`, the member never leads, and gets its entries from the bucket
//! of another cluster.
//!
//! This file builds `Consensus` (`engine.rs`), which wraps openraft, the *engine*. `LogStore` gives openraft the WAL,
//! and `Machine` gives it apply. A *checkpoint* is the applied state on disk, and the *hard state* is the WAL's file
//! with the vote. `StartMode::Found` creates a group of one member if the log is empty. The `gate` can delay apply
//! until another shard has caught up.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{MemberId, ProposalSender};
use daybook_types::{Lsn, NodeId};
use daybook_wal::{Wal, Witness};
use openraft::impls::BasicNode;
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::Instant;

use crate::clock::ShardClock;
use crate::config::{log_id, lsn_of, term_of};
use crate::engine::{Consensus, Local, Stopped};
use crate::gate::{BLOCKED_ENTRIES_MAX, Gate};
use crate::log_store::LogStore;
use crate::message::{ADDRESS_BYTES_MAX, APPEND_ENTRIES_MAX};
use crate::network::Network;
use crate::openraft_state_machine::{ApplyTarget, Machine};
use crate::options::{ClusterOptions, StartMode};
use crate::peers::Peers;
use crate::receive::HasSpace;
use crate::runtime;

/// What the shard provides.
pub struct Parts<M> {
    pub node: NodeId,
    pub wal: Arc<Wal>,
    pub witness: Witness,
    pub clock: Arc<ShardClock>,
    pub target: M,
    /// The consensus metadata of the last checkpoint, if any.
    pub meta: Option<Bytes>,
    /// Receives the proposals that other members forward.
    pub proposals: ProposalSender,
    /// Given the LSN of the last checkpoint, whether appends must wait for the next one.
    pub is_log_full: Box<dyn Fn(Lsn) -> bool + Send + Sync>,
    pub has_space: HasSpace,
}

/// Why consensus can't start.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("can't read stored consensus state: {0}")]
    Storage(#[source] io::Error),
    #[error("consensus can't start: {cause}")]
    Engine { cause: String },
    #[error("this member has lost both copies of its vote; delete its data directory and use --join")]
    VoteLost,
}

impl<M: ApplyTarget> Consensus<M> {
    /// Starts a member in the caller's [`TaskGroup`](crate::TaskGroup). A group's only voter waits until it leads and
    /// has applied its log. Any other member returns at once, with the state of its checkpoint.
    pub async fn start(parts: Parts<M>, options: ClusterOptions) -> Result<Arc<Self>, StartError> {
        let Parts { node, wal, witness, clock, target, meta, proposals, is_log_full, has_space } = parts;
        let config = Arc::new(engine_config(&options).map_err(|cause| StartError::Engine { cause })?);
        let id = MemberId { node, incarnation: options.incarnation };
        let log = LogStore::open(Arc::clone(&wal), witness, id.to_u64()).map_err(StartError::Storage)?;
        log.set_share(options.share.clone());
        let mut machine = Machine::new(target, meta, log.clone()).map_err(StartError::Storage)?;
        let checkpoint = machine.applied().map(|id| (term_of(&id), lsn_of(&id)));
        let gate = Gate::new(options.gate.clone());
        // A member with a log but no checkpoint is not empty, because it is about to apply that log again.
        gate.note_applied(checkpoint.or(wal.last().map(|_| Default::default())));
        machine.gate = gate.clone();

        let last = wal.last().max(checkpoint);
        if wal.hard_state().is_none() && log.witness.get().is_none() && machine.votes_with_others(id) {
            return Err(StartError::VoteLost);
        }

        // A repair can have removed the vote. A new term must still be above those in the log.
        if let Some((term, _)) = wal.last() {
            log.raise_term(term).map_err(StartError::Storage)?;
        }
        if let Some(checkpoint) = machine.applied() {
            log.continue_from(checkpoint).map_err(StartError::Storage)?;
        }

        let recent = Arc::clone(&machine.recent);
        let term_at_start = log.term();
        let local = Local {
            may_have_lost_writes: options.may_have_lost_writes,
            started_at: Some(Instant::now()),
            abstains: options.mode == StartMode::Follow,
            ..Local::default()
        };
        let (peers, requests) = Peers::new(id, options);
        let network = Network { peers: Arc::clone(&peers), log: log.clone() };
        let raft = Raft::new(id.to_u64(), config, network, log.clone(), machine).await;
        let raft = raft.map_err(|error| StartError::Engine { cause: error.to_string() })?;
        log.set_purge_point(wal.purged().map(|(term, lsn)| log_id(term, lsn)));
        let this = Arc::new(Self {
            watched: raft.metrics(),
            raft,
            wal,
            log,
            peers,
            clock,
            fitness: Default::default(),
            gate,
            proposals,
            recent,
            term_at_start,
            is_log_full,
            has_space,
            local: Mutex::new(local),
            local_changed: Default::default(),
            append_turn: Default::default(),
            change_turn: Default::default(),
        });

        // The engine reports its membership only once it runs.
        this.settle().await.map_err(|stopped| StartError::Engine { cause: stopped.cause.to_string() })?;
        this.check_witness(last).map_err(StartError::Storage)?;
        this.lead_if_only_voter().await.map_err(|stopped| StartError::Engine { cause: stopped.cause.to_string() })?;

        runtime::spawn(Arc::clone(&this).serve_peers(requests));
        runtime::spawn(Arc::clone(&this).watch_leadership());
        runtime::spawn(Arc::clone(&this).watch_elections());
        runtime::spawn(Arc::clone(&this).watch_voters());
        runtime::spawn(Arc::clone(&this).watch_witness());
        runtime::spawn(Arc::clone(&this).restore_commit());
        Ok(this)
    }

    async fn lead_if_only_voter(&self) -> Result<(), Stopped> {
        if self.options().mode == StartMode::Follow {
            self.clock.follow_system();
            // An append without entries tells openraft that the stored log is committed, so that it is applied.
            return self.append_committed(Vec::new()).await.map_err(|error| self.stopped(&error));
        }

        let id = self.id().to_u64();
        let is_initialized = self.raft.is_initialized().await.map_err(|error| self.stopped(&error))?;
        if !is_initialized && !self.is_log_incomplete() && self.options().mode == StartMode::Found {
            let members = BTreeMap::from([(id, BasicNode::new(&self.options().address))]);
            self.raft.initialize(members).await.map_err(|error| self.stopped(&error))?;
        } else if self.is_only_voter() && self.reaches_floor(self.last_entry()) {
            // No other member can lead, so do not wait for an election timeout. But an old copy of a data shard's
            // replica can be from a time when it was alone. So the log must also reach the *floor*: the last entry of
            // this shard to which shard 0 refers. The argument `false` skips the pre-vote.
            self.raft.trigger().elect(false).await.map_err(|error| self.stopped(&error))?;
        } else {
            return Ok(());
        }

        self.clock.follow_system();
        self.until(|status| status.is_leader).await.map(drop)
    }
}

fn engine_config(options: &ClusterOptions) -> Result<Config, String> {
    let ClusterOptions { heartbeat_interval, election_timeout, address, .. } = options;
    if !(Duration::from_millis(1)..=*election_timeout / 2).contains(heartbeat_interval) {
        return Err(format!(
            "the heartbeat interval is {heartbeat_interval:?}; set it between 1 ms and half of the election timeout, \
             which is {election_timeout:?}"
        ));
    }
    if address.len() > ADDRESS_BYTES_MAX {
        return Err(format!("the member address has {} bytes; use at most {ADDRESS_BYTES_MAX}", address.len()));
    }
    let election_ms = election_timeout.as_millis() as u64;
    let lease_ms = options.lease().as_millis() as u64;
    let config = Config {
        cluster_name: "daybook".to_owned(),
        // openraft also uses this interval as the timeout of a heartbeat, so `watch_leadership` triggers them instead.
        heartbeat_interval: election_ms / 2,
        enable_heartbeat: false,
        election_timeout_min: election_ms,
        election_timeout_max: lease_ms,
        // `watch_elections` enables them.
        enable_elect: false,
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(2 * lease_ms),
        max_payload_entries: APPEND_ENTRIES_MAX.into(),
        state_machine_channel_size: Some(2 * BLOCKED_ENTRIES_MAX),
        // The shard triggers checkpoints and purges, based on WAL size.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // With `wal.sync=os`, a follower can lose entries that it has acknowledged.
        allow_log_reversion: Some(true),
        // A restarted leader would campaign at once, even if it may have lost writes.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}
