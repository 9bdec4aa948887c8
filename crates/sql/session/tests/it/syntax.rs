//! The ways to write statements, and the errors of the parser.

use datafusion::common::ScalarValue;
use daybook_session::{Answer, CopyFormat, CopyLines, CsvQuoting, SqlError, Statement};

use crate::harness::Node;
use crate::subscriptions::{stream, take};

fn one(text: &str) -> Statement {
    let mut statements = Statement::split(text, &[]).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    assert_eq!(statements.len(), 1, "{text}");
    statements.remove(0)
}

fn error(text: &str) -> SqlError {
    Statement::split(text, &[]).expect_err(text)
}

#[test]
fn a_text_is_split_where_statements_end() {
    let text = "SELECT ';' -- one; two\n; /* three; */ SHOW daybook.lsn;; SELECT $a$;$a$";
    let statements = Statement::split(text, &[]).expect("three statements");
    let texts: Vec<_> = statements.iter().map(Statement::text).collect();
    assert_eq!(texts, ["SELECT ';'", "SHOW daybook.lsn", "SELECT $a$;$a$"]);
    let chars: Vec<char> = text.chars().collect();
    for statement in &statements {
        let found: String = chars[statement.offset()..][..statement.text().chars().count()].iter().collect();
        assert_eq!(found, statement.text());
    }
    for empty in ["", " ;; ", "-- nothing"] {
        assert!(one(empty).is_empty(), "{empty:?}");
    }
}

#[test]
fn syntax_errors_have_positions() {
    for (text, position) in [
        ("SELECT 1 FROM", 14),
        ("SELECT 1; SELECT a b c", 22),
        ("SELEC 1", 1),
        ("SELECT 'open", 8),
        ("SHOW", 5),
        ("SET x", 6),
        ("DROP TABLE", 11),
        ("SELECT ä, 'ö'; SELECT 1 +", 26),
    ] {
        let error = error(text);
        assert_eq!((error.sqlstate, error.position), ("42601", Some(position)), "{text}: {error:?}");
    }
}

#[test]
fn unsupported_statements_have_a_hint() {
    for text in [
        "MERGE INTO t USING u ON true WHEN MATCHED THEN DELETE RETURNING *",
        "COPY t FROM STDIN (ENCODING 'latin1')",
        "CREATE INDEX ON t (a) WHERE a > 0",
        "ALTER TABLE t ALTER b SET STORAGE PLAIN",
    ] {
        let error = error(text);
        assert_eq!(error.sqlstate, "0A000", "{text}");
        assert!(error.hint.is_some(), "{text}");
    }
}

#[tokio::test]
async fn as_of_is_taken_out_of_a_query() {
    let (node, topic, mut client) = Node::with_appended_orders().await;
    let lsn = node.order(topic, 7, "eve", "1").await;
    node.order(topic, 8, "eve", "1").await;

    assert_eq!(client.rows(&format!("SELECT max(id) FROM orders AS OF LSN {lsn}")).await, ["7"]);
    let parameter = ScalarValue::from(i64::try_from(lsn.0).unwrap());
    let rows = client.rows_of("SELECT id FROM orders AS OF LSN $1 WHERE customer = 'eve'", &[parameter]).await;
    assert_eq!(rows.unwrap(), ["7"]);
    assert_eq!(client.rows("SELECT max(id) FROM orders AS OF TIMESTAMP now() + interval '1 minute'").await, ["8"]);
    assert_eq!(client.rows("SELECT 1 AS of").await, ["1"]);
    assert_eq!(error("SELECT a FROM t AS OF LSN").sqlstate, "42601");
}

#[tokio::test]
async fn the_options_and_the_start_of_a_subscription_have_any_order() {
    let (node, topic, mut client) = Node::with_orders().await;
    let snapshot = take(&mut stream(&mut client, "SUBSCRIBE TO spend").await, 2).await;
    assert_eq!(snapshot, ["1|false|ann|2|10.75", "1|false|bob|1|3.00"]);
    let from = node.shard.applied();
    node.order(topic, 7, "eve", "1").await;
    client.rows("SELECT * FROM spend").await;

    for text in [
        format!("SUBSCRIBE spend WITH (SNAPSHOT = false, PROGRESS) AS OF LSN {from}"),
        format!("SUBSCRIBE spend AS OF LSN {from} WITH (SNAPSHOT false, PROGRESS)"),
    ] {
        let changes = take(&mut stream(&mut client, &text).await, 2).await;
        assert_eq!(changes, ["1|false|eve|1|1.00", "NULL|true|NULL|NULL|NULL"], "{text}");
    }
    assert!(error("SUBSCRIBE SELECT 1").hint.is_some());
}

#[tokio::test]
async fn each_form_of_a_setting_or_a_transaction_mode_has_its_effect() {
    let node = Node::start().await;
    let mut client = node.client();
    for (text, setting, value) in [
        ("SET SESSION TIME ZONE 'Europe/Berlin'", "TIME ZONE", "Europe/Berlin"),
        ("SET \"TimeZone\" TO DEFAULT", "timezone", "UTC"),
        ("SET extra_float_digits = -1", "extra_float_digits", "-1"),
        ("START TRANSACTION; SET LOCAL search_path TO a, b", "search_path", "a, b"),
        ("COMMIT; BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY", "transaction_read_only", "on"),
        ("COMMIT AND CHAIN", "transaction_read_only", "on"),
        ("SET app.a = 1; SAVEPOINT a; SET app.a = 2; ROLLBACK TO SAVEPOINT a", "app.a", "1"),
    ] {
        client.done(text).await;
        assert_eq!(client.rows(&format!("SHOW {setting}")).await, [value], "{text}");
    }

    client.done("COMMIT; CREATE TABLE t (n int)").await;
    client.done("BEGIN ISOLATION LEVEL SERIALIZABLE, READ WRITE").await;
    assert_eq!(client.error("INSERT INTO t VALUES (1)").await.sqlstate, "0A000");

    client.done("ROLLBACK; PREPARE p AS SELECT 1; DEALLOCATE ALL").await;
    assert_eq!(client.error("EXECUTE p").await.sqlstate, "26000");
}

#[tokio::test]
async fn each_form_of_fetch_returns_its_number_of_rows() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("BEGIN; DECLARE \"C\" CURSOR FOR SELECT * FROM generate_series(1, 9)").await;

    for (text, count) in [("FETCH \"C\"", 1), ("FETCH FORWARD 5 FROM \"C\"", 5), ("FETCH ALL IN \"C\"", 3)] {
        assert_eq!(client.rows(text).await.len(), count, "{text}");
    }
}

#[tokio::test]
async fn copy_takes_its_options_with_or_without_parentheses() {
    let (_node, _, mut client) = Node::with_orders().await;
    let lines = |header, delimiter, null: &str, csv| CopyLines { header, delimiter, null: null.into(), csv };
    let csv = Some(CsvQuoting { quote: b'"', escape: b'"' });

    for (text, wanted) in [
        ("COPY (SELECT 1) TO STDOUT", lines(false, b'\t', "\\N", None)),
        ("COPY orders (id, customer) TO STDOUT (FORMAT csv, HEADER)", lines(true, b',', "", csv)),
        ("COPY orders TO STDOUT WITH CSV DELIMITER ';'", lines(false, b';', "", csv)),
    ] {
        match client.answer(text, &[]).await.unwrap() {
            Answer::CopyOut { format, .. } => assert_eq!(format, CopyFormat::Lines(wanted), "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}
