//! Keys and indexes serve ranges and the first rows in an order, and never change an answer.

use crate::changing_views::wait_for;
use crate::harness::{Client, Node};

/// The table `t` and the view `v` have the same rows and indexes.
async fn with_indexes() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, shop TEXT, placed TIMESTAMPTZ, n INT)",
        "INSERT INTO t SELECT i, 's' || i % 3, CASE WHEN i % 10 > 0 THEN TIMESTAMPTZ '2026-01-01Z' + i / 2 * INTERVAL '1 hour' END, \
         i % 7 - 3 FROM generate_series(1, 200) AS g(i)",
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM t",
        "CREATE INDEX ON t (placed); CREATE INDEX ON t (shop, n)",
        "CREATE INDEX ON v (placed); CREATE INDEX ON v (shop, n)",
    ] {
        client.done(statement).await;
    }
    wait_for(&mut client, "SELECT count(*) FROM daybook.indexes WHERE ready", &["4"]).await;
    (node, client)
}

#[tokio::test]
async fn ranges_and_first_rows_equal_those_of_a_scan_at_every_position() {
    let (node, mut client) = with_indexes().await;
    let before = node.shard.applied();
    client.done("CREATE TABLE copy_before AS SELECT * FROM t").await;
    client
        .done(
            "DELETE FROM t WHERE id % 9 = 0; UPDATE t SET n = -n, placed = placed + INTERVAL '1 day' WHERE id % 4 = 1",
        )
        .await;
    client.done("CREATE TABLE copy_now AS SELECT * FROM t").await;

    for (rest, index) in [
        ("WHERE id > 190 ORDER BY id", "(id)"),
        ("WHERE id BETWEEN 7 AND 11 ORDER BY id", "(id)"),
        ("WHERE id > 11 AND id < 7 ORDER BY id", "(id)"),
        ("ORDER BY id DESC LIMIT 3 OFFSET 2", "(id)"),
        ("WHERE placed >= '2026-01-02Z' AND placed < '2026-01-02 03:00Z' ORDER BY id", "(placed)"),
        ("ORDER BY placed, id LIMIT 40", "(placed)"),
        ("ORDER BY placed DESC, id LIMIT 40", "(placed)"),
        ("WHERE n + id > 150 ORDER BY placed NULLS FIRST, id LIMIT 8", "(placed)"),
        ("WHERE shop = 's1' ORDER BY id + 0", "(shop, n)"),
        ("WHERE shop = 's1' AND n <= -1 ORDER BY id + 0", "(shop, n)"),
        ("WHERE shop = 's2' ORDER BY n DESC, id LIMIT 35", "(shop, n)"),
    ] {
        for relation in ["t", "v"] {
            let query = format!("SELECT id, n FROM {relation} {rest}");
            assert_eq!(
                client.rows(&query).await,
                client.rows(&format!("SELECT id, n FROM copy_now {rest}")).await,
                "{query}"
            );
            let earlier = client.rows(&format!("{query} AS OF LSN {before}")).await;
            assert_eq!(earlier, client.rows(&format!("SELECT id, n FROM copy_before {rest}")).await, "{query}");

            let plan = client.rows(&format!("EXPLAIN {query}")).await;
            let is_used = plan.iter().any(|line| line.ends_with(&format!("scan on {relation} {index}")));
            assert!(is_used || earlier.is_empty(), "{query}: {plan:#?}");
        }
    }
}

#[tokio::test]
async fn an_index_of_a_table_follows_its_columns() {
    let node = Node::start().await;
    let mut client = node.client();
    client
        .done("CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT); INSERT INTO t VALUES (1, 10, 100), (2, 20, 200)")
        .await;
    client.done("CREATE INDEX by_a ON t (a); CREATE INDEX by_b ON t (b)").await;
    assert_eq!(client.error("CREATE INDEX by_a ON t (b)").await.sqlstate, "42P07");
    assert_eq!(client.error("CREATE INDEX ON t (missing)").await.sqlstate, "42703");

    client.done("ALTER TABLE t DROP COLUMN a").await;
    wait_for(&mut client, "SELECT name, ready FROM daybook.indexes", &["by_b|true"]).await;
    assert_eq!(client.rows("SELECT id FROM t WHERE b > 150").await, ["2"]);
    client.done("DROP INDEX by_b").await;
    assert_eq!(client.rows("SELECT count(*) FROM daybook.indexes").await, ["0"]);
}
