//! A rename or a move changes the name of a relation, and not the queries that read it.

use daybook_auth::Resource;

use crate::changing_views::trim;
use crate::harness::{Node, SPEND};
use crate::hidden_data::deny;
use crate::privileges::{outcome, secured, user};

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
        assert!(stored(&node, "v").ends_with(&statement), "{select}");
        assert_eq!(client.rows("SHOW CREATE VIEW v").await, [format!("v|CREATE VIEW v AS {shown}")]);

        client.done("DROP VIEW a; ALTER VIEW s.b SET SCHEMA public; ALTER VIEW b RENAME TO a").await;
        assert_eq!(stored(&node, "v"), statement);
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
    client.done("CREATE VIEW v AS SELECT public.spend.n FROM public.spend").await;

    for (change, code) in [
        ("orders SET SCHEMA missing", "3F000"),
        ("orders SET SCHEMA daybook", "3F000"),
        ("orders SET SCHEMA s", "42P07"),
        ("spend SET SCHEMA s", "2BP01"),
    ] {
        assert_eq!(client.error(&format!("ALTER TABLE {change}")).await.sqlstate, code, "{change}");
    }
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
async fn rules_follow_a_rename_by_a_user_who_may_change_them() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT SELECT ON large TO ann").await;
    admin.done("ALTER VIEW large RENAME TO big").await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM big").await, "ok");

    admin.done("GRANT DROP ON big TO ann; GRANT CREATE ON planned TO ann").await;
    user(&node, "ann").done("ALTER VIEW big RENAME TO planned").await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM planned").await, "42501");
}

#[tokio::test]
async fn a_rename_does_not_remove_a_denial() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT SELECT, DROP ON large TO ann; GRANT CREATE ON big TO ann; GRANT SELECT ON big TO bob").await;
    deny(&node, "bob", Resource::view("large")).await;

    assert_eq!(outcome(user(&node, "ann"), "ALTER VIEW large RENAME TO big").await, "42501");
    admin.done("ALTER VIEW large RENAME TO big").await;
    assert_eq!(outcome(user(&node, "bob"), "SELECT * FROM big").await, "42501");
}
