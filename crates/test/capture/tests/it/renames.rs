//! The pipeline of the shop example continues after its tables and views are renamed and moved.

use daybook_test_requires::requires;

use crate::harness::{Pair, rows};

const UPSTREAM: &str = include_str!("../../../../../examples/shop/postgres.sql");
const PIPELINE: &str = include_str!("../../../../../examples/shop/daybook.sql");
const RELATIONS: [&str; 5] = ["products", "orders", "listings", "accounts", "sales"];
/// Topics take the place of the servers of the example.
const SINKS: [&str; 4] = [
    "search FROM listings INTO TOPIC (key = 'name')",
    "cache FROM accounts INTO TOPIC",
    "lake FROM sales INTO TOPIC",
    "paid FROM (SELECT orders.id, total FROM orders WHERE status = 'paid') INTO TOPIC (key = 'id')",
];

#[requires(postgres)]
#[tokio::test(flavor = "multi_thread")]
async fn views_sinks_and_rules_continue_after_every_relation_has_moved() {
    let mut pair = Pair::start(UPSTREAM, ", tables = 'products, orders'").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    for view in PIPELINE.split(';').filter(|statement| statement.contains("CREATE MATERIALIZED VIEW")) {
        rows(&pair.here, view).await;
    }
    for sink in SINKS {
        rows(&pair.here, &format!("CREATE SINK {sink}")).await;
    }
    rows(&pair.here, "GRANT SELECT ON accounts TO ann").await;
    pair.change("INSERT INTO orders VALUES (1, 'ann', 'assam', 6, 'paid')").await;
    wait_for_sinks(&pair).await;

    let ids = "SELECT id FROM daybook.definitions WHERE kind <> 'schema'";
    let (before, mut states) = (rows(&pair.here, ids).await, pair.view_directories());
    rows(&pair.here, "CREATE SCHEMA store").await;
    for name in RELATIONS {
        rows(&pair.here, &format!("ALTER TABLE {name} RENAME TO all_{name}")).await;
        rows(&pair.here, &format!("ALTER TABLE all_{name} SET SCHEMA store")).await;
    }

    pair.change("ALTER TABLE products ADD color text; UPDATE products SET color = 'green'").await;
    pair = pair.restart().await;
    pair.change("INSERT INTO orders VALUES (2, 'ann', 'assam', 12, 'paid')").await;
    wait_for_sinks(&pair).await;

    pair.expect("SELECT spent FROM store.all_accounts", &["18.00"]).await;
    pair.expect("SELECT orders FROM store.all_listings", &["0", "0", "2"]).await;
    for topic in ["lake", "paid"] {
        pair.expect(&format!("SELECT count(DISTINCT key) FROM records('{topic}')"), &["2"]).await;
    }
    pair.expect("SELECT count(*) FROM daybook.acls WHERE name = 'store.all_accounts'", &["1"]).await;
    pair.expect(ids, &before).await;

    let mut after = pair.view_directories();
    states.sort();
    after.sort();
    assert_eq!(after, states);
}

async fn wait_for_sinks(pair: &Pair) {
    for name in SINKS.iter().filter_map(|sink| sink.split(' ').next()) {
        rows(&pair.here, &format!("WAIT FOR SINK {name} TIMEOUT 60000")).await;
    }
}
