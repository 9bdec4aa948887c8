//! Moves the events of a persistent subscription, in which the server hands events to consumers and tracks their
//! acknowledgements. The loop of its `Task` (`task.rs`) calls this file with each new event and each finished job.
//!
//! A state machine without I/O, `self.group`, decides what happens, and answers each input with *effects*. `perform`
//! passes each of them to `do_one`. For example:
//!
//! 1. Event 41 arrives (`on_followed`). Its contents go into `items`, and the group is offered its number.
//! 2. The group answers `Deliver`, so the event goes into the send queue (`outbox`) of a connected consumer (a `seat`).
//! 3. After too many failed deliveries, the group answers `Park`. The event is then set aside in a separate stream,
//!    `self.parked`. That needs I/O, so it runs as a background *job* whose result returns to `on_done`.
//! 4. When all events up to 41 are finished, `Keep` stores that progress as the checkpoint, also in a job.
//!
//! An operator can *replay* parked events, which delivers them again. The group numbers these separately, by their
//! versions in the parked stream: they are in the *lane* `Replay`, and new events are in `Main`. For that lane, `Keep`
//! deletes the finished events from the parked stream.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{PutSubscription, SubscriptionMustBe};
use daybook_event_store::{EventStore, Followed, ProposeError, ReadError, Recorded};
use daybook_world::Backoff;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::super::consumer::{Delivery, Item};
use super::super::resolve_links::{affinity, follow, is_link};
use super::Task;
use crate::persistent_subscription::core::{Effect, ItemId, Lane, ParkCause, Phase};
use crate::persistent_subscription::definition::Definition;
use crate::persistent_subscription::error::{Ended, ManageError};
use crate::persistent_subscription::stored_format::{self, SubscriptionProgress};

/// Parked events that are read at a time.
const REPLAY_PAGE_MAX: usize = 100;
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Parked events with their numbers, and where the next page begins.
pub(super) type ReplayPage = Result<(Vec<(u64, Option<Item>)>, u64), ReadError>;

/// The result of a job.
pub(super) enum JobResult {
    Parked(ItemId),
    /// The progress of a lane is stored up to this checkpoint.
    Kept(Lane, u64),
    /// The event with this number was a link, and `follow` has read the event to which it points.
    Followed(u64, Box<Result<Item, ReadError>>),
    /// The version range of the parked stream.
    ReplayRange(Option<u64>, oneshot::Sender<Result<(), ManageError>>, Result<(u64, u64), ReadError>),
    ReplayPage(ReplayPage),
    Nothing,
    /// The store is closed.
    StoreClosed,
}

impl Task {
    /// Handles the next message of `source`, the reader of new events.
    pub(super) fn on_followed(&mut self, followed: Option<Result<Followed, ReadError>>) {
        match followed {
            Some(Ok(Followed::Event(event))) => self.on_event(event),
            Some(Ok(Followed::Checkpoint(position))) => self.skip_through(position.0),
            Some(Ok(Followed::CaughtUp { .. })) => self.group.set_phase(Phase::Live),
            Some(Ok(Followed::FellBehind { .. })) => self.group.set_phase(Phase::History),
            Some(Err(error)) => self.reopen_source_later(&error),
            None => self.close(Ended::Closed),
        }
    }

    /// Offers a new event to the group, unless the subscription does not want it. If it is a link that must be
    /// resolved, a job first reads the event to which it points.
    fn on_event(&mut self, event: Box<Recorded>) {
        let Some(number) = self.feed.number_of(&event) else { return };
        self.source_backoff.reset();
        self.last_known = Some(number);
        if !self.feed.wants(&event) {
            self.skip_through(number);
        } else if self.definition.settings.resolve_links && is_link(&event) {
            self.is_following_link = true;
            let store = self.store.clone();
            self.jobs
                .push(Box::pin(async move { JobResult::Followed(number, Box::new(follow(&store, *event).await)) }));
        } else {
            self.offer_to_group(ItemId::main(number), Item { event: Some(*event), link: None });
        }
    }

    /// Lets the progress of the main lane move past `number` without a delivery.
    fn skip_through(&mut self, number: u64) {
        let effects = self.group.pass(Lane::Main, number.saturating_add(1), self.now());
        self.perform(effects);
    }

    /// Does nothing if the group has already been offered this number.
    fn offer_to_group(&mut self, id: ItemId, item: Item) {
        if id.number < self.group.next_number(id.lane) {
            return;
        }
        let affinity = affinity(self.definition.settings.strategy, &item);
        self.items_bytes += item.bytes();
        self.items.insert(id, Arc::new(item));
        let effects = self.group.offer(id, affinity, self.now());
        self.perform(effects);
    }

    fn reopen_source_later(&mut self, error: &ReadError) {
        self.source = None;
        if let ReadError::Tombstoned { .. } = error {
            info!(subscription = %self.name, %error, "a subscription will receive no more events");
            self.source_due = None;
            return;
        }
        if daybook_handle::is_new_error(&format_args!("{}: {error}", self.name)) {
            warn!(subscription = %self.name, %error, "cannot read events for a subscription; trying again");
        }
        self.source_due = Some(Instant::now() + self.source_backoff.next_pause());
    }

    pub(super) fn do_one(&mut self, effect: Effect) {
        match effect {
            Effect::Deliver { consumer, item: id, retry } => {
                let (Some(seat), Some(item)) = (self.seats.get_mut(&consumer), self.items.get(&id)) else { return };
                seat.deliveries.add();
                self.deliveries.add();
                if let Some(stopwatch) = &mut seat.stopwatch {
                    stopwatch.start(id, Instant::now());
                }
                seat.outbox.push(Delivery { id, item: item.clone(), retry });
            }
            Effect::Withdraw { consumer, item } => {
                if let Some(seat) = self.seats.get_mut(&consumer) {
                    seat.outbox.withdraw(item);
                    if let Some(stopwatch) = &mut seat.stopwatch {
                        stopwatch.stop(item, Instant::now());
                    }
                }
            }
            Effect::Park { item, cause } => self.park(item, cause),
            Effect::Finish { item } => {
                if let Some(item) = self.items.remove(&item) {
                    self.items_bytes -= item.bytes();
                }
            }
            Effect::Keep { lane: Lane::Main, checkpoint } => self.store_checkpoint(checkpoint),
            Effect::Keep { lane: Lane::Replay, checkpoint } => {
                let parked = self.parked.clone();
                self.jobs.push(Box::pin(async move {
                    if parked.cut(checkpoint).await {
                        JobResult::Kept(Lane::Replay, checkpoint)
                    } else {
                        JobResult::StoreClosed
                    }
                }));
            }
        }
    }

    fn park(&mut self, id: ItemId, cause: ParkCause) {
        let Some(item) = self.items.get(&id).cloned() else { return };
        let reason = match cause {
            ParkCause::Asked => format!("a consumer asked for it: {}", self.reason),
            ParkCause::DeliveredTooOften => {
                format!("not acknowledged in {} deliveries", u64::from(self.definition.settings.max_retry_count) + 1)
            }
        };
        let number = item.original().and_then(|event| self.feed.number_of(event)).unwrap_or(id.number);
        let parked = self.parked.clone();
        self.jobs.push(Box::pin(async move {
            if parked.park(item, number, reason).await { JobResult::Parked(id) } else { JobResult::StoreClosed }
        }));
    }

    fn store_checkpoint(&mut self, checkpoint: u64) {
        let store = self.store.clone();
        let name = self.name.to_string();
        let definition = self.definition.clone();
        self.jobs.push(Box::pin(async move {
            let progress = SubscriptionProgress { checkpoint, has_advanced: true };
            if propose_checkpoint(&store, &name, progress, &definition).await {
                JobResult::Kept(Lane::Main, checkpoint)
            } else {
                JobResult::StoreClosed
            }
        }));
    }

    pub(super) fn on_done(&mut self, done: JobResult) {
        match done {
            JobResult::Parked(item) => {
                let effects = self.group.parked(item, self.now());
                self.perform(effects);
            }
            JobResult::Kept(lane, checkpoint) => {
                if lane == Lane::Main {
                    self.progress = SubscriptionProgress { checkpoint, has_advanced: true };
                }
                let effects = self.group.kept(lane, self.now());
                self.perform(effects);
            }
            JobResult::Followed(number, item) => {
                self.is_following_link = false;
                match *item {
                    Ok(item) => self.offer_to_group(ItemId::main(number), item),
                    // The source is opened again at the first number that the group has not been offered, which
                    // includes this link.
                    Err(error) => self.reopen_source_later(&error),
                }
            }
            JobResult::ReplayRange(limit, answer, range) => {
                let begun = range.map(|(first, end)| self.replay_range(limit, first, end));
                let _ = answer.send(begun.map_err(ManageError::from));
            }
            JobResult::ReplayPage(page) => self.on_replay_page(page),
            JobResult::Nothing => {}
            JobResult::StoreClosed => self.close(Ended::Closed),
        }
    }

    pub(super) fn begin_replay(&mut self, limit: Option<u64>, answer: oneshot::Sender<Result<(), ManageError>>) {
        let parked = self.parked.clone();
        self.jobs.push(Box::pin(async move { JobResult::ReplayRange(limit, answer, parked.range().await) }));
    }

    /// Extends the replay by up to `limit` events. The parked stream has the versions `first..end`.
    fn replay_range(&mut self, limit: Option<u64>, first: u64, end: u64) {
        self.group.begin_replay_at(first, self.now());
        let from = self.group.next_number(Lane::Replay).max(first);
        let wanted = limit.map_or(end, |limit| from.saturating_add(limit).min(end));
        self.replay_end = self.replay_end.max(wanted);
    }

    /// Reads more parked events if a replay is active and there is room.
    pub(super) fn continue_replay(&mut self) {
        let from = self.group.next_number(Lane::Replay);
        let room = self.group.room().min(REPLAY_PAGE_MAX);
        let is_free = !self.is_reading_parked && !self.is_over && room > 0 && self.has_memory();
        if is_free && from < self.replay_end {
            let max = room.min(usize::try_from(self.replay_end - from).unwrap_or(usize::MAX));
            let parked = self.parked.clone();
            self.is_reading_parked = true;
            self.jobs.push(Box::pin(async move { JobResult::ReplayPage(parked.read(from, max).await) }));
        }
    }

    fn on_replay_page(&mut self, page: ReplayPage) {
        self.is_reading_parked = false;
        match page {
            // The read made no progress, so end the replay to avoid an endless loop.
            Ok((_, next)) if next <= self.group.next_number(Lane::Replay) => self.replay_end = 0,
            Ok((mut items, next)) => {
                items.retain(|(version, _)| *version < self.replay_end);
                for (version, item) in items {
                    match item {
                        Some(item) => self.offer_to_group(ItemId::replay(version), item),
                        None => {
                            warn!(subscription = %self.name, version, "a parked event no longer exists; it is not replayed");
                        }
                    }
                }
                // Also skip the links whose event was deleted.
                let effects = self.group.pass(Lane::Replay, next.min(self.replay_end), self.now());
                self.perform(effects);
            }
            Err(error) => {
                error!(subscription = %self.name, %error, "cannot read parked events; stopping the replay");
                self.replay_end = 0;
            }
        }
    }

    /// Deletes the oldest `limit` parked events, or all, without delivering them.
    pub(super) fn truncate(&mut self, limit: Option<u64>, answer: oneshot::Sender<Result<(), ManageError>>) {
        let parked = self.parked.clone();
        self.jobs.push(Box::pin(async move {
            let (first, end) = match parked.range().await {
                Ok(range) => range,
                Err(error) => {
                    let _ = answer.send(Err(error.into()));
                    return JobResult::Nothing;
                }
            };
            let before = limit.map_or(end, |limit| first.saturating_add(limit).min(end));
            if before > first && !parked.cut(before).await {
                let _ = answer.send(Err(ManageError::Closed));
                return JobResult::StoreClosed;
            }
            let _ = answer.send(Ok(()));
            JobResult::Nothing
        }));
    }
}

/// Stores the checkpoint of a subscription in the log, and waits without a time limit until that is durable. Returns
/// false if the store is closed.
async fn propose_checkpoint(
    store: &EventStore,
    name: &str,
    progress: SubscriptionProgress,
    definition: &Definition,
) -> bool {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let body = stored_format::encode(progress, definition);
        let command = PutSubscription { name: name.to_owned(), only_if: SubscriptionMustBe::Known, body };
        match store.shard().propose(command).await {
            Ok(Ok(())) => return true,
            Ok(Err(refusal)) => {
                // It was deleted meanwhile: its task is being closed.
                warn!(subscription = name, %refusal, "a checkpoint was not stored");
                return true;
            }
            Err(ProposeError::Closed | ProposeError::NotLeader) => return false,
            Err(error) => warn!(subscription = name, %error, "cannot store a checkpoint; trying again"),
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}
