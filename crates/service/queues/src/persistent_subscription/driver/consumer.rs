//! One connected consumer of a persistent subscription. The task of the subscription puts events into the consumer's
//! *outbox*. The gRPC call of the client takes them out through a [`Consumer`], and sends acknowledgements back through
//! it.
//!
//! An outbox holds the items that the consumer has not received yet, so an item withdrawn before then is never seen. It
//! contains only items that the consumer holds, and is therefore bounded by its slots.
//!
//! An *item* is an event. The consumer *holds* it from its delivery until it is *settled* by an acknowledgement, or
//! times out. The consumer's *slots* are the number of items that it may hold at once. To *park* an item is to set it
//! aside for a later replay.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_event_store::Recorded;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use super::task::Request;
use crate::persistent_subscription::core::{AckAction, ConsumerId, ItemId};
use crate::persistent_subscription::definition::Definition;
use crate::persistent_subscription::error::Ended;

/// An event as it is delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// `None`: a link whose event is gone.
    pub event: Option<Recorded>,
    /// The link that was resolved to the event, if any. A replayed event always has one.
    pub link: Option<Recorded>,
}

impl Item {
    /// The event or link that the subscription read. A consumer acknowledges by its id.
    pub fn original(&self) -> Option<&Recorded> {
        self.link.as_ref().or(self.event.as_ref())
    }

    pub(super) fn bytes(&self) -> usize {
        self.event.iter().chain(&self.link).map(Recorded::bytes).sum()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub id: ItemId,
    pub item: Arc<Item>,
    /// 0 at the first delivery.
    pub retry: u32,
}

/// The action for a negatively acknowledged event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nack {
    Retry,
    Park,
    Skip,
    /// Stop this consumer and deliver its items to others.
    Stop,
}

/// A member of a group. Dropping it releases its items.
#[derive(Debug)]
pub struct Consumer {
    pub(super) id: ConsumerId,
    pub(super) definition: Arc<Definition>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) requests: mpsc::Sender<Request>,
}

impl Consumer {
    /// The definition of the joined subscription. A change drops all consumers.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// The next event. Dropping the future loses nothing. For one caller at a time.
    pub async fn recv(&self) -> Result<Delivery, Ended> {
        loop {
            if let Some(taken) = self.outbox.take() {
                return taken;
            }
            self.outbox.arrived.notified().await;
        }
    }

    /// Whether the consumer still holds the event: it is neither settled nor timed out.
    pub fn holds(&self, id: ItemId) -> bool {
        self.outbox.state.lock().held.contains_key(&id)
    }

    /// Acknowledges items. Items that the consumer does not hold are ignored.
    pub async fn ack(&self, items: Vec<ItemId>) -> Result<(), Ended> {
        self.settle(items, AckAction::Accept, String::new()).await
    }

    pub async fn nack(&self, items: Vec<ItemId>, nack: Nack, reason: &str) -> Result<(), Ended> {
        let ack_action = match nack {
            Nack::Retry => AckAction::Retry,
            Nack::Park => AckAction::Park,
            Nack::Skip => AckAction::Skip,
            Nack::Stop => {
                return self.requests.send(Request::Stop { consumer: self.id }).await.map_err(|_| Ended::Closed);
            }
        };
        self.settle(items, ack_action, reason.to_owned()).await
    }

    /// Restarts the timeout of the items.
    pub async fn renew(&self, items: Vec<ItemId>) -> Result<(), Ended> {
        self.settle(items, AckAction::Renew, String::new()).await
    }

    async fn settle(&self, items: Vec<ItemId>, ack_action: AckAction, reason: String) -> Result<(), Ended> {
        let request = Request::Settle { consumer: self.id, items, ack_action, reason };
        self.requests.send(request).await.map_err(|_| Ended::Closed)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.outbox.departed.store(true, Ordering::Release);
        self.outbox.departures.notify_one();
    }
}

#[derive(Debug)]
pub(super) struct Outbox {
    state: Mutex<ConsumerState>,
    arrived: Notify,
    departed: AtomicBool,
    departures: Arc<Notify>,
}

#[derive(Debug, Default)]
struct ConsumerState {
    waiting: VecDeque<Delivery>,
    /// The held items, and whether the consumer has received each.
    held: HashMap<ItemId, bool>,
    ended: Option<Ended>,
}

impl Outbox {
    /// Creates the state of a new consumer. `departures` is notified when the consumer is dropped.
    pub fn new(departures: Arc<Notify>) -> Self {
        Self { state: Mutex::default(), arrived: Notify::new(), departed: AtomicBool::new(false), departures }
    }

    pub fn push(&self, delivery: Delivery) {
        let mut state = self.state.lock();
        state.held.insert(delivery.id, false);
        state.waiting.push_back(delivery);
        drop(state);
        self.arrived.notify_one();
    }

    pub fn withdraw(&self, id: ItemId) {
        let mut state = self.state.lock();
        if state.held.remove(&id) == Some(false) {
            state.waiting.retain(|delivery| delivery.id != id);
        }
    }

    pub fn end(&self, why: Ended) {
        let mut state = self.state.lock();
        state.held.clear();
        state.waiting.clear();
        state.ended = Some(why);
        drop(state);
        self.arrived.notify_one();
    }

    pub fn has_departed(&self) -> bool {
        self.departed.load(Ordering::Acquire)
    }

    fn take(&self) -> Option<Result<Delivery, Ended>> {
        let mut state = self.state.lock();
        let Some(delivery) = state.waiting.pop_front() else { return state.ended.map(Err) };
        state.held.insert(delivery.id, true);
        Some(Ok(delivery))
    }
}
