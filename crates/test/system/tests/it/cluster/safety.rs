//! Routine operations that wait only for what the guide names: `/readyz` and `daybook cluster can-stop`.

use std::fs;

use daybook_test_harness::{Cluster, Server, eventually, http_get};
use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::client::{WAIT_MAX, launch, number, operate, produce, run_at, sql};

fn wait_until_ready(member: &Server) {
    eventually("/readyz", WAIT_MAX, || {
        let answer = http_get(member.http(), "/readyz").map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.body) }
    });
}

fn status(member: &Server) -> Value {
    serde_json::from_str(&http_get(member.http(), "/cluster").unwrap().body).unwrap()
}

#[test]
fn replacing_every_disk_as_fast_as_readiness_allows_keeps_the_records_and_the_views() {
    let root = tempfile::tempdir().unwrap();
    // At this rate, a replica arrives seconds after its member has caught up with shard 0.
    let settings = launch(root.path())
        .set("cluster.snapshot_bytes_per_second_max", "1MiB")
        .set("checkpoint.interval_ms", "200")
        .set("cleaner.retention_interval_ms", "200");
    let mut cluster = Cluster::start(settings, 3);

    let member = cluster.member(1);
    run_at(member, "topic create expiring --config segment.ms=1").unwrap();
    sql(member, "CREATE TABLE expiring (n BIGINT) FROM TOPIC expiring FORMAT JSON ENVELOPE APPEND").unwrap();
    sql(member, "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM expiring").unwrap();
    for _ in 0..5 {
        produce(member, "expiring", r#"{"n":1}"#).unwrap();
    }
    cluster.members().for_each(|member| assert_eq!(number(member, "SELECT * FROM total"), 5));
    run_at(member, "topic alter expiring --config retention.bytes=1").unwrap();
    eventually("retention", WAIT_MAX, || match number(member, "SELECT count(*) FROM expiring") {
        0..=2 => Ok(()),
        left => Err(format!("{left} records are left")),
    });

    operate(member, "shards 2").unwrap();
    for topic in ["first", "second"] {
        run_at(member, &format!("topic create {topic}")).unwrap();
        produce(member, topic, &format!("{}\n", "x".repeat(100_000)).repeat(10)).unwrap();
    }
    operate(member, "can-stop --wait").unwrap();

    for node in 1..=3 {
        let launch = cluster.launch(node).clone().set("cluster.listen", cluster.member(node).cluster());
        cluster.take(node).terminate();
        fs::remove_dir_all(launch.data()).unwrap();
        let replacement = cluster.add_with(launch);
        wait_until_ready(cluster.member(replacement));

        for shard in status(cluster.member(replacement))["shards"].as_array().unwrap() {
            assert!(shard["voters"].as_array().unwrap().contains(&replacement.into()), "{shard}");
        }
    }

    let member = cluster.member(6);
    for topic in ["first", "second"] {
        assert_eq!(number(member, &format!("SELECT count(*) FROM records('{topic}')")), 10);
    }
    assert_eq!(number(member, "SELECT * FROM total"), 5);
}

#[test]
fn a_shard_whose_leader_hangs_is_not_abandoned_and_its_other_members_must_stay() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    operate(cluster.member(1), "shards 1").unwrap();
    run_at(cluster.member(1), "topic create orders").unwrap();
    produce(cluster.member(1), "orders", "first").unwrap();
    let spare = cluster.add();

    let hanging = eventually("a data leader", WAIT_MAX, || {
        status(cluster.member(spare))["shards"][0]["leader"].as_u64().ok_or("none".to_owned())
    });
    let hanging = hanging as u32;
    let other = hanging % 3 + 1;
    let member = cluster.member(other);
    operate(member, &format!("lead {other}")).unwrap();
    assert_eq!(operate(member, "can-stop --wait").unwrap(), format!("node {other} can stop"));
    assert!(operate(member, "can-stop 9").unwrap_err().contains("node 9 is not a member"));

    cluster.member(hanging).signal(Signal::STOP);
    eventually("a refusal to abandon", WAIT_MAX, || match operate(member, "abandon 1 --accept-loss").unwrap_err() {
        refusal if refusal.contains("run a majority of its replicas") => Ok(()),
        other => Err(other),
    });
    eventually("a refusal to stop", WAIT_MAX, || match operate(member, "can-stop").unwrap_err() {
        refusal if refusal.contains("shard 1 would have") && refusal.contains(&format!("node {hanging}: ")) => Ok(()),
        other => Err(other),
    });
    assert!(operate(member, &format!("remove {other}")).unwrap_err().contains("cannot be removed now"));
    operate(member, &format!("can-stop {hanging} --wait")).unwrap();
    operate(member, &format!("can-stop {spare} --wait")).unwrap();

    cluster.member(hanging).signal(Signal::CONT);
    operate(member, "can-stop --wait").unwrap();

    run_at(member, "topic create strict --config min.insync.replicas=3").unwrap();
    let answer: Value = serde_json::from_str(&operate(member, "can-stop --wait --json").unwrap()).unwrap();
    assert_eq!(answer["blocked_topics"], 1);
    assert_eq!(eventually("a read", WAIT_MAX, || run_at(member, "consume orders")), "first");
}

#[test]
fn a_replica_that_is_deleted_while_it_runs_does_not_count_until_it_is_copied_again() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    operate(cluster.member(1), "shards 1").unwrap();
    run_at(cluster.member(1), "topic create orders").unwrap();
    produce(cluster.member(1), "orders", "first").unwrap();
    operate(cluster.member(1), "can-stop --wait").unwrap();

    let replica = cluster.launch(3).data().join("shard-1");
    fs::rename(&replica, root.path().join("deleted")).unwrap();
    operate(cluster.member(1), "can-stop --wait").unwrap();
    assert!(replica.join("index").exists());

    cluster.take(1).terminate();
    eventually("a write", WAIT_MAX, || produce(cluster.member(3), "orders", "second"));
    assert!(
        eventually("a read", WAIT_MAX, || run_at(cluster.member(3), "consume orders")).starts_with("first\nsecond")
    );
}
