//! Delivery state shared by all kinds of competing consumers: a sequence of numbers, each delivered to one holder at a
//! time for a limited time, and finished in any order.
//!
//! A *run* is a range of numbers in the same state. Persistent subscriptions (`persistent_subscription`) use one number
//! per run and push items to consumers that have free capacity. Kafka's share groups (`share_group`) use whole ranges
//! and let members fetch. Those modules decide what a number means, which consumer may receive it and what survives a
//! restart. This module tracks the open numbers, their holders, deadlines and delivery counts, and the number below
//! which all are finished.
//!
//! Where to look:
//!
//! - The open numbers: `delivery_state.rs`.
//! - The time of deadlines: `clock.rs`.
//! - The pause between two deliveries: `backoff.rs`.

mod backoff;
mod clock;
mod delivery_state;

pub use backoff::{BACKOFF_MAX_MS_DEFAULT, BACKOFF_MS_MAX, Backoff};
pub use clock::MonotonicMs;
pub use delivery_state::{DeliveryState, DeliveryStatus, Run};

#[cfg(test)]
mod tests;
