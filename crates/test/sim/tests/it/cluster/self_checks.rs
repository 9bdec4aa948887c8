//! Tests of the simulation: it repeats a run exactly, and it finds bugs that are put in on purpose.

use std::sync::atomic::Ordering;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{AllocateProducerId, Entry};
use daybook_types::TimestampMs;

use crate::cluster::operator::Cluster;
use crate::cluster::random::random_run;
use crate::cluster::run::{seeds, simulate};
use crate::cluster::scenarios::{under_load, write_for_a_moment};
use crate::cluster::world::{Crash, Link, Settings};

#[test]
fn the_same_seed_gives_the_same_history() {
    assert_repeatable(12, random_run);
}

#[test]
fn the_same_seed_gives_the_same_history_with_data_shards() {
    assert_repeatable(2, crate::cluster::data_shards::random_run);
}

fn assert_repeatable(count: u64, run: impl AsyncFn() + Copy + Send + 'static) {
    let mut previous = None;
    for seed in seeds(count) {
        let first = simulate(seed, run());
        let second = std::thread::spawn(move || simulate(seed, run())).join().unwrap();
        assert!(first == second, "two runs differ:\n{first}\n{second}");
        assert_ne!(previous.replace(first.fingerprint), Some(first.fingerprint));
    }
}

fn assert_found(expected: &str, scenario: impl AsyncFn()) {
    let mut violations =
        (0..50).filter_map(|seed| simulate(seed, scenario()).violation).inspect(|text| println!("{text}"));
    assert!(violations.any(|violation| violation.contains(expected)), "no run reported: {expected}");
}

#[test]
fn acknowledging_without_an_fsync_is_found() {
    assert_found("applies a different entry", async || {
        let cluster = Cluster::start(Settings::default()).await;
        for machine in cluster.machines() {
            machine.up().process.faults.lock().ignores_syncs = true;
            machine.state.lock().was_ever_damaged = true;
        }
        cluster.progress().await;
        for machine in cluster.machines() {
            machine.crash(Crash::PowerCut).await;
        }
        cluster.repair().await;
        cluster.progress().await;
    });
}

#[test]
fn reading_without_a_barrier_is_found() {
    assert_found("is not linearizable", async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [_, follower] = cluster.roles().await;
        workload.skips_barriers.store(true, Ordering::Relaxed);
        cluster.isolate(&follower, Link::Cut);
        write_for_a_moment(&workload).await;
        workload.finish().await;
    });
}

#[test]
fn a_change_of_state_outside_the_log_is_found() {
    assert_found("has a different digest", async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        workload.stop().await;
        let [_, follower] = cluster.roles().await;
        let at = EntryId { term: cluster.term(), lsn: follower.up().shard.applied() };
        let entry = Entry { time: TimestampMs(0), commands: vec![AllocateProducerId.into()] };
        follower.up().state.local.lock().state.apply(at, &entry).unwrap();
        workload.finish().await;
    });
}
