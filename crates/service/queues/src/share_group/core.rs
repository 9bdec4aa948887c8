//! The rules of Kafka's share groups (KIP-932), as state machines without a clock, a disk or Kafka messages. The module
//! `driver` calls them and passes in the time.
//!
//! - `members`, `assignor`: who is in a group, and which partitions each member fetches from.
//! - `sessions`: what the server remembers between the fetches of a member.
//! - `in_flight_records`, `delivery_size`: which records are locked by whom, and how many a response may have.

mod assignor;
mod delivery_size;
mod in_flight_records;
mod members;
mod sessions;

pub use assignor::{Assignment, assign};
pub use delivery_size::DeliverySize;
pub use in_flight_records::{
    AckError, AcknowledgeType, Acknowledgement, AcquireRequest, Acquired, Rules, Span, Undeliverable, Window,
};
pub use members::{Group, GroupRules, Heartbeat, HeartbeatError, HeartbeatOutcome, Member, Topics};
pub use sessions::{ConnectionId, SessionAsk, SessionError, SessionKey, Sessions};

#[cfg(test)]
mod tests;
