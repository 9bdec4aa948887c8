//! Groups of shards in one process, on a paused clock. A sleep in these tests advances that clock and takes no time.
#![allow(clippy::unwrap_used)]

mod failover;
mod group;
mod log_size;
mod members;
mod power_loss;
mod proposals;
mod reads;
