//! Where replicas and new partitions go, and the jobs that move replicas.

use std::thread;

use daybook_test_harness::{Cluster, Server, eventually};

use crate::cluster::client::{WAIT_MAX, daybook, launch, operate, produce, run_at};
use crate::cluster::replicas::start_with_tmpfs;

/// In `text`, one space separates the columns.
pub fn wait_for(member: &Server, command: &str, text: &str) {
    eventually(text, WAIT_MAX, || {
        let output = operate(member, command)?;
        if Vec::from_iter(output.split_whitespace()).join(" ").contains(text) { Ok(()) } else { Err(output) }
    });
}

/// Creates shards on the nodes 1 to 3, and writes this many megabytes to each.
fn fill_shards(member: &Server, shards: u32, megabytes: usize) {
    operate(member, &format!("shards {shards}")).unwrap();
    run_at(member, &format!("topic create large --partitions {shards}")).unwrap();

    let megabyte = format!("{}\n", "x".repeat(100_000)).repeat(10);
    for partition in 0..shards {
        produce(member, &format!("large --partition {partition}"), &megabyte.repeat(megabytes)).unwrap();
    }
}

#[test]
fn new_partitions_avoid_a_shard_that_is_down_and_the_others_can_be_read() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 5);
    let member = cluster.member(1);
    run_at(member, "topic create older").unwrap();
    wait_for(member, "status", "run `daybook cluster shards 10`");

    operate(member, "shards 2").unwrap();
    wait_for(member, "status", "1 topic is not in the data shards");
    run_at(member, "topic create before --partitions 2").unwrap();
    produce(member, "before --partition 1", "kept").unwrap();

    wait_for(member, "status", "5 of 5 voters ready; 1 can fail");

    // Shard 1 is on the nodes 1, 2 and 3, and shard 2 is on 1, 4 and 5.
    drop(cluster.take(2).kill());
    drop(cluster.take(3).kill());
    let member = cluster.member(1);
    eventually("the name of the shard", WAIT_MAX, || {
        let status = daybook(&["status", "--http", member.http()])?;
        let is_recorded = cluster.members().any(|member| member.log().contains("are down shards=[1]"));
        if is_recorded && status.contains("data shard 1 takes no writes") { Ok(()) } else { Err(status) }
    });

    eventually("a topic", WAIT_MAX, || run_at(member, "topic create after --partitions 2"));
    for partition in 0..2 {
        produce(member, &format!("after --partition {partition}"), "new").unwrap();
    }
    assert!(run_at(member, "topic describe before").unwrap().contains("no leader: partition 0"));
    assert_eq!(run_at(member, "consume before --partition 1").unwrap(), "kept");
}

#[test]
fn a_removal_survives_its_leader_and_ends_when_it_is_canceled_or_overdue() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    cluster.add();
    cluster.wait_for(&[1, 2, 3], &[4]);
    fill_shards(cluster.member(1), 1, 1);

    eventually("a safe removal", WAIT_MAX, || operate(cluster.member(1), "can-stop 3"));

    // A file in place of its directory keeps node 4 from storing the replica.
    std::fs::write(cluster.launch(4).data().join("shard-1"), "").unwrap();
    let canceled = failed_removal(cluster.member(1), || {
        assert_eq!(operate(cluster.member(1), "cancel 1").unwrap(), "canceled job 1");
    });
    assert!(canceled.contains("node 3 remains a member, because job 1 was canceled"), "{canceled}");
    assert!(operate(cluster.member(1), "cancel 2").unwrap_err().contains("job 2 is not running"));

    // The leader's timeout applies.
    cluster.take(2).terminate();
    *cluster.launch(2) = cluster.launch(2).clone().set("cluster.job_timeout_ms", "1000");
    cluster.restart(&[2]);
    wait_for(cluster.member(1), "status", "1,2,3 1,2,3 1");
    eventually("the first leader", WAIT_MAX, || operate(cluster.member(1), "lead 1"));
    eventually("a safe removal", WAIT_MAX, || operate(cluster.member(1), "can-stop 3"));

    let overdue = failed_removal(cluster.member(1), || {});
    assert!(overdue.contains("job 3 made no progress"), "{overdue}");
    wait_for(cluster.member(1), "jobs", "overdue copy shard 1 to node 4");
    assert!(!operate(cluster.member(1), "status").unwrap().contains("is being removed"));
}

/// Starts to remove node 3, makes node 2 the leader during the move, and calls `then`. Returns the command's error.
fn failed_removal(member: &Server, then: impl FnOnce()) -> String {
    thread::scope(|scope| {
        let removal = scope.spawn(|| operate(member, "remove 3"));
        wait_for(member, "status", "running copy shard 1 to node 4");
        eventually("another leader", WAIT_MAX, || operate(member, "lead 2"));
        then();
        removal.join().unwrap().unwrap_err()
    })
}

#[test]
fn a_member_without_room_gets_no_replica_and_a_removal_that_needs_it_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let small = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(launch(root.path()), 3);
    let member = cluster.member(1);
    fill_shards(member, 2, 8);

    let _fourth = start_with_tmpfs(&launch(small.path()).set("cluster.join", member.cluster()), small.path());
    wait_for(member, "status", "node 4 gets no replica of shard");
    eventually("a safe removal", WAIT_MAX, || operate(member, "can-stop 3"));
    let refusal = operate(member, "remove 3").unwrap_err();
    assert!(refusal.contains("cannot be removed") && refusal.contains("the replica has 7.6"), "{refusal}");
    assert!(!operate(member, "jobs").unwrap().contains("copy shard"));
}
