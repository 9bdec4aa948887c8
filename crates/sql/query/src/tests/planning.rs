//! Column names, view expansion, and queries that cannot be maintained.

use std::sync::Arc;
use std::time::Duration;

use datafusion::logical_expr::LogicalPlan;

use super::{Fixed, context, names, rows};
use crate::{CreateView, QueryContext, SqlError};

#[test]
fn columns_are_named_as_in_postgresql() {
    for (query, wanted) in [
        ("SELECT count(*), sum(a), max(b) FROM t", vec!["count", "sum", "max"]),
        (
            "SELECT a, a + 1, 'x', 1, a::text, '5'::int, CASE WHEN true THEN 1 END FROM t",
            vec!["a", "?column?", "?column?", "?column?", "a", "int4", "case"],
        ),
        (
            "SELECT upper(b), coalesce(a, 1), now(), current_user FROM t",
            vec!["upper", "coalesce", "now", "current_user"],
        ),
        ("SELECT *, a FROM t", vec!["a", "b", "c", "a"]),
        ("SELECT x.a, y.a FROM t AS x, t AS y", vec!["a", "a"]),
        ("SELECT a AS \"A\", b AS B FROM t", vec!["A", "b"]),
        ("SELECT n FROM (SELECT count(*) AS n FROM t) AS s", vec!["n"]),
        ("SELECT count FROM (SELECT count(*) FROM t) AS s", vec!["count"]),
        ("SELECT EXTRACT(year FROM now()), (SELECT max(a) FROM t)", vec!["extract", "max"]),
    ] {
        assert_eq!(names(query), wanted, "{query}");
    }
}

#[test]
fn duplicate_column_names_are_allowed() {
    assert_eq!(rows("SELECT a, a, 1, 1 FROM t WHERE a = 1"), ["1|1|1|1"]);
    assert_eq!(rows("SELECT sum(a), sum(a) FROM t GROUP BY b HAVING sum(a) > 1 ORDER BY sum(a)"), ["2|2"]);
}

#[test]
fn columns_beside_a_wildcard_can_be_referred_to() {
    let first =
        "SELECT a, rank FROM (SELECT *, row_number() OVER (ORDER BY a DESC NULLS LAST) AS rank FROM t) WHERE rank = 1";
    assert_eq!(rows(first), ["2|1"]);
    assert_eq!(rows("WITH s AS (SELECT *, a + 1 AS next FROM t) SELECT next FROM s WHERE s.next = 2"), ["2"]);
    assert_eq!(rows("SELECT *, a FROM t WHERE a = 1 ORDER BY a").len(), 1);
}

#[test]
fn planning_ends_when_its_time_is_over() {
    let optimized = |timeout| context("UTC").with_timeout(Some(timeout)).optimized("SELECT a FROM t WHERE a > 1 + 1");
    assert_eq!(optimized(Duration::ZERO).expect_err("no time").sqlstate, "57014");
    assert!(optimized(Duration::from_secs(3600)).expect("a plan").to_string().contains("a > Int64(2)"));
}

#[test]
fn views_expand_to_their_query() {
    assert_eq!(rows("SELECT twice FROM v WHERE a = 2"), ["4"]);
    assert_eq!(rows("SELECT n FROM w"), ["3"]);
}

#[test]
fn volatile_functions_cannot_be_maintained() {
    let refused = |select: &str| context("UTC").maintainable(select).expect_err(select);
    for (select, name) in [
        ("SELECT now() AS n FROM t", "now"),
        ("SELECT a FROM t WHERE random() > 0.5", "random"),
        ("SELECT a FROM t WHERE a IN (SELECT a FROM t WHERE current_date > '2024-01-01')", "current_date"),
        ("SELECT current_user AS u FROM t", "current_user"),
    ] {
        let error = refused(select);
        assert_eq!(error.sqlstate, "42P17", "{select}");
        assert!(error.message.contains(name), "{select}: {error:?}");
        assert!(error.position.is_some(), "{select}");
    }
    assert_eq!(refused("SELECT a, a FROM t").sqlstate, "42701");
    let plan = context("UTC").maintainable("SELECT b, count(*) AS n FROM t GROUP BY b").expect("a plan");
    assert!(matches!(plan, LogicalPlan::Projection(_)), "{plan}");
}

#[test]
fn parameter_types_are_inferred_from_context() {
    let plan = context("UTC").plan("SELECT b FROM t WHERE a = $1 AND b LIKE $2").expect("a plan");
    let types = plan.get_parameter_types().expect("types");
    let kind = |name: &str| types.get(name).cloned().flatten().map(|kind| kind.to_string());
    assert_eq!(kind("$1").as_deref(), Some("Int64"));
    assert_eq!(kind("$2").as_deref(), Some("Utf8"));
}

#[test]
fn guards_do_not_multiply_the_calls_of_a_condition() {
    let query = "SELECT a FROM t WHERE ln(abs(a)) > 1 OR ln(abs(a)) < 5 AND exp(a) > 2";
    let plan = context("UTC").optimized(query).expect("a plan").to_string();
    assert!((1..20).contains(&plan.matches("abs(").count()), "{plan:.2000}");
}

#[test]
fn a_time_column_is_not_converted_for_a_comparison_with_a_constant() {
    let times = "(SELECT DATE '2024-03-01' + g::int AS d, TIMESTAMP '2024-03-01' + g * INTERVAL '1 day' AS at \
                 FROM generate_series(0, 59) g OFFSET 0) times";
    let berlin = context("Europe/Berlin");
    for (condition, count, is_converted) in [
        ("d < DATE '2024-02-05' + INTERVAL '1 month'", 4, false),
        ("d < TIMESTAMP '2024-03-05 00:00:01'", 5, false),
        ("TIMESTAMP '2024-03-05 00:00:01' <= d", 55, false),
        ("d = TIMESTAMP '2024-03-05 00:00:01'", 0, true),
        ("d <= TIMESTAMPTZ '2024-03-04 23:00Z'", 5, false),
        ("at < TIMESTAMPTZ '2024-04-19 22:00Z'", 50, false),
        ("at <= TIMESTAMPTZ '2024-04-19 22:00Z'", 51, false),
        // The offset changes on this day.
        ("at <= TIMESTAMPTZ '2024-03-31 22:00Z'", 32, true),
    ] {
        let query = format!("SELECT count(*) FROM {times} WHERE {condition}");
        assert_eq!(super::rows_in(&berlin, &query).expect(condition), [count.to_string()], "{condition}");
        let plan = berlin.optimized(&query).expect(condition).to_string();
        let has_conversion = plan.lines().any(|line| line.contains("Filter") && line.contains("timestamp"));
        assert_eq!(has_conversion, is_converted, "{plan}");
    }
}

#[test]
fn a_views_text_is_read() {
    let text = "CREATE OR REPLACE MATERIALIZED VIEW IF NOT EXISTS public.spend (who, total) WITH (retain = '1h', topic = 'x') AS \
                SELECT b, sum(c) FROM t GROUP BY b WITH DATA;";
    let view = CreateView::parse(text).expect("a view");
    assert!(view.materialized && view.or_replace && view.if_not_exists);
    assert_eq!(view.name, "spend");
    assert_eq!(view.options.get("retain").map(String::as_str), Some("1h"));
    assert_eq!(rows(&format!("SELECT who FROM ({}) AS q ORDER BY who", view.select.text())), ["x", "z", "NULL"]);
    let error: SqlError = CreateView::parse("CREATE VIEW v AS SELECT 1 AS OF LSN 3").expect_err("AS OF");
    assert_eq!(error.position, Some(27));
}

#[test]
fn views_that_multiply_at_each_level_are_refused() {
    let tenfold = |relation: &str| vec![format!("SELECT n FROM {relation}"); 10].join(" UNION ALL ");
    for select in [tenfold("lower_view"), format!("WITH once AS (SELECT n FROM lower_view) {}", tenfold("once"))] {
        let mut names = Fixed::default();
        names.views.insert("v0".to_owned(), "SELECT 1 AS n".to_owned());
        for level in 1..=8 {
            names.views.insert(format!("v{level}"), select.replace("lower_view", &format!("v{}", level - 1)));
        }

        let context = QueryContext::new(Arc::new(names));
        context.plan("SELECT * FROM v2").unwrap();
        assert_eq!(context.plan("SELECT * FROM v8").err().map(|error| error.sqlstate), Some("54001"));
    }
}
