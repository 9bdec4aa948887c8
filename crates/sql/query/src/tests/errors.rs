//! Tests that invalid queries fail with PostgreSQL's SQLSTATE, and with the position of the mistake.

use super::{context, rows, rows_in};
use crate::SqlError;

fn error(query: &str) -> SqlError {
    rows_in(&context("UTC"), query).expect_err(query)
}

#[test]
fn codes_and_positions() {
    for (query, sqlstate, position) in [
        ("SELECT * FROM nowhere", "42P01", Some(15)),
        ("SELECT nothing FROM t", "42703", Some(8)),
        ("SELECT a FROM t, v", "42702", Some(8)),
        ("SELECT a FROM t WHERE", "42601", Some(22)),
        ("SELECT 1 / 0", "22012", None),
        ("SELECT 'x'::int", "22P02", None),
        ("SELECT nofunction(a) FROM t", "42883", Some(8)),
        ("SELECT a, count(*) FROM t", "42803", None),
        ("SELECT * FROM round", "54001", None),
    ] {
        let found = error(query);
        assert_eq!(found.sqlstate, sqlstate, "{query}: {found:?}");
        if position.is_some() {
            assert_eq!(found.position, position, "{query}: {found:?}");
        }
    }
}

#[test]
fn a_name_that_is_nearly_right_is_suggested() {
    let hint = |query: &str| error(query).hint.unwrap_or_default();
    assert!(hint("SELECT twcie FROM v").contains("twice"), "{}", hint("SELECT twcie FROM v"));
    assert!(hint("SELECT lenght('a')").contains("length"), "{}", hint("SELECT lenght('a')"));
    assert_eq!(hint("SELECT st_makepoint('a')"), "");
    assert!(hint("SELECT * FROM nowhere").contains("CREATE TABLE"));
}

#[test]
fn overly_complex_queries_are_refused() {
    let casts = format!("SELECT 1{}", "::int".repeat(200));
    let arrays = format!("SELECT {}1{}", "ARRAY[".repeat(40), "]".repeat(40));
    let mut doubled = "WITH c0 AS (SELECT 1 a)".to_owned();
    for at in 1..30 {
        doubled += &format!(", c{at} AS (SELECT * FROM c{0} UNION ALL SELECT * FROM c{0})", at - 1);
    }
    let sum = format!("SELECT 1{}", " - 1".repeat(5000));
    let conditions = format!("SELECT 1 WHERE 1=2{}", " OR 1=2".repeat(50_000));
    let queries = format!("SELECT 1{}", " UNION SELECT 1".repeat(5000));
    for text in [casts, arrays, sum, conditions, queries, format!("{doubled} SELECT count(*) FROM c29")] {
        assert_eq!(error(&text).sqlstate, "54001", "{text}");
    }
}

#[test]
fn correlated_subqueries_that_multiply_the_plan_are_refused() {
    let nested = |levels| {
        let mut query = "SELECT a FROM t".to_owned();
        for _ in 0..levels {
            query = format!("SELECT (SELECT count(*) FROM t WHERE t.a <= s.a) AS a FROM ({query}) AS s");
        }
        query
    };
    let plan = move || {
        assert_eq!(rows(&format!("{} ORDER BY 1", nested(2))), ["0", "1", "2"]);
        assert_eq!(error(&nested(10)).sqlstate, "54001");
    };
    std::thread::Builder::new().stack_size(crate::STACK_BYTES).spawn(plan).expect("a thread").join().expect("plans");
}

#[test]
fn long_statements_are_planned() {
    let plan = || {
        assert_eq!(rows(&format!("SELECT {}1{}", "abs(".repeat(25), ")".repeat(25))), ["1"]);
        assert_eq!(rows(&format!("SELECT a FROM t WHERE a = 1{}", " OR a = 3".repeat(1900))), ["1"]);
        assert_eq!(rows(&format!("SELECT a FROM t WHERE a = 1{}", " AND a < 3".repeat(1900))), ["1"]);
        assert_eq!(rows(&format!("SELECT 1{}", " + 1".repeat(100))), ["101"]);
    };
    std::thread::Builder::new().stack_size(crate::STACK_BYTES).spawn(plan).expect("a thread").join().expect("plans");
}

#[test]
fn a_subquery_as_limit_or_offset_is_refused_in_plain_words() {
    for clause in ["LIMIT", "OFFSET"] {
        let found = error(&format!("SELECT a FROM t {clause} (SELECT max(a) FROM t)"));
        assert_eq!((found.sqlstate, &*found.message), ("0A000", "LIMIT and OFFSET must be constants or parameters"));
    }
}
