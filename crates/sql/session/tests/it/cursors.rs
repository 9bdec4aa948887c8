//! Tests cursors (DECLARE, FETCH, MOVE and CLOSE) and prepared statements (PREPARE and EXECUTE).

use crate::harness::Node;

#[tokio::test]
async fn rows_are_fetched_a_few_at_a_time() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    assert_eq!(client.error("DECLARE c CURSOR FOR SELECT 1").await.sqlstate, "25P01");
    client.done("BEGIN; DECLARE c CURSOR FOR SELECT id FROM orders ORDER BY id").await;
    assert_eq!(client.rows("FETCH 2 FROM c").await, ["1", "2"]);
    assert_eq!(client.rows("FETCH ALL IN c").await, ["3"]);
    assert_eq!(client.rows("FETCH c").await, Vec::<String>::new());
    client.done("CLOSE c").await;
    assert_eq!(client.error("FETCH c").await.sqlstate, "34000");
    client.done("ROLLBACK").await;
    client.done("DECLARE h CURSOR WITH HOLD FOR SELECT id FROM orders ORDER BY id").await;
    assert_eq!(client.done("MOVE 1 FROM h").await, "MOVE 1");
    assert_eq!(client.rows("FETCH NEXT FROM h").await, ["2"]);
}

#[tokio::test]
async fn changes_are_fetched_through_a_cursor() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("DECLARE s CURSOR FOR SUBSCRIBE spend").await;
    assert_eq!(client.rows("FETCH 100 FROM s").await.len(), 2);
    client.done("SET daybook.wait_ms = 10").await;
    assert_eq!(client.rows("FETCH 100 FROM s").await, Vec::<String>::new());
    client.done("SET daybook.wait_ms = 60000").await;
    node.order(topic, 8, "fay", "2").await;
    let changes = client.rows("FETCH ALL FROM s").await;
    assert!(changes.len() == 1 && changes[0].ends_with("|1|false|fay|1|2.00"), "{changes:?}");
}

#[tokio::test]
async fn statements_are_prepared_by_sql() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.done("PREPARE p (bigint) AS SELECT customer FROM orders WHERE id = $1").await;
    assert_eq!(client.rows("EXECUTE p (2)").await, ["bob"]);
    assert_eq!(client.rows("EXECUTE p (1 + 2)").await, ["ann"]);
    client.done("DEALLOCATE p").await;
    assert_eq!(client.error("EXECUTE p (2)").await.sqlstate, "26000");
}

#[tokio::test]
async fn a_subscription_without_hold_ends_with_its_transaction() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.done("DECLARE outside CURSOR FOR SUBSCRIBE spend").await;

    for end in ["ROLLBACK", "COMMIT"] {
        client.done(&format!("BEGIN; DECLARE inside CURSOR FOR SUBSCRIBE spend; {end}")).await;
        assert_eq!(client.rows("SELECT name FROM pg_cursors").await, ["outside"]);
    }
}
