//! Serving members, standbys, and the preferred rack for leaders.

use std::fs;
use std::path::Path;

use daybook_test_harness::{Cluster, Launch, Server, eventually, http_get};
use serde_json::Value;

use crate::cluster::client::{
    Ledger, WAIT_MAX, assert_refused, daybook, launch, number, operate, produce, run_at, sql,
};
use crate::cluster::placement::wait_for;

fn with_role(root: &Path, name: &str, role: &str) -> Launch {
    launch(&root.join(name)).set("node.role", role).reserve_ports()
}

fn wait_for_number(member: &Server, query: &str, expected: u64) {
    eventually(query, WAIT_MAX, || match number(member, query) {
        found if found == expected => Ok(()),
        found => Err(found.to_string()),
    });
}

fn wait_until_ready(member: &Server) {
    eventually("readiness", WAIT_MAX, || {
        let answer = http_get(member.http(), "/readyz").unwrap();
        if answer.status == 200 { Ok(()) } else { Err(answer.body) }
    });
}

#[test]
fn serving_members_get_no_vote_and_no_shard_and_can_come_and_go() {
    let root = tempfile::tempdir().unwrap();
    assert_refused(&with_role(root.path(), "alone", "serving"), "cannot start a new cluster");

    let mut cluster = Cluster::start(launch(root.path()), 1);
    cluster.add_with(with_role(root.path(), "a", "serving").set("node.labels", "search,reports"));
    cluster.add_with(with_role(root.path(), "b", "serving").set("wal.sync", "os"));
    operate(cluster.member(2), "shards 1").unwrap();
    run_at(cluster.member(2), "topic create clicks").unwrap();
    produce(cluster.member(2), "clicks", "a\nb").unwrap();
    assert_eq!(number(cluster.member(3), "SELECT count(*) FROM records('clicks')"), 2);

    wait_until_ready(cluster.member(3));
    wait_for(cluster.member(1), "status", "2 first (primary) - reports,search");
    cluster.wait_for(&[1], &[2, 3]);
    assert!(!cluster.launch(2).data().join("shard-1").exists());
    assert!(operate(cluster.member(1), "lead 2").unwrap_err().contains("only a voter can lead"));
    assert!(operate(cluster.member(1), "remove 1").unwrap_err().contains("only member that can vote"));

    let replacement = cluster.launch(3).clone().set("cluster.listen", cluster.member(3).cluster());
    cluster.take(2).kill();
    cluster.take(3).kill();
    produce(cluster.member(1), "clicks", "c").unwrap();
    assert_refused(&cluster.launch(2).clone().set("node.role", "voter"), "has joined with another node.role");

    operate(cluster.member(1), "remove 2").unwrap();
    fs::remove_dir_all(replacement.data()).unwrap();
    cluster.add_with(replacement);
    cluster.wait_for(&[1], &[4]);
}

#[test]
fn a_standby_that_is_killed_with_the_primary_region_restarts_and_serves_all_that_it_had() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    operate(cluster.member(1), "shards 1").unwrap();
    run_at(cluster.member(1), "topic create clicks --partitions 1 --config daybook.contract.standby.lag.ms=1000")
        .unwrap();
    produce(cluster.member(1), "clicks", "a").unwrap();
    let standby = cluster.add_with(with_role(root.path(), "standby", "standby"));
    wait_until_ready(cluster.member(standby));

    // The standby forwards these writes.
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    sql(cluster.member(standby), "CREATE TABLE t (n bigint PRIMARY KEY)").unwrap();
    sql(cluster.member(standby), "CREATE MATERIALIZED VIEW v AS SELECT sum(n) AS total FROM t").unwrap();
    sql(cluster.member(standby), "INSERT INTO t VALUES (3), (4)").unwrap();
    produce(cluster.member(standby), "clicks", "b").unwrap();
    wait_for_number(cluster.member(standby), "SELECT count(*) FROM records('clicks')", 2);

    let primary = cluster.member(1).http().to_owned();
    let check = || daybook(&["check", "--http", &primary]);
    eventually("a met contract", WAIT_MAX, check);
    cluster.take(standby).kill();
    produce(cluster.member(1), "clicks", "c").unwrap();
    eventually("a missed contract", WAIT_MAX, || check().map_or(Ok(()), Err));

    cluster.take(1).kill();
    cluster.restart(&[standby]);
    let member = cluster.member(standby);
    wait_until_ready(member);
    assert_eq!(number(member, "SELECT total FROM v"), 7);
    assert_eq!(run_at(member, "consume clicks").unwrap(), "a\nb");
    assert_eq!(http_get(member.http(), "/subjects").unwrap().status, 200);
    ledger.check_at(member.http());

    cluster.restart(&[1]);
    wait_for_number(cluster.member(standby), "SELECT count(*) FROM records('clicks')", 3);
    cluster.wait_for(&[1], &[standby]);
}

#[test]
fn the_leaders_of_all_shards_move_to_the_preferred_rack() {
    let root = tempfile::tempdir().unwrap();
    let in_rack = |rack: &str| launch(&root.path().join(rack)).set("node.rack", rack).set("cluster.leader_rack", "c");
    let mut cluster = Cluster::start(in_rack("a"), 1);
    operate(cluster.member(1), "shards 2").unwrap();
    cluster.add_with(in_rack("b"));
    cluster.add_with(in_rack("c"));

    eventually("the leaders in rack c", WAIT_MAX, || {
        let status: Value = serde_json::from_str(&operate(cluster.member(1), "status --json")?).unwrap();
        let mut shards = status["shards"].as_array().unwrap().iter().chain([&status]);
        if shards.all(|shard| shard["leader"] == 3) { Ok(()) } else { Err(status.to_string()) }
    });
    assert!(operate(cluster.member(1), "lead 1").unwrap_err().contains("cluster.leader_rack"));
}
