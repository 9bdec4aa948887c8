//! One *stripe* of the group coordinator: the Kafka groups whose ids have the same hash, and which therefore share a
//! lock.
//!
//! Every request and every timer reaches its group through [`LockStripe::event`] or [`LockStripe::tick`]. Afterwards
//! the stripe queues the group's changes for the log, answers the *waiters* (JoinGroup and SyncGroup requests that wait
//! for a rebalance), and updates the group's next deadline and memory.
//!
//! Invariants: `due` holds exactly each group's next deadline; a waiter is here until its one answer is sent; `held` counts
//! all groups here with the bytes they had after their last event.
//!
//! An `AnyGroup` is a group of the classic, the consumer (KIP-848) or the streams protocol. It does no I/O, and returns
//! the answers for its waiters as `Effect`s. Its `Records` are its stored form, with which changes are detected. `held`
//! is shared by all stripes, so that the limits apply to the whole coordinator. A *vacant* group has no members, not
//! even pending ones. A *downgrade* converts a consumer group back when only classic members remain.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use daybook_command::{DeleteGroupMembership, PutGroupMembership};
use daybook_types::GroupId;
use tokio::sync::oneshot;
use tracing::warn;

use super::write_queue::{Sequence, WriteQueue};
use super::{Held, RandomIds, TopicsNow};
use crate::answer::{GroupKind, JoinRefused, Joined, ListedGroup, Synced};
use crate::classic::{Effect, Group, WaiterId};
use crate::consumer::ConsumerGroup;
use crate::error::GroupError;
use crate::ident::MonotonicMs;
use crate::kind::{AnyGroup, EventContext};
use crate::settings::Settings;
use crate::stored::Records;
use crate::streams::StreamsGroup;

/// Receives the answer to a JoinGroup or SyncGroup request that waits for a rebalance.
pub(super) enum Waiter {
    Join(oneshot::Sender<Result<Joined, JoinRefused>>),
    Sync(oneshot::Sender<Result<Synced, GroupError>>),
}

/// The groups that share one lock of the coordinator.
pub(super) struct LockStripe {
    settings: Arc<Settings>,
    topics: TopicsNow,
    held: Arc<Held>,
    queue: Arc<WriteQueue>,
    groups: HashMap<GroupId, Entry>,
    due: BTreeSet<(MonotonicMs, GroupId)>,
    waiters: HashMap<WaiterId, Waiter>,
}

struct Entry {
    group: AnyGroup,
    deadline: Option<MonotonicMs>,
    bytes: usize,
    records: Records,
    last_write: Sequence,
}

impl LockStripe {
    pub fn new(settings: Arc<Settings>, topics: TopicsNow, held: Arc<Held>, queue: Arc<WriteQueue>) -> Self {
        Self { settings, topics, held, queue, groups: HashMap::new(), due: BTreeSet::new(), waiters: HashMap::new() }
    }

    pub fn get(&self, id: &GroupId) -> Option<&AnyGroup> {
        self.groups.get(id).map(|entry| &entry.group)
    }

    pub fn listed(&self) -> Vec<ListedGroup> {
        self.groups.iter().map(|(id, entry)| entry.group.listed(id)).collect()
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.due.first().map(|(deadline, _)| *deadline)
    }

    /// Creates the group if it does not exist.
    pub fn open(&mut self, id: &GroupId, kind: GroupKind, now: MonotonicMs) -> Result<(), GroupError> {
        if self.groups.contains_key(id) {
            return Ok(());
        }
        self.make_room()?;
        let group = match kind {
            GroupKind::Classic => AnyGroup::Classic(Group::new(id.clone(), self.settings.clone())),
            GroupKind::Streams => AnyGroup::Streams(StreamsGroup::new(id.clone(), self.settings.clone())),
            GroupKind::Consumer => AnyGroup::Consumer(ConsumerGroup::new(id.clone(), self.settings.clone(), now)),
        };
        self.insert(id, group, Records::default());
        Ok(())
    }

    /// Adds a stored group. Limits do not apply, because its members were already accepted.
    pub fn restore(&mut self, id: &GroupId, records: Records, now: MonotonicMs) {
        match AnyGroup::restore(id.clone(), &records, self.settings.clone(), &*(self.topics)(), now) {
            Ok(group) => {
                self.insert(id, group, records);
                self.settle(id, Vec::new());
            }
            Err(error) => {
                warn!(group = %id, %error, "the stored membership of a group is unreadable; its members must join again");
                self.delete(id);
            }
        }
    }

    fn insert(&mut self, id: &GroupId, group: AnyGroup, records: Records) {
        self.held.groups.fetch_add(1, Ordering::Relaxed);
        self.groups
            .insert(id.clone(), Entry { group, deadline: None, bytes: 0, records, last_write: Sequence::default() });
    }

    /// The last change of the group that was queued for the log.
    pub fn last_write(&self, id: &GroupId) -> Sequence {
        self.groups.get(id).map(|entry| entry.last_write).unwrap_or_default()
    }

    /// Removes a group from memory, and its membership from the log.
    pub fn delete(&mut self, id: &GroupId) {
        self.close(id);
        self.queue.store(DeleteGroupMembership { group: id.clone() });
    }

    /// Removes an empty group from memory. The log keeps an empty record, whose time starts the retention of the offsets.
    pub fn evict(&mut self, id: &GroupId) {
        self.close(id);
        self.queue.store(PutGroupMembership { group: id.clone(), state: Some(Bytes::new()), members: Vec::new() });
    }

    pub fn evict_all_empty(&mut self) {
        let empty = self.groups.iter().filter(|(_, entry)| entry.group.is_vacant());
        let empty: Vec<GroupId> = empty.map(|(id, _)| id.clone()).collect();
        for id in &empty {
            self.evict(id);
        }
    }

    /// Evicts an empty group when the group limit is reached. Only this stripe is searched, because the lock of another
    /// one must not be taken while this one is held.
    fn make_room(&mut self) -> Result<(), GroupError> {
        if self.held.groups.load(Ordering::Relaxed) < self.settings.groups_max {
            return Ok(());
        }
        match self.groups.iter().find(|(_, entry)| entry.group.is_vacant()).map(|(id, _)| id.clone()) {
            Some(id) => {
                self.evict(&id);
                Ok(())
            }
            None => {
                warn!(limit = self.settings.groups_max, "refused a new group: the maximum number of groups is reached");
                Err(GroupError::CoordinatorNotAvailable)
            }
        }
    }

    /// Applies one event to a group. `None` if the group is unknown.
    pub fn event<T>(
        &mut self,
        id: &GroupId,
        now: MonotonicMs,
        event: impl FnOnce(&mut AnyGroup, EventContext<'_>) -> (T, Vec<Effect>),
    ) -> Option<T> {
        let group = &mut self.groups.get_mut(id)?.group;
        let topics = (self.topics)();
        let scene = EventContext { id, settings: &self.settings, topics: &*topics, ids: &mut RandomIds, now };
        let (outcome, effects) = event(group, scene);
        if group.should_downgrade() {
            group.downgrade(&self.settings, &*topics, now);
        }
        self.settle(id, effects);
        Some(outcome)
    }

    pub fn tick(&mut self, now: MonotonicMs) {
        while let Some((deadline, id)) = self.due.first()
            && *deadline <= now
        {
            let id = id.clone();
            self.event(&id, now, |group, _| ((), group.tick(now)));
        }
    }

    pub fn await_answer(&mut self, id: WaiterId, waiter: Waiter) {
        self.waiters.insert(id, waiter);
    }

    pub fn forget_waiter(&mut self, id: WaiterId) {
        self.waiters.remove(&id);
    }

    fn close(&mut self, id: &GroupId) {
        if let Some(entry) = self.groups.get_mut(id) {
            let effects = entry.group.close(GroupError::CoordinatorNotAvailable);
            self.settle(id, effects);
        }
    }

    pub fn close_all(&mut self) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in &ids {
            self.close(id);
        }
    }

    /// Runs after every event: queues its changes for the log, sends responses, and updates deadlines and counters.
    fn settle(&mut self, id: &GroupId, effects: Vec<Effect>) {
        for effect in effects {
            self.answer(effect);
        }
        let Some(entry) = self.groups.get_mut(id) else { return };
        let is_dead = entry.group.is_dead();
        if !is_dead && let Some(command) = entry.records.update(id, entry.group.storable()) {
            entry.last_write = self.queue.store(command);
        }
        let deadline = entry.group.next_deadline();
        let bytes = if is_dead { 0 } else { entry.group.bytes() };
        if entry.deadline != deadline {
            if let Some(old) = entry.deadline {
                self.due.remove(&(old, id.clone()));
            }
            if let Some(new) = deadline {
                self.due.insert((new, id.clone()));
            }
            entry.deadline = deadline;
        }
        // Add before subtracting, so that the sum cannot underflow.
        self.held.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.held.bytes.fetch_sub(entry.bytes, Ordering::Relaxed);
        entry.bytes = bytes;
        if is_dead {
            self.groups.remove(id);
            self.held.groups.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn answer(&mut self, effect: Effect) {
        // A dropped receiver means that the connection is closed, so the response is discarded.
        match effect {
            Effect::AnswerJoin { waiter, answer } => {
                if let Some(Waiter::Join(sender)) = self.waiters.remove(&waiter) {
                    let _ = sender.send(answer);
                }
            }
            Effect::AnswerSync { waiter, answer } => {
                if let Some(Waiter::Sync(sender)) = self.waiters.remove(&waiter) {
                    let _ = sender.send(answer);
                }
            }
        }
    }
}
