//! Tests the main promise of a view: at every LSN, it has the rows that its query returns at that LSN. The input has
//! upserts, deletions and transactions over several partitions.

use crate::harness::{CLICKS, Node, ORDERS, SPEND, options, order};

const JOINED: &str = "CREATE MATERIALIZED VIEW joined AS \
    SELECT o.customer, o.id, c.page FROM orders o LEFT JOIN clicks c ON o.customer = c.customer";
const DISTINCT: &str = "CREATE MATERIALIZED VIEW pages AS SELECT DISTINCT page FROM clicks WHERE page <> 'home'";
const EVERY_CLICK: &str = "CREATE MATERIALIZED VIEW every_click AS SELECT customer FROM clicks";
const TOTAL: &str =
    "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n, sum(total) AS total FROM spend WHERE n > 1";

async fn node() -> Node {
    let node = Node::start(options()).await;
    node.topic("orders", 2).await;
    node.topic("clicks", 1).await;
    node.table(ORDERS).await;
    node.table(CLICKS).await;
    for view in [SPEND, JOINED, DISTINCT, EVERY_CLICK, TOTAL] {
        node.view(view).await;
    }
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn through_upserts_deletions_and_reinsertions() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let clicks = node.topic_id("clicks");
    let from = node.shard.applied();
    node.append(orders, 0, &[("1", Some(&order("ada", 10))), ("2", Some(&order("ada", 5)))]).await;
    node.append(orders, 1, &[("3", Some(&order("bob", 7)))]).await;
    node.append(
        clicks,
        0,
        &[("", Some(r#"{"customer": "ada", "page": "home"}"#)), ("", Some(r#"{"customer": "ada", "page": "cart"}"#))],
    )
    .await;
    node.append(orders, 0, &[("1", Some(&order("bob", 11))), ("1", Some(&order("cyd", 12)))]).await;
    node.append(orders, 0, &[("2", None), ("9", None)]).await;
    node.append(
        clicks,
        0,
        &[("", Some(r#"{"customer": "bob", "page": "cart"}"#)), ("", Some(r#"{"customer": null, "page": "x"}"#))],
    )
    .await;
    node.append(orders, 0, &[("1", None)]).await;
    node.append(orders, 1, &[("3", None)]).await;
    node.append(orders, 0, &[("2", Some(&order("ada", 5)))]).await;
    assert!(node.assert_equal("spend", from).await >= 6);
    assert!(node.assert_equal("joined", from).await >= 6);
    assert_eq!(node.assert_equal("pages", from).await, 3);
    assert_eq!(node.assert_equal("every_click", from).await, 3);
    assert!(node.assert_equal("total", from).await >= 3);
    assert_eq!(node.rows("spend").await, ["ada|1|5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn through_transactions_over_partitions() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let from = node.shard.applied();
    let mut long = node.transactional("long").await;
    let mut short = node.transactional("short").await;
    let mut aborted = node.transactional("aborted").await;
    node.append_in(&mut long, orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.append_in(&mut short, orders, 0, &[("2", Some(&order("bob", 2)))]).await;
    node.append_in(&mut short, orders, 1, &[("3", Some(&order("bob", 3)))]).await;
    node.append_in(&mut aborted, orders, 1, &[("4", Some(&order("cyd", 4)))]).await;
    // An open transaction wrote this key at a lower offset. The later offset wins, even after that transaction ends.
    node.append(orders, 0, &[("1", Some(&order("dan", 5)))]).await;
    let before = node.shard.applied();
    let committed = node.end(&short, true).await;
    node.end(&aborted, false).await;
    node.end(&long, true).await;
    assert_eq!(node.assert_equal("spend", from).await, 3);
    assert_eq!(node.batch("spend", before).await, ["dan|1|5"]);
    assert_eq!(node.batch("spend", committed).await, ["bob|2|5", "dan|1|5"]);
    assert_eq!(node.rows("spend").await, ["bob|2|5", "dan|1|5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_by_key_is_the_row_of_the_snapshot() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("2", Some(&order("bob", 2)))]).await;
    let second = node.append(orders, 0, &[("1", Some(&order("bob", 1)))]).await;
    let view = node.views.view("spend").unwrap();
    view.wait(second, crate::harness::TEST_TIMEOUT).await.unwrap();
    let at = |lsn, customer: &str| {
        let found = view.lookup(lsn, &[datafusion::scalar::ScalarValue::from(customer)]).unwrap();
        crate::batch::texts(&found.expect("spend has a key"))
    };
    assert_eq!(at(first, "ada"), ["ada|1|1"]);
    assert_eq!(at(first, "bob"), ["bob|1|2"]);
    assert_eq!(at(second, "ada"), [""; 0]);
    assert_eq!(at(second, "bob"), ["bob|2|3"]);
    assert_eq!(at(second, "eve"), [""; 0]);
    assert_eq!(view.lookup(second, &[]).unwrap(), None);
}
