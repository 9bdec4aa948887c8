//! Decides what happens to an event that a consumer of a persistent subscription has not processed.
//!
//! Usually the event is delivered again. It is *parked* instead if the consumer asks for that, or after
//! `Policy::retries_max` retries. The task of the subscription then writes it to a separate stream, and it counts as
//! finished only when that write is durable.
//!
//! `Group` is the state machine of one subscription, and an *item* is one of its events. It does no I/O, and returns
//! `Effect`s for the task. `settled` ends each input: it delivers what it can, and returns the effects so far.

use super::{DeliveryStatus, Effect, Group, ItemId, MonotonicMs, ParkCause};

impl Group {
    /// Makes an item that a consumer has held ready for another delivery. If `may_park`, an item at the retry limit is
    /// parked instead. With `failed_at`, it first pauses.
    pub(super) fn give_back(&mut self, item: ItemId, may_park: bool, failed_at: Option<MonotonicMs>) {
        let deliveries = self.delivery_state(item.lane).get(item.number).map_or(0, |found| found.deliveries);
        if may_park && deliveries > self.policy.retries_max {
            self.park(item, ParkCause::DeliveredTooOften);
        } else if let Some(until) = failed_at.and_then(|now| self.policy.backoff.end(deliveries, now)) {
            self.set_status(item, DeliveryStatus::Paused { until });
            self.pauses.insert((until, item));
        } else {
            self.make_ready(item);
        }
    }

    pub(super) fn end_pauses(&mut self, now: MonotonicMs) {
        while let Some((_, item)) = self.pauses.first().copied().filter(|(until, _)| *until <= now) {
            self.pauses.pop_first();
            self.make_ready(item);
        }
    }

    fn make_ready(&mut self, item: ItemId) {
        self.set_status(item, DeliveryStatus::Ready);
        self.ready.insert(item);
    }

    pub(super) fn park(&mut self, item: ItemId, cause: ParkCause) {
        self.set_status(item, DeliveryStatus::Parking);
        self.parking += 1;
        self.effects.push(Effect::Park { item, cause });
    }

    /// Reports that the item is durably parked.
    pub fn parked(&mut self, item: ItemId, now: MonotonicMs) -> Vec<Effect> {
        if self.delivery_state(item.lane).get(item.number).is_some_and(|found| found.status == DeliveryStatus::Parking)
        {
            self.parking -= 1;
            self.finish(item);
        }
        self.settled(now)
    }
}
