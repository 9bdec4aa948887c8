//! Who owns a definition, and what happens when that owner loses a right.

use daybook_auth::{Operation, Resource};
use daybook_command::DeleteTopic;
use daybook_session::{Answer, to_sql_error};
use daybook_types::TopicId;
use futures::StreamExt;

use crate::harness::{Client, Node};
use crate::privileges::{secured, user};

/// `ann` and `bob` may create objects, and `ann` may read `orders`.
async fn with_authors() -> (Node, TopicId, Client, Client) {
    let (node, topic, mut admin) = secured().await;
    admin.done("CREATE USER ann; CREATE USER bob; CREATE ROLE team; GRANT team TO ann").await;
    admin.done("GRANT CREATE ON SCHEMA public TO ann, bob, team; GRANT SELECT ON orders TO ann").await;
    let ann = user(&node, "ann");
    (node, topic, admin, ann)
}

async fn owned(admin: &mut Client) -> Vec<String> {
    admin.sorted("SELECT name, owner FROM daybook.definitions WHERE owner IS NOT NULL").await
}

async fn assert_stopped(client: &mut Client, statement: &str, words: &str) {
    let error = client.error(statement).await;
    assert!(error.sqlstate == "42501" && error.message.contains(words), "{statement}: {error:?}");
}

#[tokio::test]
async fn the_creator_is_the_owner_and_cannot_be_dropped() {
    let (_node, _, mut admin, mut ann) = with_authors().await;
    ann.done("CREATE VIEW v AS SELECT id FROM orders; CREATE FUNCTION f() RETURNS INT RETURN 1").await;
    ann.done("BEGIN; CREATE TABLE t (id int); CREATE MATERIALIZED VIEW m AS SELECT id FROM t; COMMIT").await;
    ann.done("CREATE OR REPLACE MATERIALIZED VIEW m AS SELECT id + 1 AS id FROM t").await;
    admin.done("CREATE SCHEMA AUTHORIZATION team").await;
    assert_eq!(owned(&mut admin).await, ["f()|ann", "m|ann", "team.|team", "t|ann", "v|ann"]);
    assert_eq!(ann.rows("SELECT matviewowner FROM pg_matviews").await, ["ann"]);

    let refused = admin.error("DROP USER ann").await;
    assert!(refused.sqlstate == "2BP01" && format!("{refused:?}").contains("f()"), "{refused:?}");
    admin.done("BEGIN; REASSIGN OWNED BY ann TO bob; ROLLBACK; REASSIGN OWNED BY ann, team TO admin").await;
    admin.done("DROP USER ann").await;
    assert_eq!(owned(&mut admin).await, ["f()|admin", "m|admin", "team.|admin", "t|admin", "v|admin"]);
}

#[tokio::test]
async fn views_stop_for_all_readers_and_continue_without_loss() {
    let (node, topic, mut admin, mut ann) = with_authors().await;
    ann.done("CREATE VIEW v AS SELECT id FROM orders").await;
    ann.done("CREATE MATERIALIZED VIEW m AS SELECT id, count(*) AS n FROM v GROUP BY id; GRANT SELECT ON m TO bob")
        .await;
    let mut bob = user(&node, "bob");
    bob.done("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM m").await;
    assert_eq!(bob.rows("PREPARE p AS SELECT n FROM m WHERE id = $1; EXECUTE p(1)").await, ["1"]);

    // Neither a grant on the view nor an open transaction may keep the earlier rights.
    let Ok(Answer::Changes { mut rows, .. }) = ann.answer("SUBSCRIBE v", &[]).await else { panic!() };
    let mut in_transaction = user(&node, "ann");
    in_transaction.done("BEGIN; CREATE VIEW one AS SELECT 1").await;
    admin.done("GRANT SELECT ON v TO team; REVOKE SELECT ON orders FROM ann").await;
    node.order(topic, 4, "later", "1").await;

    assert_eq!(to_sql_error(rows.next().await.unwrap().unwrap_err()).sqlstate, "42501");
    assert_stopped(&mut in_transaction, "SELECT * FROM v", "does not have SELECT on table").await;
    assert_stopped(&mut admin, "SELECT * FROM total", "view \"v\", which has stopped: its owner \"ann\"").await;
    for statement in ["EXECUTE p(4)", "SELECT * FROM total", "SUBSCRIBE m", "CREATE TABLE copy AS SELECT id FROM m"] {
        assert_stopped(&mut bob, statement, "the owner of one of its inputs has lost a right").await;
    }
    let states = "SELECT state, rows, owner FROM daybook.views ORDER BY name";
    assert_eq!(bob.rows(states).await, ["stopped|NULL|ann", "stopped|NULL|bob"]);

    admin.done("GRANT SELECT ON orders TO team").await;
    assert_eq!(bob.rows("SELECT * FROM total").await, ["4"]);
    admin.done("REVOKE team FROM ann").await;
    assert_stopped(&mut bob, "SELECT * FROM total", "has stopped").await;
    admin.done("ALTER VIEW v OWNER TO team; GRANT SELECT ON v TO ann; ALTER TABLE orders RENAME TO sales").await;
    assert_eq!(bob.rows("SELECT * FROM total").await, ["4"]);
    admin.done("REVOKE SELECT ON sales FROM team").await;
    assert_stopped(&mut bob, "SELECT * FROM total", "has stopped").await;
}

#[tokio::test]
async fn each_kind_of_input_is_needed() {
    let (_node, _, mut admin, mut ann) = with_authors().await;
    admin.done("CREATE FUNCTION f() RETURNS INT RETURN 1").await;
    ann.done("CREATE FUNCTION name() RETURNS TEXT RETURN 'orders'").await;

    for (right, create, read) in [
        ("READ ON TOPIC orders", "TABLE a (id bigint) FROM TOPIC orders FORMAT JSON", "SELECT * FROM a"),
        ("READ ON TOPIC orders", "VIEW b AS SELECT key FROM records('ord' || 'ers')", "SELECT * FROM b"),
        ("READ ON TOPIC orders", "VIEW c AS SELECT key FROM records(name())", "SELECT * FROM c"),
        (
            "READ ON CATEGORY account",
            "MATERIALIZED VIEW d AS SELECT count(*) FROM events('account')",
            "SELECT * FROM d",
        ),
        ("READ ON TOPIC '*'", "VIEW e AS SELECT (SELECT count(*) FROM events())", "SELECT * FROM e"),
        ("SELECT ON large", "VIEW g AS WITH large AS (SELECT id FROM large) SELECT * FROM large", "SELECT * FROM g"),
        ("EXECUTE ON FUNCTION f", "FUNCTION h() RETURNS INT RETURN f()", "SELECT h()"),
    ] {
        admin.done(&format!("GRANT {right} TO ann")).await;
        ann.done(&format!("CREATE {create}")).await;
        ann.rows(read).await;
        admin.done(&format!("REVOKE {right} FROM ann")).await;
        assert_stopped(&mut admin, read, "its owner \"ann\" does not have").await;
    }
}

#[tokio::test]
async fn no_user_borrows_the_rights_of_another_owner() {
    let (node, _, mut admin, mut ann) = with_authors().await;
    ann.done("CREATE VIEW v AS SELECT id FROM orders").await;
    admin.done("GRANT SELECT ON orders TO bob; GRANT CREATE, ALTER ON PREFIX v TO bob").await;
    admin.done("GRANT CREATE, ALTER ON PREFIX large TO bob").await;

    let mut bob = user(&node, "bob");
    let replace = |name| format!("CREATE OR REPLACE VIEW {name} AS SELECT id, customer FROM orders");
    assert_stopped(&mut bob, &replace("v"), "must be owner").await;
    assert_stopped(&mut bob, &replace("large"), "must be owner").await;
    admin.done("GRANT DROP ON PREFIX large TO bob").await;
    bob.done(&replace("large")).await;
    assert_eq!(owned(&mut admin).await, ["large|bob", "v|ann"]);
    assert_stopped(&mut admin, "CREATE OR REPLACE VIEW v AS SELECT n AS id FROM spend", "could not run").await;

    // A rule for one host does not apply in the background.
    let of_host = Resource::topic("account").allow("bob", Operation::Read);
    let of_host = daybook_auth::Acl { host: "127.0.0.1".to_owned(), ..of_host };
    node.sql.access().internal().create_acls(vec![of_host]).await.unwrap();
    let error = bob.error("CREATE VIEW w AS SELECT * FROM events('account')").await;
    assert!(error.hint.as_ref().is_some_and(|hint| hint.contains("SET ROLE")), "{error:?}");
}

#[tokio::test]
async fn an_owner_is_changed_as_in_postgresql() {
    let (node, _, mut admin, mut ann) = with_authors().await;
    ann.done("CREATE VIEW v AS SELECT id FROM orders; GRANT SELECT ON v TO bob").await;
    ann.done("CREATE FUNCTION f(n INT) RETURNS INT RETURN n; ALTER VIEW IF EXISTS absent OWNER TO team").await;

    for (name, statement, sqlstate) in [
        ("bob", "ALTER VIEW v OWNER TO bob", "42501"),
        ("bob", "REASSIGN OWNED BY ann TO bob", "42501"),
        ("bob", "DROP OWNED BY ann", "42501"),
        ("ann", "ALTER VIEW v OWNER TO bob", "42501"),
        ("ann", "ALTER VIEW v OWNER TO pg_database_owner", "42501"),
        ("ann", "ALTER MATERIALIZED VIEW v OWNER TO team", "42809"),
        ("ann", "ALTER SCHEMA public OWNER TO ann", "42501"),
        ("admin", "ALTER VIEW v OWNER TO misspelled", "42704"),
        ("admin", "ALTER SINK absent OWNER TO ann", "42704"),
    ] {
        assert_eq!(user(&node, name).error(statement).await.sqlstate, sqlstate, "{name}: {statement}");
    }

    ann.done("BEGIN; ALTER TABLE v OWNER TO team").await;
    admin.done("REVOKE team FROM ann").await;
    assert_eq!(ann.error("COMMIT").await.sqlstate, "42501");

    admin.done("GRANT team TO ann; ALTER SCHEMA public OWNER TO bob").await;
    ann.notices();
    ann.done("ALTER FUNCTION f(INT) OWNER TO team; ALTER TABLE v OWNER TO team").await;
    assert!(ann.notices().concat().contains("view \"v\" has stopped"));
    assert_eq!(owned(&mut admin).await, ["f()|team", "v|team"]);
}

#[tokio::test]
async fn drop_owned_removes_objects_and_grants_together() {
    let (node, _, mut admin, mut ann) = with_authors().await;
    admin.done("CREATE SCHEMA s AUTHORIZATION ann").await;
    ann.done("CREATE TABLE s.t (id int); CREATE MATERIALIZED VIEW m AS SELECT id FROM s.t").await;
    ann.done("GRANT SELECT ON m TO bob").await;
    user(&node, "bob").done("CREATE VIEW v AS SELECT id FROM m").await;

    assert_eq!(admin.error("DROP OWNED BY ann").await.sqlstate, "2BP01");
    assert_eq!(ann.error("DROP OWNED BY CURRENT_USER CASCADE").await.sqlstate, "42501");
    assert_eq!(owned(&mut admin).await.len(), 4);

    admin.done("DROP OWNED BY ann CASCADE").await;
    assert!(owned(&mut admin).await.is_empty() && node.shard.catalog().topic("s.t").is_none());
    assert_eq!(ann.error("SELECT * FROM orders").await.sqlstate, "42501");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_has_no_rights_on_a_later_topic_with_the_name_of_its_own() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE USER ann").await;
    admin.done("CREATE TABLE notes (n int); ALTER TABLE notes OWNER TO ann").await;
    let mut ann = user(&node, "ann");
    ann.done("INSERT INTO notes VALUES (1)").await;

    let id = node.shard.catalog().topic("notes").unwrap().id;
    node.propose(DeleteTopic { id }.into()).await;
    node.topic("notes").await;
    for statement in ["SELECT * FROM notes", "INSERT INTO notes VALUES (1)", "TRUNCATE notes"] {
        assert_eq!(ann.error(statement).await.sqlstate, "42501", "{statement}");
    }

    ann.done("DROP TABLE notes").await;
    assert!(node.shard.catalog().topic("notes").is_some());
}
