//! Automatic topic creation, which both broker and client must allow.

use std::time::Duration;

use daybook_test_harness::eventually;
use rdkafka::Offset;
use rdkafka::consumer::Consumer;
use rdkafka::types::RDKafkaErrorCode;
use tempfile::TempDir;

use crate::clients::broker::{TEST_TIMEOUT, external_broker, launch, shared, topic_names, unique};
use crate::clients::reading::{assign, consumer, contents, read_all};
use crate::clients::writing::{Content, producer, try_write, write};

#[test]
fn a_producer_makes_its_topic() {
    let topic = unique("auto-produced");
    write(&producer(shared(), &[]), &topic, 0, &[Content::value("first")]);
    assert_eq!(contents(read_all(shared(), &topic, 0)), [Content::value("first")]);
}

#[test]
fn a_consumer_makes_its_topic_only_if_it_may() {
    let allowed = unique("auto-consumed");
    let forbidden = unique("not-auto-consumed");
    let eager = consumer(shared(), &[("allow.auto.create.topics", "true"), ("auto.offset.reset", "earliest")]);
    // Use assign, because librdkafka never requests the creation of subscribed topics.
    assign(&eager, &allowed, &[(0, Offset::Beginning)]);
    let modest = consumer(shared(), &[("allow.auto.create.topics", "false")]);
    modest.subscribe(&[&forbidden]).unwrap();
    let error = modest.poll(TEST_TIMEOUT).expect("an answer").map(drop).unwrap_err();
    assert_eq!(error.rdkafka_error_code(), Some(RDKafkaErrorCode::UnknownTopicOrPartition), "{error}");
    eventually("the allowed topic is there", TEST_TIMEOUT, || {
        eager.poll(Duration::from_millis(50));
        if topic_names(shared()).contains(&allowed) { Ok(()) } else { Err("it isn't".to_owned()) }
    });
    assert!(!topic_names(shared()).contains(&forbidden));
}

#[test]
fn a_server_that_makes_no_topics() {
    if external_broker().is_some() {
        return;
    }
    let data = TempDir::new().unwrap();
    let server = launch(&data).set("kafka.auto_create_topics", "false").start().unwrap();
    let producer = producer(server.kafka(), &[("topic.metadata.propagation.max.ms", "0")]);
    let refused = try_write(&producer, "nobody-made-it", 0, &Content::value("x"));
    assert!(
        matches!(refused, Err(RDKafkaErrorCode::UnknownTopic | RDKafkaErrorCode::UnknownTopicOrPartition)),
        "{refused:?}"
    );
    assert_eq!(topic_names(server.kafka()), Vec::<String>::new());
}

#[test]
fn a_server_with_its_own_partition_count() {
    if external_broker().is_some() {
        return;
    }
    let data = TempDir::new().unwrap();
    let server = launch(&data).set("kafka.default_partitions", "5").start().unwrap();
    write(&producer(server.kafka(), &[]), "made", 4, &[Content::value("last partition")]);
    assert_eq!(contents(read_all(server.kafka(), "made", 4)), [Content::value("last partition")]);
    let beyond = try_write(&producer(server.kafka(), &[]), "made", 5, &Content::value("x"));
    assert_eq!(beyond, Err(RDKafkaErrorCode::UnknownPartition));
}
