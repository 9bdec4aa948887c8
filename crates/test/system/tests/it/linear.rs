//! Checks event store histories with many writers and kills.
//!
//! `DAYBOOK_LINEAR_WRITERS`, `…_STREAMS`, `…_REQUESTS` (between two kills) and `…_KILLS` make a run longer.
//! `DAYBOOK_TEST_SEED` repeats a run's random choices, as far as timing allows. A failed run keeps its data directory
//! and prints the path. `…_MEMBERS=5` makes the cluster larger.

mod campaign;
mod http;
mod kafka;
mod reading;
mod recorder;
mod store;
mod writer;

/// Hundreds of writers on thousands of streams, over HTTP and Kafka, while the server is killed.
#[test]
fn the_event_store_is_linearizable() {
    campaign::Campaign::from_environment(false).run();
}

/// The same clients on a cluster whose leaders and followers are killed.
#[test]
fn a_cluster_gives_the_same_guarantees() {
    campaign::Campaign::from_environment(true).run();
}
