//! The fields that Kafka 4.2 to 4.4 have added to older requests.

use daybook_kafka_api::Options;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::harness::{Client, Node, options, text, topic_name};

const INVALID_REQUEST: i16 = 42;
const GROUP_ID_NOT_FOUND: i16 = 69;
const UNKNOWN_TOPIC_ID: i16 = 100;
const REBOOTSTRAP_REQUIRED: i16 = 129;

#[tokio::test]
async fn a_client_that_expects_another_broker_must_bootstrap_again() {
    let node = Node::start(Options { cluster_id: "ours".to_owned(), node_id: 1, ..options() }).await;
    let mut client = node.connect().await;
    for (cluster, id, expected) in [
        (None, -1, 0),
        (Some("ours"), 1, 0),
        (Some("ours"), 2, REBOOTSTRAP_REQUIRED),
        (Some("other"), 1, REBOOTSTRAP_REQUIRED),
        (Some("ours"), -1, INVALID_REQUEST),
        (None, 1, INVALID_REQUEST),
    ] {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("test"))
            .with_client_software_version(text("1"))
            .with_cluster_id(cluster.map(text))
            .with_node_id(id);
        assert_eq!(client.call(5, &request).await.error_code, expected, "{cluster:?} {id}");
    }
}

#[tokio::test]
async fn offsets_are_committed_and_fetched_by_topic_id() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    let known = client.create_topic("t", 1, &[]).await;
    let unknown = Uuid::from_u128(7);

    let partition = OffsetCommitRequestPartition::default().with_committed_offset(5);
    let topics = [known, unknown]
        .map(|id| OffsetCommitRequestTopic::default().with_topic_id(id).with_partitions(vec![partition.clone()]));
    let commit = OffsetCommitRequest::default().with_group_id(GroupId(text("g"))).with_topics(topics.into());
    let topics = client.call(10, &commit).await.topics;
    let outcomes = Vec::from_iter(topics.iter().map(|topic| (topic.topic_id, topic.partitions[0].error_code)));
    assert_eq!(outcomes, [(known, 0), (unknown, UNKNOWN_TOPIC_ID)]);

    assert_eq!(committed(&mut client, Some(&[known, unknown])).await, [(known, 5, 0), (unknown, -1, UNKNOWN_TOPIC_ID)]);
    assert_eq!(committed(&mut client, None).await, [(known, 5, 0)]);
}

/// The id, the offset and the error of partition 0 of each topic.
async fn committed(client: &mut Client, ids: Option<&[Uuid]>) -> Vec<(Uuid, i64, i16)> {
    let topic = |id: &Uuid| OffsetFetchRequestTopics::default().with_topic_id(*id).with_partition_indexes(vec![0]);
    let topics = ids.map(|ids| ids.iter().map(topic).collect());
    let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g"))).with_topics(topics);
    let answer = client.call(10, &OffsetFetchRequest::default().with_groups(vec![group])).await;
    let topics = answer.groups[0].topics.iter();
    topics.map(|topic| (topic.topic_id, topic.partitions[0].committed_offset, topic.partitions[0].error_code)).collect()
}

#[tokio::test]
async fn the_deletion_of_a_group_fails_with_a_message() {
    let node = Node::start(options()).await;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]);
    let result = node.connect().await.call(3, &request).await.results.remove(0);
    assert_eq!(result.error_code, GROUP_ID_NOT_FOUND);
    assert_eq!(result.error_message.as_deref(), Some("the group does not exist"));
}

#[tokio::test]
async fn only_a_server_with_a_bucket_has_a_pending_upload() {
    for (has_bucket, expected) in [(false, -1), (true, 0)] {
        let node = Node::start(Options { has_bucket, ..options() }).await;
        let mut client = node.connect().await;
        client.create_topic("t", 1, &[]).await;

        let partition = ListOffsetsPartition::default().with_timestamp(-6);
        let topic = ListOffsetsTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
        let answer = client.call(11, &ListOffsetsRequest::default().with_topics(vec![topic])).await;
        let found = &answer.topics[0].partitions[0];
        assert_eq!((found.error_code, found.offset), (0, expected));
    }
}
