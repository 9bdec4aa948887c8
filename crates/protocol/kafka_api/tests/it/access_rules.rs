//! Access rules that depend on names, ids and sessions, and the audit of changes.

use std::time::Duration;

use daybook_auth::Operation::{All, Create, Describe, Read, Write};
use daybook_auth::{AccessOptions, Acl, Permission, Resource};
use daybook_kafka_api::Options;
use daybook_record::{BatchBuilder, Compression};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::fetching::fetch_request;
use crate::harness::{Client, Node, batch, now, options, produce_request, text, topic_name, values};

const DENIED: i16 = 29;

/// Returns the clients of admin and alice, and the ids of the topics `mine` and `secret`. Alice may read the first, and
/// the group `g`.
async fn start() -> (Node, Client, Client, [Uuid; 2]) {
    let dir = tempfile::tempdir().expect("a directory");
    let access = AccessOptions { audit: true, ..Default::default() };
    let node = Node::start_in(dir, Options { auto_create_topics: true, ..options() }, access).await;
    node.create_users().await;
    node.set_acls([Resource::topic("mine"), Resource::group("g")].map(|on| on.allow("alice", Read)).into()).await;
    let mut admin = node.sign_in("admin").await;
    let alice = node.sign_in("alice").await;
    let ids = [admin.create_topic("mine", 1, &[]).await, admin.create_topic("secret", 1, &[]).await];
    (node, admin, alice, ids)
}

fn metadata(name: &'static str) -> MetadataRequest {
    MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]))
}

fn join(member: &'static str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(text("mine|secret")))
        .with_topic_partitions(Some(Vec::new()))
}

#[tokio::test]
async fn names_are_not_revealed() {
    use offset_commit_request::OffsetCommitRequestTopic;
    let (node, mut admin, mut alice, [_, secret]) = start().await;
    let offset =
        OffsetCommitRequestTopic::default().with_name(topic_name("secret")).with_partitions(vec![Default::default()]);
    for group in ["g", "secret"] {
        admin
            .call(
                2,
                &OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![offset.clone()]),
            )
            .await;
    }
    admin.call(1, &join("m")).await;
    let init = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(text("secret"))));
    admin.call(4, &init.with_transaction_timeout_ms(1000)).await;
    macro_rules! only_the_admin_sees {
        ($version:expr, $request:expr) => {
            let request = $request;
            for (client, sees) in [(&mut alice, false), (&mut admin, true)] {
                let response = format!("{:?}", client.call($version, &request).await);
                assert_eq!(response.contains("secret"), sees, "{response}");
            }
        };
    }
    let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(secret);
    only_the_admin_sees!(12, MetadataRequest::default().with_topics(None));
    only_the_admin_sees!(12, MetadataRequest::default().with_topics(Some(vec![by_id])));
    only_the_admin_sees!(0, DescribeTopicPartitionsRequest::default());
    only_the_admin_sees!(1, DescribeLogDirsRequest::default().with_topics(None));
    only_the_admin_sees!(4, ListGroupsRequest::default());
    only_the_admin_sees!(0, ListTransactionsRequest::default());
    only_the_admin_sees!(7, OffsetFetchRequest::default().with_group_id(GroupId(text("g"))).with_topics(None));
    only_the_admin_sees!(0, ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("g"))]));
    for name in ["secret", "missing", "__consumer_offsets"] {
        assert_eq!(alice.call(12, &metadata(name)).await.topics[0].error_code, DENIED);
        assert_eq!(alice.call(11, &fetch_request(name, &[(0, 0)])).await.responses[0].partitions[0].error_code, DENIED);
    }
    let by_id = delete_topics_request::DeleteTopicState::default().with_name(None).with_topic_id(secret);
    only_the_admin_sees!(6, DeleteTopicsRequest::default().with_topics(vec![by_id]));
    node.stop().await;
}

#[tokio::test]
async fn automatic_creation_needs_create() {
    let (node, mut admin, mut alice, _) = start().await;
    let describe = Resource::topic("*").allow("alice", Describe);
    for (name, right, code) in
        [("a", Resource::topic("b"), DENIED), ("b", Resource::topic("b"), 0), ("c", Resource::CLUSTER, 0)]
    {
        node.set_acls(vec![describe.clone(), right.allow("alice", Create)]).await;
        assert_eq!(alice.call(12, &metadata(name)).await.topics[0].error_code, code);
        assert_eq!(admin.topic_names().await.contains(&name.to_owned()), code == 0);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_writer_may_be_idempotent_but_not_transactional() {
    let (node, mut admin, mut alice, _) = start().await;
    node.set_acls(vec![Resource::topic("mine").allow("alice", Write)]).await;
    let denied = ResponseError::TransactionalIdAuthorizationFailed.code();
    for (id, code) in [(None, 0), (Some(TransactionalId(text("x"))), denied)] {
        let init = InitProducerIdRequest::default().with_transactional_id(id.clone());
        assert_eq!(alice.call(4, &init).await.error_code, code);
        let produce = produce_request("mine", 0, batch(&[b"x"])).with_transactional_id(id);
        assert_eq!(alice.call(9, &produce).await.responses[0].partition_responses[0].error_code, code);
    }
    // A request without topics has no place for an error, but must not start a transaction either.
    let id = TransactionalId(text("x"));
    let init =
        InitProducerIdRequest::default().with_transactional_id(Some(id.clone())).with_transaction_timeout_ms(60_000);
    let add =
        AddPartitionsToTxnRequest::default().with_v3_and_below_producer_id(admin.call(4, &init).await.producer_id);
    alice.call(3, &add.with_v3_and_below_transactional_id(id)).await;
    let listed = admin.call(0, &ListTransactionsRequest::default()).await;
    assert_eq!(listed.transaction_states[0].transaction_state.as_str(), "Empty");
    node.stop().await;
}

#[tokio::test]
async fn sessions_do_not_keep_a_revoked_right() {
    let (node, mut admin, mut alice, [mine, _]) = start().await;
    let session =
        alice.call(11, &fetch_request("mine", &[(0, 0)]).with_session_epoch(0).with_max_wait_ms(0)).await.session_id;
    let share = ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text("g"))))
        .with_member_id(Some(text("m")))
        .with_max_records(1);
    let topic =
        share_fetch_request::FetchTopic::default().with_topic_id(mine).with_partitions(vec![Default::default()]);
    assert_eq!(alice.call(1, &share.clone().with_topics(vec![topic])).await.error_code, 0);

    node.set_acls(vec![Resource::group("g").allow("alice", Read)]).await;
    admin.produce("mine", 0, batch(&[b"later"])).await;
    let next = FetchRequest::default().with_session_id(session).with_session_epoch(1);
    assert_eq!(admin.call(11, &next).await.error_code, ResponseError::FetchSessionIdNotFound.code(), "another user");
    let fetched = alice.call(11, &next).await.responses.remove(0).partitions.remove(0);
    assert_eq!((fetched.error_code, values(fetched.records)), (DENIED, Vec::new()));
    let shared = alice.call(1, &share.with_share_session_epoch(1)).await.responses.remove(0).partitions.remove(0);
    assert_eq!((shared.error_code, values(shared.records)), (DENIED, Vec::new()));
    node.stop().await;
}

#[tokio::test]
async fn a_regular_expression_matches_what_the_user_may_describe() {
    let (node, _, mut alice, ids) = start().await;
    let mut epoch = 0;
    for (name, id) in ["mine", "secret"].into_iter().zip(ids) {
        node.set_acls(vec![Resource::group("g").allow("alice", Read), Resource::topic(name).allow("alice", Describe)])
            .await;
        let answer = alice.call(1, &join("m").with_member_epoch(epoch)).await;
        let assigned: Vec<_> = answer.assignment.unwrap().topic_partitions.iter().map(|topic| topic.topic_id).collect();
        assert_eq!(assigned, [id]);
        epoch = answer.member_epoch;
        assert_eq!(
            alice.call(1, &join("m").with_member_epoch(epoch)).await.member_epoch,
            epoch,
            "no further rebalance"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_quota_applies_to_the_user_who_signed_in() {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let (node, mut admin, mut alice, _) = start().await;
    node.set_acls(vec![Resource::topic("mine").allow("alice", Write)]).await;
    let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text("alice")));
    let rate = OpData::default().with_key(text("producer_byte_rate")).with_value(1.0);
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![rate]);
    admin.call(1, &AlterClientQuotasRequest::default().with_entries(vec![entry])).await;
    let produce = produce_request("mine", 0, batch(&[b"x"]));
    assert!(alice.call(9, &produce).await.throttle_time_ms > 0);
    assert_eq!(admin.call(9, &produce).await.throttle_time_ms, 0);
    node.stop().await;
}

#[tokio::test]
async fn changes_and_denials_are_audited() {
    let (node, mut admin, mut alice, _) = start().await;
    let writer = tokio::spawn(node.access.clone().run(std::future::pending()));
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("secret")]);
    alice.topic_names().await;
    alice.call(5, &delete).await;
    admin.call(5, &delete).await;
    let mut about_topic: Vec<String> = Vec::new();
    let read = async {
        while about_topic.len() < 3 {
            let mut fetched = admin.call(11, &fetch_request("_audit", &[(0, 0)])).await;
            let records = values(fetched.responses.remove(0).partitions.remove(0).records).into_iter();
            about_topic = records
                .map(|(_, value)| String::from_utf8(value).unwrap())
                .filter(|text| text.contains("secret"))
                .collect();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), read).await.unwrap();
    for (record, words) in
        about_topic.iter().zip([["admin", "create_topic"], ["alice", "denied"], ["admin", "delete_topic"]])
    {
        assert!(words.iter().all(|word| record.contains(word)), "{about_topic:#?}");
    }
    writer.abort();
    node.stop().await;
}

const STREAMS: &[(&str, &str)] = &[("daybook.streams", "true")];

#[tokio::test]
async fn a_denied_category_cannot_be_reached_through_its_topic() {
    let (node, mut admin, mut alice, _) = start().await;
    let topics = ["pay", "_streams", "_standalone", "mine"];
    for topic in &topics[..3] {
        admin.create_topic(topic, 1, STREAMS).await;
    }
    for (category, codes) in [
        ("pay", [DENIED, 0, 0, 0]),
        ("pay slip", [0, DENIED, 0, 0]),
        ("pay17", [0, 0, DENIED, 0]),
        ("*", [DENIED, DENIED, DENIED, 0]),
    ] {
        let deny =
            |operation| Acl { permission: Permission::Deny, ..Resource::category(category).allow("alice", operation) };
        node.set_acls(vec![Resource::topic("*").allow("alice", All), deny(Read), deny(Write)]).await;
        for (topic, code) in topics.into_iter().zip(codes) {
            assert_eq!(alice.produce(topic, 0, batch(&[b"x"])).await.error_code, code, "{category} {topic}");
            let fetched = alice.call(11, &fetch_request(topic, &[(0, 0)])).await;
            assert_eq!(fetched.responses[0].partitions[0].error_code, code);
            let reset = alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text(topic));
            let alter = AlterConfigsRequest::default().with_resources(vec![reset]).with_validate_only(true);
            assert_eq!(alice.call(2, &alter).await.responses[0].error_code, code);
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn a_producer_cannot_forge_or_delete_streams() {
    let (node, mut admin, mut alice, _) = start().await;
    for topic in ["cart", "pay", "_standalone"] {
        admin.create_topic(topic, 1, STREAMS).await;
    }
    let mut existing = BatchBuilder::new(Compression::None);
    existing.push(now(), Some(b"Account17"), None, &[]);
    assert_eq!(admin.produce("_standalone", 0, existing.build().unwrap()).await.error_code, 0);

    for (granted, refusal) in [("other", DENIED), ("*", 0)] {
        node.set_acls(vec![
            Resource::topic("cart").allow("alice", Write),
            Resource::category(granted).allow("alice", All),
        ])
        .await;
        for (key, event_type, code) in [
            ("cart-1", "t", 0),
            ("42", "t", 0),
            ("4f48e5cb-b652-435c-998e-6e4c11a1d6a8", "t", 0),
            ("pay-1", "t", refusal),
            ("pay", "t", refusal),
            ("Account17", "t", refusal),
            ("Account18", "t", 0),
            ("carton-1", "t", refusal),
            ("$$cart-1", "$metadata", refusal),
            ("cart-1", "$streamDeleted", refusal),
            ("42", "$streamDeleted", refusal),
        ] {
            let mut records = BatchBuilder::new(Compression::None);
            records.push(now(), Some(key.as_bytes()), None, &[("ce_type".into(), Some(event_type.into()))]);
            assert_eq!(alice.produce("cart", 0, records.build().unwrap()).await.error_code, code, "{key} {event_type}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn a_waiting_fetch_gets_nothing_that_was_written_after_a_revocation() {
    let (node, mut admin, mut alice, _) = start().await;
    let fetch = fetch_request("mine", &[(0, 0)]).with_min_bytes(1).with_max_wait_ms(60_000);
    let (mut fetched, _) = tokio::join!(alice.call(11, &fetch), async {
        admin.topic_names().await;
        node.set_acls(Vec::new()).await;
        admin.produce("mine", 0, batch(&[b"later"])).await
    });
    let fetched = fetched.responses.remove(0).partitions.remove(0);
    assert_eq!((fetched.error_code, values(fetched.records)), (DENIED, Vec::new()));
    node.stop().await;
}
