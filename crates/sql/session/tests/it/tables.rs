//! The rows and columns of tables, in queries and in views.

use datafusion::scalar::ScalarValue;
use daybook_session::Answer;

use crate::harness::Node;

#[tokio::test(flavor = "multi_thread")]
async fn a_key_in_several_partitions_is_one_row() {
    let node = Node::start().await;
    let topic = node.topic_with("t", 3, vec![]).await;
    let mut client = node.client();
    client.done("CREATE TABLE t (n INT) FROM TOPIC t ENVELOPE UPSERT").await;
    client.done("CREATE MATERIALIZED VIEW live AS SELECT n FROM t").await;
    for (partition, time_ms, n, expected, rule) in [
        (2, 10, Some(1), "1", "the first row"),
        (0, 20, Some(2), "2", "a correction in another partition"),
        (1, 15, Some(3), "3", "between partitions, the log decides"),
        (0, 5, Some(4), "4", "in a partition, the offset decides"),
        (2, 1, None, "", "a deletion in another partition"),
        (0, 30, Some(5), "5", "a row after a deletion"),
        (1, 30, Some(6), "6", "the same timestamp"),
        (0, 40, None, "", "a deletion in a lower partition"),
    ] {
        let value = n.map(|n| format!(r#"{{"n": {n}}}"#));
        node.append_to(topic, partition, time_ms, "key", value.as_deref()).await;
        client.done("DROP MATERIALIZED VIEW IF EXISTS built; CREATE MATERIALIZED VIEW built AS SELECT n FROM t").await;
        for relation in ["t", "live", "built"] {
            assert_eq!(
                client.rows(&format!("SELECT n FROM {relation}")).await.join(","),
                expected,
                "{relation}: {rule}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_matches_in_another_case_unless_there_is_an_exact_one() {
    let node = Node::start().await;
    let topic = node.topic("t").await;
    for value in [
        r#"{"orderId": 1, "A": {"Ü": 1}}"#,
        r#"{"orderid": 2, "orderId": 0, "x": 2}"#,
        r#"{"orderId": 0, "orderid": 3, "X": 3}"#,
        r#"{"orderid": null, "ORDERID": 0, "A": {"ü": 0}, "a": {}}"#,
    ] {
        node.append(topic, "key", Some(value)).await;
    }
    let mut client = node.client();
    client.done(r#"CREATE TABLE t (orderId INT, u INT PATH '$.a.ü', x INT, "X" INT) FROM TOPIC t"#).await;
    let expected = ["1|1|NULL|NULL", "2|NULL|2|NULL", "3|NULL|NULL|3", "NULL|NULL|NULL|NULL"];
    assert_eq!(client.sorted("SELECT * FROM t").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_result_reports_rejected_records() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("CREATE VIEW plain AS SELECT id FROM orders").await;
    client.rows("SELECT * FROM orders, spend").await;
    assert!(!client.notices().concat().contains("rejected"));
    // Neither record gives a primary key, so the table omits both.
    node.append(topic, "four", Some(r#"{"id": "four", "customer": "cy", "amount": 1}"#)).await;
    node.append(topic, "five", Some("broken")).await;
    let table = r#"table "orders" rejected 2 of 5 records read; the first is at partition 0, offset 3: column "id""#;
    let view = r#"view "spend" rejected 2 records; the first is in "orders" at partition 0, offset 3: column "id""#;
    for (query, expected) in [
        ("SELECT count(*) FROM orders", table),
        ("SELECT * FROM orders a JOIN orders b USING (id)", table),
        ("SELECT * FROM plain LIMIT 1", table),
        ("COPY orders TO STDOUT", table),
        ("SELECT * FROM spend", view),
        ("SELECT * FROM spend WHERE customer = 'ann'", view),
        ("BEGIN; DECLARE c CURSOR FOR SELECT * FROM orders; FETCH ALL FROM c", table),
    ] {
        client.rows(query).await;
        let notices = client.notices();
        assert!(matches!(&notices[..], [notice] if notice.starts_with(expected)), "{query}: {notices:?}");
    }
    client.rows("SET client_min_messages = warning; SELECT * FROM orders, spend").await;
    assert!(client.notices().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_for_one_key_uses_an_index_or_reports_its_scan() {
    let node = Node::start().await;
    let topic = node.topic_with("t", 2, vec![("daybook.streams".to_owned(), "true".to_owned())]).await;
    let early = node.append(topic, "t-1", Some("{}")).await;
    let append = |n: i32| node.append_to(topic, n % 2, 1, ["t-0", "t-1", "t-2"][n as usize % 3], Some("{}"));
    futures::future::join_all((0..999).map(append)).await;
    let mut client = node.client();
    let scanned = client.sorted("SELECT * FROM events('t') WHERE upper(stream) = 'T-1'").await;
    assert_eq!(scanned.len(), 334);
    assert_eq!(client.sorted("SELECT * FROM events() WHERE stream = 't-1'").await, scanned);
    let query = format!("SELECT version FROM events('t') WHERE stream = $1 AS OF LSN {early}");
    assert_eq!(client.rows_of(&query, &[ScalarValue::from("t-1")]).await.unwrap(), ["0"]);
    let query = "SELECT count(*) FROM events('t') WHERE stream = $1";
    assert_eq!(client.rows_of(query, &[ScalarValue::from("t-9")]).await.unwrap(), ["0"]);
    assert_eq!(client.notices(), [""; 0]);

    client.done("CREATE TABLE t (k TEXT FROM KEY, n INT) FROM TOPIC t").await;
    client.rows("SELECT * FROM t WHERE n = 1").await;
    assert_eq!(client.rows("SELECT count(*) FROM t WHERE k = 't-1'").await, ["334"]);
    assert_eq!(client.notices(), [r#"table "t" has no usable index on "k", so the query scans up to 1000 records"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_that_differ_only_in_their_event_topic_have_their_own_results() {
    const COUNTS: &str = "SELECT (SELECT count(*) FROM events('a')) AS a, (SELECT count(*) FROM events('b')) AS b";
    let node = Node::start().await;
    let streams = || vec![("daybook.streams".to_owned(), "true".to_owned())];
    let topic = node.topic_with("a", 1, streams()).await;
    node.topic_with("b", 1, streams()).await;
    node.append(topic, "a-1", Some("{}")).await;
    let mut client = node.client();
    assert_eq!(client.rows(COUNTS).await, ["1|0"]);
    client.done(&format!("CREATE MATERIALIZED VIEW counts AS {COUNTS}")).await;
    assert_eq!(client.rows("SELECT * FROM counts").await, ["1|0"]);

    let count = |topic: &str| format!("(SELECT count(*) FROM daybook.streams WHERE topic = '{topic}') AS {topic}");
    assert_eq!(client.rows(&format!("SELECT {}, {}", count("a"), count("b"))).await, ["1|0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn inferred_columns_are_shown_and_stored() {
    const CREATE: &str = "CREATE TABLE t FROM TOPIC t";
    let node = Node::start().await;
    let mut client = node.client();
    assert!(client.error(CREATE).await.message.ends_with("it does not exist"));
    let topic = node.topic_with("t", 2, vec![]).await;
    assert!(client.error(CREATE).await.message.ends_with("it has no records"));
    let first =
        r#" { "orderId" : 1 , "price": 2, "at": "2026-01-31", "day": "2026-01-31", "mixed": 1, "x": true, "op": "c"} "#;
    let second = r#"{"price": 2.5, "at": "2026-01-31T10:00:00Z", "mixed": "a", "X": null, "a\"b": [], "big": 12345678901234567890123, "after": {"n": 7}, "op": "c"}"#;
    node.append_to(topic, 0, 1, "a", Some(first)).await;
    node.append_to(topic, 1, 1, "b", Some(second)).await;
    let Answer::Done { notice, .. } = client.answer(CREATE, &[]).await.unwrap() else { panic!("rows") };
    let stored = client.rows("SELECT definition FROM daybook.definitions").await.concat();
    assert_eq!(
        stored.split_whitespace().collect::<Vec<_>>().join(" "),
        r#"CREATE TABLE t ( orderid BIGINT, price DOUBLE PRECISION, at TIMESTAMPTZ, day DATE, mixed TEXT, x BOOLEAN, op TEXT, "X" TEXT, "a""b" JSONB, big TEXT, after JSONB ) FROM TOPIC t"#
    );
    assert_eq!(notice, Some(format!("the columns were inferred from 2 records:\n{stored}")));
    assert_eq!(client.sorted("SELECT orderId, price FROM t").await, ["1|2.0", "NULL|2.5"]);
    client.done("CREATE TABLE IF NOT EXISTS t FROM TOPIC missing").await;
    assert_eq!(client.rows("CREATE TABLE s FROM TOPIC t FORMAT TEXT; SELECT min(value) FROM s").await, [first]);

    // The first record is not a valid change event, so its row cannot be read until it is deleted.
    client.done("CREATE TABLE d FROM TOPIC t ENVELOPE DEBEZIUM").await;
    node.append_to(topic, 0, 2, "a", None).await;
    assert_eq!(client.rows("SELECT * FROM d").await, ["7"]);
}

#[tokio::test]
async fn tables_with_different_times_cannot_share_a_watermark() {
    let node = Node::start().await;
    node.topic("clicks").await;
    let create = |name: &str, origin: &str| {
        format!("CREATE TABLE {name} (at timestamptz {origin}, WATERMARK FOR at AS at) FROM TOPIC clicks")
    };

    let different = format!("BEGIN; {}; {}; COMMIT", create("a", "PATH '$.sent.at'"), create("b", "FROM TIMESTAMP"));
    let error = node.client().error(&different).await;
    assert!(error.message.contains("would share one watermark"), "{error:?}");

    node.client().done(&format!("BEGIN; {}; {}; COMMIT", create("a", ""), create("b", ""))).await;
    node.client().done(&create("c", "FROM TIMESTAMP")).await;
}
