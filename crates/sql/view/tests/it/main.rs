//! The integration tests of tables and views. They run views over a real shard, and compare each with the result of its
//! query at every LSN, through crashes, trims and changes of definitions. `harness.rs` has the setup, and `batch.rs`
//! computes the expected rows.

#![allow(clippy::unwrap_used)]

mod batch;
mod chunks;
mod data_shards;
mod dependents;
mod equal;
mod follow;
mod harness;
mod other_members;
mod past;
mod rebuild;
mod restart;
mod tables;
mod time;
mod trouble;
