//! Share groups on partitions whose leader is not their coordinator.

use daybook_command::{DeleteShareState, PutSharePartition, SharePartitionState};
use daybook_types::{Offset, ShardId};

use super::*;
use crate::spread_topics::{NOT_LEADER_OR_FOLLOWER, read, spread};

#[tokio::test]
async fn locks_end_with_the_leader_of_the_data_shard_and_not_with_the_coordinator() {
    let node = Node::start(options()).await;
    let replica = node.log.add_data_shard(ShardId(1)).await;
    let (mut admin, topic) = six_records(&node, "g").await;
    read(&mut admin, TOPIC, 0, 0..6).await;
    let mut member = Member::new(&node, "g", "m", topic).await;
    assert_eq!(member.fetch(&[]).await.0, [(0, 5, 1)]);

    node.log.step_down().await;
    node.log.campaign().await;
    assert_eq!(member.acknowledge(&[(0, 1, ACCEPT)]).await, 0);

    replica.log.step_down().await;
    assert_eq!(member.acknowledge(&[(2, 3, ACCEPT)]).await, NOT_LEADER_OR_FOLLOWER);
    assert_eq!(member.fetch_with(&[], i32::MAX).await.unwrap().error_code, NOT_LEADER_OR_FOLLOWER);

    replica.log.campaign().await;
    replica.report().await;
    assert_eq!(member.fetch(&[]).await.0, [(2, 5, 1)]);
}

#[tokio::test]
async fn a_group_continues_where_its_topic_was_spread() {
    let node = Node::start(options()).await;
    let (mut admin, topic) = six_records(&node, "g").await;
    let mut member = Member::new(&node, "g", "m", topic).await;
    member.fetch(&[]).await;
    assert_eq!(member.acknowledge(&[(0, 3, ACCEPT)]).await, 0);

    let _replica = node.log.add_data_shard(ShardId(1)).await;
    spread(&mut admin, TOPIC).await;
    assert_eq!(admin.produce(TOPIC, 0, batch(&[b"new"])).await.base_offset, 6);
    assert_eq!(member.fetch(&[]).await.0, [(4, 5, 1)]);
    assert_eq!(acquired(member.fetch_with(&[], 60_000).await.unwrap()).0, [(6, 6, 1)]);
}

#[tokio::test]
async fn a_state_that_another_node_replaces_is_noticed_although_its_epoch_is_the_same() {
    let node = Node::start(options()).await;
    let (_, topic) = six_records(&node, "g").await;
    let mut member = Member::new(&node, "g", "m", topic).await;
    member.fetch(&[]).await;
    assert_eq!(member.acknowledge(&[(0, 5, ACCEPT)]).await, 0);

    let main = node.log.handle();
    let group = daybook_types::GroupId::new("g");
    main.propose(DeleteShareState { group: group.clone(), partitions: None }).await.unwrap().unwrap();
    let state = SharePartitionState { start: Offset(2), ..Default::default() };
    let put = PutSharePartition { group, partition: node.partition(TOPIC, 0), only_if: None, state };
    main.propose(put).await.unwrap().unwrap();
    assert_eq!(member.fetch(&[]).await.0, [(2, 5, 1)]);
}
