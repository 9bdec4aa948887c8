//! Answers the requests of the other members of a shard, such as appends, votes, probes and forwarded commands.
//!
//! Most are passed to openraft, after our own checks. For example, a vote is not given to a candidate that may lack
//! entries, and an append is dropped if the disk is full. Each request runs in a task of its own, and the tasks start
//! in the order of arrival.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft (`raft`) for one shard on this member.
//! `metrics` reads openraft's latest state, `local` has ours, and `fail` stops the shard. A *probe* asks where this
//! member's log ends. Three things can hold up an append: `has_room` is false until a checkpoint or an fsync completes,
//! `has_space` is false on a full disk, and `is_full_behind_gate` is true if apply waits for another shard and too many
//! entries are already stored.
//!
//! An append has one of three purposes. `Replicate` carries entries, and `Heartbeat` carries none. `LogStart` says
//! where the leader's log begins, so a conflict with it means that this member must pull a snapshot.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{Command, Member, SnapshotNeeded};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::config::{LogId, Types, Vote, lsn_of, term_of};
use crate::engine::Consensus;
use crate::message::{Answer, Body, Message, Purpose};
use crate::openraft_state_machine::ApplyTarget;
use crate::options::Lane;
use crate::peers::Received;
use crate::runtime;

/// How often a writer that waits for [`Consensus::has_room`] checks again.
pub const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Returns whether a follower may store entries with these commands now. If so, it counts them as stored.
pub type HasSpace = Box<dyn Fn(&[&Command]) -> bool + Send + Sync>;

impl<M: ApplyTarget> Consensus<M> {
    pub(crate) async fn serve_peers(self: Arc<Self>, mut requests: mpsc::UnboundedReceiver<Received>) {
        while let Some((message, room)) = requests.recv().await {
            let this = Arc::clone(&self);
            runtime::spawn(async move {
                let Message { from, call, body, .. } = message;
                if let Some(answer) = this.answer(&from, call, body).await {
                    this.peers.send(&from, Lane::Control, call, Body::Answer(answer));
                }
                drop(room);
            });
        }
    }

    async fn answer(&self, from: &Member, call: u64, body: Body) -> Option<Answer> {
        match body {
            Body::Append { purpose, number, request } => self.append(from, purpose, number, request).await,
            Body::Unreadable { cause } => {
                let cause = format!("can't read the log of member {}: {cause}; upgrade this member", from.id);
                self.fail(cause).await;
                None
            }
            Body::Vote { request, .. } if !self.may_vote_for(request.last_log_id) => {
                self.local.lock().candidate = Some(from.clone());
                None
            }
            Body::Vote { is_pre_vote: true, request, .. } => self.raft.pre_vote(request).await.ok().map(Answer::Voted),
            Body::Vote { is_pre_vote: false, overrides_lease, mut request } => {
                // A member normally refuses votes during the *lease* after its leader's last message. openraft skips
                // that if the request names this leader as the one that hands over, so name the present one. That is
                // safe, because no read depends on a lease.
                request.leadership_transfer_from = overrides_lease.then(|| self.metrics(|metrics| metrics.vote));
                self.raft.vote(request).await.ok().map(Answer::Voted)
            }
            Body::Transfer(request) => {
                // The election starts only if this member has the leader's whole log, so lost writes do not matter.
                if !self.local.lock().abstains && self.is_voter(self.id()) {
                    let _ = self.raft.handle_transfer_leader(request).await;
                }
                None
            }
            Body::Probe => self.status().ok().map(|_| Answer::Probed(self.probed())),
            Body::Forward(forward) => self.serve_forward(from.id, call, forward).await,
            Body::ReadIndex => Some(self.confirm_read_index().await.map_or(Answer::Refused, Answer::ReadIndex)),
            Body::Resigned | Body::Answer(_) => None,
        }
    }

    async fn append(
        &self,
        from: &Member,
        purpose: Purpose,
        number: u64,
        request: AppendEntriesRequest<Types>,
    ) -> Option<Answer> {
        if purpose == Purpose::Replicate {
            let deadline = Instant::now() + self.options().election_timeout;
            // The lock is fair, so appends that had to wait keep their order.
            let _turn = self.append_turn.lock().await;
            while !self.has_room(&self.status().ok()?) {
                tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
            }
            if self.is_full_behind_gate() || !self.wait_for_space(&request, deadline).await {
                return None;
            }
        }

        if let Some(id) = self.contradicted_entry(&request) {
            let cause = format!(
                "entry {} of the leader, member {}, differs from the one that this member has applied, so the other \
                 members have lost committed writes; keep a copy of this data directory, then empty it and join again",
                lsn_of(&id),
                from.id
            );
            self.fail(cause).await;
            return None;
        }

        let prev = request.prev_log_id;
        let vote = request.vote;
        // If openraft is too busy to answer a heartbeat soon, answer it here.
        let response = tokio::select! {
            biased;
            response = self.raft.append_entries(request) => response.ok()?,
            true = self.follows_while_syncing(vote), if purpose == Purpose::Heartbeat => Ok(prev),
        };

        match response {
            // A leader must resign if the disks of a majority hang. So a member whose fsync hangs stops answering
            // heartbeats.
            Ok(_) if purpose == Purpose::Heartbeat && self.log.sync_wait() >= self.options().sync_wait_max() => None,
            Ok(_) => Some(Answer::Appended { number }),
            Err(AppendError::HigherVote(vote)) => Some(Answer::HigherVote(vote)),
            Err(AppendError::Conflict { .. }) => {
                if purpose == Purpose::LogStart {
                    self.local.lock().snapshot_needed =
                        Some(SnapshotNeeded { from: from.clone(), lsn: lsn_of(&prev?) });
                }
                Some(Answer::Conflict { number })
            }
        }
    }

    /// Whether this member lacks an entry that it has refused because of its disk.
    pub fn lacks_refused_entry(&self) -> bool {
        let applied = self.applied();
        self.local.lock().refused_entry > applied
    }

    /// Returns false if the disk has no space for the entries by `deadline`. The request is then dropped, as if the network
    /// had lost it, and the leader repeats it. Heartbeats and votes are still answered.
    pub(crate) async fn wait_for_space(&self, request: &AppendEntriesRequest<Types>, deadline: Instant) -> bool {
        let Some(first) = request.entries.first() else { return true };
        let mut commands: Vec<&Command> = Vec::new();
        for entry in &request.entries {
            if let EntryPayload::Normal(normal) = &entry.payload {
                commands.extend(&normal.entry.commands);
            }
        }

        while !(self.has_space)(&commands) {
            if Instant::now() >= deadline {
                self.local.lock().refused_entry = lsn_of(&first.log_id);
                return false;
            }
            tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
        }
        true
    }

    /// openraft handles no heartbeat while the log store waits for an fsync, as it does for a change of members. That
    /// could end the term. The answer acknowledges no entry, and can therefore be given earlier.
    async fn follows_while_syncing(&self, leader: Vote) -> bool {
        tokio::time::sleep(self.options().heartbeat_interval / 2).await;

        // Reads rely on this answer. The metrics can lack a vote that this member has just granted, but the log cannot.
        self.metrics(|metrics| metrics.vote == leader) && self.log.term().0 <= leader.leader_id.term
    }

    /// openraft assumes that committed entries match. That is false if a majority has lost acknowledged writes. Returns
    /// an entry of the leader that is at or before this member's last committed LSN, but has a later term, and so must
    /// be a different entry.
    fn contradicted_entry(&self, request: &AppendEntriesRequest<Types>) -> Option<LogId> {
        let (term, committed) = self.metrics(|metrics| (metrics.current_term, metrics.local_committed));
        // The log of a replaced leader may differ, and its request is refused anyway.
        let committed = committed.filter(|_| request.vote.leader_id.term >= term)?;
        let mut ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        ids.find(|id| lsn_of(id) <= lsn_of(&committed) && term_of(id) > term_of(&committed))
    }
}
