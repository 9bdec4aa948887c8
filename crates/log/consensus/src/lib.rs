//! Consensus of one shard: openraft over the WAL and the state machine. The only crate that refers to openraft.
//!
//! Owns Raft's entry ids (term, LSN), the vote and the membership. Invariants: an entry is in the WAL before this is
//! reported to openraft; the state machine sees every committed entry once, in order; a single node is a group with one
//! voter and uses the same code.
//!
//! `Consensus` is the engine, `ApplyTarget` what the shard brings.

mod config;
mod engine;
mod log_store;
mod membership;
mod network;
mod openraft_state_machine;
#[cfg(test)]
mod tests;

pub use engine::{Consensus, Done, ProposalFailure, StartError, Status, Stopped};
pub use openraft_state_machine::{ApplyTarget, Checkpoint, CheckpointError, RaftMeta};

/// How a WAL record's kind byte is read. Disk format.
pub mod record_kind {
    /// Commands (`daybook_command::Entry`).
    pub const COMMANDS: u8 = 0;
    /// Nothing: a new leader's first entry.
    pub const BLANK: u8 = 1;
    /// The members of the group.
    pub const MEMBERSHIP: u8 = 2;
}
