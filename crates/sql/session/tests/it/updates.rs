//! What an update leaves in the record, as the consumers of the topic see it.

use bytes::Bytes;
use daybook_command::AppendBatch;
use daybook_record::{BatchBuilder, Compression};

use crate::harness::{Client, Node};

/// Appends a record with the key 1 and one header.
async fn produce(node: &Node, topic: &str, value: &[u8]) {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(Default::default(), Some(b"1"), Some(value), &[(Bytes::from("trace"), Some(Bytes::from("t1")))]);
    let partition = node.shard.catalog().topic(topic).unwrap().partition(0).unwrap();
    node.propose(AppendBatch { partition, batch: batch.build().unwrap() }.into()).await;
}

/// Runs the statements, and returns `columns` of the last record of the topic `t`.
async fn last_after(client: &mut Client, statements: &str, columns: &str) -> String {
    client.done(statements).await;
    client.rows(&format!("SELECT {columns} FROM records('t') ORDER BY \"offset\" DESC LIMIT 1")).await.remove(0)
}

async fn with_record(value: &[u8], columns: &str, format: &str) -> (Node, Client) {
    let node = Node::start().await;
    node.topic("t").await;
    produce(&node, "t", value).await;
    let mut client = node.client();
    client.done(&format!("CREATE TABLE t ({columns}) FROM TOPIC t {format} ENVELOPE UPSERT")).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn json_keeps_all_that_is_not_assigned() {
    let stored = |id: u8, n: u8| format!(r#"{{"Rate": 0.98765, "itemId": {id}, "N": {n}, "at": 5000, "more": [1e0]}}"#);
    let columns = "itemid int PRIMARY KEY, n int, at timestamptz, rate numeric(5,1)";
    let (_node, mut client) = with_record(stored(1, 0).as_bytes(), columns, "").await;

    for (statements, id, n) in [
        ("UPDATE t SET n = 1", 1, 1),
        ("INSERT INTO t VALUES (1, 1) ON CONFLICT (itemid) DO UPDATE SET n = t.n + excluded.n", 1, 2),
        ("BEGIN; UPDATE t SET n = n + 1; UPDATE t SET itemid = 2; UPDATE t SET n = n + 1; COMMIT", 2, 4),
    ] {
        let found = last_after(&mut client, statements, "key, value, headers ->> 'trace'").await;
        assert_eq!(found, format!("{id}|{}|t1", stored(id, n)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assigned_field_keeps_its_notation() {
    let stored = br#"{"id":1,"at":5,"day":3,"price":"1.50","raw":"AA==","code":7,"ratio":"NaN"}"#;
    let columns = "id int PRIMARY KEY, at timestamptz, day date, price numeric, raw bytea, code text, ratio real";
    let (_node, mut client) = with_record(stored, columns, "").await;

    let update =
        r"UPDATE t SET at = '2001-01-01Z', day = '1970-01-05', price = 2.5, raw = '\xff', code = '8', ratio = 1";
    let expected = r#"{"id":1,"at":978307200000,"day":4,"price":"2.5","raw":"/w==","code":8,"ratio":1}"#;
    assert_eq!(last_after(&mut client, update, "value").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_with_a_path_is_updated_in_its_place() {
    let columns = "id int PRIMARY KEY, city text PATH '$.to.city', zip text PATH '$.to.zip', \
                   total int PATH '$.total' OR '$.sum', tag text PATH '$.tags[1]', trace text FROM HEADER 'trace'";
    let (_node, mut client) = with_record(br#"{"id":1,"to":{"City":"a","x":1.0},"sum":1}"#, columns, "").await;

    let found = last_after(&mut client, "UPDATE t SET city = 'b', zip = trace, total = 2, tag = NULL", "value").await;
    assert_eq!(found, r#"{"id":1,"to":{"City":"b","x":1.0,"zip":"t1"},"sum":2}"#);
    for (statement, sqlstate) in [
        ("UPDATE t SET tag = 'a'", "22000"),
        ("UPDATE t SET trace = 'a'", "0A000"),
        ("INSERT INTO t VALUES (2)", "0A000"),
    ] {
        assert_eq!(client.error(statement).await.sqlstate, sqlstate, "{statement}");
    }

    // The second column would change with the first.
    let overlapping = "id int PRIMARY KEY, sum int, whole jsonb PATH '$'";
    client.done(&format!("CREATE TABLE u ({overlapping}) FROM TOPIC t ENVELOPE UPSERT")).await;
    assert!(client.error("UPDATE u SET sum = 3").await.message.contains("\"whole\" would have another value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_keeps_fields_that_its_schema_lacks() {
    let format = r#"FORMAT PROTOBUF SCHEMA 'syntax = "proto3"; message M { int32 id = 1; int32 n = 2; }' MESSAGE 'M'"#;
    let (_node, mut client) = with_record(&[0x08, 1, 0x10, 2, 0x18, 9], "id int PRIMARY KEY, n int", format).await;

    assert_eq!(last_after(&mut client, "UPDATE t SET n = 3", "encode(value_bytes, 'hex')").await, "080110031809");
    assert_eq!(client.error("UPDATE t SET n = NULL").await.sqlstate, "22000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_changes_its_schema_only_for_a_new_field_and_without_loss() {
    for format in ["AVRO", "PROTOBUF", "JSON USING REGISTRY"] {
        let node = Node::start().await;
        let mut client = node.client();
        client.done(&format!("CREATE TABLE t (id int PRIMARY KEY, n int) FORMAT {format}")).await;
        client.done("INSERT INTO t VALUES (1, 0)").await;

        let wide = "wide (id int PRIMARY KEY, n int, extra int) FROM TOPIC t";
        client.done(&format!("CREATE TABLE {wide} FORMAT {format} ENVELOPE UPSERT")).await;
        client.done("INSERT INTO wide VALUES (2, 0, 7)").await;
        client.done("UPDATE t SET n = 1").await;
        assert_eq!(client.sorted("SELECT * FROM wide").await, ["1|1|NULL", "2|1|7"], "{format}");

        client.done("ALTER TABLE t ADD COLUMN later int").await;
        client.done("UPDATE t SET later = 5 WHERE id = 1").await;
        assert_eq!(client.sorted("SELECT * FROM t").await, ["1|1|5", "2|1|NULL"], "{format}");

        // Only a derived JSON Schema keeps the fields of earlier versions.
        let updated = client.rows_or_done("UPDATE t SET later = 5 WHERE id = 2").await;
        assert_eq!(updated.is_ok(), format.starts_with("JSON"), "{format}: {updated:?}");
        assert_eq!(client.rows("SELECT extra FROM wide WHERE id = 2").await, ["7"], "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_written_in_the_unit_of_its_column() {
    let columns = "id int PRIMARY KEY, a timestamptz UNIT SECONDS, b timestamp[] UNIT NANOSECONDS, \
                   c date UNIT MILLISECONDS, d time DEFAULT '00:00:01' UNIT MICROSECONDS";
    let insert = "INSERT INTO t VALUES (1, '1970-01-01 00:00:09.6Z', '{1970-01-01 00:00:00.5, NULL}', '1970-01-02')";
    let node = Node::start().await;
    let mut client = node.client();

    client.done(&format!("CREATE TABLE t ({columns})")).await;
    let stored = |a: u8| format!(r#"{{"id":1,"a":{a},"b":[500000000,null],"c":86400000,"d":1000000}}"#);
    assert_eq!(last_after(&mut client, insert, "value").await, stored(10));
    assert_eq!(last_after(&mut client, "UPDATE t SET a = a + interval '1 minute'", "value").await, stored(70));
    assert!(client.rows("SHOW CREATE TABLE t").await[0].contains("a timestamptz UNIT SECONDS"));

    let rows = client.rows("SELECT * FROM t").await;
    for format in ["AVRO", "PROTOBUF"] {
        client.done(&format!("CREATE TABLE in_{format} ({columns}) FORMAT {format}")).await;
        client.done(&format!("INSERT INTO in_{format} SELECT * FROM t")).await;
        assert_eq!(client.rows(&format!("SELECT * FROM in_{format}")).await, rows);
    }
}
