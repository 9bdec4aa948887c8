//! Tests scans of append-only tables: which records their conditions let them skip, and what they read from the column
//! cache instead of the topic. A *chunk* is a file of that cache.

use datafusion::scalar::ScalarValue;
use daybook_command::{AppendBatch, DeleteTopic, TrimPartition};
use daybook_record::{BatchBuilder, Compression};
use daybook_session::SqlOptions;
use daybook_table::column_cache::CacheOptions;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use crate::harness::{Client, Node};

const TABLE: &str = "CREATE TABLE t (n INT, p INT FROM PARTITION, o BIGINT FROM OFFSET, at TIMESTAMPTZ FROM TIMESTAMP, \
                     plain TIMESTAMP FROM TIMESTAMP) FROM TOPIC t";
const DAY_MS: i64 = 86_400_000;

/// The rows that the only scan of `query` decodes.
async fn decoded(client: &mut Client, query: &str, parameters: &[ScalarValue]) -> usize {
    let plan = client.rows_of(&format!("EXPLAIN ANALYZE {query}"), parameters).await.unwrap().join("\n");
    let (_, rest) = plan.split_once("rows_from_log=").unwrap_or_else(|| panic!("{plan}"));
    rest.split(|next: char| !next.is_ascii_digit()).next().unwrap().parse().unwrap()
}

async fn append(node: &Node, topic: TopicId, numbers: std::ops::Range<i32>) {
    for n in numbers {
        node.append(topic, "k", Some(&format!(r#"{{"n": {n}, "later": {n}}}"#))).await;
    }
}

fn texts(numbers: std::ops::Range<i32>) -> Vec<String> {
    numbers.map(|n| n.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_on_partitions_offsets_and_times_narrow_a_scan() {
    let node = Node::start().await;
    let topic = node.topic_with("t", 2, vec![]).await;
    // The days of January 1970 are not in order, and the last record is from the year 2243.
    for (n, (partition, day)) in [(0, 1), (0, 2), (0, 9), (0, 3), (1, 4), (1, 5), (1, 100_000)].into_iter().enumerate()
    {
        node.append_to(topic, partition, (day - 1) * DAY_MS, "k", Some(&format!(r#"{{"n": {n}}}"#))).await;
    }
    let mut client = node.client();
    client.done(TABLE).await;

    for (condition, expected, rows) in [
        ("p = 1", "456", 3),
        ("o >= 2", "236", 3),
        ("o BETWEEN 1 AND 1", "15", 2),
        ("o IN (0, 3, 7, 8, NULL)", "034", 3),
        ("(p = 0 AND o > 2) OR (p = 1 AND o < 1)", "34", 2),
        ("p = 0 OR n = 6", "01236", 7),
        ("NOT (o < 3)", "3", 1),
        ("o > 9223372036854775807 OR p = 5", "", 0),
        ("at >= '1970-01-05'", "256", 4),
        ("at > '1970-01-05'", "26", 3),
        ("at < '1970-01-04'", "013", 7),
        ("at = '1970-01-03'", "3", 5),
        ("at > now() - INTERVAL '1 hour'", "6", 1),
        ("plain > now() - INTERVAL '1 hour'", "6", 1),
    ] {
        let query = format!("SELECT n FROM t WHERE {condition}");
        assert_eq!(client.sorted(&query).await.concat(), expected, "{condition}");
        assert_eq!(decoded(&mut client, &query, &[]).await, rows, "{condition}");
    }

    let query = r#"SELECT value FROM records('t') WHERE "partition" = $1 AND "offset" >= $2 - 1"#;
    let parameters = [ScalarValue::from(0_i32), ScalarValue::from(4_i32)];
    assert_eq!(client.rows_of(query, &parameters).await.unwrap(), [r#"{"n": 3}"#]);
    assert_eq!(decoded(&mut client, query, &parameters).await, 1);

    // In this zone, the plain time of the third record is five hours after its timestamp.
    client.done("SET TIME ZONE 'America/New_York'").await;
    assert_eq!(client.sorted("SELECT n FROM t WHERE plain > TIMESTAMPTZ '1970-01-09 01:00+00'").await, ["2", "6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_follow_the_definition_and_the_topic() {
    const QUERY: &str = "SELECT n FROM t";
    let node = Node::with_cache(CacheOptions::immediate(4)).await;
    let topic = node.topic("t").await;
    let mut client = node.client();
    client.done("CREATE TABLE t (n INT) FROM TOPIC t").await;
    append(&node, topic, 0..6).await;
    let early = node.shard.applied();
    append(&node, topic, 6..10).await;

    assert_eq!(client.rows(QUERY).await, texts(0..10));
    assert_eq!(decoded(&mut client, QUERY, &[]).await, 0);
    assert_eq!(client.rows(&format!("{QUERY} AS OF LSN {early}")).await, texts(0..6));

    // The columns of a transaction do not replace the chunks of the committed table.
    client.done("BEGIN; ALTER TABLE t ADD COLUMN later INT").await;
    assert_eq!(client.rows("SELECT later FROM t").await, texts(0..10));
    assert_eq!(decoded(&mut client, QUERY, &[]).await, 10);
    client.done("COMMIT").await;
    assert_eq!(client.rows("SELECT later FROM t").await, texts(0..10));
    assert_eq!(decoded(&mut client, QUERY, &[]).await, 0);

    let partition = PartitionId { topic, index: PartitionIndex(0) };
    node.propose(TrimPartition { partition, to: Some(Offset(5)) }.into()).await;
    assert_eq!(client.rows(QUERY).await, texts(5..10));

    node.propose(DeleteTopic { id: topic }.into()).await;
    append(&node, node.topic("t").await, 20..30).await;
    assert_eq!(client.rows(QUERY).await, texts(20..30));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_reads_chunks_and_then_its_own_rows() {
    let node = Node::with_cache(CacheOptions::immediate(4)).await;
    let mut client = node.client();
    client.done("CREATE TABLE t (n INT); INSERT INTO t SELECT * FROM generate_series(0, 9)").await;

    client.done("BEGIN; INSERT INTO t VALUES (10), (11)").await;
    assert_eq!(client.rows("SELECT * FROM t").await, texts(0..12));
    assert_eq!(client.rows("SELECT * FROM t WHERE n > 6").await, texts(7..12));
    assert_eq!(decoded(&mut client, "SELECT * FROM t", &[]).await, 2);

    client.done("ROLLBACK").await;
    client.done("TRUNCATE t").await;
    assert_eq!(client.rows("SELECT count(*) FROM t").await, ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_starts_from_chunks_reports_the_invalid_records() {
    let node = Node::with_cache(CacheOptions::immediate(4)).await;
    let topic = node.topic("t").await;
    let mut client = node.client();
    client.done("CREATE TABLE t (n INT) FROM TOPIC t").await;
    append(&node, topic, 0..5).await;
    node.append(topic, "k", Some("broken")).await;
    append(&node, topic, 5..12).await;

    assert_eq!(client.rows("SELECT count(*) FROM t WHERE n > 10").await, ["1"]);
    let notices = client.notices();
    let expected = r#"table "t" rejected 1 of 13 records read; the first is at partition 0, offset 5"#;
    assert!(matches!(&notices[..], [only] if only.starts_with(expected)), "{notices:?}");

    node.propose(
        TrimPartition { partition: PartitionId { topic, index: PartitionIndex(0) }, to: Some(Offset(2)) }.into(),
    )
    .await;
    client.done("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS records, sum(n) AS n FROM t").await;
    assert_eq!(client.rows("SELECT * FROM total").await, ["10|65"]);
    assert_eq!(client.rows("SELECT count(*) FROM daybook.errors").await, ["1"]);

    append(&node, topic, 12..13).await;
    assert_eq!(client.rows("SELECT * FROM total").await, ["11|77"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_plain_scan_keeps_its_order_and_an_aggregate_uses_all_threads() {
    let options = (SqlOptions { query_threads: 2, ..Node::options() }, CacheOptions::immediate(8192));
    let node = Node::with_parts(options, |shard| shard).await;
    let partition = PartitionId { topic: node.topic("t").await, index: PartitionIndex(0) };
    let mut batch = BatchBuilder::new(Compression::None);
    for n in 0..33_000 {
        batch.push(TimestampMs(1), None, Some(format!(r#"{{"n":{n}}}"#).as_bytes()), &[]);
    }
    node.propose(AppendBatch { partition, batch: batch.build().unwrap() }.into()).await;
    let mut client = node.client();
    client.done("CREATE TABLE t (n INT) FROM TOPIC t").await;

    assert_eq!(client.rows("SELECT * FROM t").await, texts(0..33_000));

    assert_eq!(client.rows("SELECT sum(n) FROM t").await, ["544483500"]);
    let plan = client.rows("EXPLAIN SELECT sum(n) FROM t").await.join("\n");
    assert!(plan.contains("CoalescePartitionsExec") && !plan.contains("RoundRobin"), "{plan}");
}
