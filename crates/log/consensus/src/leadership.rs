//! What a leader does to keep its role, and how it gives it up.
//!
//! All writes wait for the leader, so a leader that cannot commit must be replaced quickly. Once per heartbeat, it
//! checks itself, and can end its term in two ways:
//!
//! - It *hands over* if it still works, but another voter would be better: its disk is slow, it is unfit to lead, or it
//!   is stopping. Proposals pause until the entries in flight are applied, and the successor is then elected at once.
//! - It *resigns* if no majority answers, an fsync hangs, or the `gate` of a standby stops its apply. The term ends
//!   immediately, and the others hold an election. openraft alone would let such a leader continue later.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft for one shard on this member. `metrics` reads
//! openraft's latest state, `until` waits for a condition on the status, and `settle` waits until openraft has handled
//! all earlier requests. `change_turn` is the lock for changes of the members or the leader. A member is *unfit* if
//! `fitness` has a reason against it, such as a full disk. The others learn that from regular requests called *probes*.
//! The `lease` is one and a half election timeouts, and `sync_wait` is how long the oldest append has waited for its
//! fsync.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{MemberId, Role};
use daybook_types::{Lsn, Term};
use openraft::ServerState;
use openraft::raft::VoteRequest;
use openraft::rt::Instant as _;
use tokio::time::{Instant, sleep, timeout};

use crate::change_members::ControlError;
use crate::config::{NO_MEMBER, Vote, log_id, lsn_of};
use crate::engine::{Consensus, Status};
use crate::message::{Body, POSITION_MAX};
use crate::openraft_state_machine::ApplyTarget;
use crate::options::Lane;
use crate::own_speed::{OwnSpeed, TOO_SLOW};
use crate::runtime;

/// A leader hands over when its fsyncs have been behind the quorum's for this long.
const SLOW_DISK_MAX: Duration = Duration::from_secs(10);
/// It does so no earlier than this after its election, so that leadership does not circle among slow members.
const SLOW_DISK_TERM_MIN: Duration = Duration::from_secs(60);
/// Election timeouts between the attempts of an unfit leader to hand over. Each attempt can delay writes for one.
const HAND_OVER_RETRY_TIMEOUTS: u32 = 5;

/// What a leader has observed in its term.
struct Tenure {
    term: Term,
    began: Instant,
    /// When the WAL last had room for unsynced entries.
    room_at: Instant,
    /// Grows while the disk is slow and shrinks while it is not.
    slow_for: Duration,
    /// The earliest time at which being unfit starts a handover.
    hand_over_at: Instant,
}

/// Proposals wait while it exists.
struct Paused<'a, M: ApplyTarget>(&'a Consensus<M>);

impl<M: ApplyTarget> Consensus<M> {
    /// Makes `to` the leader, or else any voter that is up to date. Entries in flight are committed first.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), ControlError> {
        let _turn = self.change_turn.lock().await;
        if to.is_some() && to == self.status()?.leader {
            return Ok(());
        }
        let term = self.leading()?.term;
        let refusal = || {
            let cause = match to {
                Some(to) => format!("member {to} is not a voter that is up to date; choose another or try again later"),
                None => "no other voter is up to date; try again later".to_owned(),
            };
            ControlError::Refused { cause }
        };

        let avoids_unfit = to.is_none() && self.has_fit_successor();
        let is_candidate = |id: MemberId| {
            id != self.id() && to.is_none_or(|to| to == id) && !(avoids_unfit && self.is_fit(id) == Some(false))
        };
        if !self.voters().iter().any(|voter| is_candidate(voter.id)) {
            return Err(refusal());
        }

        let _paused = Paused::new(self);
        let paused_at = Instant::now();
        // Only a voter that answers from now on is known to be running.
        let successor = |now: &Status| {
            let mut members =
                self.members(now.applied).into_iter().filter(|one| one.role == Role::Voter && one.in_sync);
            members.find(|one| is_candidate(one.id) && one.silent_for <= Some(paused_at.elapsed())).map(|one| one.id)
        };
        let ready = async {
            let _ = self.raft.trigger().heartbeat().await;
            if let Some(to) = to {
                self.require_fit(to).await?;
            }
            self.settle().await?;
            self.until(|now| !now.is_leader || (self.is_drained(now) && successor(now).is_some()))
                .await
                .map_err(ControlError::from)
        };
        timeout(self.options().election_timeout, ready).await.map_err(|_| refusal())??;
        let successor = successor(&self.leading()?).ok_or_else(refusal)?;
        self.raft.trigger().transfer_leader(successor.to_u64()).await.map_err(|_| ControlError::Closed)?;
        let replaced = timeout(self.options().lease(), self.until(|now| now.term > term && now.leader.is_some())).await;
        // After the request, openraft accepts no more writes in this term, even if the successor never received it. So
        // the term must end. If the successor has taken over, this call does nothing.
        self.resign(term, "the successor did not take over");
        let leader = replaced.map_err(|_| ControlError::TimedOut)??.leader;
        if leader.is_some_and(is_candidate) { Ok(()) } else { Err(ControlError::TimedOut) }
    }

    async fn require_fit(&self, member: MemberId) -> Result<(), ControlError> {
        let mut asked = self.voters();
        asked.retain(|voter| voter.id == member);
        if self.probe(&asked).await.values().all(|probed| probed.is_fit) {
            return Ok(());
        }

        let cause = format!(
            "member {member} has a wrong clock, a full disk or damaged files, is very slow, or cannot reach the bucket or a \
             source; see its log, or choose another"
        );
        Err(ControlError::Refused { cause })
    }

    /// Whether another voter is fit, and has the entries that this member had at the last probe.
    fn has_fit_successor(&self) -> bool {
        let probed_end = self.local.lock().probes.get(&self.id().to_u64()).and_then(|probed| probed.last);
        let members = self.members(probed_end.as_ref().map_or(Lsn(0), lsn_of));
        members.iter().any(|one| one.id != self.id() && one.in_sync && self.is_fit(one.id) == Some(true))
    }

    /// Gives up leadership once the entries in flight are applied, and starts no election until [`Self::campaign`].
    pub async fn step_down(&self) -> Result<(), ControlError> {
        let _turn = self.change_turn.lock().await;
        self.abstain();
        let _paused = Paused::new(self);
        self.settle().await?;
        let status = self.until(|now| !now.is_leader || self.is_drained(now)).await?;
        if status.is_leader {
            self.resign(status.term, "requested");
            self.until(|now| now.term > status.term).await?;
        }
        Ok(())
    }

    /// Ends this member's leadership of `term` at once, if it still has it.
    pub fn resign(&self, term: Term, reason: &str) {
        if self.elected_in() != Some(term) {
            return;
        }
        tracing::warn!(term = term.0, reason, "giving up leadership");
        self.local.lock().resigned = term;
        self.local_changed.notify_waiters();
        self.announce_resignation();

        // openraft's leader steps down only when it sees a higher term. So send it a request for a vote in the next
        // term, from a candidate that does not exist. The request claims the longest possible log and a transfer of
        // leadership, so that it cannot be refused.
        let last_log_id = Some(log_id(term, Lsn(POSITION_MAX)));
        let leadership_transfer_from = Some(Vote::new_committed(term.0, self.id().to_u64()));
        let request = VoteRequest { vote: Vote::new(term.0 + 1, NO_MEMBER), last_log_id, leadership_transfer_from };
        let raft = self.raft.clone();
        runtime::spawn(async move { drop(raft.vote(request).await) });
    }

    pub(crate) fn announce_resignation(&self) {
        for voter in self.voters().iter().filter(|voter| voter.id != self.id()) {
            self.peers.send(voter, Lane::Control, 0, Body::Resigned);
        }
    }

    pub(crate) async fn watch_leadership(self: Arc<Self>) {
        let mut tenure = Tenure::new(Term(0));
        let mut speed = OwnSpeed::new(Instant::now());
        while let Ok(status) = self.status() {
            let committed = self.metrics(|metrics| metrics.local_committed.as_ref().map(lsn_of));
            let heartbeat = self.options().heartbeat_interval;
            let is_slow =
                speed.check(Instant::now(), heartbeat, status.applied, committed.filter(|_| status.is_leader));
            self.fitness.set_unfit(TOO_SLOW, is_slow && !status.is_alone);

            self.log.set_replicated(!status.is_alone);
            if let Some(term) = self.elected_in().filter(|_| !status.is_alone) {
                if tenure.term != term {
                    tenure = Tenure::new(term);
                }
                if self.voters().iter().any(|voter| voter.id != self.id()) {
                    self.check_leadership(&status, &mut tenure);
                }
                if self.elected_in().is_some() {
                    let _ = self.raft.trigger().heartbeat().await;
                }
            }
            sleep(heartbeat).await;
        }
    }

    fn check_leadership(self: &Arc<Self>, status: &Status, tenure: &mut Tenure) {
        let options = self.options();
        let silence = self.metrics(|metrics| metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()));
        if silence.unwrap_or_else(|| tenure.began.elapsed()) >= options.lease() {
            return self.resign(tenure.term, "a majority of the voters does not answer");
        }
        // A member that is losing its vote can win an election, and is then a standby whose gate waits for another
        // shard. That shard may need a working leader here to elect its own. The delay lets the voters receive this
        // member's log first, so that one of them can win.
        if self.gate.is_blocked() && tenure.began.elapsed() >= options.lease() {
            return self.resign(tenure.term, "this member is a standby that waits for another shard");
        }
        if self.wal.has_room() {
            tenure.room_at = Instant::now();
        }
        let sync_wait = self.log.sync_wait().max(tenure.room_at.elapsed());
        if sync_wait >= options.sync_wait_max() {
            return self.resign(tenure.term, "an fsync of the log does not complete");
        }
        // The followers can commit an entry before the leader's own fsync ends. That shows that its disk is slower than
        // theirs.
        let is_behind = self.wal.durable() < Some(status.applied);
        tenure.slow_for = if is_behind && sync_wait >= options.heartbeat_interval {
            (tenure.slow_for + options.heartbeat_interval).min(SLOW_DISK_MAX)
        } else {
            tenure.slow_for.saturating_sub(options.heartbeat_interval)
        };
        if !status.is_leader || self.change_turn.try_lock().is_err() {
            return;
        }
        let this = Arc::clone(self);
        let reason = if status.is_changing_members {
            runtime::spawn(async move {
                let _turn = this.change_turn.lock().await;
                let _ = this.complete_joint_change().await;
            });
            return;
        } else if !self.is_voter(self.id()) {
            "this member is no longer a voter"
        } else if is_behind && sync_wait >= options.sync_wait_max() / 2 {
            "an fsync of the log does not complete"
        } else if tenure.slow_for >= SLOW_DISK_MAX && tenure.began.elapsed() >= SLOW_DISK_TERM_MIN {
            "the disk is slower than those of the other members"
        } else if let Some(problem) = self.fitness.problem()
            && Instant::now() >= tenure.hand_over_at
            && self.has_fit_successor()
        {
            tenure.hand_over_at = Instant::now() + options.election_timeout * HAND_OVER_RETRY_TIMEOUTS;
            problem
        } else {
            return;
        };
        tenure.slow_for = Duration::ZERO;
        tracing::warn!(reason, "handing over leadership");
        runtime::spawn(async move { drop(this.transfer_leadership(None).await) });
    }

    /// The term that this member has won and not given up. Its first entry may not be applied yet.
    fn elected_in(&self) -> Option<Term> {
        let term = self.metrics(|metrics| (metrics.state == ServerState::Leader).then_some(Term(metrics.current_term)));
        term.filter(|term| *term > self.local.lock().resigned)
    }

    /// Whether all entries in the log are applied, so that none is in flight.
    fn is_drained(&self, status: &Status) -> bool {
        self.wal.last().is_none_or(|(_, last)| last <= status.applied)
    }
}

impl Tenure {
    fn new(term: Term) -> Self {
        Self {
            term,
            began: Instant::now(),
            room_at: Instant::now(),
            slow_for: Duration::ZERO,
            hand_over_at: Instant::now(),
        }
    }
}

impl<'a, M: ApplyTarget> Paused<'a, M> {
    fn new(consensus: &'a Consensus<M>) -> Self {
        consensus.local.lock().is_handing_over = true;
        Self(consensus)
    }
}

impl<M: ApplyTarget> Drop for Paused<'_, M> {
    fn drop(&mut self) {
        self.0.local.lock().is_handing_over = false;
        self.0.local_changed.notify_waiters();
    }
}
