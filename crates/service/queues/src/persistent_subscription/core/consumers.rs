//! The connected consumers of one persistent subscription. Each has a number of *slots*, which limits how many
//! unacknowledged events it may hold. This list knows what each consumer holds, and finds the next one with a free slot
//! in round-robin order.
//!
//! Invariants: no consumer holds more than it has slots; `free` is the sum of all free slots; `turn` has each consumer once.
//!
//! An *item* is one event of the subscription.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ident::{ConsumerId, ItemId};

#[derive(Debug, Default)]
pub(super) struct ConsumerList {
    seats: BTreeMap<ConsumerId, ConsumerSlots>,
    turn: VecDeque<ConsumerId>,
    free: usize,
    held: usize,
}

#[derive(Debug)]
struct ConsumerSlots {
    slots: usize,
    held: BTreeSet<ItemId>,
}

impl ConsumerList {
    pub fn len(&self) -> usize {
        self.seats.len()
    }

    pub fn contains(&self, id: ConsumerId) -> bool {
        self.seats.contains_key(&id)
    }

    /// How many more items all consumers together can take.
    pub fn free(&self) -> usize {
        self.free
    }

    /// How many items all consumers together hold.
    pub fn held(&self) -> usize {
        self.held
    }

    pub fn held_by(&self, id: ConsumerId) -> usize {
        self.seats.get(&id).map_or(0, |seat| seat.held.len())
    }

    pub fn has_room(&self, id: ConsumerId) -> bool {
        self.seats.get(&id).is_some_and(|seat| seat.held.len() < seat.slots)
    }

    pub fn add(&mut self, id: ConsumerId, slots: usize) {
        self.seats.insert(id, ConsumerSlots { slots, held: BTreeSet::new() });
        self.turn.push_back(id);
        self.free += slots;
    }

    /// Removes a consumer and returns its items.
    pub fn remove(&mut self, id: ConsumerId) -> BTreeSet<ItemId> {
        let Some(seat) = self.seats.remove(&id) else { return BTreeSet::new() };
        self.turn.retain(|other| *other != id);
        self.free -= seat.slots - seat.held.len();
        self.held -= seat.held.len();
        seat.held
    }

    pub fn give(&mut self, id: ConsumerId, item: ItemId) {
        let seat = self.seats.get_mut(&id).expect("the chosen consumer is registered");
        assert!(
            seat.held.len() < seat.slots && seat.held.insert(item),
            "only a free slot takes an item, and only once"
        );
        self.free -= 1;
        self.held += 1;
    }

    pub fn take(&mut self, id: ConsumerId, item: ItemId) {
        let seat = self.seats.get_mut(&id).expect("the items of a consumer are released when it leaves");
        assert!(seat.held.remove(&item), "an item and its holder refer to each other");
        self.free += 1;
        self.held -= 1;
    }

    /// The first consumer in turn that has a free slot. With `moves_on`, the turn then passes to the next one, as in
    /// round robin. Without it, this consumer is chosen again until it is full, as the strategy `DispatchToSingle`
    /// requires.
    pub fn next_with_room(&mut self, moves_on: bool) -> Option<ConsumerId> {
        let index = (0..self.turn.len()).find(|index| self.has_room(self.turn[*index]))?;
        self.turn.rotate_left(index);
        let chosen = self.turn[0];
        if moves_on {
            self.turn.rotate_left(1);
        }
        Some(chosen)
    }
}
