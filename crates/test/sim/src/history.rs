//! Whole-shard histories: a random workload, power cuts and restarts in between, and what must hold afterwards.
//!
//! The invariants:
//! - replaying all entries into an empty state gives the current state, regardless of checkpoints and restarts;
//! - an entry once applied is the same entry after every restart;
//! - every acknowledged append is stored once, unchanged, at the acknowledged offset;
//! - aborted records are reported to readers as aborted, and committed records are not.
//!
//! Files:
//! - `run` is a shard on a disk that can lose power, and `journal` records what it applied.
//! - `workload` and `transactions` choose the commands. The tests are in `tests/it`.

mod journal;
mod run;
mod transactions;
mod workload;

pub use journal::{Journal, Journaled};
pub use run::{Machine, Running};
pub use transactions::Decided;
pub use workload::{Acknowledged, Workload};
