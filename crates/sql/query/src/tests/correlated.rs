//! Tests subqueries that refer to the outer row, as values and in FROM. The planner turns them into joins, which must
//! give PostgreSQL's result.

use super::{context, rows, rows_in};

const ORDERS: &str = "(VALUES (1, '[{\"sku\": \"a\", \"n\": 2}, {\"sku\": \"b\", \"n\": 1}]'::jsonb), (2, '[]'), (3, '[{\"sku\": \"a\", \"n\": 5}]')) AS o(id, items)";

#[test]
fn functions_of_rows_take_columns_in_from() {
    let each = format!("SELECT id, item->>'sku' FROM {ORDERS}, jsonb_array_elements(o.items) AS item ORDER BY 1, 2");
    assert_eq!(rows(&each), ["1|a", "1|b", "3|a"]);
    let kept = format!(
        "SELECT id, item->>'sku' FROM {ORDERS} LEFT JOIN LATERAL jsonb_array_elements(items) AS item ON true ORDER BY 1, 2"
    );
    assert_eq!(rows(&kept), ["1|a", "1|b", "2|NULL", "3|a"]);
    let grouped = format!(
        "SELECT item->>'sku' AS sku, sum((item->>'n')::int) FROM {ORDERS} CROSS JOIN jsonb_array_elements(items) AS item \
         WHERE id < 3 OR (item->>'n')::int > 4 GROUP BY 1 ORDER BY 1"
    );
    assert_eq!(rows(&grouped), ["a|7", "b|1"]);
    assert_eq!(
        rows(
            "SELECT x, y FROM (VALUES (ARRAY[1, 2])) AS t(l), unnest(t.l) AS x, generate_series(1, 2) AS y ORDER BY 1, 2"
        ),
        ["1|1", "1|2", "2|1", "2|2"]
    );
}

#[test]
fn rows_are_numbered() {
    assert_eq!(
        rows("SELECT * FROM unnest(ARRAY['x', 'y']) WITH ORDINALITY AS t(item, n) ORDER BY n DESC"),
        ["y|2", "x|1"]
    );
    let of_json = format!(
        "SELECT id, n, item->>'sku' FROM {ORDERS}, jsonb_array_elements(items) WITH ORDINALITY AS i(item, n) ORDER BY 1, 2"
    );
    assert_eq!(rows(&of_json), ["1|1|a", "1|2|b", "3|1|a"]);
    assert_eq!(rows("SELECT ordinality FROM unnest(ARRAY[5]) WITH ORDINALITY"), ["1"]);
}

#[test]
fn the_longest_of_several_arrays_is_numbered() {
    let arrays =
        "(VALUES (1, ARRAY[7], ARRAY['x', NULL]), (2, NULL, ARRAY['y']), (3, '{}'::int[], NULL)) AS t(id, a, b)";
    let joined = format!(
        "SELECT id, u.* FROM {arrays} LEFT JOIN unnest(a, b) WITH ORDINALITY u(x) ON true ORDER BY id, ordinality"
    );
    assert_eq!(rows(&joined), ["1|7|x|1", "1|NULL|NULL|2", "2|NULL|y|1", "3|NULL|NULL|NULL"]);
    assert_eq!(rows("SELECT * FROM unnest(ARRAY[5], ARRAY[6, 7]) WITH ORDINALITY"), ["5|6|1", "NULL|7|2"]);
}

#[test]
fn objects_are_spread_in_from() {
    let each = "SELECT e.key, value FROM (VALUES ('{\"a\": 1, \"b\": \"x\"}'::jsonb)) AS t(data), jsonb_each(t.data) AS e ORDER BY 1";
    assert_eq!(rows(each), ["a|1", "b|\"x\""]);
    assert_eq!(rows("SELECT * FROM jsonb_each_text('{\"a\": null, \"b\": \"x\"}')"), ["a|NULL", "b|x"]);
}

#[test]
fn a_lateral_subquery_may_do_what_others_do() {
    for (lateral, expected) in [
        // The first rows for each outer row.
        ("SELECT a AS found FROM t AS x WHERE x.a <= s.n ORDER BY a DESC LIMIT 1", vec!["1|1", "2|2", "3|2"]),
        ("SELECT a AS found FROM t AS x WHERE x.a <= s.n ORDER BY -a LIMIT 1 OFFSET 1", vec!["2|1", "3|1"]),
        ("SELECT a + s.n AS found FROM t AS x WHERE x.a < s.n", vec!["2|3", "3|4", "3|5"]),
        ("SELECT count(*) AS found FROM t AS x WHERE x.a < s.n", vec!["0|0", "1|0", "2|1", "3|2"]),
        ("SELECT count(*) AS found FROM t AS x WHERE x.a < s.n HAVING count(*) > 1", vec!["3|2"]),
        ("SELECT DISTINCT s.n / 2 AS found FROM t AS x WHERE x.a < s.n", vec!["2|1", "3|1"]),
        (
            "SELECT max(c) AS found FROM t AS x WHERE x.a <= s.n GROUP BY x.a",
            vec!["1|1.50", "2|-0.25", "2|1.50", "3|-0.25", "3|1.50"],
        ),
        ("SELECT s.n AS found UNION ALL SELECT a FROM t WHERE a = s.n", vec!["0|0", "1|1", "1|1", "2|2", "2|2", "3|3"]),
        ("SELECT x.a AS found FROM t AS x JOIN t AS y ON y.a = x.a + 1 AND y.a <= s.n", vec!["2|1", "3|1"]),
        ("SELECT i AS found FROM generate_series(1, 2) AS i WHERE i < s.n", vec!["2|1", "3|1", "3|2"]),
    ] {
        let query =
            format!("SELECT n, found FROM (VALUES (0), (1), (2), (3)) AS s(n), LATERAL ({lateral}) AS l ORDER BY 1, 2");
        assert_eq!(rows(&query), expected, "{lateral}");
    }
    let kept = "SELECT n, l.a FROM (VALUES (1), (1), (5)) AS s(n) LEFT JOIN LATERAL (SELECT a FROM t WHERE t.a > s.n ORDER BY a LIMIT 1) AS l ON l.a < 9 ORDER BY 1";
    assert_eq!(rows(kept), ["1|2", "1|2", "5|NULL"]);
}

#[test]
fn a_value_may_be_the_first_of_several() {
    let latest = "SELECT n, (SELECT b FROM t WHERE t.a <= s.n ORDER BY a DESC LIMIT 1) FROM (VALUES (0), (1), (7)) AS s(n) ORDER BY 1";
    assert_eq!(rows(latest), ["0|NULL", "1|x", "7|NULL"]);
    let same = "SELECT n, (SELECT c FROM t WHERE t.a = s.n LIMIT 1) FROM (VALUES (0), (1)) AS s(n) ORDER BY 1";
    assert_eq!(rows(same), ["0|NULL", "1|1.50"]);
}

#[test]
fn a_subquery_may_refer_to_rows_further_out() {
    let counted = "SELECT n, (SELECT sum((SELECT count(*) FROM t AS y WHERE y.a <= s.n AND y.a >= x.a)) FROM t AS x WHERE x.a <= s.n) \
                   FROM (VALUES (0), (1), (2)) AS s(n) ORDER BY 1";
    assert_eq!(rows(counted), ["0|NULL", "1|1", "2|3"]);
    let past = "SELECT n, (SELECT max(x.a + (SELECT max(y.a) FROM t AS y WHERE y.a <= s.n)) FROM t AS x WHERE x.a < 2) \
                FROM (VALUES (1), (2)) AS s(n) ORDER BY 1";
    assert_eq!(rows(past), ["1|2", "2|3"]);
}

#[test]
fn unsupported_correlation_is_named() {
    let query = "SELECT * FROM t AS s, LATERAL (SELECT x.a FROM t AS x FULL JOIN t AS y ON x.a = s.a) AS l";
    let error = rows_in(&context("UTC"), query).expect_err("a full join over outer columns");
    assert!(error.message.contains("FULL") || error.message.contains("Full"), "{error:?}");
}
