//! The main task of a shard: it turns the proposals of all writers into entries of the log.
//!
//! A *proposal* is one or more commands, with a caller that waits for their outcomes. An entry needs an fsync, which
//! takes much longer than the rest of a write. So the proposer combines all proposals that are waiting into one entry.
//! It uses no timer for that. For example, writer A proposes and gets entry 7 at once, and writer B gets entry 8. While
//! these two are in flight, C, D and E arrive and wait. They share entry 9 as soon as entry 7 is applied.
//!
//! Each round of the loop in `Proposer::serve` takes these steps:
//!
//! 1. It reads the status of consensus. If this member no longer leads, the callers of its entries in flight get
//!    `Unknown`, because the next leader may still commit those entries.
//! 2. It takes new proposals from the inbox. It refuses one at once if the disk is too full for its records, or if it
//!    is *fenced* to a term in which this member does not lead. Services fence their proposals, so that they cannot
//!    write after their term has ended.
//! 3. It frees the log behind a finished checkpoint, and requests the next checkpoint if one is due.
//! 4. It begins a round for the waiting *read barriers*. These are proposals without commands, which are answered when
//!    this member has applied everything that was committed before them.
//! 5. A leader proposes the next entry. A follower forwards the next batch of proposals to the leader.
//!
//! After a failed write or fsync, the loop ends, and all further writes are refused until the shard is reopened.
//!
//! Invariants:
//!
//! - Proposals enter the log in the order in which they were accepted, also across a change of leader.
//! - After consensus has refused an entry, no later entry of that term succeeds.
//! - The time of an entry is never before that of the previous one.
//!
//! A member has *caught up* when it leads, or has applied an entry that it has proposed after its start. In
//! `StartMode::Follow`, the server is a read-only *follower of a bucket*: it applies the log that another cluster has
//! uploaded.
//!
//! A *checkpoint* stores the applied state on disk, so that the log before it can be freed. `checkpoints` decides when
//! one is due, and also has the WAL and the free disk `space`. `publisher` shows the status to the rest of the node.
//! `work.queue` has the proposals that wait for an entry, and `work.flight` has the entries that are proposed, with
//! their callers. A proposal's `replicas` is how many members must have it, if a majority is not enough. A member
//! `is_alone` if its group has no other member.

use std::sync::Arc;

use daybook_command::{ClockAhead, Entry, Inbox, Proposal, ProposeError};
use daybook_consensus::{ROOM_CHECK_INTERVAL, ShardClock, StartMode, Status, Stopped};
use daybook_types::{Term, TimestampMs};
use daybook_world::Clock;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::apply::Engine;
use crate::checkpoint_trigger::{CheckpointTrigger, checkpoint_now};
use crate::control::{Completion, OPERATIONS_MAX, Operation};
use crate::forward::forward;
use crate::in_flight_entries::InFlightEntries;
use crate::log_time::LogTime;
use crate::publish::Publisher;
use crate::queue::{ProposalQueue, Queued};
use crate::read_rounds::ReadRounds;
use crate::repair_log::purge_damage;

/// The state of the main task. It is used only on the shard's thread.
pub(crate) struct Proposer {
    pub consensus: Arc<Engine>,
    pub inbox: Inbox,
    /// Operations other than proposals, such as a change of the members or a checkpoint.
    pub requests: mpsc::Receiver<(Operation, Completion)>,
    pub stop: Stop,
    pub clock: Arc<ShardClock>,
    pub log_time: LogTime,
    pub checkpoints: CheckpointTrigger,
    pub publisher: Publisher,
    pub status: Status,
    pub work: Accepted,
}

/// The proposals that were taken from the inbox and are not answered yet.
#[derive(Default)]
pub(crate) struct Accepted {
    queue: ProposalQueue,
    flight: Arc<InFlightEntries>,
    forwarding: Option<BoxFuture<'static, Result<(), Vec<Queued>>>>,
    reads: ReadRounds,
    /// The time of the last proposed entry, which may not be applied yet.
    time: Option<TimestampMs>,
    /// When a stop was requested. No more proposals are accepted.
    closed_at: Option<Instant>,
    meter: Meter,
}

/// The counters of proposed entries. They are looked up once, because a lookup costs more than counting.
struct Meter {
    entries: metrics::Counter,
    commands: metrics::Counter,
    bytes: metrics::Counter,
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            entries: metrics::counter!("daybook_entries_total"),
            commands: metrics::counter!("daybook_commands_total"),
            bytes: metrics::counter!("daybook_entry_bytes_total"),
        }
    }
}

/// Whether a stop was requested, explicitly or by dropping the shard.
pub(crate) struct Stop(pub watch::Receiver<bool>);

impl Proposer {
    /// Runs until a stop is requested or storage fails. After a failure, refuses proposals until a stop is requested.
    pub async fn run(mut self) {
        let mut served = self.serve().await;

        // Callers that wait for an operation receive an error.
        self.requests.close();
        while self.requests.try_recv().is_ok() {}

        if served.is_ok() {
            served = self.finish().await;
        }

        if let Err(stopped) = &served {
            self.publisher.publish_failure(stopped, self.checkpoints.wal.damaged().is_some());
        }
        if !self.status.is_alone {
            self.publisher.publish_no_leader();
        }

        self.work.flight.abandon();
        self.work.forwarding = None;
        self.work.reads.end(None);
        self.consensus.stop().await;

        if let Err(stopped) = served {
            self.refuse_all(ProposeError::Poisoned { cause: stopped.cause }).await;
        }
    }

    /// Returns after a stop was requested and all accepted proposals are answered.
    async fn serve(&mut self) -> Result<(), Stopped> {
        let consensus = Arc::clone(&self.consensus);
        let mut operations = FuturesUnordered::new();
        let mut repair = None;
        let mut tick_at = Instant::now();
        let mut timer = std::pin::pin!(sleep_until(tick_at));

        loop {
            let now = Instant::now();
            self.refresh()?;
            while let Some(proposal) =
                self.work.queue.has_room().then(|| self.inbox.proposals.try_recv().ok()).flatten()
            {
                self.admit(proposal, now);
            }

            if now >= tick_at {
                tick_at = now + consensus.options().heartbeat_interval;
                self.tick(now);
                repair = repair.or_else(|| self.begin_repair());
            }
            self.checkpoints.check(&consensus, &self.status, now).await?;

            // Barriers wait until this member has caught up after its start. Callers rely on that when a barrier has
            // passed.
            if self.publisher.caught_up {
                self.work.reads.begin(&consensus, self.status);
            }

            let mut wake_at = tick_at;
            if !self.status.is_leader {
                self.forward_next();
            } else if self.is_entry_due() {
                if consensus.has_room(&self.status) {
                    self.propose().await?;
                    continue;
                }
                wake_at = now + ROOM_CHECK_INTERVAL;
            }

            let Accepted { queue, flight, forwarding, reads, closed_at, .. } = &mut self.work;
            let is_open = closed_at.is_none();
            let seen = self.status;
            if !is_open && queue.first().is_none() && flight.is_empty() && forwarding.is_none() && reads.is_empty() {
                return Ok(());
            }

            if timer.deadline() != wake_at {
                timer.as_mut().reset(wake_at);
            }
            // openraft's state also changes when a follower acknowledges an entry. Use each such change to answer the
            // callers that wait for more replicas than a majority.
            let has_changed = |status: &Status| {
                flight.answer_replicated(|lsn| consensus.replicas_of(lsn));
                *status != seen
            };

            tokio::select! {
                            biased;
                            () = self.stop.requested(), if is_open => self.close(),
                            Some((completion, result)) = operations.next() => {
                                self.refresh()?;
                                let _ = Completion::send(completion, result);
                            }
                            Some((operation, completion)) = self.requests.recv(), if operations.len() < OPERATIONS_MAX => {
                                let consensus = Arc::clone(&consensus);
                                let wal = Arc::clone(&self.checkpoints.wal);
                                self.checkpoints.measure_space(consensus.status()?.checkpoint);
                                let fits = self.checkpoints.space.fits_checkpoint();
            let archived = self.checkpoints.archived.clone();
                                operations.push(async move { (completion, operation.run(&consensus, &wal, &archived, fits).await) }.boxed());
                            }
                            Some(result) = OptionFuture::from(forwarding.as_mut()) => self.forwarded(result)?,
                            Some(index) = OptionFuture::from(reads.running.as_mut()) => {
                                // The status is refreshed first, so that the readers that are answered now see it too.
                                self.refresh()?;
                                self.work.reads.end(index);
                            }
                            Some(result) = OptionFuture::from(repair.as_mut()) => {
                                repair = None;
                                result?;
                            }
                            () = flight.entry_completed() => {}
                            Some(proposal) = self.inbox.proposals.recv(), if queue.has_room() => {
                                self.refresh()?;
                                self.admit(proposal, Instant::now());
                            }
                            changed = consensus.until(has_changed) => { changed?; }
                            () = &mut timer => {}
                        }
        }
    }

    /// Reads the status of consensus, and publishes it if it has changed. When this member stops leading, the callers
    /// that depend on its term are answered at once.
    fn refresh(&mut self) -> Result<(), Stopped> {
        if self.work.flight.has_failed() {
            // Fenced callers rely on this: after one proposal was refused, no later one of that term succeeds.
            self.consensus.resign(self.status.term, "a majority of the voters does not answer");
        }

        let before = self.status;
        let led = self.leading_term();
        self.status = self.consensus.status()?;
        // Apply advances with every entry, so that alone is not published here.
        if self.status != (Status { applied: self.status.applied, ..before }) {
            self.publisher.publish(&self.consensus, &self.status);
        }

        if led != self.leading_term() {
            // The entries in flight get `Unknown`. Queued proposals stay for the next leader, unless they are fenced,
            // or there is no other member that could lead.
            std::mem::take(&mut self.work.flight).abandon();
            let is_alone = self.status.is_alone;
            self.work.queue.refuse(&ProposeError::NotLeader, |queued| is_alone || queued.proposal.term.is_some());
        }
        Ok(())
    }

    fn begin_repair(&self) -> Option<BoxFuture<'static, Result<(), Stopped>>> {
        let CheckpointTrigger { wal, space, .. } = &self.checkpoints;
        let lsn = wal.damaged().filter(|_| space.fits_checkpoint())?;
        Some(purge_damage(Arc::clone(&self.consensus), Arc::clone(wal), lsn).boxed())
    }

    fn leading_term(&self) -> Option<Term> {
        self.status.is_leader.then_some(self.status.term)
    }

    /// Queues a proposal, or answers it if that is possible at once.
    fn admit(&mut self, proposal: Proposal, now: Instant) {
        let is_fenced_out = proposal.term.is_some() && proposal.term != self.leading_term();
        let follows_bucket = self.consensus.options().mode == StartMode::Follow;
        // Rewrites of files propose an empty entry to get a checkpoint, which a follower of a bucket writes without one.
        let needs_no_entry = proposal.is_barrier || (follows_bucket && proposal.commands.is_empty());
        if needs_no_entry && self.status.is_alone && !self.status.is_changing_members {
            proposal.split().1.applied(self.consensus.applied(), 0, Vec::new());
        } else if follows_bucket {
            proposal.refuse(ProposeError::ReadOnly);
        } else if is_fenced_out || (self.status.is_alone && !self.status.is_leader) {
            proposal.refuse(ProposeError::NotLeader);
        } else if proposal.is_barrier {
            self.work.reads.push(Queued { proposal, since: now });
        } else if self.checkpoints.space.refuses(&proposal.commands) {
            proposal.refuse(ProposeError::DiskFull);
        } else {
            self.checkpoints.space.make_room_for(&proposal.commands);
            self.work.queue.push(Queued { proposal, since: now });
        }
    }

    /// Runs once per heartbeat interval: measures the disk, and refuses the proposals that have waited too long.
    fn tick(&mut self, now: Instant) {
        self.checkpoints.measure_space(self.status.checkpoint);
        self.checkpoints.sync_old_entries(self.status.checkpoint, now);

        let is_unfit = self.checkpoints.space.is_full() && !self.status.is_alone;
        self.consensus.fitness().set_unfit("its disk is full", is_unfit);
        self.publisher.publish_storage(self.checkpoints.space.is_full(), self.checkpoints.wal.purged().is_some());
        if self.publisher.sets_gauges {
            self.set_gauges();
        }

        let options = self.consensus.options();
        // A member that stops does not wait long for other members.
        let is_overdue = self.work.closed_at.is_some_and(|at| now >= at + options.election_timeout);
        let limit = if is_overdue { Default::default() } else { options.leader_wait };
        self.work.flight.expire(limit);
        self.work.reads.refuse(&ProposeError::NotLeader, |barrier| now >= barrier.since + limit);
        if !self.status.is_leader {
            self.work.queue.refuse(&ProposeError::NotLeader, |queued| now >= queued.since + limit);
        }
        if is_overdue {
            self.work.forwarding = None;
        }

        if !self.status.is_alone {
            self.publisher.publish(&self.consensus, &self.status);
        }
    }

    fn set_gauges(&self) {
        let wal_bytes = self.checkpoints.wal.bytes_after(self.status.checkpoint);
        metrics::gauge!("daybook_wal_bytes_since_checkpoint").set(wal_bytes as f64);
        metrics::gauge!("daybook_applied_lsn").set(self.status.applied.0 as f64);
        metrics::gauge!("daybook_wal_incomplete").set(u8::from(self.consensus.is_log_incomplete()));
        metrics::gauge!("daybook_cluster_unfit_to_lead").set(u8::from(self.consensus.fitness().problem().is_some()));
        metrics::gauge!("daybook_clock_error_seconds").set(self.clock.error_ms() as f64 / 1000.0);
        metrics::gauge!("daybook_retention_paused").set(u8::from(self.clock.trusted_ms().is_none()));
        metrics::gauge!("daybook_disk_full").set(u8::from(self.checkpoints.space.is_full()));
    }

    fn is_entry_due(&self) -> bool {
        // A batch that was forwarded to the previous leader may come back, and must keep its position.
        let may_propose = !self.status.is_handing_over && self.work.forwarding.is_none() && self.clock.is_known();
        may_propose && self.work.queue.batch_bytes().is_some_and(|bytes| self.work.flight.has_room_for(bytes))
    }

    async fn propose(&mut self) -> Result<(), Stopped> {
        let mut commands = Vec::new();
        let mut waiters = Vec::new();
        let mut written = Vec::new();
        let mut bytes = 0;
        for Queued { mut proposal, .. } in self.work.queue.take_batch(|_| true) {
            bytes += proposal.bytes;
            written.extend(proposal.written.take());
            let (mut own, waiter) = proposal.split();
            commands.append(&mut own);
            waiters.push(waiter);
        }

        self.work.meter.entries.increment(1);
        self.work.meter.commands.increment(commands.len() as u64);
        self.work.meter.bytes.increment(bytes as u64);

        // The system time is read before the entry's time. It is then later only if the system clock has jumped ahead.
        // In that case, `ClockAhead` keeps the data of this entry from expiring too early.
        let system_time = TimestampMs(self.clock.record_time_ms());
        let time = TimestampMs(self.clock.now_ms()).max(self.log_time.get());
        let time = *self.work.time.insert(self.work.time.map_or(time, |last| last.max(time)));
        commands.extend((system_time > time).then(|| ClockAhead { system_time }.into()));

        let flight = Arc::clone(&self.work.flight);
        let number = flight.begin(bytes, self.status.quorum, waiters);
        let done = Box::new(move |result| flight.complete(number, result));
        self.consensus.propose(self.status.term, Entry { time, commands }, written, done).await
    }

    fn forward_next(&mut self) {
        let Some(leader) = self.status.leader.filter(|_| self.work.forwarding.is_none()) else { return };
        let replicas = self.work.queue.first().map(|first| first.replicas);
        // A member has caught up when it has applied an entry that it has proposed itself, which can be empty.
        let needs_entry = !self.publisher.caught_up && self.work.closed_at.is_none();
        // A member that needs a snapshot would never apply the entry, and so never learn the outcomes.
        if (replicas.is_some() || needs_entry) && self.consensus.snapshot_needed().is_none() {
            let batch = self.work.queue.take_batch(|proposal| Some(proposal.replicas) == replicas).collect();
            self.work.forwarding = Some(forward(Arc::clone(&self.consensus), self.status, leader, batch).boxed());
        }
    }

    /// Handles the end of a forwarded batch. `Err` has the proposals that were not appended and can be sent again.
    fn forwarded(&mut self, result: Result<(), Vec<Queued>>) -> Result<(), Stopped> {
        self.work.forwarding = None;
        match result {
            Ok(()) if self.publisher.caught_up => {}
            Ok(()) => {
                self.publisher.caught_up = true;
                self.refresh()?;
                self.publisher.publish(&self.consensus, &self.status);
            }
            Err(batch) => {
                self.work.queue.put_back(batch);
                self.tick(Instant::now());
            }
        }
        Ok(())
    }

    /// Begins an orderly stop. No new proposals are accepted, but the accepted ones are still processed.
    fn close(&mut self) {
        self.inbox.proposals.close();
        self.consensus.abstain();
        self.work.closed_at = Some(Instant::now());
        if self.consensus.snapshot_needed().is_some() {
            self.work.forwarding = None;
        }
    }

    /// Hands over leadership, then writes the final checkpoint, so that the next start has nothing to replay.
    async fn finish(&mut self) -> Result<(), Stopped> {
        if self.status.is_leader && !self.status.is_alone {
            if let Err(error) = self.consensus.transfer_leadership(None).await {
                tracing::info!(%error, "stopping without a successor");
                self.consensus.resign(self.status.term, "this member is stopping");
            }
            self.refresh()?;
        }

        tokio::select! {
            biased;
            written = checkpoint_now(&self.consensus) => written?,
            // The other shard may have stopped already. The next start replays the log.
            () = self.consensus.until_apply_is_blocked() => return Ok(()),
        };
        self.refresh()?;
        self.checkpoints.purge(&self.consensus, &self.status).await?;
        self.consensus.settle().await
    }

    async fn refuse_all(&mut self, error: ProposeError) {
        loop {
            self.work.queue.refuse(&error, |_| true);
            self.work.reads.refuse(&error, |_| true);

            let proposal = tokio::select! {
                biased;
                () = self.stop.requested() => return,
                proposal = self.inbox.proposals.recv() => proposal,
            };
            match proposal {
                Some(proposal) if proposal.is_barrier => self.admit(proposal, Instant::now()),
                Some(proposal) => proposal.refuse(error.clone()),
                None => return,
            }
        }
    }
}

impl Stop {
    async fn requested(&mut self) {
        // An error means that the handle was dropped.
        let _ = self.0.wait_for(|requested| *requested).await;
    }
}
