//! Checks transaction histories while the server is killed repeatedly.
//!
//! `DAYBOOK_TRANSACTIONS_WRITERS`, `…_ENDED` (transactions between two kills) and `…_KILLS` make a run longer.
//! `DAYBOOK_TEST_SEED` repeats a run's random choices, as far as timing allows. A failed run keeps its data
//! directory and prints the path. `…_MEMBERS=5` makes the cluster larger.

mod campaign;
mod client;
mod instance;
mod reading;
mod recorder;
mod transformer;
mod writer;

/// Producers that commit, abort, run out of time, are fenced and vanish; others that consume, transform and produce.
#[test]
fn every_transaction_ends_at_one_moment_or_never_was() {
    campaign::Campaign::from_environment(false).run();
}

/// The same clients on a cluster whose leaders and followers are killed.
#[test]
fn a_cluster_gives_the_same_guarantees() {
    campaign::Campaign::from_environment(true).run();
}
