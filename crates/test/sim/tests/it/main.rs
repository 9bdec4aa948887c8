//! The tests of this crate, with one module for each subject.
//!
//! - `cluster`: the real consensus, shard, WAL and apply code of several members, on one thread with a paused clock.
//! - `history`: histories with power cuts, restarts and checkpoints at random.
#![allow(clippy::unwrap_used)]

mod cluster;
mod history;
