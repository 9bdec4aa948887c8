//! Tests the parts of a query that occur more than once in its plan, such as a `WITH` query with two references. All
//! copies must return the same rows, even with `LIMIT` over ties or with random values.

use super::{context, rows, rows_in};

const SERIES: &str = "generate_series(1, 1000) AS g";
/// True for each positive `x`, if the subquery is computed for that value.
const IS_POSITIVE: &str = "(SELECT count(*) FROM t WHERE a > -x) = 2";

fn marks(query: &str) -> Vec<String> {
    let plan = context("UTC").plan(query).expect("a plan").to_string();
    plan.lines().filter_map(|line| Some(line.trim().strip_prefix("Shared: ")?.to_owned())).collect()
}

#[test]
fn a_correlated_subquery_is_computed_for_the_rows_that_were_chosen() {
    for (outer, count) in [
        (format!("SELECT g AS x FROM {SERIES} ORDER BY random() LIMIT 5"), "5"),
        (format!("SELECT DISTINCT ON (g % 5) g AS x FROM {SERIES} ORDER BY g % 5, random()"), "5"),
        ("SELECT random() + 1 AS x FROM t".to_owned(), "3"),
    ] {
        assert_eq!(rows(&format!("SELECT count(*) FROM ({outer}) s WHERE {IS_POSITIVE}")), [count], "{outer}");
    }
}

#[test]
fn random_outer_rows_without_a_table_are_refused() {
    let query = format!("SELECT count(*) FROM (SELECT random() AS x) s WHERE {IS_POSITIVE}");
    assert_eq!(rows_in(&context("UTC"), &query).expect_err("a refusal").sqlstate, "0A000");
}

#[test]
fn outer_rows_do_not_share_the_random_values_of_a_subquery() {
    for subquery in ["SELECT random() WHERE k = k", "SELECT max(random()) FROM generate_series(0, 9) AS i WHERE i = k"]
    {
        let query = |key| {
            format!("SELECT count(DISTINCT ({subquery})) FROM (SELECT {key} AS k FROM generate_series(1, 4) AS g) s")
        };
        assert_eq!(rows(&query("g")), ["4"], "{subquery}");
        assert_eq!(rows_in(&context("UTC"), &query("g % 2")).expect_err("a refusal").sqlstate, "0A000", "{subquery}");
    }
}

#[test]
fn a_part_of_a_correlated_subquery_has_one_random_value_only_if_it_has_in_postgres() {
    let query = |with, value| format!("{with} SELECT count(DISTINCT {value}) FROM generate_series(1, 4) AS g");
    for value in [
        "(SELECT x FROM (SELECT random() AS x) s WHERE g > 0)",
        "(SELECT g + a FROM t WHERE random() < 0.5 LIMIT 1)",
        "ARRAY(SELECT g + x FROM (SELECT random() AS x FROM t) s)",
        "(WITH w AS (SELECT g, x FROM (SELECT random() AS x) s) SELECT x FROM w)",
        "(WITH s AS (SELECT 1) SELECT x FROM (SELECT random() AS x) s WHERE g > 0)",
        "true IN (SELECT x < 0.5 FROM (SELECT random() AS x) s WHERE g > 0)",
    ] {
        let error = rows_in(&context("UTC"), &query("", value)).expect_err("a refusal");
        assert!(error.message.contains("random values in a part"), "{value}: {error:?}");
    }
    for (with, value) in [
        ("WITH w AS (SELECT random() AS x)", "(SELECT x FROM w AS s WHERE g > 0)"),
        ("", "(WITH w AS (SELECT random() AS x) SELECT x FROM w WHERE g > 0)"),
        ("", "(SELECT (SELECT random()) WHERE g > 0)"),
        ("", "(SELECT x FROM (SELECT random() AS x) s)"),
    ] {
        assert_eq!(rows(&query(with, value)), ["1"], "{value}");
    }
}

#[test]
fn all_references_to_a_with_query_share_its_choice() {
    for named in [
        "SELECT a FROM t ORDER BY b LIMIT 2",
        "SELECT DISTINCT ON (b) a FROM t ORDER BY b, c",
        "SELECT row_number() OVER (ORDER BY b) AS a FROM t",
        "SELECT string_agg(b, '') AS a FROM t",
        "SELECT sum(c::float8) AS a FROM t",
        "WITH RECURSIVE r(a) AS (SELECT a FROM t UNION ALL SELECT a + 1 FROM r WHERE a < 3) SELECT a FROM r LIMIT 2",
    ] {
        // The first reference also passes on its sort keys.
        let query = format!("WITH w AS ({named}) SELECT a FROM w WHERE a IN (SELECT a FROM w)");
        assert_eq!(marks(&query), ["0", "0"], "{named}");
        assert_eq!(rows(&query).len(), rows(named).iter().filter(|row| *row != "NULL").count(), "{named}");
        assert!(marks(named).is_empty(), "{named}");
    }
}

#[test]
fn a_condition_on_one_reference_does_not_filter_the_others() {
    let all = "SELECT * FROM w";
    let none = "SELECT * FROM w WHERE (SELECT max(a) FROM t) = 99";
    for parts in [[all, none], [none, all]] {
        let query = format!("WITH w AS (SELECT a FROM t ORDER BY a LIMIT 1) {}", parts.join(" UNION ALL "));
        assert_eq!(rows(&query), ["1"], "{query}");
    }
}

#[test]
fn equal_subqueries_have_their_own_random_values() {
    for from in ["", "FROM t"] {
        let one = format!("(SELECT gen_random_uuid() AS x {from} LIMIT 1)");
        assert_eq!(rows(&format!("SELECT l.x = r.x FROM {one} l, {one} r")), ["false"]);
    }
}

#[test]
fn subqueries_that_differ_in_the_arguments_of_a_table_function_are_not_equal() {
    for function in ["generate_series(1, {})", "generate_series(1::bigint, {}::bigint)", "range(0, {})"] {
        let [five, nine] = ["5", "9"].map(|end| format!("(SELECT count(*) FROM {} AS g)", function.replace("{}", end)));
        assert_eq!(rows(&format!("SELECT {five}, {nine}")), ["5|9"], "{function}");
    }
}

#[test]
fn a_shared_node_can_be_used_like_any_other() {
    let positive = IS_POSITIVE.replace("-x", "-s.x");
    for (query, expected) in [
        (
            format!(
                "SELECT x FROM (SELECT DISTINCT ON (a) a AS x FROM t ORDER BY a DESC NULLS LAST LIMIT 1) s WHERE {positive}"
            ),
            "2",
        ),
        (
            format!(
                "SELECT x FROM (SELECT a AS x FROM t WHERE a NOT IN (SELECT a FROM t ORDER BY a LIMIT 1)) s WHERE {positive}"
            ),
            "2",
        ),
        (
            "SELECT a, random() < 2 FROM t AS o ORDER BY (SELECT count(*) FROM t WHERE a < o.a) DESC LIMIT 1"
                .to_owned(),
            "2|true",
        ),
    ] {
        assert_eq!(rows(&query), [expected], "{query}");
    }
}

#[test]
fn a_choice_inside_a_correlated_subquery_is_shared_with_the_rows_that_hold_it() {
    for value in ["string_agg(b, '')", "sum(c::float8)", "row_number() OVER (ORDER BY b)"] {
        let limit = if value.contains("OVER") { "LIMIT 1" } else { "" };
        let subquery = format!("(SELECT {value} AS x FROM t WHERE a <= o.a {limit})");
        for named in
            [format!("SELECT {subquery} AS x FROM t AS o"), format!("SELECT s.x FROM t AS o, LATERAL {subquery} AS s")]
        {
            let twice = format!("WITH w AS ({named}) SELECT x FROM w WHERE x IN (SELECT x FROM w)");
            let again =
                format!("SELECT x FROM ({named}) w WHERE (SELECT count(*) FROM t WHERE a > 0 OR w.x IS NULL) = 2");
            for query in [twice, again] {
                assert!(marks(&query).starts_with(&["0".to_owned(), "0".to_owned()]), "{query}");
                assert_eq!(rows(&query).len(), 2, "{query}");
            }
            assert!(marks(&named).is_empty(), "{named}");
        }
    }
}

#[test]
fn limits_over_different_random_values_are_not_copies() {
    let query = "WITH w AS (SELECT a FROM t) SELECT l.x < 1, r.x > 4, r.y \
                 FROM (SELECT random() AS x FROM w LIMIT 1) l, (SELECT random() + 5 AS x, 7 AS y FROM w LIMIT 1) r";
    assert_eq!(rows(query), ["true|true|7"]);
}
