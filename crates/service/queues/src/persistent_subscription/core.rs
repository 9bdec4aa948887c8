//! Decides which consumer of a persistent subscription gets which event, and when the checkpoint may advance.
//!
//! A persistent subscription is a work queue: several consumers share a sequence of events, and finish them in any
//! order. Only one number is stored, the *checkpoint*, from which delivery continues after a restart. If it passed an
//! event that is not finished, that event would be lost.
//!
//! [`Group`] is the state machine for this. It has no I/O and no clock, and knows an event only as an *item* with a
//! number. Its *driver*, the task in `driver/task.rs`, offers it items and passes on what the consumers do. Each call
//! returns [`Effect`]s for the driver to carry out, and [`Group::next_deadline`] says when to call [`Group::tick`].
//!
//! ```text
//!  offer ──▶ ready ──▶ held ──accept, skip──▶ finished
//!              ▲         │                       ▲
//!              │         ├─ retry, time over, ───┤ parked
//!              └─────────┤  consumer gone        │
//!                        └─ park, too often ──▶ parking
//! ```
//!
//! - A consumer has a number of *slots*, and holds at most that many items.
//! - To *park* an item is to set it aside in a separate stream, from which an operator can *replay* it.
//! - A *lane* is a sequence of item numbers. New events are in the main lane. Replayed events have their own lane, so
//!   that they cannot count as progress.
//! - An *affinity* is a hash of the event's stream or correlation id. With the strategy `Pinned`, it chooses the
//!   consumer.
//!
//! For example, the items 10, 11 and 12 are delivered, and 10 and 12 are acknowledged. The checkpoint can now be 11, so
//! a restart would deliver both 11 and 12 again. If 11 instead fails too often, the group returns `Effect::Park`. Only
//! when the driver reports that 11 is durably parked can the checkpoint become 13.
//!
//! Invariants, after every call:
//! - An item is ready, held, paused, parking or finished, and is held by at most one consumer.
//! - A checkpoint never passes an unfinished item, and never decreases.
//! - No deliverable item waits: either no item is ready, or no eligible consumer has a free slot.
//! - With pinning, the items of one affinity are with one consumer at a time.
//!
//! Each lane has a `DeliveryState` (in `core/lane_progress.rs`) with its *open* items, which are offered but not
//! finished. Its `floor` is the lowest unfinished number, and its `progress` is how far that is beyond the stored
//! checkpoint. To *keep* a lane is to store its floor as the checkpoint. `give_back` (in `core/retry_or_park.rs`) makes
//! an item ready again, or parks it if that is allowed and it was delivered too often. The `Phase` is `History` while
//! the driver reads old events, and `Live` once it has caught up.

use std::collections::BTreeSet;

mod consumers;
mod effect;
mod ident;
mod lane_progress;
mod pinned_strategy;
mod policy;
mod retry_or_park;

pub use effect::{AckAction, AttachRefused, Effect, Figures, NotHeld, ParkCause, Phase};
pub use ident::{ConsumerId, ItemId, Lane, MonotonicMs};
pub use policy::{Policy, Strategy};

use consumers::ConsumerList;
use lane_progress::{DeliveryState, DeliveryStatus};
use pinned_strategy::Pins;

/// The consumers and the unfinished items of one persistent subscription.
#[derive(Debug)]
pub struct Group {
    policy: Policy,
    phase: Phase,
    main: DeliveryState,
    replay: DeliveryState,
    /// The items that wait for a consumer, in the order in which they are delivered.
    ready: BTreeSet<ItemId>,
    /// The number of items that the driver is writing to the parked stream.
    parking: usize,
    finished: u64,
    /// When each held item times out, earliest first.
    deadlines: BTreeSet<(MonotonicMs, ItemId)>,
    /// When each paused item becomes ready, earliest first.
    pauses: BTreeSet<(MonotonicMs, ItemId)>,
    consumer_list: ConsumerList,
    pins: Pins,
    /// Collects the result of the current call.
    effects: Vec<Effect>,
}

impl Group {
    /// Creates a group without consumers that continues at `start`, the first unfinished number of its last checkpoint.
    pub fn new(policy: Policy, start: u64, now: MonotonicMs) -> Self {
        Self {
            policy,
            phase: Phase::History,
            main: DeliveryState::new(start, now),
            replay: DeliveryState::new(0, now),
            ready: BTreeSet::new(),
            parking: 0,
            finished: 0,
            deadlines: BTreeSet::new(),
            pauses: BTreeSet::new(),
            consumer_list: ConsumerList::default(),
            pins: Pins::new(),
            effects: Vec::new(),
        }
    }

    /// How many more items the group accepts now. The driver reads only while this is not 0.
    pub fn room(&self) -> usize {
        let waiting = self.ready.len() + self.parking;
        match self.phase {
            Phase::Live => self.policy.live_buffer_max.saturating_sub(waiting),
            Phase::History => {
                let room = self.policy.history_buffer_max.saturating_sub(waiting);
                if room >= self.policy.read_batch { room } else { 0 }
            }
        }
    }

    pub fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The lowest number of the lane that may be offered.
    pub fn next_number(&self, lane: Lane) -> u64 {
        self.delivery_state(lane).next()
    }

    /// Adds an item, unless its number was already passed. Items with equal affinity are pinned together.
    pub fn offer(&mut self, item: ItemId, affinity: Option<u64>, now: MonotonicMs) -> Vec<Effect> {
        let affinity = affinity.filter(|_| self.policy.strategy == Strategy::Pinned);
        if self.delivery_state_mut(item.lane).open(item.number, affinity) {
            self.ready.insert(item);
        }
        self.settled(now)
    }

    /// Skips the numbers below `next` that were not offered, because they were filtered out or deleted.
    pub fn pass(&mut self, lane: Lane, next: u64, now: MonotonicMs) -> Vec<Effect> {
        self.delivery_state_mut(lane).pass(next);
        self.settled(now)
    }

    /// Starts the replay lane at `first`, unless it still has open items.
    pub fn begin_replay_at(&mut self, first: u64, now: MonotonicMs) {
        if self.replay.is_idle() && !self.replay.is_keeping() && self.replay.next() < first {
            self.replay = DeliveryState::new(first, now);
        }
    }

    /// Adds a consumer that may hold `slots` items at a time. Fails if `slots` is 0, the id is in use, or the group is
    /// full.
    pub fn attach(&mut self, id: ConsumerId, slots: usize, now: MonotonicMs) -> Result<Vec<Effect>, AttachRefused> {
        if slots == 0 {
            return Err(AttachRefused::NoSlots);
        }
        if self.consumer_list.contains(id) {
            return Err(AttachRefused::Known);
        }
        if self.consumer_list.len() >= self.policy.consumers_max {
            return Err(AttachRefused::Full);
        }
        self.consumer_list.add(id, slots);
        self.pins.add(id);
        Ok(self.settled(now))
    }

    /// Removes a consumer. Its items are delivered to other consumers.
    pub fn detach(&mut self, id: ConsumerId, now: MonotonicMs) -> Vec<Effect> {
        let held = self.consumer_list.remove(id);
        self.pins.remove(id);
        for item in held {
            let (_, until) = self.held(item).expect("an item and its holder refer to each other");
            self.forget_deadline(item, until);
            let may_park = self.policy.departure_may_park;
            self.give_back(item, may_park, None);
        }
        self.settled(now)
    }

    /// Handles an acknowledgement of `item` by the consumer `id`. Fails if that consumer does not hold the item, as
    /// after a timeout.
    pub fn settle(
        &mut self,
        id: ConsumerId,
        item: ItemId,
        ack_action: AckAction,
        now: MonotonicMs,
    ) -> Result<Vec<Effect>, NotHeld> {
        let until = self.held(item).filter(|(by, _)| *by == id).ok_or(NotHeld)?.1;
        match ack_action {
            AckAction::Renew => self.renew(id, item, until, now),
            AckAction::Accept | AckAction::Skip => {
                self.take_from_consumer(id, item, until);
                self.finish(item);
            }
            AckAction::Retry => {
                self.take_from_consumer(id, item, until);
                self.give_back(item, true, Some(now));
            }
            AckAction::Park => {
                self.take_from_consumer(id, item, until);
                self.park(item, ParkCause::Asked);
            }
        }
        Ok(self.settled(now))
    }

    /// The driver calls this when it has stored the checkpoint that the last `Effect::Keep` of `lane` has requested.
    pub fn kept(&mut self, lane: Lane, now: MonotonicMs) -> Vec<Effect> {
        self.delivery_state_mut(lane).end_keeping();
        self.settled(now)
    }

    /// When `tick` must be called next. An earlier event may change it.
    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        let of_items = self.deadlines.first().into_iter().chain(self.pauses.first()).map(|(deadline, _)| *deadline);
        let keep =
            [Lane::Main, Lane::Replay].into_iter().filter_map(|lane| self.keep_deadline(self.delivery_state(lane)));
        of_items.chain(keep).min()
    }

    /// Fires all timers that are due.
    pub fn tick(&mut self, now: MonotonicMs) -> Vec<Effect> {
        while let Some((deadline, item)) = self.deadlines.first().copied()
            && deadline <= now
        {
            let (by, until) = self.held(item).expect("every deadline belongs to a held item");
            self.take_from_consumer(by, item, until);
            self.give_back(item, true, Some(now));
        }
        self.end_pauses(now);
        self.settled(now)
    }

    /// The checkpoint to store on shutdown, if there was progress since the last one.
    pub fn last_checkpoint(&self) -> Option<u64> {
        (self.main.progress() > 0).then(|| self.main.floor())
    }

    /// The number of items that were acknowledged, skipped or parked.
    pub fn finished(&self) -> u64 {
        self.finished
    }

    pub fn consumers(&self) -> usize {
        self.consumer_list.len()
    }

    pub fn held_by(&self, id: ConsumerId) -> usize {
        self.consumer_list.held_by(id)
    }

    pub fn figures(&self) -> Figures {
        let is_fresh = |item: &&ItemId| {
            item.lane == Lane::Main && self.main.get(item.number).is_some_and(|found| found.deliveries == 0)
        };
        let fresh = self.ready.iter().filter(is_fresh).count();
        Figures {
            fresh,
            retrying: self.ready.len() - fresh + self.pauses.len(),
            held: self.consumer_list.held(),
            parking: self.parking,
            floor: self.main.floor(),
            checkpoint: self.main.kept(),
        }
    }

    /// Runs after every event: delivers all deliverable items and requests a checkpoint if one is due.
    fn settled(&mut self, now: MonotonicMs) -> Vec<Effect> {
        self.dispatch(now);
        self.consider_keeping(Lane::Main, now);
        self.consider_keeping(Lane::Replay, now);
        std::mem::take(&mut self.effects)
    }

    /// Delivers ready items in order while a consumer has a free slot. An item whose pinned consumer is full is
    /// skipped.
    fn dispatch(&mut self, now: MonotonicMs) {
        let mut after = None;
        while self.consumer_list.free() > 0 && self.consumer_list.held() + self.pauses.len() < self.policy.in_flight_max
        {
            let mut rest = match after {
                None => self.ready.range(..),
                Some(after) => self.ready.range((std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded)),
            };
            let Some(item) = rest.next().copied() else { break };
            after = Some(item);
            let affinity = self.delivery_state(item.lane).get(item.number).and_then(|found| found.affinity);
            if let Some(consumer) = self.choose(affinity) {
                self.deliver(consumer, item, affinity, now);
            }
        }
    }

    /// The consumer that gets the next item. The argument of `next_with_room` says whether the consumers take turns.
    fn choose(&mut self, affinity: Option<u64>) -> Option<ConsumerId> {
        match (self.policy.strategy, affinity) {
            (Strategy::Pinned, Some(affinity)) => {
                self.pins.owner_of(affinity).filter(|owner| self.consumer_list.has_room(*owner))
            }
            (Strategy::RoundRobin | Strategy::Pinned, _) => self.consumer_list.next_with_room(true),
            (Strategy::DispatchToSingle, _) => self.consumer_list.next_with_room(false),
        }
    }

    fn deliver(&mut self, consumer: ConsumerId, item: ItemId, affinity: Option<u64>, now: MonotonicMs) {
        let until = self.policy.hold_ms.map(|hold_ms| now.plus(hold_ms));
        self.ready.remove(&item);
        self.consumer_list.give(consumer, item);
        if let Some(affinity) = affinity {
            self.pins.give(affinity, consumer);
        }
        self.deadlines.extend(until.map(|until| (until, item)));
        let found = self.delivery_state_mut(item.lane).get_mut(item.number).expect("every ready item is open");
        let retry = found.deliveries;
        found.deliveries = retry.saturating_add(1);
        found.status = DeliveryStatus::Held { by: consumer, until };
        self.effects.push(Effect::Deliver { consumer, item, retry });
    }

    fn renew(&mut self, by: ConsumerId, item: ItemId, until: Option<MonotonicMs>, now: MonotonicMs) {
        let Some(hold_ms) = self.policy.hold_ms else { return };
        self.forget_deadline(item, until);
        let until = now.plus(hold_ms);
        self.deadlines.insert((until, item));
        self.set_status(item, DeliveryStatus::Held { by, until: Some(until) });
    }

    /// Takes an item away from a consumer that stays connected.
    fn take_from_consumer(&mut self, consumer: ConsumerId, item: ItemId, until: Option<MonotonicMs>) {
        self.forget_deadline(item, until);
        self.consumer_list.take(consumer, item);
        if let Some(affinity) = self.delivery_state(item.lane).get(item.number).and_then(|found| found.affinity) {
            self.pins.take(affinity);
        }
        self.effects.push(Effect::Withdraw { consumer, item });
    }

    fn finish(&mut self, item: ItemId) {
        self.finished += 1;
        self.delivery_state_mut(item.lane).finish(item.number);
        self.effects.push(Effect::Finish { item });
    }

    /// Asks the driver to store the checkpoint of `lane`, if it has advanced far enough or long enough ago, and no
    /// write is in flight.
    fn consider_keeping(&mut self, lane: Lane, now: MonotonicMs) {
        let count_max = self.policy.checkpoint_count_max.max(1);
        let is_due = self.keep_deadline(self.delivery_state(lane)).is_some_and(|deadline| deadline <= now);
        let delivery_state = self.delivery_state_mut(lane);
        // Truncate the parked stream as soon as all replayed items are finished, without waiting for the timer.
        let is_over = lane == Lane::Replay && delivery_state.is_idle() && delivery_state.progress() > 0;
        if !delivery_state.is_keeping() && (delivery_state.progress() >= count_max || is_due || is_over) {
            let checkpoint = delivery_state.begin_keeping(now);
            self.effects.push(Effect::Keep { lane, checkpoint });
        }
    }

    /// When the next checkpoint of a lane is due by time. `None` if it has advanced too little, or if one is being
    /// written.
    fn keep_deadline(&self, delivery_state: &DeliveryState) -> Option<MonotonicMs> {
        let is_worth_it =
            !delivery_state.is_keeping() && delivery_state.progress() >= self.policy.checkpoint_count_min.max(1);
        self.policy.checkpoint_after_ms.filter(|_| is_worth_it).map(|after| delivery_state.last_keep().plus(after))
    }

    fn held(&self, item: ItemId) -> Option<(ConsumerId, Option<MonotonicMs>)> {
        match self.delivery_state(item.lane).get(item.number)?.status {
            DeliveryStatus::Held { by, until } => Some((by, until)),
            DeliveryStatus::Ready | DeliveryStatus::Paused { .. } | DeliveryStatus::Parking => None,
        }
    }

    fn set_status(&mut self, item: ItemId, status: DeliveryStatus) {
        self.delivery_state_mut(item.lane)
            .get_mut(item.number)
            .expect("only an open item has a delivery state")
            .status = status;
    }

    fn forget_deadline(&mut self, item: ItemId, until: Option<MonotonicMs>) {
        if let Some(until) = until {
            self.deadlines.remove(&(until, item));
        }
    }

    fn delivery_state(&self, lane: Lane) -> &DeliveryState {
        match lane {
            Lane::Main => &self.main,
            Lane::Replay => &self.replay,
        }
    }

    fn delivery_state_mut(&mut self, lane: Lane) -> &mut DeliveryState {
        match lane {
            Lane::Main => &mut self.main,
            Lane::Replay => &mut self.replay,
        }
    }
}
