//! The proposer: combines waiting commands into one entry, passes it to consensus, and answers when it is applied.

use std::sync::Arc;

use daybook_command::{Applied, Command, Entry, Inbox, Leadership, Proposal, ProposeError, ShardStatus, Stage, Waiter};
use daybook_consensus::{Consensus, Stopped};
use daybook_segment::PartitionStore;
use daybook_types::{ENTRY_BYTES_MAX, Lsn, Term, TimestampMs};
use daybook_wal::Wal;
use daybook_world::Clock;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::apply::Applier;
use crate::checkpoint_trigger::{CheckpointClock, checkpointed};
use crate::flight::InFlightEntries;
use crate::log_time::LogTime;
use crate::shard::ShardOptions;

pub(crate) struct Proposer {
    pub consensus: Consensus<Applier>,
    pub wal: Arc<Wal>,
    pub files: Arc<PartitionStore>,
    pub inbox: Inbox,
    pub clock: Arc<dyn Clock>,
    pub log_time: LogTime,
    pub options: ShardOptions,
    pub status: watch::Sender<ShardStatus>,
    pub stop: Stop,
    pub role_changes: mpsc::Receiver<RoleChange>,
}

/// A request to become the leader or to step down.
#[derive(Debug)]
pub(crate) struct RoleChange {
    pub leads: bool,
    pub done: oneshot::Sender<()>,
}

/// Whether a stop was requested, explicitly or by dropping the shard.
pub(crate) struct Stop(pub watch::Receiver<bool>);

/// Commands that wait to become an entry.
#[derive(Default)]
struct NextEntry {
    /// The term in which this node leads. Without one, every proposal is refused.
    term: Option<Term>,
    commands: Vec<Command>,
    waiters: Vec<Waiter>,
    bytes: usize,
}

impl Proposer {
    /// Runs until a stop is requested or storage fails. After a failure, refuses proposals until the channel is closed.
    pub async fn run(mut self) {
        let served = match self.serve().await {
            Ok(()) => self.finish().await,
            Err(stopped) => Err(stopped),
        };
        // Callers that wait for a change of role receive an error.
        self.role_changes.close();
        while self.role_changes.try_recv().is_ok() {}
        if let Err(stopped) = served {
            self.poison(&stopped);
            self.refuse(&stopped).await;
        }
        self.status.send_modify(|status| status.leadership = None);
        self.consensus.stop().await;
    }

    async fn serve(&mut self) -> Result<(), Stopped> {
        let flight = Arc::new(InFlightEntries::default());
        let mut next_entry = NextEntry { term: self.publish_role(), ..NextEntry::default() };
        let mut time = TimestampMs(0);
        let mut checkpoint = CheckpointClock { running_to: None, last: Instant::now() };
        let mut look_at = Instant::now();
        // A proposal that did not fit the entry before it.
        let mut left_over: Option<Proposal> = None;
        loop {
            next_entry.fill(&mut left_over, &mut self.inbox);
            let too_far = self.checkpoint_if_due(&mut checkpoint, &mut look_at).await?;
            if !next_entry.is_empty() && !too_far && flight.has_room_for(next_entry.bytes) {
                time = self.next_time(time);
                self.propose(&mut next_entry, time, &flight).await?;
                continue;
            }
            let may_gather = left_over.is_none() && next_entry.bytes < ENTRY_BYTES_MAX;
            tokio::select! {
                biased;
                () = self.stop.requested() => break,
                Some(change) = self.role_changes.recv() => self.change_role(change, &mut next_entry, &flight).await?,
                () = flight.entry_completed() => {}
                proposal = self.inbox.proposals.recv(), if may_gather => match proposal {
                    Some(proposal) => next_entry.add(proposal),
                    None => break,
                },
                written = checkpointed(&self.consensus, checkpoint.running_to) => written?,
                stopped = self.consensus.failed() => return Err(stopped),
                () = sleep_until(look_at) => {}
            }
        }
        // Requests that were already accepted are still processed.
        self.inbox.proposals.close();
        loop {
            next_entry.fill(&mut left_over, &mut self.inbox);
            if next_entry.is_empty() && flight.is_empty() {
                return Ok(());
            }
            if !next_entry.is_empty() {
                time = self.next_time(time);
                self.propose(&mut next_entry, time, &flight).await?;
            } else {
                tokio::select! {
                    () = flight.entry_completed() => {}
                    stopped = self.consensus.failed() => return Err(stopped),
                }
            }
        }
    }

    /// The time for a new entry. `proposed` is the time of the last proposed entry, which may not be applied yet.
    fn next_time(&self, proposed: TimestampMs) -> TimestampMs {
        TimestampMs(self.clock.now_ms()).max(proposed).max(self.log_time.get())
    }

    async fn change_role(
        &self,
        change: RoleChange,
        next_entry: &mut NextEntry,
        flight: &InFlightEntries,
    ) -> Result<(), Stopped> {
        if change.leads {
            self.consensus.campaign().await?;
        } else {
            // Entries in flight are decided first, so that every caller learns whether its proposal was applied.
            while !flight.is_empty() {
                tokio::select! {
                    () = flight.entry_completed() => {}
                    stopped = self.consensus.failed() => return Err(stopped),
                }
            }
            self.consensus.step_down().await?;
        }
        let term = self.publish_role();
        if term != next_entry.term {
            let stale = std::mem::replace(next_entry, NextEntry { term, ..NextEntry::default() });
            stale.waiters.into_iter().for_each(|waiter| waiter.answer(Err(ProposeError::NotLeader)));
        }
        let _ = change.done.send(());
        Ok(())
    }

    /// Copies the role from consensus into the status. Returns the term if this node leads.
    pub fn publish_role(&self) -> Option<Term> {
        let now = self.consensus.status();
        let term = now.is_leader.then_some(now.term);
        self.status.send_modify(|status| {
            status.term = now.term;
            if status.leadership.map(|leadership| leadership.term) != term {
                status.leadership = term.map(|term| Leadership { term, since: now.applied });
            }
        });
        term
    }

    async fn propose(
        &self,
        next_entry: &mut NextEntry,
        time: TimestampMs,
        flight: &Arc<InFlightEntries>,
    ) -> Result<(), Stopped> {
        let NextEntry { term, commands, waiters, bytes } = std::mem::take(next_entry);
        next_entry.term = term;
        let term = term.expect("only a leader gathers proposals");
        metrics::counter!("daybook_entries_total").increment(1);
        metrics::counter!("daybook_commands_total").increment(commands.len() as u64);
        metrics::counter!("daybook_entry_bytes_total").increment(bytes as u64);
        let in_flight_guard = flight.begin_entry(bytes);
        let entry = Entry { time, commands };
        let done = move |result: Result<(Lsn, Vec<_>), daybook_consensus::ProposalFailure>| {
            let _in_flight_guard = in_flight_guard;
            match result {
                Ok((lsn, outcomes)) => {
                    let mut outcomes = outcomes.into_iter();
                    for waiter in waiters {
                        let answer = outcomes.by_ref().take(waiter.count).collect();
                        waiter.answer(Ok(Applied { lsn, stage: Stage::Applied, answer }));
                    }
                }
                Err(daybook_consensus::ProposalFailure::NotLeader) => {
                    waiters.into_iter().for_each(|waiter| waiter.answer(Err(ProposeError::NotLeader)));
                }
            }
        };
        self.consensus.propose(term, entry, Box::new(done)).await
    }

    fn poison(&self, stopped: &Stopped) {
        tracing::error!(cause = %stopped.cause, "the shard no longer accepts writes; reads continue");
        metrics::gauge!("daybook_shard_failed").set(1.0);
        self.status.send_modify(|status| status.failure = Some(Arc::clone(&stopped.cause)));
    }

    async fn refuse(&mut self, stopped: &Stopped) {
        loop {
            let proposal = tokio::select! {
                () = self.stop.requested() => return,
                proposal = self.inbox.proposals.recv() => proposal,
            };
            let Some(proposal) = proposal else { return };
            let (_, waiter) = proposal.split();
            waiter.answer(Err(ProposeError::Poisoned { cause: Arc::clone(&stopped.cause) }));
        }
    }
}

impl Stop {
    async fn requested(&mut self) {
        // An error means that the handle was dropped.
        let _ = self.0.wait_for(|requested| *requested).await;
    }
}

impl NextEntry {
    fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.waiters.is_empty()
    }

    /// Takes waiting proposals until the entry is full. A larger proposal gets its own entry.
    fn fill(&mut self, left_over: &mut Option<Proposal>, inbox: &mut Inbox) {
        while self.bytes < ENTRY_BYTES_MAX {
            let Some(proposal) = left_over.take().or_else(|| inbox.proposals.try_recv().ok()) else { return };
            if !self.is_empty() && self.bytes + proposal.bytes > ENTRY_BYTES_MAX {
                *left_over = Some(proposal);
                return;
            }
            self.add(proposal);
        }
    }

    fn add(&mut self, proposal: Proposal) {
        if self.term.is_none() || proposal.term.is_some_and(|term| Some(term) != self.term) {
            return proposal.split().1.answer(Err(ProposeError::NotLeader));
        }
        self.bytes += proposal.bytes;
        let (mut commands, waiter) = proposal.split();
        self.commands.append(&mut commands);
        self.waiters.push(waiter);
    }
}
