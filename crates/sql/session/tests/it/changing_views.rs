//! CREATE OR REPLACE, ALTER and CREATE INDEX keep what views have computed.

use std::time::Duration;

use daybook_command::TrimPartition;
use daybook_types::{PartitionId, PartitionIndex, TopicId};

use crate::harness::{Client, Node, SPEND};
use crate::subscriptions::{stream, take};

const LARGE: &str = "CREATE OR REPLACE MATERIALIZED VIEW spend AS \
    SELECT customer, count(*) AS n, sum(amount) AS total FROM orders WHERE amount > 1 GROUP BY customer";

/// Removes all records, after all views have read them.
pub async fn trim(node: &Node, topic: TopicId) {
    let mut client = node.client();
    for view in client.rows("SELECT name FROM daybook.views").await {
        client.rows(&format!("SELECT * FROM {view}")).await;
    }
    node.propose(TrimPartition { partition: PartitionId { topic, index: PartitionIndex(0) }, to: None }.into()).await;
}

pub async fn wait_for(client: &mut Client, query: &str, expected: &[&str]) {
    let reached = async {
        while client.sorted(query).await != expected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reached).await.expect(query);
}

#[tokio::test]
async fn views_and_subscriptions_read_results_whose_input_is_gone() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    trim(&node, topic).await;

    client.done("CREATE MATERIALIZED VIEW report AS SELECT * FROM spend").await;
    assert_eq!(client.sorted("SELECT * FROM report").await, ["ann|2|10.75", "bob|1|3.00"]);
    assert_eq!(client.sorted("SELECT name, rebuildable FROM daybook.views").await, ["report|true", "spend|false"]);

    let mut changes = stream(&mut client, "SUBSCRIBE (SELECT id, n FROM orders JOIN report USING (customer))").await;
    node.order(topic, 4, "ann", "1").await;
    assert_eq!(take(&mut changes, 1).await, ["1|false|4|3"]);
}

#[tokio::test]
async fn state_whose_input_is_gone_is_discarded_only_on_request() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    client.done("CREATE VIEW valid AS SELECT id FROM orders WHERE id > 0").await;
    client.done("CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM valid").await;
    trim(&node, topic).await;

    client.done("CREATE OR REPLACE VIEW valid AS SELECT id, amount FROM orders WHERE id > 0").await;
    client.done(&SPEND.replace("CREATE", "CREATE OR REPLACE")).await;
    let swap = "BEGIN; ALTER VIEW valid RENAME TO old; CREATE VIEW valid AS SELECT 1 AS id; COMMIT";
    for change in [LARGE, "CREATE OR REPLACE VIEW valid AS SELECT id FROM orders", swap] {
        assert!(client.error(change).await.detail.unwrap().contains("topic \"orders\""), "{change}");
    }
    assert_eq!(client.sorted("SELECT count, n FROM counted, spend").await, ["3|1", "3|2"]);

    client.done(&format!("SET daybook.allow_data_loss = on; {LARGE}")).await;
    assert_eq!(client.rows("SELECT count(*) FROM spend").await, ["0"]);
    assert_eq!(client.sorted("SELECT name, rebuildable FROM daybook.views").await, ["counted|false", "spend|true"]);
}

#[tokio::test]
async fn a_replacement_switches_all_readers_at_one_lsn() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("CREATE MATERIALIZED VIEW most AS SELECT max(n) AS most FROM spend").await;
    let both = "SELECT n, most FROM spend, most WHERE customer = 'ann'";
    let mut reader = node.client();
    let mut subscriber = node.client();
    assert_eq!(reader.rows(&format!("BEGIN; {both}")).await, ["2|2"]);
    let mut changes = stream(&mut subscriber, "SUBSCRIBE spend").await;
    take(&mut changes, 2).await;

    client.done(LARGE).await;
    let switch = node.shard.definitions().get("spend").unwrap().altered.0;
    assert_eq!(client.rows(&format!("{both} AS OF LSN {switch}")).await, ["1|1"]);
    assert_eq!(client.rows(&format!("{both} AS OF LSN {}", switch - 1)).await, ["2|2"]);
    assert_eq!(reader.rows(both).await, ["2|2"]);

    assert_eq!(take(&mut changes, 2).await, ["-1|false|ann|2|10.75", "1|false|ann|1|10.50"]);
    node.order(topic, 4, "eve", "2").await;
    assert_eq!(take(&mut changes, 1).await, ["1|false|eve|1|2.00"]);
}

#[tokio::test]
async fn a_subscription_continues_if_a_column_no_longer_allows_null() {
    let (node, _topic, mut client) = Node::with_orders().await;
    let define =
        |n: &str| format!("CREATE OR REPLACE MATERIALIZED VIEW counts AS SELECT customer, {n} AS n FROM spend");
    client.done(&define("nullif(n, 1)")).await;
    let mut subscriber = node.client();
    let mut changes = stream(&mut subscriber, "SUBSCRIBE counts").await;
    take(&mut changes, 2).await;

    client.done(&define("coalesce(nullif(n, 1), 0)")).await;
    let difference = take(&mut changes, 2).await;
    assert!(difference.contains(&"1|false|bob|0".to_owned()), "{difference:?}");
}

#[tokio::test]
async fn a_replacement_that_fails_changes_nothing() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let error = client.error("CREATE OR REPLACE MATERIALIZED VIEW spend AS SELECT 1 / (id - 2) FROM orders").await;
    assert!(error.detail.unwrap().contains("zero"));

    assert_eq!(client.sorted("SELECT n FROM spend").await, ["1", "2"]);
    wait_for(&mut client, "SELECT name FROM daybook.views", &["spend"]).await;
}

#[tokio::test]
async fn dependents_are_replaced_with_the_columns_that_they_read() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.done("CREATE MATERIALIZED VIEW most AS SELECT max(n) AS n FROM spend").await;
    client.done("CREATE OR REPLACE MATERIALIZED VIEW spend AS SELECT customer AS n FROM orders").await;
    assert_eq!(client.rows("SELECT * FROM most").await, ["bob"]);

    let without_column = "CREATE OR REPLACE MATERIALIZED VIEW spend AS SELECT id FROM orders";
    assert_eq!(client.error(without_column).await.sqlstate, "2BP01");
    client.done(&format!("BEGIN; {without_column}; CREATE MATERIALIZED VIEW ids AS SELECT * FROM spend")).await;
    client.done("CREATE OR REPLACE MATERIALIZED VIEW most AS SELECT max(id) FROM ids; COMMIT").await;
    assert_eq!(client.rows("SELECT * FROM most").await, ["3"]);

    let circular = "BEGIN; ALTER TABLE spend RENAME TO old; ALTER TABLE most RENAME TO spend";
    for change in ["CREATE OR REPLACE MATERIALIZED VIEW spend AS SELECT * FROM ids", circular] {
        assert_eq!(client.error(change).await.sqlstate, "42P17");
    }
}

#[tokio::test]
async fn a_view_that_is_no_longer_read_can_be_dropped() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    client.done("CREATE MATERIALIZED VIEW green AS SELECT count(*) AS n FROM orders").await;
    client.done("CREATE VIEW chosen AS SELECT n FROM spend; CREATE VIEW outside AS SELECT n FROM chosen").await;
    client.done("CREATE MATERIALIZED VIEW report AS SELECT n FROM outside").await;

    client.done("BEGIN; CREATE OR REPLACE VIEW chosen AS SELECT n FROM green").await;
    client.done("DROP MATERIALIZED VIEW spend CASCADE; COMMIT").await;
    assert_eq!(client.rows("SELECT * FROM report").await, ["3"]);
    assert_eq!(client.error("DROP MATERIALIZED VIEW green").await.sqlstate, "2BP01");
}

#[tokio::test]
async fn names_columns_and_options_change_without_a_rebuild() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    client.done("CREATE MATERIALIZED VIEW joined AS SELECT orders.*, n FROM orders JOIN spend USING (customer)").await;
    trim(&node, topic).await;

    client.done("ALTER TABLE orders ADD COLUMN n INT; ALTER TABLE orders RENAME TO sales").await;
    client.done("BEGIN; ALTER MATERIALIZED VIEW spend RENAME TO totals").await;
    assert_eq!(client.sorted("SELECT n FROM totals").await, ["1", "2"]);
    client.done("COMMIT; ALTER MATERIALIZED VIEW totals SET (retain = '1 day')").await;

    client
        .done(&SPEND.replace("CREATE", "CREATE OR REPLACE").replace("spend", "totals").replace("orders", "sales"))
        .await;
    node.append(topic, "4", Some(r#"{"id": 4, "customer": "bob", "amount": 1, "n": 7}"#)).await;
    assert_eq!(client.rows("SELECT n FROM sales").await, ["7"]);
    assert_eq!(client.sorted("SELECT * FROM joined WHERE customer = 'bob'").await, ["2|bob|3.00|2", "4|bob|1.00|2"]);
    for (column, code) in [("n INT", "42701"), ("m INT NOT NULL", "0A000"), ("m INT) FROM TOPIC (x", "42601")] {
        assert_eq!(client.error(&format!("ALTER TABLE sales ADD {column}")).await.sqlstate, code);
    }
}

#[tokio::test]
async fn a_rename_changes_only_references_to_the_relation() {
    let node = Node::start().await;
    let mut client = node.client();
    for select in [
        "SELECT a FROM a",
        "SELECT a.a FROM public.a WHERE 1 IS NOT DISTINCT FROM a ORDER BY 1, a",
        "SELECT x.a FROM (a x JOIN a AS y USING (a)), a WHERE a.a IN (SELECT a FROM a)",
        "SELECT substring('1' FROM a) FROM a",
        "WITH a AS (SELECT a FROM public.a), b AS (SELECT 2 AS a) SELECT a FROM a",
    ] {
        client
            .done(&format!("CREATE VIEW a AS SELECT 1 AS a; CREATE VIEW v AS {select}; ALTER VIEW a RENAME TO b"))
            .await;
        assert_eq!(client.rows("SELECT * FROM v").await, ["1"], "{select}");
        client.done("DROP VIEW b CASCADE").await;
    }
}

#[tokio::test]
async fn an_index_is_used_until_it_is_dropped() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let query = "SELECT customer FROM spend WHERE n = 1";
    for (change, rows) in [("CREATE INDEX ON spend (n)", &["bob"][..]), (LARGE, &["ann", "bob"])] {
        client.done(change).await;
        wait_for(&mut client, "SELECT name, view, columns, ready FROM daybook.indexes", &["spend_n_idx|spend|n|true"])
            .await;
        assert_eq!(client.rows(&format!("EXPLAIN {query}")).await[1], "Index scan on spend (n)");
        assert_eq!(client.sorted(query).await, rows);
    }

    for (target, code) in [("spend (n, n + 1)", "42601"), ("spend (x)", "42703"), ("orders (x)", "42703")] {
        assert_eq!(client.error(&format!("CREATE INDEX ON {target}")).await.sqlstate, code);
    }
    client.done("DROP INDEX spend_n_idx").await;
    assert_eq!(client.rows(&format!("EXPLAIN {query}")).await[1], "Full scan on spend");
}

#[tokio::test]
async fn repeating_a_function_keeps_the_state_of_its_views() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    let function = "FUNCTION twice(n BIGINT) RETURNS BIGINT LANGUAGE SQL RETURN n * 2";
    client.done(&format!("CREATE {function}")).await;
    client.done("CREATE MATERIALIZED VIEW doubled AS SELECT max(twice(id)) FROM orders").await;
    trim(&node, topic).await;

    client.done(&format!("CREATE OR REPLACE {function}")).await;
    assert_eq!(client.rows("SELECT * FROM doubled").await, ["6"]);
}

#[tokio::test]
async fn a_replacement_that_makes_a_dependent_too_large_is_refused() {
    let (_node, _, mut client) = Node::with_orders().await;
    for number in 0..5 {
        client.done(&format!("CREATE VIEW v{number} AS SELECT id FROM orders")).await;
    }
    client.done("CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM v0").await;

    client.done("BEGIN").await;
    for number in [0, 3, 2, 1] {
        let query = vec![format!("SELECT id FROM v{}", number + 1); 7].join(" UNION ALL ");
        client.done(&format!("CREATE OR REPLACE VIEW v{number} AS {query}")).await;
    }
    assert!(client.error("COMMIT").await.detail.unwrap().contains("too complex"));
    assert_eq!(client.rows("SELECT * FROM counted").await, ["3"]);
}

#[tokio::test]
async fn a_view_whose_input_is_gone_is_dropped_only_on_request() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    client.done("CREATE FUNCTION twice(n bigint) RETURNS bigint LANGUAGE sql IMMUTABLE RETURN n * 2").await;
    client.done("CREATE VIEW valid AS SELECT id FROM orders").await;
    client.done("CREATE SCHEMA sales").await;
    client.done("CREATE MATERIALIZED VIEW sales.counted AS SELECT sum(twice(id)) FROM valid").await;
    client.done("CREATE MATERIALIZED VIEW report AS SELECT * FROM spend").await;
    assert_eq!(client.rows("SELECT * FROM sales.counted").await, ["12"]);
    trim(&node, topic).await;

    // This is how dbt changes a view.
    client.done(&SPEND.replace("spend", "spend_new")).await;
    client.done("DROP MATERIALIZED VIEW report").await;
    client.done("BEGIN; ALTER TABLE spend RENAME TO spend_old; ALTER TABLE spend_new RENAME TO spend; COMMIT").await;
    let drops = [
        "DROP MATERIALIZED VIEW spend_old CASCADE",
        "DROP MATERIALIZED VIEW spend, spend_old",
        "BEGIN; ALTER TABLE spend_old RENAME TO other; DROP MATERIALIZED VIEW other; COMMIT",
        "DROP TABLE orders CASCADE",
        "DROP VIEW valid CASCADE",
        "DROP FUNCTION twice CASCADE",
        "DROP SCHEMA sales CASCADE",
    ];
    for drop in drops {
        let error = client.error(drop).await;
        assert!(error.hint.is_some_and(|hint| hint.contains("daybook.allow_data_loss")), "{drop}");
        assert!(error.detail.unwrap().contains("topic \"orders\""), "{drop}");
    }
    assert_eq!(client.sorted("SELECT n, sum FROM spend_old, sales.counted").await, ["1|12", "2|12"]);

    client.done("DROP MATERIALIZED VIEW spend").await;
    client.done("BEGIN; SET LOCAL daybook.allow_data_loss = on; DROP MATERIALIZED VIEW spend_old; COMMIT").await;
    client.done("SET daybook.allow_data_loss = on").await;
    client.done("DROP TABLE orders CASCADE").await;
    assert_eq!(client.rows("SELECT count(*) FROM daybook.views").await, ["0"]);
}

#[tokio::test]
async fn a_replaced_view_keeps_the_columns_that_plain_views_use() {
    let (_node, _, mut client) = Node::with_orders().await;
    client.done("CREATE VIEW base AS SELECT 1 AS a, 2 AS b, 3 AS c").await;
    client.done("CREATE VIEW reader AS SELECT b FROM base").await;

    let without_b = "CREATE OR REPLACE VIEW base AS SELECT 1 AS a";
    assert_eq!(client.error(without_b).await.sqlstate, "2BP01");
    client.done("CREATE OR REPLACE VIEW base AS SELECT 1 AS a, 4 AS b").await;
    assert_eq!(client.rows("SELECT * FROM reader").await, ["4"]);

    client.done(&format!("BEGIN; {without_b}; CREATE OR REPLACE VIEW reader AS SELECT a FROM base; COMMIT")).await;
    assert_eq!(client.rows("SELECT * FROM reader").await, ["1"]);
}
