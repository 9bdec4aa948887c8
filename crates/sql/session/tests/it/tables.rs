//! The rows and columns of tables, in queries and in views.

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
        (1, 15, Some(3), "2", "between partitions, the timestamp decides"),
        (0, 5, Some(4), "3", "in a partition, the offset decides"),
        (2, 30, None, "", "a deletion in another partition"),
        (0, 30, Some(5), "5", "a row ranks above a deletion of the same time"),
        (1, 30, Some(6), "6", "then the higher partition decides"),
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
