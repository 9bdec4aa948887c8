//! Writes to keys that producers have put into other partitions than SQL would, or have given later timestamps.

use datafusion::arrow::array::{ArrayRef, StringArray};
use daybook_record::partition_of_key;
use daybook_session::Answer;
use daybook_types::TopicId;

use crate::harness::{Client, Node};

/// In the year 2100.
const FUTURE_MS: i64 = 4_102_444_800_000;

/// The table `t` over a topic with three partitions, and the view `v` of its rows.
async fn with_table() -> (Node, TopicId, Client) {
    let node = Node::start().await;
    let topic = node.topic_with("t", 3, vec![]).await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id int PRIMARY KEY, n int) FROM TOPIC t ENVELOPE UPSERT").await;
    client.done("CREATE MATERIALIZED VIEW v AS SELECT id, n FROM t").await;

    assert_eq!(partition_of_key(b"1", 3).0, 0, "the tests use the other partitions for this key");
    (node, topic, client)
}

/// Appends a record with the key 1.
async fn produce(node: &Node, topic: TopicId, partition: i32, time_ms: i64, n: Option<i32>) {
    let value = n.map(|n| format!(r#"{{"id":1,"n":{n}}}"#));
    node.append_to(topic, partition, time_ms, "1", value.as_deref()).await;
}

/// Runs the statements, and compares the table and its view with `expected`.
async fn check(client: &mut Client, statements: &str, expected: &[&str]) {
    client.done(statements).await;
    assert_eq!(client.sorted("SELECT * FROM t").await, expected, "{statements}");
    assert_eq!(client.sorted("SELECT * FROM v").await, expected, "{statements}");
}

/// The number of records in each partition that has any.
async fn counts(client: &mut Client) -> Vec<String> {
    client.sorted("SELECT \"partition\", count(*) FROM records('t') WHERE key = '1' GROUP BY 1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_follows_the_record_that_it_replaces() {
    let (node, topic, mut client) = with_table().await;
    produce(&node, topic, 2, FUTURE_MS, Some(0)).await;

    check(&mut client, "UPDATE t SET n = 1", &["1|1"]).await;
    check(&mut client, "INSERT INTO t VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET n = excluded.n", &["1|2"]).await;
    check(&mut client, "DELETE FROM t WHERE id = 1", &[]).await;
    check(&mut client, "INSERT INTO t VALUES (1, 3)", &["1|3"]).await;
    check(&mut client, "UPDATE t SET id = 2", &["2|3"]).await;
    check(&mut client, "UPDATE t SET id = 1", &["1|3"]).await;

    let answer = client.answer("COPY t FROM STDIN (ON_CONFLICT replace)", &[]).await.unwrap();
    let Answer::CopyIn(mut copy) = answer else { panic!("{answer:?}") };
    let values = ["1", "4"].map(|text| std::sync::Arc::new(StringArray::from(vec![text])) as ArrayRef);
    client.session.copy_rows(&mut copy, &values).await.unwrap();
    client.session.finish_copy(&mut copy).await.unwrap();
    drop(copy);
    assert_eq!(client.rows("SELECT * FROM t").await, ["1|4"]);

    check(&mut client, "TRUNCATE t", &[]).await;
    assert_eq!(counts(&mut client).await, ["2|9"]);
    let times = "SELECT count(DISTINCT \"timestamp\") FROM records('t') WHERE key = '1'";
    assert_eq!(client.rows(times).await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_replaces_the_values_in_all_partitions() {
    let (node, topic, mut client) = with_table().await;
    produce(&node, topic, 0, 1, None).await;
    produce(&node, topic, 1, FUTURE_MS, Some(10)).await;
    produce(&node, topic, 2, FUTURE_MS, Some(20)).await;

    check(&mut client, "UPDATE t SET n = n + 1", &["1|21"]).await;
    assert_eq!(counts(&mut client).await, ["0|1", "1|2", "2|2"]);

    check(&mut client, "BEGIN; DELETE FROM t; INSERT INTO t VALUES (1, 5); UPDATE t SET n = n + 1; COMMIT", &["1|6"])
        .await;
    check(&mut client, "BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; UPDATE t SET n = 7; COMMIT", &["1|7"]).await;
    check(&mut client, "DELETE FROM t", &[]).await;
    check(&mut client, "INSERT INTO t VALUES (1, 8)", &["1|8"]).await;
    assert_eq!(client.rows("SELECT count(*) FROM daybook.errors").await, ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_finds_the_last_record_whatever_its_timestamp() {
    let (node, topic, mut client) = with_table().await;
    produce(&node, topic, 1, 200, Some(10)).await;
    produce(&node, topic, 2, 300, Some(20)).await;
    client.done("INSERT INTO t VALUES (1, 0) ON CONFLICT DO NOTHING").await;

    produce(&node, topic, 2, 100, Some(30)).await;
    check(&mut client, "UPDATE t SET n = n + 1 WHERE id = 1", &["1|31"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_record_in_any_partition_is_a_conflict() {
    let (node, topic, mut client) = with_table().await;
    produce(&node, topic, 2, FUTURE_MS, Some(0)).await;
    for partition in [2, 0, 1] {
        client.done("BEGIN; UPDATE t SET n = n + 1").await;
        produce(&node, topic, partition, 1, Some(5)).await;
        assert_eq!(client.error("COMMIT").await.sqlstate, "40001", "{partition}");
    }
}
