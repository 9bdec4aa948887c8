//! Simulations of shards in one process, with disks that lose what was not fsynced (docs/contributing/simulation.md).
//!
//! - `tests/it/cluster` simulates replicated shards. It is not in this library, because it needs tokio's paused clock,
//!   which must not be compiled into the server.
//! - `history` runs a random workload on one shard, with power failures, and checks the state afterwards.

pub mod history;
