//! The order of the joins of a view is chosen by cost, and is not a part of its meaning.

use crate::harness::{Client, Node};

const SALES: &str = "SELECT o.id, c.id AS buyer, s.id AS seller FROM customers c, shops s, orders o \
    WHERE o.customer = c.id AND o.shop = s.id AND c.country = s.country";

/// `key` is the column that becomes the primary key of each table.
async fn create_tables(client: &mut Client, key: &str) {
    client.done(&format!("CREATE TABLE customers (id int, country int, code serial, PRIMARY KEY ({key}))")).await;
    client.done(&format!("CREATE TABLE shops (id int, country int, code serial, PRIMARY KEY ({key}))")).await;
    client
        .done(&format!("CREATE TABLE orders (id int, customer int, shop int, code serial, PRIMARY KEY ({key}))"))
        .await;
}

async fn fill_tables(client: &mut Client) {
    client.done("INSERT INTO customers SELECT i, i % 2 FROM generate_series(1, 900) i").await;
    client.done("INSERT INTO shops SELECT i, i % 2 FROM generate_series(1, 100) i").await;
    client.done("INSERT INTO orders SELECT i, 1 + i % 887, 1 + i % 97 FROM generate_series(1, 5000) i").await;
    // The statistics come from the stored rows, and a query waits for those.
    client.rows(&format!("SELECT count(*) FROM ({SALES}) sales")).await;
}

/// The condition of the first join that a new view would perform.
async fn first_join(client: &mut Client, query: &str) -> String {
    let lines = client.rows(&format!("EXPLAIN CREATE MATERIALIZED VIEW planned AS {query}")).await;
    let mut conditions = lines.iter().filter_map(|line| line.split_once(" ON ")?.1.split(" (").next());
    conditions.next_back().unwrap().to_owned()
}

/// The directory of the state of the view `sales`, and its stored order of joins.
fn state_and_order(node: &Node) -> (String, Vec<u32>) {
    let view = daybook_sql_catalog::CatalogItem::new((**node.shard.definitions().get("sales").unwrap()).clone());
    let binding = daybook_sql_catalog::Binding::of(&view);
    (binding.state().unwrap().to_owned(), binding.join_order)
}

#[tokio::test]
async fn without_rows_joins_on_keys_come_first() {
    let node = Node::start().await;
    let mut client = node.client();
    create_tables(&mut client, "id").await;

    assert_eq!(first_join(&mut client, SALES).await, "c.id = o.customer");
    let shops_first = SALES.replace("customers c, shops s, orders o", "shops s, orders o, customers c");
    assert_eq!(first_join(&mut client, &shops_first).await, "s.id = o.shop", "a good order stays");
}

#[tokio::test]
async fn if_no_join_uses_a_key_the_rows_decide() {
    let node = Node::start().await;
    let mut client = node.client();
    create_tables(&mut client, "code").await;
    assert_eq!(first_join(&mut client, SALES).await, "c.country = s.country");

    fill_tables(&mut client).await;
    assert!(first_join(&mut client, SALES).await.contains(" = o."));
}

#[tokio::test]
async fn an_unchanged_statement_keeps_the_order_and_the_state() {
    let node = Node::start().await;
    let mut client = node.client();
    create_tables(&mut client, "id").await;
    let query = format!("{SALES} AND s.id < 50 AND c.id < 800 AND o.id > 0");
    let create = format!("CREATE OR REPLACE MATERIALIZED VIEW sales AS {query}");
    client.done(&create).await;
    let first = state_and_order(&node);
    assert!(!first.1.is_empty());

    let planned = first_join(&mut client, &query).await;
    fill_tables(&mut client).await;
    client.done("DELETE FROM shops WHERE id > 10").await;
    assert_eq!(client.sorted("SELECT * FROM sales").await, client.sorted(&query).await);
    assert_ne!(first_join(&mut client, &query).await, planned, "a new view would get another order");

    client.done(&create).await;
    client.done("ALTER TABLE shops RENAME TO stores; ALTER TABLE orders RENAME shop TO store").await;
    let renamed = |text: &str| text.replace("shops", "stores").replace("o.shop", "o.store");
    assert_eq!(state_and_order(&node), first);
    assert_eq!(client.sorted("SELECT * FROM sales").await, client.sorted(&renamed(&query)).await);
}
