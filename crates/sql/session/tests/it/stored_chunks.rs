//! Tests that tables with keys and materialized views give the same rows from the column cache, whatever a statement
//! does to them. A *chunk* is a file of that cache.

use std::time::Duration;

use daybook_command::Erase;
use daybook_handle::{Erasure, ErasureRule, Selector};
use daybook_table::column_cache::CacheOptions;

use crate::changing_views::wait_for;
use crate::harness::{Client, Node, ORDERS};

/// It does not compare the key, so it scans.
const LARGE: &str = "SELECT id FROM orders WHERE amount > 38";
const NAMES: &str = "CREATE MATERIALIZED VIEW names AS SELECT customer FROM orders";

/// Four chunks. The amount of each order equals its id.
async fn with_chunks() -> (Node, Client) {
    let node = Node::with_cache(CacheOptions::immediate(10)).await;
    let mut client = node.client();
    client.done("CREATE TABLE orders (id BIGINT PRIMARY KEY, customer TEXT, amount NUMERIC)").await;
    client.done("INSERT INTO orders SELECT n, 'customer ' || n % 2, n FROM generate_series(1, 40) AS t(n)").await;

    let plan = explained(&mut client, LARGE).await;
    assert!(plan.contains("chunks_read=1") && plan.contains("chunks_skipped=3"), "{plan}");
    (node, client)
}

async fn explained(client: &mut Client, query: &str) -> String {
    client.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n")
}

async fn is_read_from_chunks(client: &mut Client, query: &str) -> bool {
    explained(client, query).await.contains("rows_from_store=0")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_chunk_hides_no_changed_row_at_any_position() {
    let (node, mut client) = with_chunks().await;
    let before = node.shard.applied();
    client.done("UPDATE orders SET amount = 50 WHERE id = 3; DELETE FROM orders WHERE id = 40").await;

    // The later scans find the changes in patches.
    for _ in 0..6 {
        assert_eq!(client.sorted(LARGE).await, ["3", "39"]);
        assert_eq!(client.sorted(&format!("{LARGE} AS OF LSN {before}")).await, ["39", "40"]);
    }
    assert!(is_read_from_chunks(&mut client, LARGE).await);

    client.done("BEGIN; UPDATE orders SET amount = 0 WHERE id = 3; INSERT INTO orders VALUES (0, 'eve', 60)").await;
    node.client().done("UPDATE orders SET amount = 70 WHERE id = 20").await;
    assert_eq!(client.sorted(LARGE).await, ["0", "39"]);
    client.done("ROLLBACK").await;
    assert_eq!(client.sorted(LARGE).await, ["20", "3", "39"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_follow_changes_of_definitions() {
    let (_node, mut client) = with_chunks().await;
    client.done("ALTER TABLE orders ADD COLUMN note TEXT").await;
    client.done("UPDATE orders SET note = 'late' WHERE amount > 39").await;
    assert_eq!(client.rows("SELECT id FROM orders WHERE note IS NOT NULL").await, ["40"]);

    let counted = "SELECT count(*) FROM names WHERE customer LIKE '%1'";
    client.done(NAMES).await;
    assert_eq!(client.rows(counted).await, ["20"]);
    client.done("DELETE FROM orders WHERE id = 1").await;
    assert_eq!(client.rows(counted).await, ["19"]);

    client.done("CREATE OR REPLACE MATERIALIZED VIEW names AS SELECT customer FROM orders WHERE id > 30").await;
    assert_eq!(client.rows(counted).await, ["5"]);
    assert!(is_read_from_chunks(&mut client, counted).await);

    client.done("TRUNCATE orders").await;
    assert_eq!(client.rows(counted).await, ["0"]);
    assert_eq!(client.rows(LARGE).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_and_its_view_get_new_chunks_after_an_erasure() {
    let node = Node::with_cache(CacheOptions::immediate(2)).await;
    let topic = node.topic("orders").await;
    let mut client = node.client();
    client.done(ORDERS).await;
    client.done(NAMES).await;
    for (id, customer) in [(1, "ann"), (2, "bob"), (3, "eve")] {
        node.order(topic, id, customer, "1").await;
    }

    let queries = ["SELECT customer FROM orders", "SELECT customer FROM names"];
    for query in queries {
        assert!(is_read_from_chunks(&mut client, query).await, "{query}");
    }

    let rules = vec![ErasureRule::new(topic, "orders", &[Selector::Key("2".into())])];
    let (erased, _) =
        node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;
    assert_eq!(client.sorted(queries[0]).await, ["ann", "eve"]);

    // The view has chunks again once it is replaced, and known to be free of the record.
    let is_renewed = || node.column_cache.sets().iter().filter(|set| set.identity().erased_to == erased).count() == 2;
    let renewed = async {
        while !is_renewed() {
            let _ = client.rows_or_done(queries[1]).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), renewed).await.unwrap();
    wait_for(&mut client, queries[1], &["ann", "eve"]).await;
    assert!(is_read_from_chunks(&mut client, queries[1]).await);
}
