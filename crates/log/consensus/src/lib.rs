//! Consensus of one shard: openraft over the WAL and the state machine. The only crate that refers to openraft.
//!
//! The design is in `docs/design/log.md` and `docs/design/replication.md`.
//!
//! Owns Raft's entry ids (term, LSN), the vote and the membership. Invariants: an entry is in the WAL before this is
//! reported to openraft; the state machine sees every committed entry once, in order; a single node is a group with one
//! voter and uses the same code.
//!
//! `Consensus` is the engine, `ApplyTarget` what the shard brings.
//!
//! Files:
//! - `engine.rs`, `start.rs`, `options.rs`: the running group, its start, and its timeouts.
//! - `log_store.rs`, `entry_cache.rs`, `openraft_state_machine.rs`, `gate.rs`: the paths to the WAL and to apply.
//! - `message.rs`, `network.rs`, `peers.rs`, `receive.rs`: messages between members.
//! - `election.rs`, `leadership.rs`: elections, resigning and handing over.
//! - `probe.rs`, `fitness_to_lead.rs`, `own_speed.rs`, `clock.rs`: members that should not lead, and wrong clocks.
//! - `forward.rs`, `read_index.rs`: forwarding to the leader, and linearizable reads.
//! - `change_members.rs`, `membership.rs`: adding and removing members, and their encoding.
//! - `lost_state.rs`, `witness.rs`: a lost log or vote.
//! - `learner_restart.rs`, `follow.rs`: a standby that starts without a leader, and a follower of a bucket.
//! - `budget_share.rs`: the limits of a replica.

mod budget_share;
mod change_members;
mod clock;
mod config;
mod election;
mod engine;
mod entry_cache;
mod fitness_to_lead;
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
mod own_speed;
mod peers;
mod probe;
mod read_index;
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
pub use fitness_to_lead::Fitness;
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
