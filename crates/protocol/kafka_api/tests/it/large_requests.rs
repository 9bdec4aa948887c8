//! Requests that would keep apply busy for long are split over several entries, or refused.

use bytes::Bytes;
use daybook_record::{BatchBuilder, Compression};
use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::produce_request::PartitionProduceData;

use crate::harness::{Node, batch, now, options, produce_request, topic_name};

const MESSAGE_TOO_LARGE: i16 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn many_events_are_indexed_in_several_entries_and_a_batch_is_limited() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[("daybook.streams", "true")]).await;
    let data = |events: usize| {
        let mut batch = BatchBuilder::new(Compression::Zstd);
        for _ in 0..events {
            batch.push(now(), Some(b"t-1"), None, &[]);
        }
        PartitionProduceData::default().with_records(Some(batch.build().unwrap()))
    };
    let mut request = produce_request("t", 0, batch(&[b"a"]));
    request.topic_data[0].partition_data = [9000, 1, 100_001, 9000, 9000].map(data).into();
    let before = node.log.handle().applied().0;
    let answer = client.call(9, &request).await;
    let results = answer.responses[0].partition_responses.iter().map(|row| (row.error_code, row.base_offset));
    assert_eq!(Vec::from_iter(results), [(0, 0), (0, 9000), (MESSAGE_TOO_LARGE, -1), (0, 9001), (0, 18_001)]);
    assert_eq!(node.log.handle().applied().0 - before, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_a_batch_are_limited_however_many_events_they_have() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[("daybook.streams", "true")]).await;
    for (streams, expected) in [(25_001, (MESSAGE_TOO_LARGE, -1)), (25_000, (0, 0))] {
        let mut batch = BatchBuilder::new(Compression::Zstd);
        for event in 0..30_000 {
            batch.push(now(), Some(format!("t-{}", event % streams).as_bytes()), None, &[]);
        }
        let answer = client.produce("t", 0, batch.build().unwrap()).await;
        assert_eq!((answer.error_code, answer.base_offset), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_with_many_partitions_are_deleted_in_separate_entries() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    for (name, partitions) in [("a", 7500), ("b", 1), ("c", 7500)] {
        client.create_topic(name, partitions, &[]).await;
    }
    let before = node.log.handle().applied().0;
    let request = DeleteTopicsRequest::default().with_topic_names(["a", "b", "c"].map(topic_name).into());
    let answer = client.call(5, &request.with_timeout_ms(30_000)).await;
    assert_eq!(Vec::from_iter(answer.responses.iter().map(|row| row.error_code)), [0; 3]);
    assert_eq!(node.log.handle().applied().0 - before, 2);
    assert!(client.topic_names().await.is_empty());
}

fn with_empty_headers(headers: usize) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::Zstd);
    batch.push(now(), Some(b"t-1"), None, &vec![(Bytes::new(), None); headers]);
    batch.build().expect("a batch")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_limited_by_its_size_after_expansion() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[("daybook.streams", "true")]).await;
    client.create_topic("c", 1, &[("cleanup.policy", "compact")]).await;

    for (topic, accepted, refused) in [("t", 100_000, 600_000), ("c", 600_000, 2_100_000)] {
        assert_eq!(client.produce(topic, 0, with_empty_headers(accepted)).await.error_code, 0);
        assert_eq!(client.produce(topic, 0, with_empty_headers(refused)).await.error_code, MESSAGE_TOO_LARGE);
    }
}

/// One thread serves both connections.
#[tokio::test]
async fn compressed_batches_do_not_block_other_producers() {
    let node = Node::start(options()).await;
    let mut slow = node.connect().await;
    let mut other = node.connect().await;
    slow.create_topic("t", 1, &[("cleanup.policy", "compact")]).await;

    let mut request = produce_request("t", 0, with_empty_headers(2_000_000));
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.resize(2000, partitions[0].clone());
    slow.send(9, &request).await;

    for offset in 0..20 {
        assert_eq!(other.produce("t", 0, with_empty_headers(0)).await.base_offset, offset);
    }
}
