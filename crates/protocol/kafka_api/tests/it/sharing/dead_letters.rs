//! Tests the dead-letter topic of a share group (KIP-1191), which gets exactly one record for each record that the
//! members could not process.

use daybook_auth::Operation::{AlterConfigs, Read, Write};
use daybook_auth::Resource;
use daybook_command::{AppendBatch, DeleteTopic, PutSharePartition, SharePartitionState, WriteDeadLetters};
use daybook_types::{Offset, ShardId};

use super::*;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const ENABLE: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

/// A member that holds six records. The dead-letter topic takes one small letter in a batch.
async fn start() -> (Node, Client, Member) {
    let node = Node::start(options()).await;
    let (mut admin, topic) = six_records(&node, "g").await;
    admin.create_topic("dlq", 1, &[ENABLE, ("max.message.bytes", "1000")]).await;
    assert_eq!(set(&mut admin, "g", "errors.deadletterqueue.topic.name", "dlq").await, 0);
    assert_eq!(set(&mut admin, "g", "share.delivery.count.limit", "2").await, 0);

    let mut member = Member::new(&node, "g", "m", topic).await;
    assert_eq!(member.fetch(&[]).await.0, [(0, 5, 1)]);
    (node, admin, member)
}

/// The values of the headers of each letter, and then its value.
fn letters(node: &Node) -> Vec<String> {
    let bytes = node
        .log
        .handle()
        .read(node.partition("dlq", 0), Offset(0), 1 << 20, true)
        .expect("the letters are valid")
        .to_bytes()
        .expect("the letters are valid");
    let records = daybook_record::batches(bytes).flat_map(|batch| {
        daybook_record::records(&batch.expect("the letters are valid").1).expect("the letters are valid")
    });

    let describe = |record: daybook_record::Record| {
        let parts = record.headers.into_iter().filter_map(|(_, value)| value).chain(record.value);
        String::from_utf8(Vec::from_iter(parts).join(&b'|')).expect("the letters are valid")
    };
    records.map(Result::unwrap).map(describe).collect()
}

#[tokio::test]
async fn each_undeliverable_record_has_one_letter_after_a_restart() {
    let (node, mut admin, mut member) = start().await;
    assert_eq!(member.fetch(&[(1, 2, REJECT), (3, 3, RELEASE), (4, 5, ACCEPT)]).await.0, [(3, 3, 2)]);

    assert_eq!(set(&mut admin, "g", "errors.deadletterqueue.copy.record.enable", "true").await, 0);
    admin.produce(TOPIC, 0, batch(&[&[b'x'; 2000]])).await;
    assert_eq!(member.fetch(&[(3, 3, RELEASE)]).await.0, [(6, 6, 1)]);
    assert_eq!(member.acknowledge(&[(6, 6, REJECT)]).await, 0);

    let node = node.restart(options()).await;
    let expected = [
        "shared|0|1|g|1|the record was rejected",
        "shared|0|2|g|1|the record was rejected",
        "shared|0|3|g|2|the record reached the delivery count limit|two",
        "shared|0|6|g|1|the record was rejected; it was not copied, because it exceeds max.message.bytes",
    ];
    assert_eq!(letters(&node), expected);
    assert!(matches!(Member::new(&node, "g", "m", member.topic).await.fetch(&[]).await.0[..], [(0, 0, _)]));
    node.stop().await;
}

#[tokio::test]
async fn a_record_waits_until_its_dead_letter_topic_exists_again() {
    let (node, mut admin, mut member) = start().await;
    node.log.handle().propose(DeleteTopic { id: node.partition("dlq", 0).topic }).await.unwrap().unwrap();
    assert_eq!(member.fetch(&[(0, 0, ACCEPT), (1, 1, REJECT), (2, 5, ACCEPT)]).await.0, []);
    assert_eq!(start_offset(&mut admin, "g").await, Ok(1));
    assert_eq!(set(&mut admin, "g", "share.delivery.count.limit", "3").await, 0);

    admin.create_topic("dlq", 1, &[ENABLE]).await;
    let mut applied = node.log.handle().watch_applied();
    while start_offset(&mut admin, "g").await != Ok(6) {
        tokio::time::timeout(std::time::Duration::from_secs(60), applied.changed()).await.unwrap().unwrap();
    }
    assert_eq!(letters(&node), ["shared|0|1|g|1|the record was rejected"]);
    node.stop().await;
}

#[tokio::test]
async fn letters_and_progress_are_refused_together() {
    let (node, mut admin, _member) = start().await;
    for (epoch, target, start) in [(1, "dlq", 0), (0, TOPIC, 0), (0, "dlq", 1)] {
        let group = daybook_types::GroupId::new("g");
        let state = SharePartitionState { start: Offset(1), ..Default::default() };
        let put = PutSharePartition { group, partition: node.partition(TOPIC, 0), only_if: Some(epoch), state };
        let append = AppendBatch { partition: node.partition(target, 0), batch: batch(&[b"letter"]) };

        let answer = node
            .log
            .handle()
            .propose(WriteDeadLetters { put, read_at: node.log.handle().applied(), letters: append })
            .await
            .unwrap();
        assert_eq!(answer.is_ok(), start == 1);
        assert_eq!((start_offset(&mut admin, "g").await, letters(&node).len() as i64), (Ok(start), start));
    }
    node.stop().await;
}

#[tokio::test]
async fn configuring_letters_needs_the_rights_to_copy_their_records() {
    let (node, ..) = start().await;
    node.create_users().await;
    let mut alice = node.sign_in("alice").await;
    let read = Resource::topic(TOPIC).allow("alice", Read);
    let write = Resource::topic("dlq").allow("alice", Write);

    for (mut rights, code) in [
        (vec![read.clone()], TOPIC_AUTHORIZATION_FAILED),
        (vec![write.clone()], TOPIC_AUTHORIZATION_FAILED),
        (vec![read, write], 0),
    ] {
        rights.push(Resource::group("g").allow("alice", AlterConfigs));
        node.set_acls(rights).await;

        assert_eq!(set(&mut alice, "g", "errors.deadletterqueue.topic.name", "dlq").await, code);
        assert_eq!(set(&mut alice, "g", "errors.deadletterqueue.copy.record.enable", "true").await, code);
        assert_eq!(set(&mut alice, "g", "share.delivery.count.limit", "3").await, 0);
    }
    node.stop().await;
}

#[tokio::test]
async fn letters_follow_the_current_rights_of_the_user_who_configured_them() {
    const DELETE: i8 = 1;
    let (node, mut admin, Member { topic, .. }) = start().await;
    assert_eq!(set(&mut admin, "later", "share.auto.offset.reset", "earliest").await, 0);
    node.create_users().await;
    let configure = Resource::group("later").allow("alice", AlterConfigs);
    let read = Resource::topic(TOPIC).allow("alice", Read);
    let write = Resource::topic("dlq").allow("alice", Write);

    // The group has not read anything yet.
    node.set_acls(vec![configure, write.clone()]).await;
    let mut alice = node.sign_in("alice").await;
    assert_eq!(set(&mut alice, "later", "errors.deadletterqueue.topic.name", "dlq").await, 0);
    assert_eq!(set(&mut alice, "later", "errors.deadletterqueue.copy.record.enable", "true").await, 0);

    let owner = "daybook.deadletterqueue.owner";
    assert_eq!(set(&mut alice, "later", owner, "127.0.0.1 admin").await, INVALID_CONFIG);
    let deletion = AlterableConfig::default().with_name(text(owner)).with_config_operation(DELETE);
    let resource = AlterConfigsResource::default().with_resource_type(32).with_resource_name(text("later"));
    let resources = vec![resource.with_configs(vec![deletion])];
    alice.call(1, &IncrementalAlterConfigsRequest::default().with_resources(resources)).await;

    let mut member = Member { client: node.sign_in("admin").await, ..Member::new(&node, "later", "m", topic).await };
    assert_eq!(member.fetch(&[]).await.0, [(0, 5, 1)]);
    for (offset, rights) in [(0, vec![write.clone()]), (1, vec![write, read.clone()]), (2, vec![read])] {
        node.set_acls(rights).await;
        assert_eq!(member.acknowledge(&[(offset, offset, REJECT)]).await, 0);
    }

    let expected = [
        "shared|0|0|later|1|the record was rejected; it was not copied, because the user who configured the letters may not \
         read its topic",
        "shared|0|1|later|1|the record was rejected|two",
    ];
    assert_eq!(letters(&node), expected);
    assert_eq!(start_offset(&mut member.client, "later").await, Ok(2), "the third record waits");
    node.stop().await;
}

#[tokio::test]
async fn a_spread_partition_writes_its_letters_to_another_data_shard() {
    let node = Node::start(options()).await;
    let _replicas = [node.log.add_data_shard(ShardId(1)).await, node.log.add_data_shard(ShardId(2)).await];
    let (mut admin, topic) = six_records(&node, "g").await;
    admin.create_topic("dlq", 1, &[ENABLE]).await;
    assert_eq!(set(&mut admin, "g", "errors.deadletterqueue.topic.name", "dlq").await, 0);

    let mut member = Member::new(&node, "g", "m", topic).await;
    member.fetch_with(&[], 60_000).await.unwrap();
    assert_eq!(member.acknowledge(&[(0, 0, REJECT)]).await, 0);

    crate::spread_topics::read(&mut admin, "dlq", 0, 0..1).await;
    assert_eq!(letters(&node), ["shared|0|0|g|1|the record was rejected"]);
    assert_eq!(start_offset(&mut admin, "g").await, Ok(1));
}
