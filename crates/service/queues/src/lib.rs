//! Work queues on top of the log: several consumers share a sequence, and acknowledge each record separately.
//! `docs/design/kafka.md` explains share groups, and `docs/design/events.md` explains persistent subscriptions.
//!
//! Where to look:
//!
//! - Kafka's share groups (KIP-932): `share_group/`.
//! - KurrentDB's persistent subscriptions: `persistent_subscription/`.
//! - The state that both use, with open items, holders, deadlines and delivery counts: `delivery/`.

pub mod delivery;
pub mod persistent_subscription;
pub mod share_group;
