//! The records in `_audit`, and the protection of that topic.

use daybook_auth::{Access, AccessOptions, Operation, Resource};
use daybook_command::{AlterTopicConfigs, AppendBatch, AppendRefusal};
use daybook_handle::{PartitionCut, ShardHandle};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Offset, TimestampMs};
use serde_json::{Value, json};

use crate::harness::{FROM, bob, secured};

async fn recorded(shard: &ShardHandle, access: &Access) -> Vec<Value> {
    access.clone().run(async {}).await;
    let id = shard.catalog().topic("_audit").unwrap().partition(0).unwrap();
    let [from, to] = [Offset(0), shard.partition(id).unwrap().end_offset].map(|end| PartitionCut { end, open: vec![] });
    daybook_handle::ShardClient::from(shard.clone())
        .visible(id, &from, &to)
        .flat_map(|chunk| chunk.unwrap().records)
        .map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap())
        .collect()
}

#[tokio::test]
async fn a_flood_of_denials_is_counted_and_displaces_no_change() {
    let (shard, access) = secured(AccessOptions { audit: true, ..AccessOptions::default() }).await;
    let bob = bob(&access).await;
    access.sign_in_password(FROM, "secret as a name", "secret").await.unwrap_err();
    for number in (0..2000).chain([0]) {
        bob.authorize(Operation::Read, Resource::topic(&number.to_string())).unwrap_err();
    }
    access.internal().delete_user("bob").await.unwrap();

    let records = recorded(&shard.handle(), &access).await;
    let count = |action: &str| {
        records
            .iter()
            .filter(|record| record["action"] == action)
            .map(|record| record["count"].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!(
        ["create_user", "sign_in", "READ", "drop_audit_records", "delete_user"].map(count),
        [2, 1, 1024, 977, 1]
    );
    let denial = json!({
        "user": "bob", "role": null, "address": "10.0.0.1", "protocol": "http", "action": "READ", "resource_type": "topic",
        "resource": "0", "result": "denied", "detail": null, "statement": null, "count": 2, "node": 0,
    });
    assert_eq!(records[3], denial);
    assert!(!json!(records).to_string().contains("secret"));
}

#[tokio::test]
async fn sign_ins_and_statements_are_recorded_on_request() {
    for is_on in [false, true] {
        let options =
            AccessOptions { audit: true, audit_sign_ins: is_on, audit_statements: is_on, ..AccessOptions::default() };
        let (shard, access) = secured(options).await;
        bob(&access).await.audit_statement("SELECT 1");
        bob(&access).await.audit_statement(&format!("SELECT '{}' AS last", "é".repeat(100_000)));

        let mut records = recorded(&shard.handle(), &access).await;
        records.retain(|record| record["user"] == "bob");
        assert_eq!(records.len(), if is_on { 3 } else { 0 });
        if let [sign_in, short, long] = &records[..] {
            assert_eq!(json!([sign_in["result"], sign_in["detail"], sign_in["count"]]), json!(["ok", "password", 2]));
            assert_eq!(json!([short["result"], short["statement"]]), json!(["started", "SELECT 1"]));
            assert!(long["statement"].as_str().is_some_and(|text| text.len() < 70_000 && text.ends_with("AS last")));
        }
    }
}

#[tokio::test]
async fn clients_cannot_forge_or_remove_records() {
    let (shard, access) = secured(AccessOptions { audit: true, ..AccessOptions::default() }).await;
    access.internal().create_acls(vec![Resource::topic("*").allow("bob", Operation::All)]).await.unwrap();
    assert_eq!(bob(&access).await.authorized_operations(Resource::topic("_audit")), (1 << 3) | (1 << 8) | (1 << 10));

    let log = shard.handle();
    recorded(&log, &access).await;
    let partition = log.catalog().topic("_audit").unwrap().partition(0).unwrap();
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(0), None, Some(b"{}"), &[]);
    let forged = log.propose(AppendBatch { partition, batch: batch.build().unwrap() }).await.unwrap();
    assert!(matches!(forged, Err(AppendRefusal::InternalTopic { .. })));
    for (name, value, is_accepted) in [
        ("retention.ms", Some("-1"), true),
        ("daybook.internal", None, false),
        ("daybook.streams", Some("true"), false),
    ] {
        let alter =
            AlterTopicConfigs { id: partition.topic, changes: vec![(name.to_owned(), value.map(str::to_owned))] };
        assert_eq!(log.propose(alter).await.unwrap().is_ok(), is_accepted, "{name}");
    }
}
