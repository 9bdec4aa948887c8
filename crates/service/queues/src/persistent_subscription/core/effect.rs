//! What goes into and comes out of the state machine of a persistent subscription.
//!
//! The state machine does no I/O. It is given the acknowledgements of consumers, and returns [`Effect`]s, such as
//! "deliver this item" or "store this checkpoint". The task of the subscription, its *driver*, carries them out. An
//! *item* is an event, and to *park* it is to set it aside for a later replay.
//!
//! Items are numbered in two *lanes*: one for new events, and one for parked events that are replayed. The *checkpoint*
//! of a lane is the number from which delivery resumes after a restart. A consumer has a *slot* for each unacknowledged
//! item that it may hold.

use thiserror::Error;

use super::ident::{ConsumerId, ItemId, Lane};

/// A consumer's acknowledgement of an item that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckAction {
    /// Done.
    Accept,
    /// Deliver it again, to any eligible consumer.
    Retry,
    /// Move it to the parked items.
    Park,
    /// Finish it without processing.
    Skip,
    /// Processing continues: restart the timeout.
    Renew,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParkCause {
    /// A consumer requested it.
    Asked,
    /// The retry limit was reached.
    DeliveredTooOften,
}

/// An action for the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// `retry`: 0 at the first delivery.
    Deliver { consumer: ConsumerId, item: ItemId, retry: u32 },
    /// A connected consumer no longer holds the item. Its later acknowledgements of the item are ignored.
    Withdraw { consumer: ConsumerId, item: ItemId },
    /// Park the item durably, then call [`parked`](super::Group::parked).
    Park { item: ItemId, cause: ParkCause },
    /// The item is no longer needed.
    Finish { item: ItemId },
    /// Store the checkpoint, then call [`kept`](super::Group::kept). Until then no other checkpoint is requested for
    /// the lane.
    Keep { lane: Lane, checkpoint: u64 },
}

/// Which buffer bounds reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Existing events are being read.
    History,
    /// All existing events have been offered.
    Live,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum AttachRefused {
    #[error("the group has reached its maximum number of consumers")]
    Full,
    #[error("a consumer with this name already exists")]
    Known,
    #[error("a consumer needs at least one slot")]
    NoSlots,
}

/// The consumer does not hold the item: it was already settled or timed out.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the consumer does not hold this item")]
pub struct NotHeld;

/// Statistics for monitoring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The items that wait for their first delivery.
    pub fresh: usize,
    /// The items that wait for a repeated delivery, including replayed ones.
    pub retrying: usize,
    pub held: usize,
    pub parking: usize,
    /// All items below this are finished.
    pub floor: u64,
    /// The last stored checkpoint.
    pub checkpoint: u64,
}
