//! A kill after each acknowledgement stage, through Kafka, HTTP and SQL. The tests of the shard cut the power.

use daybook_test_harness::{Cluster, Server, eventually};
use serde_json::json;

use crate::cluster::client::{WAIT_MAX, http_client, json_answer, launch, produce, run_at, sql};

const EARLY: [&str; 2] = ["accepted", "written"];
const COMMITTED: [&str; 4] = ["durable", "replicated", "committed", "applied"];

/// Writes the name of the stage through each protocol.
fn write(member: &Server, stage: &str) {
    write_kafka_and_sql(member, stage);
    let body =
        json!({ "streams": [{ "stream": "stage-1", "expected": "any", "events": [{ "type": stage, "data": {} }] }] });
    let request = http_client().post(format!("http://{}/append", member.http())).header("daybook-ack", stage);
    let answer = json_answer(request.json(&body)).unwrap();
    assert_eq!(answer["daybook-token"].is_null(), EARLY.contains(&stage), "{answer}");
    assert_eq!(answer["stage"] == "durable", stage == "durable", "{answer}");
}

fn write_kafka_and_sql(member: &Server, stage: &str) {
    produce(member, &format!("stages --acks 1 --header daybook-ack={stage}"), stage).unwrap();
    sql(
        member,
        &format!("SET daybook.stale_reads = on; SET daybook.ack = {stage}; CREATE VIEW at_{stage} AS SELECT 1"),
    )
    .unwrap();
}

fn has(member: &Server, stage: &str) -> [bool; 3] {
    let read = |command| eventually(command, WAIT_MAX, || run_at(member, command)).contains(stage);
    [read("consume stages"), read("stream read stage-1"), sql(member, &format!("SELECT * FROM at_{stage}")).is_ok()]
}

#[test]
fn a_killed_process_keeps_every_stage_from_written() {
    let root = tempfile::tempdir().unwrap();
    let launch = launch(root.path()).set("wal.sync", "os");
    let mut server = launch.start().unwrap();
    for stage in COMMITTED.into_iter().chain(["written"]) {
        write(&server, stage);
        server.kill();
        server = launch.start().unwrap();
        assert_eq!(has(&server, stage), [true; 3], "{stage}");
    }
    let deletion =
        http_client().delete(format!("http://{}/streams/stage-1", server.http())).header("daybook-ack", "durable");
    assert_eq!(json_answer(deletion).unwrap()["stage"], "durable");
    for refused in [sql(&server, "SET daybook.ack = soon"), produce(&server, "stages --header daybook-ack=soon", "x")] {
        assert!(refused.unwrap_err().contains("soon is not a stage"));
    }
}

#[test]
fn early_stages_need_no_majority_and_are_lost_with_the_leader() {
    let root = tempfile::tempdir().unwrap();
    // The leader must not resign before the early writes.
    let mut cluster = Cluster::start(launch(root.path()).set("cluster.election_timeout_ms", "10000"), 3);
    COMMITTED.iter().for_each(|stage| write(cluster.member(1), stage));
    for node in [2, 3] {
        cluster.take(node).kill();
        *cluster.launch(node) = cluster.launch(node).clone().set("cluster.election_timeout_ms", "500");
    }
    // The leader writes only two small entries ahead of the commit.
    write_kafka_and_sql(cluster.member(1), "written");
    write(cluster.member(1), "accepted");
    cluster.take(1).kill();
    cluster.restart(&[2, 3]);
    for stage in EARLY.iter().chain(&COMMITTED) {
        assert_eq!(has(cluster.member(2), stage), [COMMITTED.contains(stage); 3], "{stage}");
    }
}
