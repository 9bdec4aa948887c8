//! Checks every API against the table of required rights in `docs/reference/security.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_auth::{Acl, Operation, Permission, Resource, ResourceType};
use daybook_command::CreateTopic;
use daybook_kafka_api::{Row, find_api};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use tokio::io::AsyncWriteExt;

use crate::harness::{Client, Node, options, text};
use crate::requests;

type Right = (Operation, ResourceType);

/// The names in the documentation, and the error codes of denials.
const RESOURCES: [(&str, ResourceType, i16); 4] = [
    ("topic", ResourceType::Topic, 29),
    ("group", ResourceType::Group, 30),
    ("cluster", ResourceType::Cluster, 31),
    ("transactional id", ResourceType::TransactionalId, 53),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_api_needs_exactly_the_documented_rights() {
    let mut documented = documented();
    let mut wrong = Vec::new();
    // The samples use one name for groups of different kinds, so share groups get their own node.
    for keys in [0..76, 76..i16::MAX] {
        let node = Node::start(options()).await;
        node.create_users().await;
        let id = daybook_types::TopicId(requests::TOPIC_ID);
        let name = daybook_types::TopicName::new(requests::TOPIC);
        let topic = CreateTopic { id, name: name.unwrap(), partitions: 4, configs: Vec::new() };
        node.log.handle().propose(topic).await.unwrap().unwrap();
        let mut probe = Probe { admin: node.sign_in("admin").await, alice: node.sign_in("alice").await, node };
        for row in keys.filter_map(find_api) {
            let needs = documented.remove(&row.name.replace('_', ""));
            let needs = needs.unwrap_or_else(|| panic!("docs/reference/security.md does not list {}", row.name));
            let is_answered = send(&mut probe.node.connect().await, row, row.last_version).await.is_some();
            assert_eq!(is_answered, needs.is_none(), "whether {} is answered before sign-in", row.name);
            if let Some(needs) = needs {
                wrong.extend(probe.check(row, &needs).await);
            }
        }
        probe.node.stop().await;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(documented.is_empty(), "documented but not supported: {documented:?}");
}

/// The rights by the lowercase name of the API; `None` if it needs no sign-in.
fn documented() -> BTreeMap<String, Option<Vec<Right>>> {
    let right = |text: &str| {
        let (operation, resource) = text.split_once(" on ").expect(text);
        let operation = Operation::ALL.iter().find(|known| known.to_string() == operation).expect(text);
        (*operation, RESOURCES.iter().find(|known| known.0 == resource).expect(text).1)
    };
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/security.md"));
    let page = page.expect("the page exists");
    let lines = page.lines().skip_while(|line| !line.starts_with("| ApiVersions"));
    let mut by_api = BTreeMap::new();
    for line in lines.take_while(|line| line.starts_with('|')) {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let needs = match cells[2] {
            "nothing" => None,
            "sign-in" => Some(Vec::new()),
            rights => Some(rights.split(", ").map(right).collect()),
        };
        by_api.extend(cells[1].split(", ").map(|name| (name.to_lowercase(), needs.clone())));
    }
    by_api
}

struct Probe {
    node: Node,
    admin: Client,
    alice: Client,
}

impl Probe {
    /// Returns the differences from the documentation.
    async fn check(&mut self, row: &Row, needs: &[Right]) -> Vec<String> {
        let granted: Vec<Acl> = needs.iter().copied().map(allow).collect();
        let mut cases = vec![(granted.clone(), Vec::new()), (Vec::new(), needs.to_vec())];
        for &(operation, resource) in needs {
            // No other operation replaces the missing one, except CLUSTER_ACTION, which Kafka's brokers have.
            let deny = |operation| Acl { permission: Permission::Deny, ..allow((operation, resource)) };
            let others = [allow((Operation::All, resource)), deny(operation), deny(Operation::ClusterAction)];
            cases.push(([&granted[..], &others].concat(), vec![(operation, resource)]));
        }
        let mut wrong = Vec::new();
        for (acls, missing) in cases {
            self.node.set_acls(acls).await;
            for version in row.first_version..=row.last_version {
                let missing = match (row.name, version) {
                    ("add_partitions_to_txn", 4..) => &[(Operation::ClusterAction, ResourceType::Cluster)][..],
                    // These have no error code.
                    ("describe_log_dirs", ..3) => continue,
                    // This sample renews locks and fetches, which is refused before its topics are read.
                    ("share_fetch", 2) => continue,
                    _ => &missing[..],
                };
                self.prepare(row).await;
                let response = send(&mut self.alice, row, version).await.expect(row.name);
                let shown = show(row, version, response).replace("topic_config_error_code", "").replace(" }", ",}");
                let denied = RESOURCES.iter().filter(|(.., code)| shown.contains(&format!("error_code: {code},")));
                let denied: Vec<_> = denied.map(|(_, resource, _)| *resource).collect();
                let is_expected = |denied: &ResourceType| missing.iter().any(|(_, resource)| resource == denied);
                if denied.is_empty() != missing.is_empty() || !denied.iter().all(is_expected) {
                    wrong.push(format!("{} {version} without {missing:?}: {shown}", row.name));
                }
            }
        }
        wrong
    }

    /// Creates what a sample needs to reach all its checks.
    async fn prepare(&mut self, row: &Row) {
        let admin = &mut self.admin;
        let group = GroupId(text(requests::GROUP));
        match row.name {
            "delete_topics" if !admin.topic_names().await.contains(&"unknown".to_owned()) => {
                admin.create_topic("unknown", 1, &[]).await;
            }
            "offset_delete" => drop(send(admin, find_api(ApiKey::OffsetCommit as i16).expect("supported"), 2).await),
            "share_fetch" | "share_acknowledge" => {
                let open = ShareFetchRequest::default().with_group_id(Some(group)).with_member_id(Some(text("member")));
                assert_eq!(admin.call(1, &open).await.error_code, 0);
            }
            "consumer_group_describe" => {
                let join = ConsumerGroupHeartbeatRequest::default()
                    .with_group_id(GroupId(text("other")))
                    .with_member_id(text("member"))
                    .with_rebalance_timeout_ms(1000)
                    .with_subscribed_topic_names(Some(vec![TopicName(text(requests::TOPIC))]))
                    .with_topic_partitions(Some(Vec::new()));
                assert_eq!(admin.call(1, &join).await.error_code, 0);
            }
            "alter_share_group_offsets" => {
                let leave = ShareGroupHeartbeatRequest::default().with_group_id(group).with_member_id(text("member"));
                admin.call(1, &leave.with_member_epoch(-1)).await;
            }
            "delete_share_group_offsets" => {
                send(admin, find_api(ApiKey::AlterShareGroupOffsets as i16).expect("supported"), 0).await;
            }
            _ => {}
        }
    }
}

fn allow((operation, resource_type): Right) -> Acl {
    let name = if resource_type == ResourceType::Cluster { Resource::CLUSTER.name } else { "*" };
    Resource { resource_type, name }.allow("alice", operation)
}

/// Sends the sample of an API. `None` if the server closes the connection.
async fn send(client: &mut Client, row: &Row, version: i16) -> Option<Bytes> {
    let api = ApiKey::try_from(row.key()).expect("the library knows its keys");
    let frame = requests::frame(api, version, 1);
    client.stream.write_all(&frame).await.expect("the server reads");
    client.receive_raw().await
}

/// The debug text of a response, in which all error codes have the same form.
fn show(row: &Row, version: i16, response: Bytes) -> String {
    fn decode<R: Request<Response: std::fmt::Debug>>(version: i16, mut response: Bytes) -> String {
        ResponseHeader::decode(&mut response, <R::Response as HeaderVersion>::header_version(version))
            .expect("a header");
        format!("{:?}", R::Response::decode(&mut response, version).expect("a response"))
    }
    macro_rules! decode_row {
        ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident, $rule:expr;)*) => {
            match row.name {
                $(stringify!($module) => decode::<$request>(version, response),)*
                other => panic!("the response to {other} cannot be decoded"),
            }
        };
    }
    crate::kafka_apis!(decode_row)
}
