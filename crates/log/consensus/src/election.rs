//! Two rules in addition to Raft's elections.
//!
//! - If a majority has lost its connection to the leader, the election starts without waiting for the timeout.
//! - A member that may have lost acknowledged entries cannot judge a candidate by its own log. Until it has caught up, it
//!   votes only for the longest log among all voters.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_types::Term;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, timeout};

use crate::change_members::ControlError;
use crate::config::{LogId, Vote, log_id, lsn_of};
use crate::engine::Consensus;
use crate::message::{Answer, Body, Probed};
use crate::openraft_state_machine::ApplyTarget;

/// Election timeouts for which a majority that may have lost writes waits for the remaining voters.
const ABSENT_VOTER_TIMEOUTS: u32 = 30;
/// Heartbeats that a leader must miss after its connection broke.
const MISSED_HEARTBEATS_MIN: u32 = 2;

/// The answers to a probe by member id, including this member's own.
type Probes = BTreeMap<u64, Probed>;

impl<M: ApplyTarget> Consensus<M> {
    /// Starts an election, unless this member leads, and waits until it has won.
    pub async fn campaign(&self) -> Result<(), ControlError> {
        self.local.lock().abstains = false;
        if !self.status()?.is_leader && self.may_campaign() {
            self.elect_now(self.metrics(|metrics| metrics.vote)).await;
        }
        let won = timeout(self.options().leader_wait, self.until(|now| now.is_leader)).await;
        won.map_err(|_| ControlError::TimedOut)??;
        Ok(())
    }

    /// Starts no election until [`Self::campaign`].
    pub fn abstain(&self) {
        self.local.lock().abstains = true;
        self.raft.runtime_config().elect(false);
    }

    /// This member has applied an entry that was proposed after it started, so it lacks nothing that it acknowledged.
    pub fn note_caught_up(&self) {
        self.local.lock().may_have_lost_writes = false;
    }

    pub(crate) async fn watch_elections(self: Arc<Self>) {
        let mut leader_seen_at = Instant::now();
        while let Ok(status) = self.status() {
            if status.leader.is_some() {
                leader_seen_at = Instant::now();
                self.local.lock().longest_log = None;
            } else if self.local.lock().may_have_lost_writes {
                let has_waited = leader_seen_at.elapsed() >= self.options().election_timeout * ABSENT_VOTER_TIMEOUTS;
                self.find_longest_log(has_waited).await;
            } else if self.has_lost_leader() && self.may_campaign() {
                self.replace_lost_leader().await;
            }
            let abstains = self.local.lock().abstains;
            self.raft.runtime_config().elect(!abstains && self.may_vote_for(self.last_entry()));

            // The status also depends on the time since the last contact, and an idle openraft reports nothing.
            self.local_changed.notify_waiters();
            sleep(self.options().heartbeat_interval).await;
        }
    }

    async fn replace_lost_leader(&self) {
        let (vote, own) = (self.metrics(|metrics| metrics.vote), (self.last_entry(), self.id().to_u64()));
        // Ids decide between equal logs, so that two members rarely split the vote.
        let supports = |id: u64, probed: &Probed| {
            probed.has_lost_leader && probed.term.0 == vote.leader_id.term && (probed.last, id) <= own
        };
        let probes = self.probe_voters(Some(vote.leader_id.voted_for)).await;
        let has_better = probes.iter().any(|(id, probed)| !probed.may_have_lost_writes && (probed.last, *id) > own);
        if !has_better && self.is_quorum(&probes, supports) && self.may_campaign() {
            self.elect_now(vote).await;
        }
    }

    async fn find_longest_log(&self, has_waited: bool) {
        let probes = self.probe_voters(None).await;
        let is_complete = self.voters().iter().all(|voter| probes.contains_key(&voter.id.to_u64()));
        let majority_lost = self.is_quorum(&probes, |_, probed| probed.may_have_lost_writes);
        let longest = probes.values().filter_map(|probed| probed.last).max();
        let longest = longest.filter(|_| is_complete || (majority_lost && has_waited));
        let before = std::mem::replace(&mut self.local.lock().longest_log, longest);
        if let Some(longest) = longest.filter(|_| majority_lost && before.is_none()) {
            tracing::warn!(
                lsn = lsn_of(&longest).0,
                "a majority of the voters lost power with wal.sync=os; the longest log wins, and acknowledged writes \
                 after this LSN are lost, if there were any"
            );
        }
    }

    async fn probe_voters(&self, except: Option<u64>) -> Probes {
        let mut asked = FuturesUnordered::new();
        for voter in self.voters() {
            let (id, limit) = (voter.id.to_u64(), self.options().election_timeout / 2);
            if voter.id != self.id() && Some(id) != except {
                asked.push(async move { (id, self.peers.ask(&voter, Body::Probe, limit).await) });
            }
        }
        let mut probes = Probes::new();
        while let Some((id, answer)) = asked.next().await {
            if let Some(Answer::Probed(probed)) = answer {
                probes.insert(id, probed);
            }
        }
        probes.insert(self.id().to_u64(), self.probed());
        probes
    }

    fn is_quorum(&self, probes: &Probes, counts: impl Fn(u64, &Probed) -> bool) -> bool {
        let counts = |id: &&u64| probes.get(id).is_some_and(|probed| counts(**id, probed));
        self.metrics(|metrics| {
            let mut voter_sets = metrics.membership_config.get_joint_config().iter();
            voter_sets.all(|voters| 2 * voters.iter().filter(counts).count() > voters.len())
        })
    }

    /// Starts an election that overrides the voters' leases, unless the vote has changed.
    async fn elect_now(&self, vote: Vote) {
        let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.id().to_u64(), None)).await;
    }

    pub(crate) fn probed(&self) -> Probed {
        let may_have_lost_writes = self.local.lock().may_have_lost_writes;
        let term = Term(self.metrics(|metrics| metrics.current_term));
        Probed { last: self.last_entry(), term, has_lost_leader: self.has_lost_leader(), may_have_lost_writes }
    }

    /// Whether a candidate whose log ends at `last` may be considered at all.
    pub(crate) fn may_vote_for(&self, last: Option<LogId>) -> bool {
        let local = self.local.lock();
        !local.may_have_lost_writes || (local.longest_log.is_some() && last >= local.longest_log)
    }

    fn may_campaign(&self) -> bool {
        let abstains = self.local.lock().abstains;
        !abstains && self.is_voter(self.id()) && self.may_vote_for(self.last_entry())
    }

    fn has_lost_leader(&self) -> bool {
        let Some(leader) = self.metrics(|metrics| metrics.current_leader) else { return false };
        let (contact, silence) =
            (self.peers.contact(leader), self.options().heartbeat_interval * MISSED_HEARTBEATS_MIN);
        contact.is_lost && contact.led_at.is_some_and(|at| at.elapsed() >= silence)
    }

    fn last_entry(&self) -> Option<LogId> {
        self.wal.last().map(|(term, lsn)| log_id(term, lsn))
    }
}
