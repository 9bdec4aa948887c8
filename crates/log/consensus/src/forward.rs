//! Both sides of forwarding: a client can write to any member, but only the leader may append, so a follower sends the
//! commands to it.
//!
//! The leader answers only where the commands were committed. The follower takes their outcomes from its own apply of that
//! entry, so outcomes need no encoding, and the caller can read its write on the member that it wrote to.
//!
//! `Consensus` (`engine.rs`) wraps openraft for one shard on this member. The follower calls `forward`, and the leader
//! runs `serve_forward`, which puts the commands into `proposals`, the queue of its own writers. An *outcome* is the
//! result of applying one command, and apply reports those to `recent`. A *session* is one run of a member's process,
//! and its *calls* are its numbered requests. `replicas` is how many members must have the entry before the answer, if
//! a majority is not enough. `term_at_start` is the term that this member had stored when it started.

use std::collections::VecDeque;

use daybook_command::{Command, Entry, Member, MemberId, Outcome, ProposeError, Terms};
use daybook_types::{Lsn, Term, TimestampMs};
use tokio::time::{Instant, timeout};

use crate::engine::Consensus;
use crate::message::{Answer, Body, Forward};
use crate::openraft_state_machine::ApplyTarget;
use crate::options::Lane;

/// Entries whose outcomes are kept while the leader's answer is awaited.
const RECENT_ENTRIES_MAX: usize = 4096;
/// Runs of other members for which repeated requests are recognized.
const SESSIONS_MAX: usize = 1024;

/// What apply has done lately. An entry may be applied before the answer that names it arrives.
#[derive(Default)]
pub(crate) struct RecentOutcomes {
    /// Unlike openraft's metrics, this is current before any caller is answered.
    pub applied: Lsn,
    /// Outcomes are kept for entries up to this one.
    keep_to: Option<Lsn>,
    entries: VecDeque<(Lsn, Vec<Outcome>)>,
}

/// The last forwarding call of each member and session.
#[derive(Default)]
pub(crate) struct SeenCalls(VecDeque<((MemberId, u64), u64)>);

impl<M: ApplyTarget> Consensus<M> {
    /// Has `leader` commit the commands in `term`, and waits until this member has applied them. Calls must not overlap.
    ///
    /// # Errors
    /// `NotLeader` or `DiskFull` if the commands were not appended, otherwise `Unknown`.
    pub async fn forward(
        &self,
        leader: MemberId,
        term: Term,
        commands: Vec<Command>,
        replicas: usize,
    ) -> Result<(Lsn, Vec<Outcome>), ProposeError> {
        let count = commands.len();
        // The entry only carries the commands. The leader puts them into an entry with its own time.
        let entry = Entry { time: TimestampMs(0), commands };
        let replicas = u32::try_from(replicas).unwrap_or(u32::MAX);
        // The LSN is not known yet, so keep the outcomes of all entries until the answer names one.
        self.recent.lock().keep_to = (count > 0).then_some(Lsn(u64::MAX));
        let committed = self.ask_leader(leader, Forward { session: self.peers.session, term, replicas, entry }).await;
        if let Ok((lsn, _)) = committed {
            self.recent.lock().keep_to = (count > 0).then_some(lsn);
            let _ = timeout(self.options().leader_wait, self.until(|status| status.applied >= lsn)).await;
        }
        let mut recent = self.recent.lock();
        recent.keep_to = None;
        let entries = std::mem::take(&mut recent.entries);
        let (lsn, first) = committed?;
        let of_entry = entries.into_iter().filter(|(at, _)| *at == lsn).flat_map(|(_, outcomes)| outcomes);
        let outcomes: Vec<_> = of_entry.skip(first).take(count).collect();
        if recent.applied >= lsn && outcomes.len() == count { Ok((lsn, outcomes)) } else { Err(ProposeError::Unknown) }
    }

    async fn ask_leader(&self, leader: MemberId, forward: Forward) -> Result<(Lsn, usize), ProposeError> {
        let options = self.options();
        let term = forward.term;
        // An empty entry can be repeated, so it does not wait long for a message that may be lost.
        let is_empty = forward.entry.commands.is_empty();
        let mut deadline = Instant::now() + if is_empty { options.lease() } else { options.leader_wait };
        // The address is known from the leader's appends.
        let mut call = self.peers.call(&Member { id: leader, address: "".into() });
        call.send(Lane::Log, Body::Forward(forward));
        while Instant::now() < deadline {
            match timeout(options.heartbeat_interval, call.answers.recv()).await {
                Ok(Some(Answer::Committed { lsn, first })) => return Ok((lsn, first as usize)),
                Ok(Some(Answer::Refused)) => return Err(ProposeError::NotLeader),
                Ok(Some(Answer::DiskFull)) => return Err(ProposeError::DiskFull),
                Ok(_) => break,
                Err(_) if self.status().is_ok_and(|now| now.term == term && now.leader.is_some()) => {}
                // The term has ended, or the leader is out of contact. Wait a little longer, because a leader that has
                // handed over its role still answers.
                Err(_) => deadline = deadline.min(Instant::now() + options.election_timeout / 2),
            }
        }
        Err(ProposeError::Unknown)
    }

    pub(crate) async fn serve_forward(&self, from: MemberId, call: u64, forward: Forward) -> Option<Answer> {
        if !self.local.lock().forwarded.is_new((from, forward.session), call) {
            return None;
        }
        if forward.term <= self.term_at_start {
            // An earlier run of this member may have appended a copy of the request.
            return Some(Answer::Unknown);
        }
        let terms = Terms { term: Some(forward.term), replicas: forward.replicas as usize, ..Terms::default() };
        let committed = async { self.proposals.send_with(forward.entry.commands, terms, Some).await?.position().await };
        Some(match committed.await {
            Ok((lsn, first)) => Answer::Committed { lsn, first: first as u32 },
            Err(ProposeError::Unknown) => Answer::Unknown,
            Err(ProposeError::DiskFull) => Answer::DiskFull,
            Err(_) => Answer::Refused,
        })
    }
}

impl RecentOutcomes {
    pub fn note(&mut self, lsn: Lsn, outcomes: &[Outcome]) {
        self.applied = lsn;
        if Some(lsn) <= self.keep_to {
            if self.entries.len() == RECENT_ENTRIES_MAX {
                self.entries.pop_front();
            }
            self.entries.push_back((lsn, outcomes.to_vec()));
        }
    }
}

impl SeenCalls {
    /// False for a repeated request, and for one that a later request has overtaken.
    fn is_new(&mut self, session: (MemberId, u64), call: u64) -> bool {
        let found = self.0.iter().position(|(seen, _)| *seen == session);
        let last = found.and_then(|at| self.0.remove(at)).map_or(0, |(_, last)| last);
        self.0.push_front((session, last.max(call)));
        self.0.truncate(SESSIONS_MAX);
        call > last
    }
}
