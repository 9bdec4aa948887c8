//! Consensus of one shard: openraft over the WAL and the state machine. The only crate that refers to openraft.
//!
//! Owns Raft's entry ids (term, LSN), the vote and the membership. Invariants: an entry is in the WAL before this is
//! reported to openraft; the state machine sees every committed entry once, in order; a single node is a group with one
//! voter and uses the same code.
//!
//! `Consensus` is the engine, `ApplyTarget` what the shard brings. Requests to other members pass through `network`,
//! `peers` and the `Transport`, and arrive in `receive`. `leadership` and `election` add rules to Raft's.
//! `lost_state` protects the group from this member's disk, and `clock` from its clock.

mod budget_share;
mod change_members;
mod clock;
mod config;
mod election;
mod engine;
mod entry_cache;
mod fitness;
mod follow;
mod forward;
mod gate;
mod leadership;
mod learner_restart;
mod log_store;
mod lost_state;
mod membership;
mod message;
mod network;
mod openraft_state_machine;
mod options;
mod peers;
mod probe;
mod receive;
mod runtime;
mod start;
#[cfg(test)]
mod tests;
mod witness;

pub use budget_share::BudgetShare;
pub use change_members::{ControlError, MemberChange};
pub use clock::ShardClock;
pub use engine::{Consensus, Done, Status, Stopped};
pub use fitness::Fitness;
pub use message::MESSAGE_BYTES_MAX;
pub use openraft_state_machine::{ApplyTarget, Checkpoint, CheckpointError, Flush, RaftMeta};
pub use options::{ClusterOptions, ElectionFloor, Execution, Lane, StartMode, Transport};
pub use peers::{Inbound, MalformedMessage};
pub use receive::{HasSpace, ROOM_CHECK_INTERVAL};
pub use runtime::TaskGroup;
pub use start::{Parts, StartError};

/// How a WAL record's kind byte is read. Disk format.
pub mod record_kind {
    /// Commands (`daybook_command::Entry`).
    pub const COMMANDS: u8 = 0;
    /// Nothing: a new leader's first entry.
    pub const BLANK: u8 = 1;
    /// The members of the group.
    pub const MEMBERSHIP: u8 = 2;
}
