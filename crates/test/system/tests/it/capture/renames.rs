//! The pipeline of the shop example continues after all its objects are renamed, and its relations are moved to another schema.

use crate::capture::harness::{Pair, rows, try_rows};

const UPSTREAM: &str = include_str!("../../../../../../examples/shop/postgres.sql");
const PIPELINE: &str = include_str!("../../../../../../examples/shop/project/views.sql");
const RELATIONS: [&str; 5] = ["products", "orders", "listings", "accounts", "sales"];
/// Topics take the place of the servers of the example.
const SINKS: [&str; 4] = [
    "search FROM listings INTO TOPIC (key = 'name')",
    "cache FROM accounts INTO TOPIC",
    "lake FROM sales INTO TOPIC",
    "paid FROM (SELECT orders.id, total FROM orders WHERE status = 'paid') INTO TOPIC (key = 'id')",
];

#[tokio::test(flavor = "multi_thread")]
async fn views_sinks_and_rules_continue_after_every_object_was_renamed() {
    let mut pair = Pair::start(UPSTREAM, ", tables = 'products, orders'").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    for view in PIPELINE.split(';').filter(|statement| statement.contains("CREATE MATERIALIZED VIEW")) {
        rows(&pair.here, view).await;
    }
    for sink in SINKS {
        rows(&pair.here, &format!("CREATE SINK {sink}")).await;
    }
    rows(&pair.here, "GRANT SELECT ON accounts TO ann").await;
    let target = format!("INTO POSTGRES (connection = '{}')", pair.postgres.connection());
    rows(&pair.here, &format!("CREATE SINK copied FROM accounts {target}")).await;
    pair.change("INSERT INTO orders VALUES (1, 'ann', 'assam', 6, 'paid')").await;
    wait_for_sinks(&pair, "").await;

    let ids = "SELECT id FROM daybook.definitions WHERE kind <> 'schema'";
    let before = rows(&pair.here, ids).await;
    let mut states = pair.view_directories();
    let written = record_counts(&pair).await;
    rows(&pair.here, "CREATE SCHEMA draft").await;
    for name in RELATIONS {
        rows(&pair.here, &format!("ALTER TABLE {name} RENAME TO all_{name}")).await;
        rows(&pair.here, &format!("ALTER TABLE all_{name} SET SCHEMA draft")).await;
    }
    rows(&pair.here, "ALTER SCHEMA draft RENAME TO store").await;
    rows(&pair.here, "ALTER SOURCE shop RENAME TO all_shop").await;
    for name in sink_names() {
        rows(&pair.here, &format!("ALTER SINK {name} RENAME TO all_{name}")).await;
    }

    // Nothing is copied or sent again, and the former names remain reserved for the targets.
    pair.change("SELECT").await;
    wait_for_sinks(&pair, "all_").await;
    assert_eq!(record_counts(&pair).await, written);
    assert!(try_rows(&pair.here, &format!("CREATE SINK {}", SINKS[1])).await.is_err());

    pair.change("ALTER TABLE products ADD color text; UPDATE products SET color = 'green'").await;
    pair = pair.restart().await;
    pair.change("INSERT INTO orders VALUES (2, 'ann', 'assam', 12, 'paid')").await;
    wait_for_sinks(&pair, "all_").await;

    pair.expect("SELECT spent FROM store.all_accounts", &["18.00"]).await;
    pair.expect("SELECT orders FROM store.all_listings", &["0", "0", "2"]).await;
    for topic in ["lake", "paid"] {
        pair.expect(&format!("SELECT count(DISTINCT key) FROM records('{topic}')"), &["2"]).await;
    }
    let grants = "SELECT table_schema, table_name FROM information_schema.table_privileges WHERE grantee = 'ann'";
    pair.expect(grants, &["store|all_accounts"]).await;
    assert_eq!(rows(&pair.there, "SELECT spent FROM copied").await, ["18.00"]);
    assert_eq!(rows(&pair.there, "SELECT slot_name FROM pg_replication_slots").await, ["daybook_shop"]);
    pair.expect(ids, &before).await;

    let mut after = pair.view_directories();
    states.sort();
    after.sort();
    assert_eq!(after, states);
}

fn sink_names() -> impl Iterator<Item = &'static str> {
    SINKS.iter().filter_map(|sink| sink.split(' ').next()).chain(["copied"])
}

async fn wait_for_sinks(pair: &Pair, prefix: &str) {
    for name in sink_names() {
        rows(&pair.here, &format!("WAIT FOR SINK {prefix}{name} TIMEOUT 60000")).await;
    }
}

/// The number of records in a topic of the source, and in that of a sink.
async fn record_counts(pair: &Pair) -> Vec<String> {
    let query = "SELECT (SELECT count(*) FROM records('shop.public.orders')), (SELECT count(*) FROM records('cache'))";
    rows(&pair.here, query).await
}
