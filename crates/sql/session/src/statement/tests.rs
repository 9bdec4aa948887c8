//! Tests of statement parsing.

use daybook_query::AsOf;

use super::subscribe::SubscribeOptions;
use super::{CursorStatement, Kind, SettingStatement, Statement, TransactionStatement};
use crate::CopyFormat;

fn one(text: &str) -> Statement {
    let mut statements = Statement::split(text, &[]).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    assert_eq!(statements.len(), 1, "{text}");
    statements.remove(0)
}

fn error(text: &str) -> daybook_query::SqlError {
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
fn as_of_is_taken_out_of_a_query() {
    let as_of = |text: &str| match &*one(text).kind {
        Kind::Query(query) => (query.as_of.clone(), query.text.split_whitespace().collect::<Vec<_>>().join(" ")),
        other => panic!("{other:?}"),
    };
    let lsn = |text: &str| Some(AsOf::Lsn(text.to_owned()));
    assert_eq!(as_of("SELECT * FROM t AS OF LSN 42"), (lsn("42"), "SELECT * FROM t".to_owned()));
    assert_eq!(
        as_of("SELECT * FROM t AS OF LSN $1 WHERE a = 1"),
        (lsn("$1"), "SELECT * FROM t WHERE a = 1".to_owned())
    );
    let time = Some(AsOf::Timestamp("now() - interval '1 minute'".to_owned()));
    assert_eq!(
        as_of("SELECT a FROM t AS OF TIMESTAMP now() - interval '1 minute'"),
        (time, "SELECT a FROM t".to_owned())
    );
    assert_eq!(as_of("SELECT 1 AS of"), (None, "SELECT 1 AS of".to_owned()));
    let error = error("SELECT a FROM t AS OF LSN");
    assert_eq!(error.sqlstate, "42601");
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
        "ALTER TABLE t ALTER b TYPE text",
    ] {
        let error = error(text);
        assert_eq!(error.sqlstate, "0A000", "{text}");
        assert!(error.hint.is_some(), "{text}");
    }
}

#[test]
fn subscriptions_have_options_and_a_beginning() {
    let subscribe = |text: &str| match &*one(text).kind {
        Kind::Subscribe(subscribe) => (subscribe.select.clone(), subscribe.options, subscribe.as_of.clone()),
        other => panic!("{other:?}"),
    };
    let usual = SubscribeOptions { snapshot: true, progress: false };
    assert_eq!(subscribe("SUBSCRIBE TO spend"), ("SELECT * FROM spend".to_owned(), usual, None));
    assert_eq!(subscribe("SUBSCRIBE (SELECT 1 AS a)"), ("SELECT 1 AS a".to_owned(), usual, None));
    let options = SubscribeOptions { snapshot: false, progress: true };
    let from = Some(AsOf::Lsn("7".to_owned()));
    let text = "SUBSCRIBE spend WITH (SNAPSHOT = false, PROGRESS) AS OF LSN 7";
    assert_eq!(subscribe(text), ("SELECT * FROM spend".to_owned(), options, from.clone()));
    let text = "SUBSCRIBE spend AS OF LSN 7 WITH (SNAPSHOT false, PROGRESS)";
    assert_eq!(subscribe(text), ("SELECT * FROM spend".to_owned(), options, from));
    assert!(error("SUBSCRIBE SELECT 1").hint.is_some());
}

#[test]
fn settings_transactions_cursors_and_copies() {
    let set = |name: &str, value: Option<&str>, local| SettingStatement::Set {
        name: name.to_owned(),
        value: value.map(str::to_owned),
        local,
    };
    for (text, wanted) in [
        ("SET daybook.token = '0:7'", set("daybook.token", Some("0:7"), false)),
        ("SET SESSION TIME ZONE 'Europe/Berlin'", set("timezone", Some("Europe/Berlin"), false)),
        ("SET LOCAL search_path TO a, b", set("search_path", Some("a, b"), true)),
        ("SET extra_float_digits = -1", set("extra_float_digits", Some("-1"), false)),
        ("SET \"DateStyle\" TO DEFAULT", set("DateStyle", None, false)),
        ("SHOW TIME ZONE", SettingStatement::Show("timezone".to_owned())),
        ("RESET ALL", SettingStatement::Reset(None)),
        ("DISCARD ALL", SettingStatement::DiscardAll),
        ("DEALLOCATE ALL", SettingStatement::Deallocate(None)),
    ] {
        match &*one(text).kind {
            Kind::Setting(found) => assert_eq!(*found, wanted, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
    for (text, wanted) in [
        (
            "BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY",
            TransactionStatement::Begin(super::Modes { is_read_only: Some(true), is_serializable: Some(true) }),
        ),
        ("START TRANSACTION", TransactionStatement::Begin(Default::default())),
        ("COMMIT AND CHAIN", TransactionStatement::Commit { chain: true }),
        ("ROLLBACK TO SAVEPOINT a", TransactionStatement::RollbackTo("a".to_owned())),
    ] {
        match &*one(text).kind {
            Kind::Transaction(found) => assert_eq!(*found, wanted, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
    let fetch = |text: &str| match &*one(text).kind {
        Kind::Cursor(CursorStatement::Fetch { name, count, .. }) => (name.clone(), *count),
        other => panic!("{other:?}"),
    };
    assert_eq!(fetch("FETCH c"), ("c".to_owned(), super::Count::Rows(1)));
    assert_eq!(fetch("FETCH FORWARD 5 FROM \"C\""), ("C".to_owned(), super::Count::Rows(5)));
    assert_eq!(fetch("FETCH ALL IN c"), ("c".to_owned(), super::Count::All));

    let lines = |header, delimiter, null: &str, csv| {
        CopyFormat::Lines(crate::CopyLines { header, delimiter, null: null.into(), csv })
    };
    let csv = Some(crate::CsvQuoting { quote: b'"', escape: b'"' });
    for (text, wanted) in [
        ("COPY (SELECT 1) TO STDOUT", lines(false, b'\t', "\\N", None)),
        ("COPY t (a, b) TO STDOUT (FORMAT csv, HEADER)", lines(true, b',', "", csv)),
        ("COPY t TO STDOUT WITH CSV DELIMITER ';'", lines(false, b';', "", csv)),
    ] {
        match &*one(text).kind {
            Kind::Copy(copy) => assert_eq!(copy.format, wanted, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}
