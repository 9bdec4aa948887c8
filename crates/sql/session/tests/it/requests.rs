//! Query strings as transactions, read-only transactions, and settings that follow their transaction.

use datafusion::arrow::datatypes::DataType;
use daybook_session::{Answer, SqlError, to_sql_error};
use futures::TryStreamExt;

use crate::harness::{Client, Node, lines};

const STOCK: &str = "CREATE TABLE t (id int PRIMARY KEY, n smallint); INSERT INTO t VALUES (1, 10), (2, 20); \
                     CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM t";

/// Sends the text as the protocols send a query string. Returns the tag or the sorted rows of its last statement.
async fn request(client: &mut Client, text: &str) -> Result<String, SqlError> {
    let session = &mut client.session;
    let statements = session.parse(text)?;
    session.check_request(&statements)?;

    let mut last = String::new();
    for (at, statement) in statements.iter().enumerate() {
        session.set_pipelined(at + 1 < statements.len());
        last = match session.execute(statement, Vec::new()).await? {
            Answer::Rows { rows, .. } | Answer::CopyOut { rows, .. } => {
                let batches = rows.try_collect::<Vec<_>>().await;
                let mut rows = lines(&batches.map_err(|error| session.fail_with(to_sql_error(error)))?);
                rows.sort();
                rows.join("; ")
            }
            Answer::Done { tag, .. } => tag,
            other => format!("{other:?}"),
        };
    }
    session.end_pipeline().await.map(|()| last)
}

/// Each line is `query string => outcome`. The outcome of an error is its SQLSTATE.
pub async fn run(script: &str) {
    let node = Node::start().await;
    let mut client = node.client();
    request(&mut client, STOCK).await.unwrap();
    run_in(&mut client, script).await;
}

pub async fn run_in(client: &mut Client, script: &str) {
    let mut wrong = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (text, expected) = line.split_once(" =>").unwrap();
        let found = request(client, text).await;
        let outcome = found.as_ref().map_or_else(|error| error.sqlstate, String::as_str);
        wrong.extend((outcome != expected.trim()).then(|| format!("{line}\n   but: {found:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_remains_of_a_query_string_that_fails() {
    run("
        UPDATE t SET n = 0 WHERE id = 1; SELECT n FROM t; UPDATE t SET n = n * 10000 WHERE id = 2 => 22003
        DELETE FROM t; SHOW TimeZone; SELECT 1 / (n - n) FROM generate_series(1, 2) n => 22012
        TRUNCATE t; SET TimeZone = 'Asia/Tokyo'; CREATE TABLE u (a int); INSERT INTO u VALUES ('x') => 22P02
        DROP MATERIALIZED VIEW total; CREATE VIEW v AS SELECT 1; GRANT SELECT ON v TO ann; DROP VIEW missing => 42P01
        PREPARE p AS DELETE FROM t; EXECUTE p; SELECT missing => 42703
        DELETE FROM t; BEGIN; DELETE FROM t; ROLLBACK => ROLLBACK
        DELETE FROM t; SAVEPOINT s => 25P01
        SELECT * FROM t => 1|10; 2|20
        SELECT name FROM daybook.definitions => t; total
        SELECT count(*), current_setting('TimeZone') FROM daybook.grants => 0|UTC

        INSERT INTO t VALUES (3, 30); COMMIT; DELETE FROM t; SELECT missing => 42703
        SELECT count(*) FROM t => 3
        CREATE VIEW v AS SELECT 1; GRANT SELECT ON ALL TABLES IN SCHEMA public TO ann => GRANT
        SELECT count(*) FROM daybook.grants => 3")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_sees_the_earlier_statements_of_its_query_string() {
    run("
        INSERT INTO t VALUES (3, 30); SELECT n FROM total => 60
        DELETE FROM t WHERE id = 3; COPY total TO STDOUT => 30
        CREATE TABLE u (a int); CREATE MATERIALIZED VIEW m AS SELECT count(*) FROM u; INSERT INTO u VALUES (1); SELECT * FROM m => 1
        SELECT * FROM m => 1
        DROP MATERIALIZED VIEW m; SELECT name FROM daybook.views => total
        SELECT count(*) FROM t AS OF TIMESTAMP now(); INSERT INTO u VALUES (2) => INSERT 0 1
        DECLARE c CURSOR FOR SELECT id FROM t ORDER BY id; FETCH c => 1
        FETCH c => 34000")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_not_combined_with_statements_that_no_rollback_undoes() {
    run("
        DELETE FROM t; DROP SINK IF EXISTS s => 25001
        DROP SINK IF EXISTS s; DELETE FROM t => 25001
        DROP SOURCE IF EXISTS s; PREPARE p AS DELETE FROM t; EXECUTE p => 25001
        DROP MATERIALIZED VIEW total; WAIT FOR SINK s => 25001
        DELETE FROM t; SUBSCRIBE total => 25001
        SELECT n FROM total => 30
        CREATE VIEW a AS SELECT 1; DROP SINK IF EXISTS s; CREATE VIEW b AS SELECT * FROM a => CREATE VIEW
        DELETE FROM t; COMMIT; DROP SINK IF EXISTS s; COMMIT; DROP VIEW b => DROP VIEW
        SET TimeZone = 'Asia/Tokyo'; DISCARD ALL; SELECT count(*), current_setting('TimeZone') FROM t => 0|UTC
        SHOW TimeZone => UTC")
    .await;

    let node = Node::start().await;
    let error = request(&mut node.client(), "CREATE VIEW a AS SELECT 1; DROP SINK missing").await.unwrap_err();
    assert!(error.detail.unwrap().contains("have taken effect"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_transaction_refuses_every_statement_that_can_change_something() {
    let statements = [
        "INSERT INTO t VALUES (3, 0)",
        "EXECUTE p",
        "COPY t FROM STDIN",
        "TRUNCATE t",
        "CREATE TABLE u (a int)",
        "CREATE TABLE u (a int) FROM TOPIC t",
        "CREATE TABLE u FROM SOURCE s TABLE u",
        "CREATE VIEW v AS SELECT 1",
        "CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT count(*) FROM t",
        "CREATE FUNCTION f() RETURNS int RETURN 1",
        "CREATE SCHEMA s",
        "CREATE INDEX i ON total (n)",
        "DROP INDEX IF EXISTS i",
        "ALTER TABLE t RENAME TO u",
        "DROP MATERIALIZED VIEW total",
        "GRANT SELECT ON t TO ann",
        "REVOKE SELECT ON t FROM ann",
        "DROP SOURCE IF EXISTS s",
        "DROP SINK IF EXISTS s",
        "ALTER SINK s PAUSE",
    ];
    let modes = [
        ("BEGIN READ ONLY", ""),
        ("BEGIN; SET TRANSACTION READ ONLY", ""),
        ("BEGIN; SET transaction_read_only = on", ""),
        ("BEGIN; SELECT count(*) FROM t AS OF TIMESTAMP now()", ""),
        ("SET default_transaction_read_only = on", ""),
        ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "BEGIN; SET default_transaction_read_only = off;"),
        ("SELECT set_config('default_transaction_read_only', 'on', false)", ""),
        ("SELECT 1", "SET TRANSACTION READ ONLY; DISCARD ALL;"),
    ];

    let node = Node::start().await;
    request(&mut node.client(), STOCK).await.unwrap();
    for (before, prefix) in modes {
        for statement in statements {
            let mut client = node.client();
            request(&mut client, before).await.unwrap();
            let text = format!("{prefix} PREPARE p AS DELETE FROM t; {statement}");
            let outcome = request(&mut client, &text).await.map_err(|error| error.sqlstate);
            assert_eq!(outcome, Err("25006"), "{before}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_transaction_reads_and_reports_its_mode() {
    run("
        SELECT current_setting('transaction_read_only') => off
        BEGIN READ ONLY; SHOW transaction_read_only => on
        EXPLAIN CREATE VIEW v AS SELECT 1; SELECT n, current_setting('transaction_read_only') FROM total => 30|on
        SET TRANSACTION READ WRITE => 25001
        ROLLBACK; BEGIN READ ONLY; SELECT set_config('transaction_read_only', 'off', true) => 25001
        ROLLBACK; SET default_transaction_read_only = on => SET
        DROP MATERIALIZED VIEW total => 25006
        BEGIN READ WRITE; DROP MATERIALIZED VIEW total; COMMIT => COMMIT")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_config_changes_settings_as_set_does() {
    run(r#"
        CREATE SCHEMA shop; CREATE TABLE shop.t (id int); INSERT INTO shop.t VALUES (7) => INSERT 0 1
        SELECT pg_catalog.set_config('search_path', 'shop', false) => shop
        SELECT * FROM t => 7
        SELECT set_config('search_path', NULL, false) => "$user", public
        SELECT set_config('search_path', 'shop', true); SELECT * FROM t => 7
        SELECT set_config('search_path', 'shop', true) => shop
        SELECT count(*) FROM t => 2

        SELECT set_config('app.a', '1', false), set_config('App.B', '2', false) => 1|2
        SELECT current_setting('app.a'), set_config('app.a', current_setting('app.b') || '3', false) => 1|23
        SELECT set_config(name, '2s', false) FROM pg_settings WHERE name = 'lock_timeout' => 2000
        SELECT set_config(name, 'x', false) FROM pg_settings WHERE name = 'missing' =>
        SELECT current_setting('app.a'), current_setting('lock_timeout') => 23|2000

        SELECT set_config('app.a', 'x', false), set_config('TimeZone', 'Mars', false) => 22023
        SELECT set_config('app.a', 'x', false), set_config('daybook.token', 'x', false) => 22023
        SELECT set_config('daybook.missing', 'x', false) => 42704
        SELECT set_config('app.a', repeat('x', 100000), false) => 54000
        SELECT set_config('app.a', 'x', false), current_setting('app.a') => 0A000
        SELECT 1 FROM (SELECT set_config('app.a', 'x', false)) s => 0A000
        SELECT 1 WHERE set_config('app.a', 'x', false) = 'x' => 0A000
        COPY (SELECT set_config('app.a', 'x', false)) TO STDOUT => 0A000
        CREATE TABLE u AS SELECT set_config('app.a', 'x', false) AS a => 0A000
        CREATE VIEW v AS SELECT set_config('app.a', 'x', false) => 0A000
        SHOW app.a => 23"#)
    .await;

    let node = Node::start().await;
    let mut client = node.client();
    let text = "SELECT set_config($1, $2, $3)";
    let statement = client.session.parse(text).unwrap().remove(0);
    let described = client.session.describe(&statement, &[]).await.unwrap();
    assert_eq!(described.parameters[2].data_type(), &DataType::Boolean);

    client.session.parameter_status();
    client.rows_of(text, &["TimeZone".into(), "Asia/Tokyo".into(), false.into()]).await.unwrap();
    assert_eq!(client.session.parameter_status(), [("TimeZone".to_owned(), "Asia/Tokyo".to_owned())]);
    client.error("CREATE MATERIALIZED VIEW m AS SELECT set_config('app.a', 'x', false)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_follow_the_outcome_of_their_transaction() {
    run("
        BEGIN; SET LOCAL app.a = 1; SET app.b = 1; COMMIT => COMMIT
        SELECT current_setting('app.a', true), current_setting('app.b') => NULL|1
        BEGIN; SET app.b = 2; ROLLBACK; SHOW app.b => 1
        BEGIN; SET app.b = 2; SAVEPOINT s; SET app.b = 3; ROLLBACK TO s; SHOW app.b => 2
        COMMIT; SHOW app.b => 2
        BEGIN; SAVEPOINT s; RESET ALL; ROLLBACK TO s; COMMIT; SHOW app.b => 2")
    .await;
}

#[tokio::test]
async fn a_reset_restores_the_settings_of_the_connection() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("SET default_transaction_read_only = on").await;
    client.session.keep_settings();

    client.done("DISCARD ALL").await;
    assert_eq!(client.error("CREATE SCHEMA s").await.sqlstate, "25006");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_give_a_wrong_answer_if_ignored_is_refused() {
    run("
        SET TRANSACTION SNAPSHOT '00000003-0000001B-1' => 0A000
        DECLARE c BINARY CURSOR WITH HOLD FOR SELECT 1 => 0A000
        EXPLAIN (ANALYZE, FORMAT JSON) SELECT 1 => 0A000
        EXPLAIN (FORMAT 'text', BUFFERS) SELECT 1; SELECT 2 => 2
        SELECT current_setting('daybook.lsn') => 0A000
        SELECT current_setting('Daybook.Last_Token', true) => 0A000")
    .await;
}
