//! CREATE, DROP and EXPLAIN.

use crate::harness::{Node, ORDERS};

#[tokio::test]
async fn dependent_views_prevent_a_drop() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.done("CREATE VIEW rich AS SELECT customer, total FROM spend WHERE total > 5").await;
    assert_eq!(client.rows("SELECT * FROM rich").await, ["ann|10.75"]);
    client.done("CREATE OR REPLACE VIEW rich AS SELECT customer FROM spend WHERE total > 100").await;
    assert_eq!(client.rows("SELECT * FROM rich").await, Vec::<String>::new());
    client.done("CREATE MATERIALIZED VIEW customers (many) AS SELECT count(*) FROM spend").await;
    assert_eq!(client.rows("SELECT many FROM customers").await, ["2"]);
    assert_eq!(client.error("DROP TABLE orders").await.sqlstate, "2BP01");
    assert_eq!(client.error("DROP VIEW spend").await.sqlstate, "42809");
    assert_eq!(client.error(ORDERS).await.sqlstate, "42P07");
    assert_eq!(client.done(&ORDERS.replace("TABLE orders", "TABLE IF NOT EXISTS orders")).await, "CREATE TABLE");
    assert_eq!(client.done("DROP VIEW IF EXISTS nothing").await, "DROP VIEW");
    assert_eq!(client.error("DROP VIEW nothing").await.sqlstate, "42P01");
    assert_eq!(client.done("DROP TABLE orders CASCADE").await, "DROP TABLE");
    assert_eq!(client.rows("SELECT count(*) FROM daybook.definitions").await, ["0"]);
}

#[tokio::test]
async fn unmaintainable_views_report_the_position() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let error = client.error("CREATE MATERIALIZED VIEW v AS SELECT id, now() AS at FROM orders").await;
    assert_eq!((error.sqlstate, error.position), ("42P17", Some(42)), "{error:?}");
    assert!(error.message.contains("now"), "{error:?}");
    let error = client.error("CREATE MATERIALIZED VIEW v AS SELECT nothing FROM orders").await;
    assert_eq!((error.sqlstate, error.position), ("42703", Some(38)), "{error:?}");
    assert_eq!(client.error("CREATE MATERIALIZED VIEW v AS SELECT id, id FROM orders").await.sqlstate, "42701");
    assert_eq!(client.error("CREATE VIEW v AS SELECT * FROM daybook.topics").await.sqlstate, "0A000");
    assert_eq!(client.error("CREATE MATERIALIZED VIEW pg_x AS SELECT id FROM orders").await.sqlstate, "42939");
    assert_eq!(
        client.error("CREATE MATERIALIZED VIEW v WITH (speed = 'high') AS SELECT id FROM orders").await.sqlstate,
        "22023"
    );
}

#[tokio::test]
async fn plans_and_dataflows_are_shown() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.sorted("SELECT * FROM spend").await;
    let running = client.rows("EXPLAIN MATERIALIZED VIEW spend").await;
    assert!(running[0].starts_with("spend: live"), "{running:?}");
    assert!(running.len() > 1 && running.iter().any(|line| line.contains("rows in")), "{running:?}");
    let planned = client
        .rows("EXPLAIN CREATE MATERIALIZED VIEW x AS SELECT customer, max(id) AS m FROM orders GROUP BY customer")
        .await;
    assert!(!planned.is_empty());
    let analyzed = client.rows("EXPLAIN ANALYZE SELECT * FROM orders").await;
    assert!(analyzed.iter().any(|line| line.starts_with("3 rows in")), "{analyzed:?}");
    assert_eq!(client.error("EXPLAIN MATERIALIZED VIEW orders").await.sqlstate, "42809");
}
