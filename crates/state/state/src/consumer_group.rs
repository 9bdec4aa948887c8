//! Committed offsets and membership of consumer groups, and the configs of groups of any type.
//!
//! Share groups and persistent subscriptions store their progress here as well.
//!
//! Invariant: a group exists while it has at least one committed offset; offsets that wait for the end of a transaction don't count.
//!
//! Files:
//! - `groups.rs`, `pending.rs`: committed offsets, and those in open transactions.
//! - `memberships.rs`, `configs.rs`: the members and the configs of groups.
//! - `share_groups.rs`, `subscriptions.rs`: the progress of queues.
//! - `stored.rs`: the encoding in checkpoints.

mod configs;
mod groups;
mod memberships;
mod pending;
mod share_groups;
mod stored;
mod subscriptions;

pub use configs::{ConfigsOfGroup, GroupConfigs};
pub use groups::{Change, GroupOffsets, Groups};
pub use memberships::{Membership, Memberships};
pub use pending::{PendingChange, PendingOffset};
pub use share_groups::stored::{decode_share_partition, encode_share_partition};
pub use share_groups::{ShareChange, ShareGroups, SharePartitions};
pub use stored::{decode_configs, decode_offset, decode_pending, encode_configs, encode_offset, encode_pending};
pub use subscriptions::Subscriptions;

#[cfg(test)]
mod tests;
