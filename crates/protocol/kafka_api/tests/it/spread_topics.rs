//! Tests producing to and fetching from *spread* topics, whose records are stored in data shards instead of the main
//! shard.

use std::ops::Range;

use daybook_command::AppendBatch;
use daybook_handle::Replica;
use daybook_test_shard::TestShard;
use daybook_types::ShardId;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::*;

use crate::fetching::fetch_request;
use crate::harness::{Client, Node, batch, options, produce_request, text, values};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const FENCED_LEADER_EPOCH: i16 = 74;
const RESOURCE_TOPIC: i8 = 2;
const SOURCE_DEFAULT: i8 = 5;

pub async fn spread(client: &mut Client, topic: &'static str) {
    let config = AlterableConfig::default().with_name(text("daybook.spread")).with_value(Some(text("true")));
    let resource = AlterConfigsResource::default().with_resource_type(RESOURCE_TOPIC).with_resource_name(text(topic));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    assert_eq!(client.call(1, &request).await.responses[0].error_code, 0);
}

/// Waits for these records, and returns their values joined together.
pub async fn read(client: &mut Client, topic: &'static str, index: i32, mut offsets: Range<i64>) -> Vec<u8> {
    let mut joined = Vec::new();
    while !offsets.is_empty() {
        let request = fetch_request(topic, &[(index, offsets.start)]).with_max_wait_ms(50_000);
        let records = values(fetch(client, request).await.records);
        offsets.start = records.last().expect("records end the wait").0 + 1;
        joined.extend(records.into_iter().flat_map(|(_, value)| value));
    }
    joined
}

async fn fetch(client: &mut Client, request: FetchRequest) -> PartitionData {
    client.call(12, &request).await.responses.remove(0).partitions.remove(0)
}

async fn leader_epoch(client: &mut Client) -> i32 {
    client.call(12, &MetadataRequest::default().with_topics(None)).await.topics[0].partitions[0].leader_epoch
}

#[tokio::test]
async fn only_plain_topics_are_spread_by_default() {
    let node = Node::start(options()).await;
    let _replica = node.log.add_data_shard(ShardId(1)).await;
    let mut client = node.connect().await;
    client.create_topic("plain", 1, &[]).await;
    client.create_topic("kept", 1, &[("daybook.spread", "false")]).await;
    client.create_topic("events", 1, &[("daybook.streams", "true")]).await;

    let is_spread = |name| node.log.handle().placement(node.partition(name, 0)).is_some();
    assert_eq!(["plain", "kept", "events"].map(is_spread), [true, false, false]);

    let resource =
        DescribeConfigsResource::default().with_resource_type(RESOURCE_TOPIC).with_resource_name(text("plain"));
    let resource = resource.with_configuration_keys(Some(vec![text("daybook.spread")]));
    let answer = client.call(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).await;
    let config = &answer.results[0].configs[0];
    assert_eq!((config.value.as_deref(), config.config_source), (Some("true"), SOURCE_DEFAULT));
}

#[tokio::test]
async fn each_partition_of_pipelined_requests_has_the_answer_of_its_own_shard() {
    let node = Node::start(options()).await;
    let replicas = [node.log.add_data_shard(ShardId(1)).await, node.log.add_data_shard(ShardId(2)).await];
    let mut client = node.connect().await;
    client.create_topic("t", 3, &[]).await;
    client.create_topic("kept", 1, &[("daybook.spread", "false")]).await;
    replicas[1].log.step_down().await;

    let mut request = produce_request("t", 0, batch(&[b"a"]));
    for (topic, index, records) in [("t", 1, 1), ("kept", 0, 2), ("t", 9, 1), ("t", 2, 3)] {
        request.topic_data.extend(produce_request(topic, index, batch(&vec![&b"b"[..]; records])).topic_data);
    }

    let sent = [client.send(11, &request).await, client.send(11, &request).await];
    for (round, id) in (0..).zip(sent) {
        let topics = client.receive::<ProduceRequest>(11, id).await.responses;
        let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
        assert_eq!(
            partitions.map(|each| (each.error_code, each.base_offset)).collect::<Vec<_>>(),
            [
                (0, round),
                (NOT_LEADER_OR_FOLLOWER, -1),
                (0, 2 * round),
                (UNKNOWN_TOPIC_OR_PARTITION, -1),
                (0, 3 * round)
            ]
        );
    }

    assert_eq!(read(&mut client, "t", 0, 0..2).await, b"aa");
    assert_eq!(replicas[0].log.handle().stage_progress().borrow().staged.0, 4);
}

#[tokio::test]
async fn the_main_leader_serves_all_partitions_only_for_the_versions_of_kafkajs() {
    let node = Node::start(options()).await;
    let replica = node.log.add_data_shard(ShardId(1)).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[]).await;
    client.produce("t", 0, batch(&[b"a"])).await;
    assert_eq!(read(&mut client, "t", 0, 0..1).await, b"a");
    replica.log.step_down().await;

    let fetch = fetch_request("t", &[(0, 0)]);
    let produce = produce_request("t", 0, batch(&[b"b"]));
    for (handshake, expected) in [(Some(0), NOT_LEADER_OR_FOLLOWER), (Some(2), 0), (None, 0)] {
        let mut client = node.connect().await;
        if let Some(version) = handshake {
            client.call(version, &ApiVersionsRequest::default()).await;
        }

        let fetched = client.call(11, &fetch).await.responses.remove(0).partitions.remove(0);
        assert_eq!(fetched.error_code, expected);
        assert_eq!(values(fetched.records), Vec::from_iter((expected == 0).then(|| (0, b"a".to_vec()))));
    }

    for (version, expected) in [(8, NOT_LEADER_OR_FOLLOWER), (7, 0)] {
        assert_eq!(client.call(version, &produce).await.responses[0].partition_responses[0].error_code, expected);
    }
}

#[tokio::test]
async fn a_topic_that_is_spread_later_keeps_its_records_and_gets_a_higher_epoch() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[]).await;
    client.produce("t", 0, batch(&[b"a", b"b"])).await;
    let before = leader_epoch(&mut client).await;

    let _replica = node.log.add_data_shard(ShardId(1)).await;
    spread(&mut client, "t").await;
    assert_eq!(client.produce("t", 0, batch(&[b"c"])).await.base_offset, 2);
    assert_eq!(read(&mut client, "t", 0, 0..3).await, b"abc");

    for (epoch, code) in [(before, FENCED_LEADER_EPOCH), (leader_epoch(&mut client).await, 0)] {
        let mut request = fetch_request("t", &[(0, 2)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        assert_eq!(fetch(&mut client, request).await.error_code, code);
    }
}

#[tokio::test]
async fn an_offset_that_the_replica_has_not_placed_is_not_out_of_range() {
    let node = Node::start(options()).await;
    let main = node.log.handle();
    let shard = ShardId(1);
    let _replica = node.log.add_data_shard(shard).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[]).await;
    client.produce("t", 0, batch(&[b"a", b"b"])).await;

    // Fetches now read a shard that has not opened the partition, and then one that has only its first record.
    let real = main.replica(shard).unwrap();
    let behind = TestShard::start().await;
    main.set_replica(shard, Some(Replica { handle: behind.handle(), ..real.clone() }));
    let unopened = fetch(&mut client, fetch_request("t", &[(0, 2)])).await;

    let partition = node.partition("t", 0);
    let name = daybook_types::TopicName::new("t").unwrap();
    let create = daybook_command::CreateTopic { id: partition.topic, name, partitions: 1, configs: Vec::new() };
    behind.handle().propose(create).await.unwrap().unwrap();
    behind.handle().propose(AppendBatch { partition, batch: batch(&[b"a"]) }).await.unwrap().unwrap();

    assert_eq!((unopened.error_code, unopened.high_watermark), (0, 2));
    for (offset, expected) in [(0, (0, 2)), (2, (0, 2)), (3, (OFFSET_OUT_OF_RANGE, -1))] {
        let fetched = fetch(&mut client, fetch_request("t", &[(0, offset)])).await;
        assert_eq!((fetched.error_code, fetched.high_watermark), expected);
    }

    main.set_replica(shard, Some(real));
    assert_eq!(read(&mut client, "t", 0, 0..2).await, b"ab");
}
