//! Everything around a shard: its machine, its process with the disk as that process sees it, and the network.

mod machine;
mod network;
mod process;
mod turns;

pub use machine::{Machine, Running, SHARD_DIR, Settings, Snapshot, WAL_DIR, WITNESS, true_time_ms};
pub use network::{Link, Network};
pub use process::Crash;
pub use turns::Turns;
