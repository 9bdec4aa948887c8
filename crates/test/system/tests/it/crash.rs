//! Durability guarantees of a server that is killed at any moment.
//!
//! Clients write while the server is killed with SIGKILL at random moments, including during checkpoints and recovery.
//! They record acknowledged records and offsets, records read, committed offsets, and created or deleted topics. After
//! each restart all of these must persist, with no duplicates and no records that were never sent.
//!
//! `DAYBOOK_CRASH_KILLS` sets the number of kills per test. `DAYBOOK_TEST_SEED` repeats a run's random choices, as far
//! as timing allows. A failed run keeps its data directory and prints the path.
//!
//! Files:
//! - `campaign` runs the server and kills it, and `tearing` damages the end of its log.
//! - The clients: `writing`, `reading`, `commits`, `topics` and `network`. What they expect: `history` and `content`.

mod campaign;
mod commits;
mod content;
mod history;
mod network;
mod reading;
mod tearing;
mod topics;
mod writing;

use crate::crash::campaign::{Campaign, Tail};

#[test]
fn acknowledged_is_there_after_every_kill() {
    Campaign { name: "always", sync: "always", tail: Tail::AsLeft, kills: 25 }.run();
}

/// Unlike a power failure, a kill does not lose data in the page cache.
#[test]
fn the_same_when_the_system_syncs() {
    Campaign { name: "os", sync: "os", tail: Tail::AsLeft, kills: 15 }.run();
}

/// As if the kill had come in the middle of a write.
#[test]
fn the_same_with_garbage_behind_the_log() {
    Campaign { name: "torn", sync: "always", tail: Tail::Torn, kills: 15 }.run();
}
