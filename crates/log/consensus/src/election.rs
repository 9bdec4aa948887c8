//! Decides when this member votes and campaigns, in addition to the rules of Raft.
//!
//! In Raft, a member votes for any candidate whose log is at least as long as its own. That keeps all committed entries
//! only if no member forgets what it has acknowledged. But a disk can lose entries. Suppose that members A and B have
//! committed entry 900, and that C has only 899. B restarts with a damaged log that ends at 870, while A is down. If B
//! voted for C, entry 900 would be lost.
//!
//! So this file restricts votes. A member learns where the other logs end by *probes*, which are small requests to each
//! voter. It has *caught up* when it has applied an entry that was proposed after its start.
//!
//! - A member that may have lost entries, through damage or through a power failure with `wal.sync=os`, cannot judge a
//!   candidate by its own log. Until it has caught up, it votes only if all voters answer, and only for the longest log
//!   among them. In the example, B waits for A. If a majority has only lost power, the wait has a limit.
//! - Not every loss can be detected. So a member that has just started votes only for the longest log among the voters
//!   that answer.
//! - In a data shard, a candidate must reach the *floor*: the last term and the last entry of this shard to which shard
//!   0 refers.
//!
//! Two further rules only make elections faster or better:
//!
//! - If a majority has lost its connection to the leader, the election starts without waiting for the timeout.
//! - A member that is unfit to lead, for example because its disk is full, lets the others campaign first.
//!
//! A *data shard* is a further Raft group with the records of some partitions, whose offsets shard 0 assigns.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft for one shard on this member. `metrics` reads
//! openraft's latest state, and `local` has ours. There, `may_have_lost_writes` is set after either kind of loss, and
//! `is_log_incomplete` only after damage. A member that `abstains` starts no election. `probed` is this member's own
//! answer to a probe, with the end of its log in `last`. `runtime_config().elect` turns openraft's own election timer
//! on or off.

use std::sync::Arc;

use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, timeout};

use crate::change_members::ControlError;
use crate::config::{LogId, Vote, log_id, lsn_of, term_of};
use crate::engine::Consensus;
use crate::message::Probed;
use crate::openraft_state_machine::ApplyTarget;
use crate::probe::Probes;

/// Election timeouts for which a majority that may have lost writes waits for the remaining voters.
const ABSENT_VOTER_TIMEOUTS: u32 = 30;
/// Heartbeats that a leader must miss after its connection broke.
const MISSED_HEARTBEATS_MIN: u32 = 2;
/// Election timeouts for which a member waits for a better candidate, which may be unable to win.
const PREFERENCE_TIMEOUTS: u32 = 5;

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

    /// Ends the restrictions on this member's votes. Call it when the member has applied an entry that was proposed
    /// after its start, because it then has all that it has ever acknowledged.
    pub fn note_caught_up(&self) {
        let mut local = self.local.lock();
        local.may_have_lost_writes = false;
        local.started_at = None;
        if std::mem::take(&mut local.is_log_incomplete) {
            self.local_changed.notify_waiters();
        }
    }

    /// Applies the rules of this file once per heartbeat interval, until the engine stops.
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

            let defers = self.has_fitter_candidate()
                && leader_seen_at.elapsed() < self.options().election_timeout * PREFERENCE_TIMEOUTS;
            let abstains = self.local.lock().abstains;
            self.raft.runtime_config().elect(!abstains && !defers && self.may_vote_for(self.last_entry()));

            // The status also depends on the time since the last contact, and an idle openraft reports nothing.
            self.local_changed.notify_waiters();
            sleep(self.options().heartbeat_interval).await;
        }
    }

    /// Starts an election at once if a majority has lost the leader too, and no other voter is a better candidate.
    async fn replace_lost_leader(&self) {
        let vote = self.metrics(|metrics| metrics.vote);
        // Fitness and then ids decide between equal logs, so that two members rarely split the vote.
        let rank = |id: u64, probed: &Probed| (probed.last, probed.is_fit, id);
        let own = rank(self.id().to_u64(), &self.probed());
        let supports = |id: u64, probed: &Probed| {
            probed.has_lost_leader && probed.term.0 == vote.leader_id.term && rank(id, probed) <= own
        };

        let mut voters = self.voters();
        voters.retain(|voter| voter.id.to_u64() != vote.leader_id.voted_for);
        let mut probes = self.probe(&voters).await;
        probes.insert(self.id().to_u64(), self.probed());

        let has_better = probes.iter().any(|(id, probed)| !probed.may_have_lost_writes && rank(*id, probed) > own);
        if !has_better && self.is_quorum(&probes, supports) && self.may_campaign() {
            self.elect_now(vote).await;
        }
    }

    /// Asks the voters where their logs end. If enough of them answer, stores the longest end, which a candidate must
    /// reach to get this member's vote. `has_waited` means that the time limit for absent voters has passed.
    async fn find_longest_log(&self, has_waited: bool) {
        let (probes, voters) = self.probe_latest_voters().await;
        let is_damaged = probes.values().any(|probed| probed.is_log_incomplete);
        // A damaged log can end at a time when its member was the only voter. The answer of one damaged voter therefore
        // does not show that all have answered.
        let is_complete = probes.len() == voters && (voters > 1 || !is_damaged);
        // `wal.sync=os` accepts a loss after a power failure. After damage, the absent voters are always awaited.
        let majority_lost_power =
            self.is_quorum(&probes, |_, probed| probed.may_have_lost_writes && !probed.is_log_incomplete);

        let longest = probes.values().filter_map(|probed| probed.last).max();
        let longest =
            longest.filter(|_| is_complete || (majority_lost_power && has_waited && !self.is_log_incomplete()));
        let before = std::mem::replace(&mut self.local.lock().longest_log, longest);

        let majority_lost = 2 * probes.values().filter(|probed| probed.may_have_lost_writes).count() > voters;
        if let Some(longest) = longest.filter(|_| majority_lost && before.is_none()) {
            let cause = if is_damaged { "may have incomplete logs" } else { "lost power with wal.sync=os" };
            tracing::warn!(
                lsn = lsn_of(&longest).0,
                "a majority of the voters {cause}; the longest log wins, and acknowledged writes after this LSN are \
                 lost, if there were any"
            );
        }
    }

    /// Probes the voters, and returns their answers and the number of voters. The list of voters is taken from the
    /// longest log, because this member's own log can have lost changes of members.
    async fn probe_latest_voters(&self) -> (Probes, usize) {
        let latest_voters = |probes: &Probes| {
            probes.values().max_by_key(|probed| probed.last).map(|probed| probed.voters.clone()).unwrap_or_default()
        };

        let mut known = self.voters();
        // `candidate` is the last member that was refused a vote. It is asked too, because it may be a voter that this
        // log no longer names.
        let candidate = self.local.lock().candidate.clone();
        known.extend(candidate.filter(|candidate| !self.is_voter(candidate.id)));
        let mut probes = self.probe(&known).await;

        let mut others = latest_voters(&probes);
        others.retain(|other| known.iter().all(|asked| asked.id != other.id));
        probes.extend(self.probe(&others).await);

        let voters = latest_voters(&probes);
        probes.retain(|id, _| voters.iter().any(|voter| voter.id.to_u64() == *id));
        (probes, voters.len())
    }

    fn is_quorum(&self, probes: &Probes, counts: impl Fn(u64, &Probed) -> bool) -> bool {
        let counts = |id: &&u64| probes.get(id).is_some_and(|probed| counts(**id, probed));
        self.metrics(|metrics| {
            let mut voter_sets = metrics.membership_config.get_joint_config().iter();
            voter_sets.all(|voters| 2 * voters.iter().filter(counts).count() > voters.len())
        })
    }

    /// Starts an election that overrides the voters' leases, unless the vote has changed. A *lease* is the time after a
    /// leader's message in which a member votes for no other. To override it, this member acts as if the leader had
    /// transferred its leadership to it.
    async fn elect_now(&self, vote: Vote) {
        let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.id().to_u64(), None)).await;
    }

    /// Whether a candidate whose log ends at `last` may be considered at all.
    pub(crate) fn may_vote_for(&self, last: Option<LogId>) -> bool {
        if !self.reaches_floor(last) {
            return false;
        }

        let is_starting = self.is_starting();
        let local = self.local.lock();
        if local.may_have_lost_writes {
            local.longest_log.is_some() && last >= local.longest_log
        } else {
            !is_starting || local.probes.values().all(|probed| last >= probed.last)
        }
    }

    /// Whether a log that ends at `last` has the entries to which another log refers. False while those are not known.
    pub(crate) fn reaches_floor(&self, last: Option<LogId>) -> bool {
        let Some(floor) = &self.options().floor else { return true };
        let (last_term, last_lsn) = last.map(|id| (term_of(&id), lsn_of(&id))).unwrap_or_default();
        (floor.0)().is_some_and(|(term, lsn)| last_term >= term && last_lsn >= lsn)
    }

    /// Whether this member has started recently, and has not caught up.
    pub(crate) fn is_starting(&self) -> bool {
        self.local
            .lock()
            .started_at
            .is_some_and(|at| at.elapsed() < self.options().election_timeout * PREFERENCE_TIMEOUTS)
    }

    fn may_campaign(&self) -> bool {
        let abstains = self.local.lock().abstains;
        !abstains && self.is_voter(self.id()) && self.may_vote_for(self.last_entry())
    }

    /// Whether the leader's connection has broken or it has resigned, and it has missed heartbeats since.
    pub(crate) fn has_lost_leader(&self) -> bool {
        let Some(leader) = self.metrics(|metrics| metrics.current_leader) else { return false };
        let contact = self.peers.contact(leader);
        let silence = self.options().heartbeat_interval * MISSED_HEARTBEATS_MIN;
        contact.is_lost && contact.led_at.is_some_and(|at| at.elapsed() >= silence)
    }

    pub(crate) fn last_entry(&self) -> Option<LogId> {
        self.wal.last().map(|(term, lsn)| log_id(term, lsn))
    }
}
