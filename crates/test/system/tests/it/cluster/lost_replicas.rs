//! Members that lose replicas of a data shard, or run on older copies of their files.

use std::fs;
use std::path::Path;
use std::process::Command;

use daybook_test_harness::{Cluster, Server, eventually, http_get};
use serde_json::{Value, json};

use crate::cluster::client::{Ledger, WAIT_MAX, launch, operate, produce, run_at};

/// A cluster with the topic `orders` in its only data shard, which the nodes 1 to 3 have and node 1 leads.
fn start(root: &Path, members: u32) -> Cluster {
    let cluster = Cluster::start(launch(root).set("cluster.election_timeout_ms", "1000"), members);
    eventually("a data shard", WAIT_MAX, || operate(cluster.member(1), "shards 1"));
    create_topic(cluster.member(1), "orders");
    wait_for_replicas(cluster.member(1), &[1, 2, 3]);
    cluster
}

fn create_topic(member: &Server, arguments: &str) {
    eventually("a topic", WAIT_MAX, || run_at(member, &format!("topic create {arguments} --if-not-exists")));
}

fn wait_for_replicas(member: &Server, nodes: &[u32]) {
    eventually(&format!("replicas on {nodes:?}"), WAIT_MAX, || {
        let status: Value = serde_json::from_str(&http_get(member.http(), "/cluster").unwrap().body).unwrap();
        let shard = &status["shards"][0];
        let is_settled = shard["problem"].is_null() && shard["moving"] == false && !shard["leader"].is_null();
        if is_settled && shard["in_sync"] == json!(nodes) { Ok(()) } else { Err(shard.to_string()) }
    });
}

fn write(member: &Server, value: &str) {
    produce(member, "orders", value).unwrap();
}

/// Returns when all three replicas have the record and its offset.
fn write_to_all(member: &Server, value: &str) {
    write(member, value);
    create_topic(member, "barrier --config min.insync.replicas=3");
    eventually("a write to all replicas", WAIT_MAX, || produce(member, "barrier", "x"));
}

/// `expected` has the offset and the value of each record.
fn assert_records(member: &Server, expected: &str) {
    eventually(expected, WAIT_MAX, || {
        let read = run_at(member, "consume orders --format %o:%s,")?.replace('\n', "");
        if read == expected { Ok(()) } else { Err(read) }
    });
}

fn wait_for_log(member: &Server, text: &str) {
    eventually(text, WAIT_MAX, || if member.log().contains(text) { Ok(()) } else { Err(member.log()) });
}

fn remove_replica(data: &Path, names: &[&str]) {
    fs::remove_dir_all(data.join("shard-1")).unwrap();
    names.iter().for_each(|name| fs::remove_file(data.join(name)).unwrap());
}

#[test]
fn a_voter_without_files_does_not_vote_and_gets_a_new_copy() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = start(root.path(), 3);
    write_to_all(cluster.member(1), "a");
    cluster.take(3).terminate();
    write(cluster.member(1), "b");
    drop(cluster.take(1).kill());
    drop(cluster.take(2).kill());

    remove_replica(cluster.launch(2).data(), &["shard-1.witness"]);
    cluster.restart(&[2, 3]);
    let report = eventually("a report", WAIT_MAX, || {
        let report = operate(cluster.member(2), "recover-shard 1").unwrap_err();
        if report.contains("node 3 lacks records") { Ok(report) } else { Err(report) }
    });
    assert!(report.contains("orders partition 0, offsets 1 to 1"), "{report}");

    cluster.restart(&[1]);
    wait_for_log(cluster.member(2), "created a replica");
    wait_for_replicas(cluster.member(1), &[1, 2, 3]);
    assert!(operate(cluster.member(2), "recover-shard 1 --accept-loss").unwrap_err().contains("is not lost"));

    // The recorded leader loses all files of the replica.
    let status: Value = serde_json::from_str(&http_get(cluster.member(1).http(), "/cluster").unwrap().body).unwrap();
    let leader = status["shards"][0]["leader"].as_u64().unwrap_or(1) as u32;
    drop(cluster.take(leader).kill());
    remove_replica(cluster.launch(leader).data(), &["shard-1.witness", "shard-1.toml", "shard-1.toml.copy"]);
    cluster.restart(&[leader]);
    wait_for_log(cluster.member(leader), "created a replica");
    wait_for_replicas(cluster.member(1), &[1, 2, 3]);

    write(cluster.member(1), "c");
    assert_records(cluster.member(leader), "0:a,1:b,2:c,");
}

#[test]
fn a_shard_continues_from_its_only_complete_replica_and_the_lost_members_are_removed() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = start(root.path(), 5);
    write(cluster.member(1), "a");
    drop(cluster.take(2).kill());
    write(cluster.member(1), "b");
    drop(cluster.take(3).kill());

    let report = eventually("a recovery", WAIT_MAX, || operate(cluster.member(4), "recover-shard 1"));
    assert!(report.contains("from node 1; no acknowledged record is lost"), "{report}");
    write(cluster.member(4), "c");
    wait_for_replicas(cluster.member(4), &[1, 4, 5]);

    for node in [2, 3] {
        eventually("a removal", WAIT_MAX, || operate(cluster.member(4), &format!("remove {node}")));
    }
    assert_records(cluster.member(5), "0:a,1:b,2:c,");
}

#[test]
fn a_shard_continues_from_a_replica_that_is_behind_and_its_former_majority_is_replaced() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = start(root.path(), 5);
    write_to_all(cluster.member(1), "a");
    cluster.take(3).terminate();
    write(cluster.member(1), "b");
    drop(cluster.take(1).kill());
    drop(cluster.take(2).kill());
    cluster.restart(&[3]);

    let report = eventually("a recovery", WAIT_MAX, || operate(cluster.member(4), "recover-shard 1 --accept-loss"));
    assert!(report.contains("lost: topic orders partition 0, offsets 1 to 1"), "{report}");
    write(cluster.member(4), "c");

    cluster.restart(&[1, 2]);
    [1, 2].into_iter().for_each(|node| wait_for_log(cluster.member(node), "deleted a replica"));
    wait_for_replicas(cluster.member(4), &[3, 4, 5]);
    write(cluster.member(1), "d");
    assert_records(cluster.member(2), "0:a,2:c,3:d,");
}

#[test]
fn an_older_copy_of_a_member_elects_no_leader_that_lacks_its_writes() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    let data = cluster.launch(2).data().to_owned();
    let copy = root.path().join("copy");

    cluster.take(2).terminate();
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.restart(&[2]);
    cluster.take(3).terminate();
    ledger.append(cluster.member(1).http());
    drop(cluster.take(1).kill());
    drop(cluster.take(2).kill());

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    cluster.restart(&[1, 2, 3]);
    wait_for_log(cluster.member(2), "votes only if all voters answer");
    ledger.check(&cluster);
}
