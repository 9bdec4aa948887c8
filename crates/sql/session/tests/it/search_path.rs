//! Schemas and `search_path`; SHOW, DESCRIBE and `records()`.

use daybook_session::Answer;
use futures::StreamExt;

use crate::harness::{Client, Node, lines};

/// `public.orders` has the ids 1 to 3, and `sales.orders` has the id 7. The path is `sales, public`.
async fn with_sales() -> (Node, Client) {
    let (node, _, mut client) = Node::with_orders().await;
    node.order(node.topic("sold").await, 7, "eve", "1").await;

    client.done("CREATE SCHEMA sales; SET search_path = missing, Sales, public").await;
    client
        .done("CREATE TABLE orders (id BIGINT, at TIMESTAMPTZ FROM TIMESTAMP, WATERMARK FOR at AS at) FROM TOPIC sold")
        .await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_means_what_its_query_meant_when_it_was_created() {
    let (node, mut client) = with_sales().await;
    for function in [
        "FUNCTION public.plus(a bigint, b bigint) RETURNS bigint RETURN 0",
        "FUNCTION plus(a bigint, b bigint) RETURNS bigint RETURN plus.a + b",
        "FUNCTION twice(a bigint) RETURNS bigint LANGUAGE SQL AS $$ SELECT plus(a, a) $$",
        "AGGREGATE total(bigint) (SFUNC = plus, STYPE = bigint, INITCOND = '1')",
    ] {
        client.done(&format!("CREATE {function}")).await;
    }

    let mut other = node.client();
    other.done("CREATE SCHEMA other; SET search_path = other; CREATE VIEW orders AS SELECT 0 AS id; CREATE VIEW spend AS SELECT 0").await;
    for (select, expected) in [
        ("SELECT orders.id FROM orders", "7"),
        ("SELECT count(*) FROM spend, orders", "2"),
        ("SELECT max(sales.orders.id + public.orders.id) FROM daybook.sales.orders, public.orders", "10"),
        ("WITH orders AS (SELECT id + 1 AS id FROM orders) SELECT id FROM orders", "8"),
        (
            "SELECT x + id FROM (WITH a AS (SELECT id FROM orders), orders (x) AS (SELECT 2 * id FROM a) SELECT x FROM orders) t, orders",
            "21",
        ),
        ("SELECT a.id FROM (orders a JOIN orders b ON a.id = b.id) WHERE a.id IN (SELECT id FROM orders)", "7"),
        ("SELECT orders.id FROM TUMBLE(orders, at, INTERVAL '1 day')", "7"),
        ("SELECT count(*) FROM late_rows(orders)", "0"),
        ("SELECT twice(id) FROM orders", "14"),
        ("SELECT total(id ORDER BY id) FROM orders", "8"),
    ] {
        assert_eq!(client.rows(select).await, [expected], "{select}");
        for kind in ["VIEW", "MATERIALIZED VIEW"] {
            client.done(&format!("CREATE {kind} v (n) AS {select}")).await;
            assert_eq!(other.rows("SELECT v.n FROM sales.v").await, [expected], "{kind}: {select}");
            client.done(&format!("DROP {kind} v")).await;
        }
    }

    let subscribed = client.answer("SUBSCRIBE (SELECT sum(id) FROM orders)", &[]).await;
    let Ok(Answer::Changes { mut rows, .. }) = subscribed else { panic!("{subscribed:?}") };
    assert!(lines(&[rows.next().await.unwrap().unwrap()])[0].ends_with("|7"));
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_change_only_what_the_path_finds() {
    let (_node, mut client) = with_sales().await;
    client.done("CREATE MATERIALIZED VIEW ids AS SELECT orders.id FROM orders; CREATE VIEW public.above AS SELECT * FROM ids").await;
    client.done("CREATE INDEX i ON ids (id); CREATE INDEX i ON spend (customer); DROP INDEX i").await;
    assert_eq!(client.rows("SELECT view FROM daybook.indexes").await, ["spend"]);

    client.done("ALTER TABLE orders RENAME TO sold; ALTER MATERIALIZED VIEW ids RENAME TO numbers").await;
    assert_eq!(client.rows("SHOW TABLES").await, ["public|orders|orders", "sales|sold|sold"]);
    client.done("CREATE OR REPLACE MATERIALIZED VIEW numbers AS SELECT id + 1 AS id FROM sold").await;
    assert_eq!(client.rows("SELECT * FROM above").await, ["8"]);

    for (statement, code) in [
        ("CREATE SCHEMA sales", "42P06"),
        ("CREATE SCHEMA daybook", "42P06"),
        ("CREATE VIEW public.\"a.b\" AS SELECT 1; CREATE SCHEMA a", "3F000"),
        ("CREATE VIEW missing.v AS SELECT 1", "3F000"),
        ("CREATE VIEW daybook.v AS SELECT 1", "3F000"),
        ("CREATE FUNCTION upper(a text) RETURNS text RETURN a", "42723"),
        ("DROP SCHEMA sales", "2BP01"),
        ("DROP SCHEMA public CASCADE", "2BP01"),
        ("DROP SCHEMA missing", "3F000"),
        ("SET search_path = sales; DROP VIEW above", "42P01"),
        ("CREATE VIEW v AS SELECT * FROM spend", "42P01"),
        ("SET search_path = ''; SELECT * FROM spend", "42P01"),
        ("CREATE VIEW v AS SELECT 1", "3F000"),
    ] {
        assert_eq!(client.error(statement).await.sqlstate, code, "{statement}");
    }

    client.done("CREATE SCHEMA IF NOT EXISTS public; DROP SCHEMA IF EXISTS missing, sales CASCADE").await;
    assert_eq!(client.rows("SHOW VIEWS").await, ["public|a.b|view", "public|spend|materialized view"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_cannot_create_in_a_schema_that_was_dropped() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE SCHEMA s; BEGIN; CREATE VIEW s.v AS SELECT 1").await;

    node.client().done("DROP SCHEMA s").await;
    assert_eq!(client.error("COMMIT").await.sqlstate, "40001");
}

#[tokio::test(flavor = "multi_thread")]
async fn catalogs_show_schemas() {
    let (_node, mut client) = with_sales().await;
    assert_eq!(
        client.rows("SELECT current_schema(), current_schemas(true)").await,
        ["sales|[pg_catalog, sales, public]"]
    );

    let visible = "SELECT nspname, relname, c.oid = 'orders'::regclass FROM pg_class c \
        JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind <> 'i' AND pg_table_is_visible(c.oid)";
    assert_eq!(client.sorted(visible).await, ["public|spend|false", "sales|orders|true"]);

    assert_eq!(client.rows("SHOW TABLES FROM sales").await, ["sales|orders|sold"]);
    assert_eq!(client.rows("DESCRIBE orders").await, ["id|bigint|yes|no", "at|timestamp with time zone|yes|no"]);
    assert_eq!(client.rows("DESCRIBE daybook.topics").await[0], "name|text|yes|no");
    assert!(
        client.rows("SHOW CREATE TABLE orders").await[0].starts_with("sales.orders|CREATE TABLE \"sales\".orders (id")
    );
    assert!(client.rows("SHOW TOPICS").await.iter().any(|row| row.starts_with("sold|1|1|")));
    assert!(client.rows("SHOW SOURCES").await.is_empty() && client.rows("SHOW SINKS").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn records_reads_any_topic() {
    let node = Node::start().await;
    let topic = node.topic("any").await;
    let mut client = node.client();
    let select = r#"SELECT partition, "offset", key, value, headers, length(value_bytes) FROM records('any')"#;
    client.done(&format!("CREATE MATERIALIZED VIEW raw AS {select}")).await;

    for value in [Some("not JSON"), Some("\0a"), None] {
        node.append(topic, "k", value).await;
    }
    for query in [select, "SELECT * FROM raw"] {
        assert_eq!(client.sorted(query).await, ["0|0|k|not JSON|{}|8", "0|1|k|\\x0061|{}|2", "0|2|k|NULL|{}|NULL"]);
    }
    assert_eq!(client.error("SELECT * FROM records('missing')").await.sqlstate, "42P01");
}
