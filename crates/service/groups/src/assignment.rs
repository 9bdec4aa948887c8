//! Server-side partition assignment, shared by consumer groups (KIP-848) and share groups (KIP-932).
//!
//! [`Topics`] is a group's view of the catalog, a [`Subscription`] selects topics from it, and an [`Assignor`]
//! distributes their partitions. The module is pure: the same members, topics and previous assignment give the same
//! result.
//!
//! Not in this module: membership, epochs and timers (see the coordinators), and Kafka message types.

mod assignor;
mod subscription;
mod topics;

pub use assignor::{AssignedMember, Assignor};
pub use subscription::{InvalidRegex, Subscription, TopicFilter, TopicRegex};
pub use topics::{FixedTopics, KnownTopic, Topics};

/// Partitions of any topics, in order.
pub type Partitions = std::collections::BTreeSet<daybook_types::PartitionId>;

#[cfg(test)]
mod tests;
