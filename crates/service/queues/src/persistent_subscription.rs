//! KurrentDB's persistent subscriptions: a named group of consumers shares the events of a stream, a category or
//! `$all`. Each event is held by one consumer at a time, until that acknowledges it. An event that fails too often is
//! *parked* in a separate stream, from which an operator can *replay* it.
//!
//! `core` is a pure state machine with one `Group` per group: it takes inputs and a time, and returns effects and the
//! next deadline. It does not know about streams. [`Subscriptions`] drives it over the event store, providing
//! KurrentDB's persistent subscriptions on streams, categories and `$all`. Definitions and checkpoints are stored in
//! the log. Deliveries are not: after a restart all events from the checkpoint on are delivered again.
//!
//! Where to look:
//!
//! - Delivery, and parking after too many retries: `core.rs`, `core/retry_or_park.rs`.
//! - The task of a subscription, its consumers and its parked stream: `driver/`.
//! - Settings and their stored form: `definition.rs`, `stored_format.rs`.
//! - Statistics: `info.rs`.
//!
//! Differences from KurrentDB:
//!
//! - A replayed event stays in the parked stream until it is settled, so a restart loses nothing.
//! - An event that cannot be parked yet is not dropped; the checkpoint waits for it.
//! - Only the consumer that holds an event can settle it; an acknowledgement after the timeout is ignored.
//! - A subscription that starts at the end knows that end from the moment it was made; a restart before its first checkpoint
//!   skips nothing.

pub mod core;
mod definition;
mod driver;
mod error;
mod info;
mod stored_format;

pub use core::ItemId;
pub use definition::{
    ALL, BUFFER_MAX, CATEGORY_PREFIX, CONSUMERS_MAX, ConsumerStrategy, Definition, FilterText, Invalid, SLOTS_MAX,
    Settings, Source, StartFrom, SubscriptionName,
};
pub use driver::{
    Backlog, Consumer, Delivery, Item, Nack, ParkedEvent, ParkedPage, SubscriptionService, Subscriptions, backlogs,
};
pub use error::{Ended, JoinError, ManageError};
pub use info::{Connection, Info, Profile, Rate};

#[cfg(test)]
mod tests;
