//! `ALTER TABLE … DROP COLUMN`.

use daybook_session::{Answer, to_sql_error};
use futures::TryStreamExt;

use crate::harness::Node;
use crate::privileges::{secured, user};
use crate::writes::run;

#[tokio::test(flavor = "multi_thread")]
async fn an_update_omits_a_dropped_field() {
    let node = Node::start().await;
    let script = r#"CREATE TABLE t (id int PRIMARY KEY, note text, n int) WITH (topic = 't') => CREATE TABLE
        INSERT INTO t VALUES (1, 'old', 1) => INSERT 0 1
        ALTER TABLE t DROP COLUMN note => ALTER TABLE
        UPDATE t SET n = 2 => UPDATE 1
        SELECT count(*), count(*) FILTER (WHERE value LIKE '%"note"%') FROM records('t') => 2|1"#;
    run(&node, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_values_do_not_return_in_any_format() {
    let node = Node::start().await;
    for format in ["JSON", "AVRO", "PROTOBUF", "JSON USING REGISTRY"] {
        let script = format!(
            "CREATE TABLE t (note text NOT NULL, id int PRIMARY KEY, n int CHECK (note <> '' OR n > 0)) WITH (topic = 't{}') FORMAT {format} => CREATE TABLE
            INSERT INTO t VALUES ('old', 1, 1), ('old', 2, 2); ALTER TABLE t DROP COLUMN note; INSERT INTO t VALUES (3, 0) => INSERT 0 1
            ALTER TABLE t ADD COLUMN note int; INSERT INTO t VALUES (4, 4, 40); UPDATE t SET note = 10 WHERE id = 1 => UPDATE 1
            SELECT * FROM t => 1|1|10; 2|2|NULL; 3|0|NULL; 4|4|40
            ALTER TABLE t DROP note, DROP IF EXISTS gone; ALTER TABLE t ADD note text; ALTER TABLE t ADD note_3 text => ALTER TABLE
            UPDATE t SET note = 'new' WHERE id = 4; SELECT id, note, note_3 FROM t WHERE id IN (1, 4) => 1|NULL|NULL; 4|new|NULL
            DROP TABLE t => DROP TABLE",
            format.replace(' ', "_")
        );
        run(&node, &script).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_users_of_the_column_are_affected() {
    let node = Node::start().await;
    let script = "
        CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL, b int, c int, d int); INSERT INTO t VALUES (1, 1, 1, 1) => INSERT 0 1
        CREATE MATERIALIZED VIEW kept AS SELECT count(*) AS n, sum(b) AS b FROM t; SELECT * FROM kept => 1|1
        CREATE VIEW everything AS SELECT * FROM t; ALTER TABLE t DROP a => 2BP01
        DROP VIEW everything; CREATE VIEW shifted AS SELECT z FROM t AS u (x, y, z); SELECT * FROM shifted => 1
        CREATE MATERIALIZED VIEW filtered AS SELECT id FROM t WHERE c > 0; ALTER TABLE t DROP c => 2BP01
        CREATE POLICY c ON t USING (d > 0); ALTER TABLE t DROP d => 2BP01
        ALTER TABLE t DROP id CASCADE => 2BP01
        ALTER TABLE t DROP gone => 42703
        COMMENT ON COLUMN t.a IS 'old'; ALTER TABLE t DROP a CASCADE, DROP c CASCADE, DROP d CASCADE => ALTER TABLE
        SELECT name FROM daybook.definitions => kept; shifted; t
        SELECT * FROM shifted => 1
        INSERT INTO t VALUES (2, 2); SELECT * FROM kept => 2|3
        ALTER TABLE t ADD a text; INSERT INTO t VALUES (3, 3, 'x'); SELECT *, col_description('t'::regclass, 3) FROM kept => 3|6|NULL
        CREATE TABLE single (a int); ALTER TABLE single DROP a => 42P16";
    run(&node, script).await;
    assert!(
        node.shard.definitions().get("kept").unwrap().text.contains(r#""replaces":null"#),
        "it has its first state"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_gets_the_rows_that_the_column_has_hidden() {
    let node = Node::start().await;
    let topic = node.topic("t").await;
    node.append(topic, "1", Some(r#"{"a": 1}"#)).await;
    let script = "
        CREATE TABLE t (a int, b int NOT NULL) FROM TOPIC t; CREATE MATERIALIZED VIEW v AS SELECT count(*) FROM t; SELECT * FROM v => 0
        ALTER TABLE t DROP b; SELECT * FROM v => 1";
    run(&node, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_reads_the_column_ends() {
    let node = Node::start().await;
    let mut client = node.client();
    let mut subscriber = node.client();
    client.done("CREATE TABLE t (a int, b int NOT NULL)").await;
    let Answer::Changes { rows, .. } = subscriber.answer("SUBSCRIBE (SELECT b FROM t)", &[]).await.unwrap() else {
        panic!()
    };

    client.done("ALTER TABLE t DROP b").await;
    assert_eq!(to_sql_error(rows.try_collect::<Vec<_>>().await.unwrap_err()).sqlstate, "55000");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_do_not_name_the_view_of_another_user() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT CREATE ON SCHEMA public TO ann").await;
    let mut ann = user(&node, "ann");
    ann.done("CREATE TABLE t (a int, b int)").await;
    admin.done("CREATE VIEW secret AS SELECT b FROM t").await;

    for (statement, code) in [("ALTER TABLE t DROP b", "2BP01"), ("ALTER TABLE t DROP b CASCADE", "42501")] {
        let error = ann.error(statement).await;
        let text = format!("{error:?}");
        assert!(error.sqlstate == code && text.contains("ask an administrator") && !text.contains("secret"), "{text}");
    }
}
