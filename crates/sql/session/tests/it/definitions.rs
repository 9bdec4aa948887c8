//! Tests CREATE and DROP for tables and views, and EXPLAIN.

use daybook_command::{ChangeDefinitions, DefinitionChange, DefinitionKind, DropDefinition, Outcome};
use daybook_types::Lsn;

use crate::harness::{Node, ORDERS, SPEND};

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
    assert_eq!(client.error("CREATE MATERIALIZED VIEW v AS SELECT customer > 1 FROM orders").await.sqlstate, "42883");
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
    // The counts of a view are updated at the end of its build, and later only in each tick.
    client.done("DROP MATERIALIZED VIEW spend").await;
    client.done(SPEND).await;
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

#[tokio::test]
async fn definitions_in_a_transaction_take_effect_at_commit() {
    let (node, _topic, mut client) = Node::with_orders().await;
    let mut other = node.client();
    client.done("BEGIN; DROP TABLE orders CASCADE").await;
    assert_eq!(client.error("SELECT * FROM spend").await.sqlstate, "42P01");
    assert_eq!(client.done("COMMIT").await, "ROLLBACK");
    client.done("BEGIN; CREATE VIEW ids AS SELECT 0 AS id; ROLLBACK").await;
    client.done("BEGIN; CREATE VIEW ids AS SELECT id FROM orders").await;
    client.done("CREATE MATERIALIZED VIEW n AS SELECT count(*) FROM ids").await;
    client.done("SAVEPOINT a; DROP VIEW ids CASCADE; ROLLBACK TO a").await;
    assert_eq!(client.rows("SELECT * FROM n").await, ["3"]);
    assert_eq!(other.error("SELECT * FROM n").await.sqlstate, "42P01");
    client.done("COMMIT").await;
    assert_eq!(other.rows("SELECT * FROM n").await, ["3"]);

    client.done("BEGIN; CREATE VIEW a AS SELECT 1; CREATE VIEW b AS SELECT 1").await;
    other.done("CREATE VIEW b AS SELECT 2").await;
    assert_eq!(client.error("COMMIT").await.sqlstate, "40001");
    assert_eq!(client.error("SELECT * FROM a").await.sqlstate, "42P01");
}

#[tokio::test]
async fn dependents_read_the_view_that_takes_a_name() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client
        .done("CREATE VIEW a AS SELECT 1 AS x; CREATE VIEW b AS SELECT 2 AS x; CREATE VIEW c AS SELECT x FROM a")
        .await;
    client.done("BEGIN; ALTER VIEW a RENAME TO old; ALTER TABLE b RENAME TO a; COMMIT").await;
    assert_eq!(client.rows("SELECT old.x, c.x FROM old, c").await, ["1|2"]);
    assert_eq!(client.error("SELECT * FROM b").await.sqlstate, "42P01");
}

#[tokio::test]
async fn several_definitions_change_at_one_lsn_or_not_at_all() {
    let (node, _topic, mut client) = Node::with_orders().await;
    // Both names have the same characters in a file name.
    client.done("BEGIN; CREATE MATERIALIZED VIEW ä AS SELECT min(id) FROM orders").await;
    client.done("CREATE MATERIALIZED VIEW ö AS SELECT max(id) FROM orders; COMMIT").await;
    assert_eq!(client.rows("SELECT * FROM ä, ö").await, ["1|3"]);
    let before = node.shard.definitions();
    assert_eq!(before.get("ä").unwrap().created, before.get("ö").unwrap().created);

    assert_eq!(client.error("DROP MATERIALIZED VIEW ä, nothing").await.sqlstate, "42P01");
    let kind = DefinitionKind::MaterializedView;
    let drop = |name: &str| DefinitionChange::Drop(DropDefinition { kind, name: name.into(), cascade: false });
    for refused in [
        ChangeDefinitions { expected: vec![], changes: vec![drop("ä"), drop("nothing")] },
        ChangeDefinitions { expected: vec![("ö".into(), Lsn(1))], changes: vec![drop("ä")] },
    ] {
        assert!(matches!(node.propose(refused.into()).await.1, Outcome::ChangeDefinitions(Err(_))));
    }
    assert_eq!(node.shard.definitions(), before);
    client.done("DROP MATERIALIZED VIEW ä, ö").await;
    assert_eq!(node.shard.definitions().all().count(), 2);
}
