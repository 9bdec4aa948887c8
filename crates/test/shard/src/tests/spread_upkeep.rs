//! Retention and compaction of a spread partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::Command;
use daybook_handle::ShardHandle;
use daybook_types::Offset;
use daybook_upkeep::{HeldRecords, Options, Worker};
use tokio::task::{JoinHandle, spawn_blocking};

use super::harness::{SPREAD, append, configure, partition, placed, start, visible};

/// Each batch has its own segment.
const SEGMENTS: (&str, &str) = ("segment.bytes", "3000");

fn run<T: Send + 'static>(main: &ShardHandle, step: fn(&mut Worker) -> T) -> JoinHandle<T> {
    let mut worker = Worker::new(main.clone(), Arc::clone(main.clock()), Options::default());
    spawn_blocking(move || step(&mut worker))
}

/// Like [`run`], if a table has stored only the records before `offset`.
async fn run_with_hold<T: Send + 'static>(main: &ShardHandle, offset: i64, step: fn(&mut Worker) -> T) -> T {
    let for_tables = BTreeMap::from([(partition(), Offset(offset))]);
    let holds = Arc::new(HeldRecords { for_views: for_tables.clone(), for_tables });
    let mut worker = Worker::new(main.clone(), Arc::clone(main.clock()), Options { holds, ..Options::default() });
    spawn_blocking(move || step(&mut worker)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_leader_neither_trims_nor_compacts_what_a_table_has_not_stored() {
    let limits = [("cleanup.policy", "compact,delete"), ("retention.ms", "-1"), ("retention.bytes", "2000")];
    let (log, main, replica) = start(&[&[SPREAD, SEGMENTS][..], &limits[..]].concat()).await;
    append(&main, 0..6).await;
    placed(&main).await;
    tokio::join!(log.checkpoint(), replica.log.checkpoint());

    assert_eq!(run_with_hold(&main, 0, Worker::compact).await.unwrap(), None);
    run_with_hold(&main, 2, Worker::retain).await.unwrap();
    assert_eq!(visible(&main).unwrap(), [2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_leader_applies_one_size_limit_to_the_segments_of_both_shards() {
    let (log, main, replica) = start(&[SEGMENTS, ("retention.ms", "-1"), ("retention.bytes", "8000")]).await;
    append(&main, 0..3).await;
    configure(&main, SPREAD).await;
    append(&main, 3..6).await;
    placed(&main).await;
    tokio::join!(log.checkpoint(), replica.log.checkpoint());

    replica.log.step_down().await;
    assert_eq!(run(&main, Worker::retain).await.unwrap().unwrap(), 0);
    replica.log.campaign().await;
    replica.report().await;
    run(&main, Worker::retain).await.unwrap().unwrap();
    assert_eq!(visible(&main).unwrap(), [2, 3, 4, 5]);

    configure(&main, ("retention.bytes", "2000")).await;
    run(&main, Worker::retain).await.unwrap().unwrap();
    placed(&main).await;
    assert_eq!(replica.log.handle().partition(partition()).unwrap().start_offset.0, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_replica_are_compacted_while_they_are_read() {
    let (_log, main, replica) = start(&[SPREAD, SEGMENTS, ("cleanup.policy", "compact")]).await;
    append(&main, 0..6).await;
    placed(&main).await;
    replica.log.checkpoint().await;

    let compaction = run(&main, Worker::compact);
    while !compaction.is_finished() {
        assert!(visible(&main).unwrap().ends_with(&[4, 5]));
        replica.log.handle().propose_all::<Command>(Vec::new()).await.unwrap();
        replica.log.checkpoint().await;
    }
    assert_eq!(compaction.await.unwrap().unwrap().unwrap().records_removed, 4);
    assert_eq!(visible(&main).unwrap(), [4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_waits_for_its_decision_and_releases_a_replica_that_closes() {
    let (_log, main, replica) = start(&[SPREAD, SEGMENTS, ("cleanup.policy", "compact")]).await;
    append(&main, 0..6).await;
    placed(&main).await;
    replica.log.checkpoint().await;
    let registered = main.replicas().remove(0);
    let unrelayed = replica.disconnect().await;
    main.set_replica(registered.handle.id(), Some(registered));

    let decision = main.applied().next();
    let compaction = run(&main, Worker::compact);
    main.wait_applied(decision).await;
    let _dir = unrelayed.stop().await;
    assert_eq!(compaction.await.unwrap().unwrap().unwrap().records_removed, 0);
    assert_eq!(visible(&main).unwrap(), [0, 1, 2, 3, 4, 5]);
}
