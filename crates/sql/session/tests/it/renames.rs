//! A rename or a move changes the name of a definition, and not the queries that read it.

use daybook_auth::Resource;
use daybook_query::to_sql_error;
use futures::StreamExt;

use crate::changing_views::trim;
use crate::harness::{Node, SPEND};
use crate::hidden_data::deny;
use crate::privileges::{outcome, secured, user};
use crate::subscriptions::{stream, take};

fn stored(node: &Node, name: &str) -> String {
    node.shard.definitions().get(name).unwrap().text.clone()
}

#[tokio::test]
async fn a_query_is_stored_as_written_and_shown_with_the_current_names() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE SCHEMA s").await;

    for (select, shown) in [
        ("SELECT a /* one */ FROM a", r#"SELECT a /* one */ FROM "s".b"#),
        ("SELECT a.a FROM public.a", r#"SELECT a.a FROM "s".b AS "a""#),
        ("SELECT public.a.a FROM public.a", r#"SELECT a.a FROM "s".b AS "a""#),
        ("SELECT public.a.* FROM public.a", r#"SELECT a.* FROM "s".b AS "a""#),
        ("WITH a AS (SELECT a FROM a) SELECT a FROM a", r#"WITH a AS (SELECT a FROM "s".b) SELECT a FROM a"#),
        (
            "WITH b AS (SELECT 2) SELECT (SELECT x.a FROM a x)",
            r#"WITH b AS (SELECT 2) SELECT (SELECT x.a FROM "s".b x)"#,
        ),
    ] {
        let statement = format!("CREATE VIEW v AS {select}");
        client.done(&format!("CREATE VIEW a AS SELECT 1 AS a; {statement}")).await;
        client.done("ALTER VIEW a RENAME TO b").await;
        client.done("ALTER VIEW b SET SCHEMA s").await;

        // The former name is free for another view.
        client.done("CREATE VIEW a AS SELECT 2 AS a").await;
        assert_eq!(client.rows("SELECT * FROM v").await, ["1"], "{select}");
        assert_eq!(stored(&node, "v").lines().last(), Some(statement.as_str()));
        assert_eq!(client.rows("SHOW CREATE VIEW v").await, [format!("v|CREATE VIEW v AS {shown}")]);

        client.done("DROP VIEW a; ALTER VIEW s.b SET SCHEMA public; ALTER VIEW b RENAME TO a").await;
        assert_eq!(client.rows("SHOW CREATE VIEW v").await, [format!("v|{statement}")]);
        client.done("DROP VIEW a CASCADE").await;
    }
}

#[tokio::test]
async fn ids_and_state_survive_renames_and_replacements() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("CREATE VIEW plain AS SELECT spend.n FROM spend").await;
    client.done("CREATE MATERIALIZED VIEW most AS SELECT max(n) FROM plain").await;
    let ids = "SELECT id FROM daybook.definitions WHERE kind <> 'schema'";
    let before = client.sorted(ids).await;
    trim(&node, topic).await;

    client.done("CREATE SCHEMA s").await;
    for name in ["orders", "spend", "plain", "most"] {
        client.done(&format!("ALTER TABLE {name} RENAME TO new_{name}")).await;
        client.done(&format!("ALTER TABLE new_{name} SET SCHEMA s")).await;
    }

    // The input is gone, so any statement that needs a new state fails.
    client.done("SET search_path = s").await;
    let repeated = SPEND.replace("CREATE", "CREATE OR REPLACE").replace("spend", "new_spend");
    client.done(&repeated.replace("orders", "new_orders")).await;
    client.done(&repeated.replace("orders", "s.new_orders")).await;
    client.done("ALTER TABLE new_orders ADD note TEXT; ALTER MATERIALIZED VIEW new_most SET (retain = '1 day')").await;

    node.order(topic, 4, "ann", "1").await;
    assert_eq!(client.rows("SELECT * FROM new_most").await, ["3"]);
    assert_eq!(client.sorted(ids).await, before);
}

#[tokio::test]
async fn a_move_needs_a_schema_for_objects_and_valid_dependents() {
    let (_node, _, mut client) = Node::with_orders().await;
    client.done("CREATE SCHEMA s; CREATE VIEW s.orders AS SELECT 1; ALTER TABLE orders SET SCHEMA public").await;
    client
        .done("CREATE VIEW s.spend AS SELECT 1; CREATE VIEW v AS SELECT public.spend.n FROM public.spend, s.spend")
        .await;
    client.done("CREATE VIEW objects AS SELECT row_to_json(orders) FROM orders").await;

    for (change, code) in [
        ("orders SET SCHEMA missing", "3F000"),
        ("orders SET SCHEMA daybook", "3F000"),
        ("orders SET SCHEMA s", "42P07"),
        ("spend RENAME TO costs", "2BP01"),
    ] {
        assert_eq!(client.error(&format!("ALTER TABLE {change}")).await.sqlstate, code, "{change}");
    }

    client.done("ALTER TABLE orders RENAME TO sales").await;
    assert_eq!(client.rows("SELECT count(*) FROM objects").await, ["3"]);
}

#[tokio::test]
async fn a_default_calls_the_function_that_the_path_of_its_table_has_found() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE SCHEMA s; SET search_path = s; CREATE FUNCTION seven() RETURNS int RETURN 7").await;
    client.done("CREATE TABLE t (id int, n int DEFAULT seven())").await;

    assert_eq!(node.client().rows("INSERT INTO s.t (id) VALUES (1) RETURNING n").await, ["7"]);
    assert!(client.rows("SHOW CREATE TABLE t").await[0].contains(r#"DEFAULT "s".seven()"#));
}

#[tokio::test]
async fn a_table_depends_on_the_functions_of_its_defaults() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE FUNCTION f() RETURNS int RETURN 1; CREATE TABLE t (id int, n int DEFAULT f())").await;
    client.done("CREATE SCHEMA s; CREATE FUNCTION s.f() RETURNS int RETURN 2; SET search_path = s, public").await;

    for change in ["SELECT 1", "ALTER FUNCTION public.f RENAME TO g", "ALTER FUNCTION g SET SCHEMA s"] {
        client.rows_or_done(change).await.unwrap();
        assert_eq!(client.rows("INSERT INTO t (id) VALUES (1) RETURNING n").await, ["1"], "{change}");
    }
    for drop in ["DROP FUNCTION g", "DROP FUNCTION g CASCADE", "DROP SCHEMA s CASCADE"] {
        assert_eq!(client.error(drop).await.sqlstate, "2BP01", "{drop}");
    }
    client.done("ALTER TABLE t DROP COLUMN n").await;
    client.done("DROP FUNCTION g").await;
}

#[tokio::test]
async fn functions_and_schemas_are_renamed_below_their_views() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    client.done("CREATE SCHEMA s; CREATE FUNCTION s.plus(a bigint, b bigint) RETURNS bigint RETURN a + b").await;
    client.done("CREATE AGGREGATE total(bigint) (SFUNC = s.plus, STYPE = bigint, INITCOND = 0)").await;
    client.done("CREATE VIEW s.next AS SELECT s.plus(id, 1) FROM orders").await;
    client.done("CREATE MATERIALIZED VIEW s.summed AS SELECT total(plus ORDER BY plus) FROM s.next").await;
    client.done("CREATE MATERIALIZED VIEW report AS SELECT total FROM s.summed").await;
    trim(&node, topic).await;
    let before = node.shard.definitions().get("report").unwrap().altered;

    client.done("ALTER FUNCTION s.plus(bigint, bigint) RENAME TO added").await;
    client.done("ALTER AGGREGATE total(bigint) SET SCHEMA s").await;
    client.done("BEGIN; ALTER SCHEMA s RENAME TO t").await;
    assert_eq!(client.rows("SELECT total FROM t.summed").await, ["9"]);
    client.done("COMMIT").await;

    node.order(topic, 4, "ann", "1").await;
    assert_eq!(client.rows("SELECT plus FROM t.next").await, ["5"]);
    assert_eq!(client.rows("SELECT total FROM report").await, ["14"]);
    assert_eq!(client.rows("SELECT t.total(id ORDER BY id) FROM orders").await, ["4"]);
    assert_eq!(node.shard.definitions().get("report").unwrap().altered, before);
    assert_eq!(
        client.rows("SHOW CREATE VIEW t.next").await,
        [r#"t.next|CREATE VIEW "t".next AS SELECT "t".added(id, 1) AS "plus" FROM orders"#]
    );

    for (change, code) in [
        ("FUNCTION t.added RENAME TO total", "42723"),
        ("FUNCTION t.added RENAME TO abs", "42723"),
        ("FUNCTION missing RENAME TO f", "42883"),
        ("SCHEMA s RENAME TO u", "3F000"),
        ("SCHEMA t RENAME TO public", "42P06"),
        ("SCHEMA public RENAME TO u", "42939"),
        ("SINK report RENAME TO u", "42704"),
    ] {
        assert_eq!(client.error(&format!("ALTER {change}")).await.sqlstate, code, "{change}");
    }
}

#[tokio::test]
async fn dependents_read_the_relation_that_takes_the_name_in_the_same_transaction() {
    let node = Node::start().await;
    let mut client = node.client();
    let exchange = "ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b";

    for (change, rows) in [
        (exchange, "2|1"),
        ("ALTER TABLE a RENAME TO c; ALTER TABLE c RENAME TO a", "1|2"),
        ("ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a", "2|2"),
        ("ALTER TABLE a RENAME TO c; CREATE VIEW a AS SELECT n + 2 AS n FROM c", "3|2"),
        ("ALTER TABLE a RENAME TO c; ALTER TABLE c RENAME TO d; CREATE VIEW c AS SELECT 3 AS n", "1|2"),
        ("ALTER TABLE a RENAME TO c; CREATE VIEW a AS SELECT 3 AS n; DROP MATERIALIZED VIEW c", "3|2"),
    ] {
        client.done("CREATE SCHEMA s; SET search_path = s; CREATE TABLE t AS SELECT 1 AS n").await;
        client.done("CREATE MATERIALIZED VIEW a AS SELECT n FROM t").await;
        client.done("CREATE MATERIALIZED VIEW b AS SELECT n + 1 AS n FROM t").await;
        client.done("CREATE VIEW pair AS SELECT a.n AS x, b.n AS y FROM a, b").await;
        client.done("CREATE MATERIALIZED VIEW stored AS SELECT * FROM pair").await;

        client.done(&format!("BEGIN; {change}; COMMIT")).await;
        assert_eq!(client.rows("SELECT * FROM pair UNION ALL SELECT * FROM stored").await, [rows; 2], "{change}");
        client.done("DROP SCHEMA s CASCADE").await;
    }
}

#[tokio::test]
async fn a_subscription_continues_until_another_view_takes_the_name() {
    let (node, topic, mut admin) = secured().await;
    admin.done("GRANT SELECT ON spend TO ann").await;
    let mut ann = user(&node, "ann");
    let mut other = node.client();
    let mut direct = stream(&mut ann, "SUBSCRIBE (SELECT n FROM spend)").await;
    let mut joined = stream(&mut other, "SUBSCRIBE (SELECT n FROM spend JOIN orders USING (customer))").await;
    take(&mut direct, 2).await;
    take(&mut joined, 3).await;

    admin.done("ALTER TABLE spend RENAME TO costs; ALTER TABLE orders RENAME TO sales").await;
    node.order(topic, 4, "eve", "1").await;
    assert_eq!(take(&mut direct, 1).await, ["1|false|1"]);
    assert_eq!(take(&mut joined, 1).await, ["1|false|1"]);

    admin.done("CREATE VIEW spend AS SELECT 1").await;
    node.order(topic, 5, "joe", "1").await;
    assert_eq!(to_sql_error(direct.next().await.unwrap().unwrap_err()).sqlstate, "55000");
}

#[tokio::test]
async fn grants_follow_a_rename_which_gives_its_user_no_further_right() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT SELECT ON large TO ann").await;
    admin.done("ALTER VIEW large RENAME TO big").await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM big").await, "ok");

    admin.done("GRANT DROP ON big TO ann; GRANT ALL ON PREFIX ann_ TO ann").await;
    assert_eq!(outcome(user(&node, "ann"), "ALTER VIEW big RENAME TO ann_big").await, "42501");
    admin.done("GRANT ALTER ON big TO ann").await;
    assert_eq!(outcome(user(&node, "ann"), "ALTER VIEW big RENAME TO ann_big").await, "ok");
}

#[tokio::test]
async fn a_rename_does_not_end_a_denial() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE SCHEMA s; CREATE VIEW s.v AS SELECT 1; GRANT SELECT ON large TO bob").await;
    deny(&node, "bob", Resource::view("large")).await;
    deny(&node, "bob", Resource::view("s.v")).await;

    for change in [
        "ALTER VIEW large RENAME TO big",
        "ALTER VIEW large SET SCHEMA s",
        "ALTER SCHEMA s RENAME TO t",
        "BEGIN; ALTER VIEW large RENAME TO big; CREATE VIEW large AS SELECT 1; COMMIT",
    ] {
        assert_eq!(admin.error(change).await.sqlstate, "42501", "{change}");
    }

    deny(&node, "bob", Resource::view("big")).await;
    admin.done("ALTER VIEW large RENAME TO big").await;
    assert_eq!(outcome(user(&node, "bob"), "SELECT * FROM big").await, "42501");
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_are_in_the_schema_of_their_view_and_unique_there() {
    let script = r#"
        CREATE SCHEMA s; CREATE TABLE t (a int); CREATE MATERIALIZED VIEW v AS SELECT a FROM t => CREATE MATERIALIZED VIEW
        CREATE MATERIALIZED VIEW s.w AS SELECT a FROM t; CREATE INDEX i ON v (a); CREATE INDEX i ON s.w (a) => CREATE INDEX
        ALTER MATERIALIZED VIEW v SET SCHEMA s => 42P07
        DROP INDEX s.i; ALTER MATERIALIZED VIEW v SET SCHEMA s; CREATE INDEX j ON s.v (a) => CREATE INDEX
        ALTER MATERIALIZED VIEW s.v SET SCHEMA public => ALTER MATERIALIZED VIEW
        SELECT name FROM daybook.indexes => i; j
        DROP INDEX j => DROP INDEX
        CREATE INDEX "s.k" ON v (a) => 0A000"#;
    crate::writes::run(&Node::start().await, script).await;
}
