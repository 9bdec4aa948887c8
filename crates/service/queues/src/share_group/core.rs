//! The pure core: no clock, disk or Kafka messages. Times are passed as arguments.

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
