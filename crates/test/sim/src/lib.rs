//! Simulations of shards in one process, with disks that lose what was not fsynced (docs/contributing/simulation.md).
//!
//! - `history`: whole-shard histories: a random workload, power cuts and restarts in between, and what must hold
//!   afterwards.

pub mod history;
