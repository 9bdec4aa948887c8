//! A group's name belongs to one kind of group at a time; and how the coordinator of each is found.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::harness::{Client, Node, options, text, topic_name};

const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
const INVALID_REQUEST: i16 = 42;
const GROUP_ID_NOT_FOUND: i16 = 69;
const MEMBER_ID_REQUIRED: i16 = 79;

const OF_SHARE_PARTITION: i8 = 2;

fn group(name: &'static str) -> GroupId {
    GroupId(text(name))
}

/// Joins the classic group as a new member; the error.
async fn join(client: &mut Client, name: &'static str, version: i16) -> i16 {
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    let request = JoinGroupRequest::default()
        .with_group_id(group(name))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    client.call(version, &request).await.error_code
}

/// Joins the share group, or leaves it with epoch -1; the error.
async fn share(client: &mut Client, name: &'static str, epoch: i32) -> i16 {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(group(name))
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names((epoch == 0).then(|| vec![topic_name("t")]));
    client.call(1, &request).await.error_code
}

async fn consume(client: &mut Client, name: &'static str, epoch: i32) -> i16 {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(name))
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names((epoch == 0).then(|| vec![topic_name("t")]))
        .with_topic_partitions((epoch == 0).then(Vec::new));
    client.call(1, &request).await.error_code
}

/// Commits an offset without being a member.
async fn commit(client: &mut Client, name: &'static str) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group(name))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    client.call(9, &request).await.topics[0].partitions[0].error_code
}

#[tokio::test]
async fn a_share_group_takes_no_consumers_until_it_is_gone() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(share(&mut client, "g", 0).await, 0);
    for version in [0, 3, 9] {
        assert_eq!(join(&mut client, "g", version).await, INCONSISTENT_GROUP_PROTOCOL, "version {version}");
    }
    assert_eq!(consume(&mut client, "g", 0).await, GROUP_ID_NOT_FOUND);
    assert_eq!(commit(&mut client, "g").await, GROUP_ID_NOT_FOUND);
    assert_eq!(share(&mut client, "g", -1).await, 0);
    assert_eq!(join(&mut client, "g", 9).await, MEMBER_ID_REQUIRED);
    assert_eq!(commit(&mut client, "g").await, 0);
}

#[tokio::test]
async fn groups_of_consumers_take_no_share_members() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(consume(&mut client, "g", 0).await, 0);
    assert_eq!(share(&mut client, "g", 0).await, GROUP_ID_NOT_FOUND);
    assert_eq!(consume(&mut client, "g", -1).await, 0);
    assert_eq!(share(&mut client, "g", 0).await, 0);
}

#[tokio::test]
async fn a_coordinator_of_share_partitions_is_asked_for_by_their_names() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    let keys = ["g:AAAAAAAAAAAAAAAAAAAAWg:3", "g", "g:t:3", "g:AAAAAAAAAAAAAAAAAAAAWg:-"];
    let request = FindCoordinatorRequest::default()
        .with_key_type(OF_SHARE_PARTITION)
        .with_coordinator_keys(keys.map(StrBytes::from_static_str).to_vec());
    let found = client.call(6, &request).await.coordinators;
    let codes: Vec<_> = found.iter().map(|found| found.error_code).collect();
    assert_eq!(codes, [0, INVALID_REQUEST, INVALID_REQUEST, INVALID_REQUEST]);
    assert_eq!((found[0].port, found[1].port, found[1].node_id), (i32::from(node.port), -1, BrokerId(-1)));
    let message = found[1].error_message.as_deref().unwrap_or_default();
    assert!(message.contains("group:topic id:partition"), "{message}");
}
