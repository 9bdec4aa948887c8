//! Views over a shard: equal to the batch at every LSN, whatever happens in between.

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
