//! Regularly asks each voter where its log ends, whether it is fit to lead, and what time it has. Such a request is a
//! *probe*.
//!
//! In Raft, followers hear only from the leader. But our rules for elections must know about the other candidates when
//! there is no leader, and a wrong clock is found only by comparing it with others. `election.rs` and `clock.rs` use
//! the answers.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft for one shard. The answers are stored in its
//! `local` state. `clock` is the time on which the voters agree, and a `Sample` is one voter's time for that
//! comparison. `fitness` has the reasons why this member should not lead. `check_other_address` notices if a copy of
//! this member's directory has run elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::Member;
use daybook_types::Term;
use daybook_world::Clock;
use futures::future::join_all;
use tokio::time::sleep;

use crate::clock::Sample;
use crate::engine::Consensus;
use crate::message::{Answer, Body, Probed};
use crate::openraft_state_machine::ApplyTarget;

/// The answers to a probe by member id.
pub(crate) type Probes = BTreeMap<u64, Probed>;

impl<M: ApplyTarget> Consensus<M> {
    pub(crate) async fn watch_voters(self: Arc<Self>) {
        while let Ok(status) = self.status() {
            let voters = self.voters();
            if self.is_only_voter() {
                self.clock.follow_system();
            } else {
                let (probes, samples) = self.probe_with_clocks(&voters).await;
                self.check_other_address(&probes);
                self.local.lock().probes = probes;
                self.clock.compare(&samples, voters.len());
            }
            self.judge_own_clock();

            // Ask more often while writes or an election wait for the answers. A leader proposes nothing until its time
            // is known, and a member that has just started votes by the logs of the others.
            let is_urgent = !self.clock.is_known() || (status.leader.is_none() && self.is_starting());
            sleep(if is_urgent { self.options().heartbeat_interval } else { self.options().election_timeout }).await;
        }
    }

    fn judge_own_clock(&self) {
        let error_ms = self.clock.error_ms();
        let is_wrong = error_ms != 0 && self.clock.is_known() && !self.is_only_voter();
        // `set_unfit` returns whether that was a change, so each change is logged once.
        if !self.fitness.set_unfit("the system clock differs from those of the other members", is_wrong) {
            return;
        }

        if is_wrong {
            tracing::error!(
                ahead_seconds = error_ms / 1000,
                "the system clock differs from those of the other members, so this member uses their time and avoids \
                 leading; correct the clock"
            );
        } else {
            tracing::info!("the system clock agrees with those of the other members again");
        }
    }

    /// Asks `members`, which can include this one.
    pub(crate) async fn probe(&self, members: &[Member]) -> Probes {
        self.probe_with_clocks(members).await.0
    }

    async fn probe_with_clocks(&self, members: &[Member]) -> (Probes, Vec<Sample>) {
        let answers = join_all(members.iter().map(|member| self.probe_one(member))).await;

        let mut probes = Probes::new();
        let mut samples = Vec::new();
        for (id, probed, sample) in answers.into_iter().flatten() {
            probes.insert(id, probed);
            samples.extend(sample);
        }
        (probes, samples)
    }

    async fn probe_one(&self, member: &Member) -> Option<(u64, Probed, Option<Sample>)> {
        let asked_ms = self.clock.elapsed_ms();
        let limit = self.options().election_timeout / 2;
        let probed = if member.id == self.id() {
            self.probed()
        } else {
            let Answer::Probed(probed) = self.peers.ask(member, Body::Probe, limit).await? else { return None };
            probed
        };

        let sample = self.clock.sample(probed.clock, asked_ms);
        Some((member.id.to_u64(), probed, sample))
    }

    pub(crate) fn probed(&self) -> Probed {
        let may_have_lost_writes = self.local.lock().may_have_lost_writes;
        Probed {
            last: self.last_entry(),
            term: Term(self.metrics(|metrics| metrics.current_term)),
            has_lost_leader: self.has_lost_leader(),
            may_have_lost_writes,
            is_log_incomplete: self.is_log_incomplete(),
            is_fit: self.fitness.problem().is_none(),
            clock: self.clock.reading(),
            voters: self.voters(),
        }
    }
}
