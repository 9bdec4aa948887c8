//! A table with a key is read from its stored rows, also when its topic no longer has their records.

use daybook_command::{DeleteTopic, TrimPartition};
use daybook_types::{PartitionId, PartitionIndex, TopicId};

use crate::changing_views::trim;
use crate::harness::{Client, Node};

/// Three orders, whose records are gone.
async fn without_records() -> (Node, TopicId, Client) {
    let (node, topic, client) = Node::with_orders().await;
    trim(&node, topic).await;
    (node, topic, client)
}

#[tokio::test]
async fn queries_writes_and_new_views_use_rows_whose_records_are_gone() {
    let (_node, _, mut client) = without_records().await;
    assert_eq!(client.sorted("SELECT id FROM orders").await, ["1", "2", "3"]);
    assert_eq!(client.rows("SELECT customer FROM orders WHERE id = 2").await, ["bob"]);

    assert_eq!(client.error("INSERT INTO orders VALUES (1, 'eve', 1)").await.sqlstate, "23505");
    assert_eq!(client.done("UPDATE orders SET amount = amount + 1 WHERE customer = 'ann'").await, "UPDATE 2");
    assert_eq!(client.notices(), [""; 0]);

    client.done("CREATE MATERIALIZED VIEW total AS SELECT sum(amount) FROM orders").await;
    assert_eq!(client.rows("SELECT * FROM total").await, ["15.75"]);
    client.done("DROP MATERIALIZED VIEW total").await;
    assert!(client.error("DROP TABLE orders CASCADE").await.message.contains("only copy"));
    client.done("SET daybook.allow_data_loss = on; DROP TABLE orders CASCADE").await;
}

#[tokio::test]
async fn a_transaction_reads_its_snapshot_and_its_own_writes() {
    let (node, topic, mut client) = without_records().await;
    client.done("BEGIN; DELETE FROM orders WHERE id = 1; INSERT INTO orders VALUES (4, 'eve', 4)").await;
    node.order(topic, 2, "changed", "1").await;
    node.order(topic, 5, "new", "1").await;

    assert_eq!(client.sorted("SELECT id, customer FROM orders").await, ["2|bob", "3|ann", "4|eve"]);
    assert_eq!(client.sorted("SELECT customer FROM orders WHERE id IN (1, 2, 4, 5)").await, ["bob", "eve"]);
    assert_eq!(client.rows("SELECT id FROM orders ORDER BY id LIMIT 1").await, ["2"]);
    assert_eq!(client.error("UPDATE orders SET amount = 0 WHERE id = 2").await.sqlstate, "40001");
}

#[tokio::test]
async fn as_of_reads_the_retained_changes_and_refuses_an_incomplete_replay() {
    let (node, topic, mut client) = Node::with_orders().await;
    // The table retains only the changes after its first build.
    client.rows("SELECT * FROM orders").await;
    let before = node.shard.applied();
    node.append(topic, "1", None).await;
    trim(&node, topic).await;
    assert_eq!(client.sorted(&format!("SELECT id FROM orders AS OF LSN {before}")).await, ["1", "2", "3"]);

    client.done("ALTER TABLE orders ADD COLUMN note TEXT").await;
    assert_eq!(client.sorted(&format!("SELECT id FROM orders AS OF LSN {before}")).await, ["1", "2", "3"]);

    // Another type gives the rows other values, which ends the history.
    client.done("ALTER TABLE orders ALTER COLUMN amount TYPE numeric").await;
    let error = client.error(&format!("SELECT id FROM orders AS OF LSN {before}")).await;
    assert!(error.message.contains("no longer has all records"), "{error:?}");
}

#[tokio::test]
async fn a_new_column_is_decoded_from_the_stored_records_and_views_continue() {
    let (node, topic, mut client) = Node::with_orders().await;
    let lsn = node.append(topic, "4", Some(r#"{"id": 4, "customer": "eve", "amount": 4, "note": "gift"}"#)).await;
    trim(&node, topic).await;

    client.done("ALTER TABLE orders ADD COLUMN note TEXT").await;
    assert_eq!(client.sorted("SELECT id, note FROM orders WHERE id > 2").await, ["3|NULL", "4|gift"]);
    client.done("DELETE FROM orders WHERE id = 4").await;
    assert_eq!(client.sorted("SELECT customer FROM spend").await, ["ann", "bob"]);
    assert_eq!(client.rows(&format!("SELECT count(*) FROM spend AS OF LSN {lsn}")).await, ["3"]);
}

#[tokio::test]
async fn a_row_stays_if_its_value_does_not_fit_a_new_column() {
    let (node, topic, mut client) = Node::with_orders().await;
    node.append(topic, "4", Some(r#"{"id": 4, "customer": "eve", "amount": 4, "rank": "high"}"#)).await;
    assert_eq!(client.rows("SELECT count(*) FROM spend").await, ["3"]);

    client.done("ALTER TABLE orders ADD COLUMN rank INT").await;
    assert_eq!(client.rows("SELECT count(*) FROM orders").await, ["4"]);
    assert!(client.notices()[0].contains("rejected 1 of 4 records"));
    assert_eq!(client.rows("SELECT count(*) FROM spend").await, ["3"]);
    assert_eq!(client.error("SELECT rank FROM orders").await.sqlstate, "58000");
}

#[tokio::test]
async fn a_table_and_its_views_identify_a_row_by_the_decoded_key() {
    let node = Node::start().await;
    let topic = node.topic("accounts").await;
    let mut client = node.client();
    client
        .done("CREATE TABLE accounts (id INT PRIMARY KEY FROM KEY '$.id', n INT) FROM TOPIC accounts ENVELOPE UPSERT")
        .await;
    client.done("CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM accounts").await;

    let records =
        [(r#"{"id":1}"#, Some(10)), (r#"{"id":2}"#, Some(20)), (r#"{"id": 1}"#, Some(11)), (r#"{"id": 2}"#, None)];
    for (key, n) in records {
        node.append(topic, key, n.map(|n| format!(r#"{{"n": {n}}}"#)).as_deref()).await;
    }
    assert_eq!(client.rows("SELECT * FROM accounts").await, ["1|11"]);
    assert_eq!(client.rows("SELECT * FROM total").await, ["11"]);
}

#[tokio::test]
async fn explain_shows_a_repeated_column_name_without_its_mark() {
    let (_node, _, mut client) = Node::with_orders().await;
    let plan = client.rows("EXPLAIN SELECT a.id, b.id FROM orders a JOIN orders b ON a.customer = b.customer").await;
    assert!(plan.iter().all(|line| !line.contains(char::is_control)), "{plan:?}");
}

#[tokio::test]
async fn a_table_follows_the_topic_that_has_its_name() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id INT PRIMARY KEY) FROM TOPIC t ENVELOPE UPSERT").await;

    for id in ["1", "2"] {
        assert_eq!(client.error("SELECT * FROM t WHERE id = 1").await.sqlstate, "42P01");
        let topic = node.topic("t").await;
        node.append(topic, id, Some(&format!(r#"{{"id": {id}}}"#))).await;
        assert_eq!(client.rows("SELECT * FROM t").await, [id]);

        let partition = PartitionId { topic, index: PartitionIndex(0) };
        node.propose(TrimPartition { partition, to: None }.into()).await;
        assert_eq!(client.rows("SELECT * FROM t").await, [id]);
        node.propose(DeleteTopic { id: topic }.into()).await;
    }
}
