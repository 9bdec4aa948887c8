//! Tests at which LSN of the log a statement reads: with the token of an earlier write, with AS OF, and in a
//! transaction.

use std::time::Duration;

use daybook_command::TrimPartition;
use daybook_session::TransactionState;
use daybook_types::{Offset, PartitionId, PartitionIndex};

use crate::harness::Node;

#[tokio::test]
async fn results_report_their_lsn_and_wait_for_tokens() {
    let (node, topic, mut client) = Node::with_orders().await;
    let lsn = node.order(topic, 4, "cyd", "5").await;
    client.done(&format!("SET daybook.token = '0:{lsn}'")).await;
    assert_eq!(client.rows("SELECT n FROM spend WHERE customer = 'cyd'").await, ["1"]);
    let last_reported: u64 = client.rows("SHOW daybook.lsn").await[0].parse().unwrap();
    assert!(last_reported >= lsn.0);
    let writing = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        // The token below refers to this entry or to a later internal entry of the log.
        node.order(topic, 5, "dan", "1").await
    };
    client.done(&format!("SET daybook.token = '0:{}'", node.shard.applied().0 + 1)).await;
    let (rows, _) = tokio::join!(client.rows("SELECT n FROM spend WHERE customer = 'dan'"), writing);
    assert_eq!(rows, ["1"]);
    client.done("SET daybook.token = '0:999999'; SET daybook.wait_ms = 20").await;
    let error = client.error("SELECT * FROM spend").await;
    assert_eq!(error.sqlstate, "57014");
    assert!(error.hint.is_some(), "{error:?}");
    for wrong in ["7", "x:1", "1:1"] {
        assert_eq!(client.error(&format!("SET daybook.token = '{wrong}'")).await.sqlstate, "22023", "{wrong}");
    }
}

#[tokio::test]
async fn the_past_is_read_as_of_an_lsn() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.sorted("SELECT * FROM spend").await;
    let before = node.shard.applied();
    node.order(topic, 1, "bob", "1").await;
    assert_eq!(client.sorted("SELECT * FROM spend").await, ["ann|1|0.25", "bob|2|4.00"]);
    let as_of = format!("SELECT * FROM spend AS OF LSN {before}");
    assert_eq!(client.sorted(&as_of).await, ["ann|2|10.75", "bob|1|3.00"]);
    let joined = format!(
        "SELECT s.customer, s.total, o.amount FROM spend s JOIN orders o USING (customer) AS OF LSN {before} WHERE o.id = 1"
    );
    assert_eq!(client.rows(&joined).await, ["ann|10.75|10.50"]);
    assert_eq!(client.rows("SHOW daybook.lsn").await, [before.to_string()]);
    assert_eq!(client.rows("SELECT count(*) FROM orders AS OF TIMESTAMP '2100-01-01 10:00'").await, ["3"]);
    client.done("SET daybook.wait_ms = 20").await;
    assert_eq!(client.error("SELECT * FROM spend AS OF LSN 999999").await.sqlstate, "57014");
}

#[tokio::test]
async fn expired_history_is_rebuilt_from_the_log() {
    let (node, topic, mut client) = Node::with_orders().await;
    let before = node.shard.applied();
    node.order(topic, 4, "ann", "1").await;
    client
        .done(
            "CREATE MATERIALIZED VIEW counts (who, orders) AS SELECT customer, count(*) FROM orders GROUP BY customer",
        )
        .await;
    assert_eq!(client.sorted("SELECT * FROM counts").await, ["ann|3", "bob|1"]);
    let as_of = format!("SELECT who, orders FROM counts AS OF LSN {before}");
    let error = client.error(&as_of).await;
    assert_eq!(error.sqlstate, "22023", "{error:?}");
    assert!(error.hint.is_some_and(|hint| hint.contains("daybook.rebuild")));
    client.done("SET daybook.rebuild = on").await;
    assert_eq!(client.sorted(&as_of).await, ["ann|2", "bob|1"]);
    assert_eq!(client.sorted("SELECT * FROM counts").await, ["ann|3", "bob|1"]);
}

#[tokio::test]
async fn a_transaction_reads_one_lsn() {
    let (node, topic, mut client) = Node::with_orders().await;
    // Build the view first, so that it is readable at the transaction's LSN.
    assert_eq!(client.rows("SELECT sum(n) FROM spend").await, ["3"]);
    client.done("BEGIN").await;
    assert_eq!(client.rows("SELECT count(*) FROM orders").await, ["3"]);
    node.order(topic, 9, "zoe", "1").await;
    assert_eq!(client.rows("SELECT count(*) FROM orders").await, ["3"]);
    assert_eq!(client.rows("SELECT sum(n) FROM spend").await, ["3"]);
    assert_eq!(client.session.transaction_state(), TransactionState::Open);
    assert_eq!(client.error("SELECT nothing").await.sqlstate, "42703");
    assert_eq!(client.session.transaction_state(), TransactionState::Failed);
    assert_eq!(client.error("SELECT 1").await.sqlstate, "25P02");
    assert_eq!(client.done("COMMIT").await, "ROLLBACK");
    assert_eq!(client.rows("SELECT count(*) FROM orders").await, ["4"]);
    client.done("BEGIN; SAVEPOINT a").await;
    client.error("SELECT nothing").await;
    client.done("ROLLBACK TO a").await;
    assert_eq!(client.rows("SELECT 1").await, ["1"]);
    assert_eq!(client.error("DROP SOURCE shop").await.sqlstate, "25001");
    client.done("ROLLBACK").await;
}

#[tokio::test]
async fn the_past_is_refused_if_its_records_are_gone() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    let count = |lsn| format!("SELECT count(*) FROM orders AS OF LSN {lsn}");
    let before = node.shard.applied();
    let trim = TrimPartition { partition: PartitionId { topic, index: PartitionIndex(0) }, to: Some(Offset(1)) };
    let (after, _) = node.propose(trim.into()).await;

    assert!(client.error(&count(before)).await.message.contains("no longer has all records"));
    assert_eq!(client.rows(&count(after)).await, ["2"]);

    client.done("SET daybook.partial_history = on").await;
    assert_eq!(client.rows(&count(before)).await, ["2"]);
    assert!(client.notices().iter().any(|notice| notice.contains("no longer has all records")));
}

#[tokio::test]
async fn now_is_the_clock_of_the_log_when_the_past_is_read() {
    let (node, _, mut client) = Node::with_orders().await;
    let cut = node.shard.cut();

    let select = format!("SELECT (extract(epoch FROM now()) * 1000000)::bigint AS OF LSN {}", cut.lsn);
    assert_eq!(client.rows(&select).await, [(cut.time.0 * 1000).to_string()]);
}

#[tokio::test]
async fn the_past_is_not_read_from_a_later_topic_with_the_same_name() {
    let (node, topic, mut client) = Node::with_orders().await;
    let carts = node.topic_with("cart", 1, vec![("daybook.streams".to_owned(), "true".to_owned())]).await;
    let before = node.append(carts, "cart-1", Some("{}")).await;

    for id in [topic, carts] {
        node.propose(daybook_command::DeleteTopic { id }.into()).await;
    }
    let after = node.order(node.topic("orders").await, 1, "ann", "1").await;

    for (relation, reason) in [("orders", "was created after LSN"), ("events()", "no longer has all records")] {
        let error = client.error(&format!("SELECT count(*) FROM {relation} AS OF LSN {before}")).await;
        assert!(error.message.contains(reason), "{relation}: {error:?}");
    }
    assert_eq!(client.rows(&format!("SELECT count(*) FROM orders AS OF LSN {after}")).await, ["1"]);
    assert_eq!(client.rows(&format!("SELECT count(*) FROM events() AS OF LSN {after}")).await, ["0"]);
}
