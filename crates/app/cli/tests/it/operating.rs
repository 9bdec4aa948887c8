//! Tests commands for operators against a running server: checking the contracts of topics, trimming a topic, setting
//! the configs of a group, and aborting an open transaction.

use std::collections::BTreeMap;
use std::io::read_to_string;

use daybook_kafka_client::{Cluster, ClusterOptions, FetchLimits, TopicPartition, TransactionalProducer};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Offset, PartitionIndex, TimestampMs};
use serde_json::{Value, json};

use crate::harness::{Server, dir};

fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

#[test]
fn check_fails_until_its_fix_is_run() {
    let data = dir();
    let server = Server::start(data.path());
    assert!(server.fail(&["check", "t"]).contains("found no contract"));
    server.run(&words("topic create t --config retention.ms=1000 --config daybook.contract.replay.ms=5000"));

    let failed = server.output(&["check", "--json"], b"");
    assert_eq!(failed.status.code(), Some(1));
    let checks: Value = serde_json::from_slice(&failed.stdout).unwrap();
    let fix = checks[0]["fix"].as_str().unwrap();

    let query = "SELECT fix FROM daybook.contracts WHERE result = 'missed' AND available_seconds = 1";
    assert!(server.run(&["sql", "--sql", &server.sql, "-c", query]).contains(fix));
    let metrics = read_to_string(server.request("/metrics")).unwrap();
    assert!(metrics.contains(r#"daybook_contract_met{topic="t",clause="replay"} 0"#), "{metrics}");

    server.run(&words(fix)[1..]);
    assert!(server.run(&["check", "--strict"]).contains("needs 5 s; retention.ms keeps 5 s"));
}

#[test]
fn trimming_deletes_only_what_was_asked() {
    let data = dir();
    let server = Server::start(data.path());
    server.run(&words("topic create t --partitions 1"));
    server.run_with(&["produce", "t"], b"a\nb\nc\n");

    assert!(server.fail(&words("topic trim t --before 4")).contains("ends at offset 3"));
    assert_eq!(server.json(&words("topic trim t --all --dry-run"))["partitions"][0]["to"], 3);
    server.run(&words("topic trim t --before 2"));
    assert_eq!(server.run(&["consume", "t"]), "c\n");

    server.run(&words("topic create compacted --config cleanup.policy=compact"));
    assert!(server.fail(&words("topic trim compacted --all")).contains("cleanup.policy includes delete"));
}

#[test]
fn a_dead_letter_topic_must_permit_that_use() {
    let data = dir();
    let server = Server::start(data.path());
    let name = "errors.deadletterqueue.topic.name";
    let set = "group alter g --config errors.deadletterqueue.topic.name=dlq";
    server.run(&words("topic create dlq"));
    assert!(server.fail(&words(set)).contains("dlq is not a dead-letter topic"));

    server.run(&words("topic alter dlq --config errors.deadletterqueue.group.enable=true"));
    assert_eq!(server.json(&words(set))[name], "dlq");
    assert_eq!(server.json(&words("group describe g --configs"))[name], "dlq");
    assert_eq!(server.json(&["group", "alter", "g", "--delete-config", name])[name], "");
}

#[tokio::test]
async fn an_aborted_transaction_cannot_commit() {
    let data = dir();
    let server = Server::start(data.path());
    server.run(&words("topic create t"));

    let mut cluster = Cluster::connect(&server.kafka, ClusterOptions::default()).await.unwrap();
    let mut producer = TransactionalProducer::start(&mut cluster, "stuck", 600_000).await.unwrap();
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(1), None, Some(b"v"), &[]);
    producer.send(&mut cluster, "t", BTreeMap::from([(PartitionIndex(0), batch)])).await.unwrap();
    assert_eq!(server.json(&words("transaction list"))[0]["topics"], json!(["t"]));

    server.run(&words("transaction abort stuck"));
    assert!(server.fail(&words("transaction abort stuck")).contains("has no open transaction"));
    assert!(producer.commit(&mut cluster).await.is_err());
}

#[tokio::test]
async fn each_transaction_of_our_producer_has_a_new_epoch() {
    let data = dir();
    let server = Server::start(data.path());
    server.run(&words("topic create t"));

    let mut cluster = Cluster::connect(&server.kafka, ClusterOptions::default()).await.unwrap();
    let mut producer = TransactionalProducer::start(&mut cluster, "sink", 600_000).await.unwrap();
    for _ in 0..2 {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(TimestampMs(1), None, Some(b"v"), &[]);
        producer.send(&mut cluster, "t", BTreeMap::from([(PartitionIndex(0), batch)])).await.unwrap();
        producer.commit(&mut cluster).await.unwrap();
    }

    let start = BTreeMap::from([(TopicPartition::new("t", PartitionIndex(0)), Offset(0))]);
    let (_, bytes) = cluster.fetch(FetchLimits::default(), &start).await.unwrap().remove(0);
    let headers = daybook_record::batches(bytes).map(|batch| batch.unwrap().0);
    let epochs: Vec<_> = headers.filter(|header| !header.is_control()).map(|header| header.producer_epoch.0).collect();
    assert_eq!(epochs, [0, 1]);
}
