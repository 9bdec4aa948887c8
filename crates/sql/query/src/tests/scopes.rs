//! Tests queries in which a subquery and an enclosing query use the same name. Each reference must find the column that
//! PostgreSQL finds.

use super::{context, rows, rows_in};

/// Each query can read `n`, and gives its rows or its SQLSTATE.
pub(super) fn check(table: &[(&str, &str)]) {
    for (query, wanted) in table {
        let text = format!("WITH n(id, a) AS (VALUES (1, 1), (2, 3), (3, 2)) {query}");
        let found =
            rows_in(&context("UTC"), &text).map_or_else(|error| error.sqlstate.to_owned(), |rows| rows.join(";"));
        assert_eq!(found, *wanted, "{query}");
    }
}

#[test]
fn a_lateral_relation_reads_the_nearest_table_of_a_name() {
    check(&[
        ("SELECT id FROM n WHERE a IN (SELECT u FROM n, generate_series(1, n.a) u WHERE id = 1)", "1"),
        ("SELECT id FROM n WHERE a > ALL (SELECT u FROM n, LATERAL (SELECT n.a AS u) s WHERE id = 3)", "2"),
        (
            "SELECT id FROM n WHERE EXISTS \
             (SELECT FROM (SELECT * FROM n AS i WHERE i.id = n.a) n, generate_series(3, n.a))",
            "3",
        ),
    ]);
}

#[test]
fn the_elements_of_an_array_see_the_enclosing_queries() {
    check(&[
        (", t AS (SELECT 77 AS a) SELECT ARRAY[(SELECT max(a) FROM t)]", "{77}"),
        ("SELECT u FROM n, unnest(ARRAY[id, a]) u WHERE id = 2 ORDER BY u", "2;3"),
    ]);
}

#[test]
fn an_unqualified_name_belongs_to_the_nearest_level_that_has_it() {
    check(&[
        ("SELECT (SELECT count(*) FROM n AS i, generate_series(1, a)) FROM n WHERE id = 1", "6"),
        ("SELECT count(*) FROM n AS l JOIN (SELECT u FROM n, generate_series(1, a) u) r ON l.id = r.u", "6"),
        ("SELECT (SELECT count(*) FROM (SELECT a FROM n AS x, n AS y) s) FROM n", "42702"),
    ]);
}

#[test]
fn an_alias_does_not_hide_an_outer_column_in_an_expression() {
    let keys = "FROM (VALUES (3), (1)) v(k)";
    check(&[
        (&format!("SELECT id FROM n WHERE EXISTS (SELECT 9 AS a {keys} GROUP BY k HAVING k = a) ORDER BY id"), "1;2"),
        (&format!("SELECT (SELECT k AS a {keys} ORDER BY abs(k - a), k LIMIT 1) FROM n ORDER BY id"), "1;3;1"),
        (&format!("SELECT (SELECT -k AS a {keys} ORDER BY a LIMIT 1) FROM n WHERE id = 1"), "-3"),
    ]);
}

#[test]
fn a_correlated_with_query_can_be_read_under_another_table_of_the_same_name() {
    check(&[(
        "SELECT id FROM n WHERE EXISTS (WITH w AS (SELECT * FROM n AS i WHERE i.id = n.a) \
         SELECT FROM n WHERE EXISTS (SELECT FROM w WHERE w.id = 2))",
        "3",
    )]);
}

#[test]
fn a_subquery_can_read_the_table_of_its_outer_query() {
    check(&[
        ("SELECT id FROM n WHERE a >= ALL (SELECT a FROM n)", "2"),
        ("SELECT id FROM n WHERE a < ANY (SELECT n.a FROM n) ORDER BY id", "1;3"),
        ("SELECT id FROM (SELECT * FROM n) WHERE a >= ALL (SELECT a FROM n)", "2"),
        ("SELECT a FROM t WHERE a < ANY (SELECT public.t.a FROM public.t)", "1"),
        ("SELECT g FROM generate_series(1, 3) g WHERE g >= ALL (SELECT g.* FROM generate_series(1, 3) g)", "3"),
        ("SELECT (SELECT n.k[1] FROM (SELECT ARRAY[7] AS k) n) FROM (SELECT ARRAY[8] AS k) n", "7"),
        ("SELECT (SELECT count(n.*) FROM t LEFT JOIN n ON id = t.a) FROM n WHERE id = 1", "2"),
        ("SELECT (SELECT n.id FROM (SELECT 5 AS k) n) FROM n", "42703"),
        ("SELECT * FROM (WITH n AS (SELECT max(a) FROM n) SELECT * FROM n) s", "3"),
    ]);
    let error = rows_in(&context("UTC"), "SELECT (SELECT t.a FROM (SELECT 5 AS k) t) FROM t").expect_err("no column");
    assert_eq!(error.message, "column \"t.a\" does not exist");
}

#[test]
fn a_name_that_several_columns_have_is_refused() {
    check(&[
        ("SELECT id FROM (SELECT * FROM n AS x, n AS y) s", "42702"),
        ("SELECT s.id FROM (SELECT id, a AS id FROM n) s", "42702"),
        ("SELECT s.id FROM (n AS x JOIN n AS y ON true) s", "42702"),
        ("SELECT id, a AS id FROM n ORDER BY id", "42702"),
        ("SELECT id, a AS id FROM n UNION SELECT 1, 1 ORDER BY id", "42702"),
        ("SELECT * FROM n, (SELECT 1) n", "42712"),
        ("SELECT * FROM n, unnest(ARRAY[1]) n(k)", "42712"),
        ("SELECT * FROM n, LATERAL generate_series(1, id) n(k)", "42712"),
        ("SELECT * FROM (n AS x JOIN n AS x ON true) s", "42712"),
        ("SELECT id, n.id FROM n ORDER BY id DESC LIMIT 1", "3|3"),
        ("SELECT s.* FROM (SELECT * FROM n AS x JOIN n AS y ON x.a = y.id WHERE x.id = 2) s", "2|3|3|2"),
    ]);
}

#[test]
fn an_alias_can_name_a_join_or_the_first_columns() {
    check(&[
        ("SELECT k, a FROM n AS x(k) WHERE k = 2", "2|3"),
        (", w(k) AS (SELECT * FROM n) SELECT k, a FROM w WHERE k = 2", "2|3"),
        ("SELECT s.id FROM (n JOIN (SELECT 3 AS a) m USING (a)) s", "2"),
        ("SELECT s.k FROM (n JOIN LATERAL unnest(ARRAY[a]) u(k) ON k > id) s", "3"),
        ("SELECT id IN (SELECT id, a FROM n) FROM n", "42601"),
    ]);
}

#[test]
fn a_recursive_query_cannot_read_a_later_one() {
    check(&[("SELECT * FROM (WITH RECURSIVE w AS (SELECT * FROM t), t AS (SELECT 1) SELECT * FROM w) s", "0A000")]);
}

#[test]
fn a_key_names_a_result_column_before_a_column_of_an_enclosing_query() {
    for (subquery, wanted) in [
        ("SELECT x.a FROM n x, n y ORDER BY a DESC LIMIT 1", "3"),
        ("SELECT x.a AS a FROM n x, n y ORDER BY a DESC LIMIT 1", "3"),
        ("SELECT +x.a AS a FROM n x, n y ORDER BY a DESC LIMIT 1", "3"),
        ("SELECT DISTINCT x.a AS a FROM n x, n y ORDER BY a DESC LIMIT 1", "3"),
        ("SELECT DISTINCT x.a AS a FROM n x, n y ORDER BY x.a DESC LIMIT 1", "3"),
        ("SELECT a FROM n x JOIN n y USING (a) ORDER BY a DESC LIMIT 1", "3"),
        ("SELECT id FROM (SELECT x.* FROM n x, n y ORDER BY a DESC LIMIT 1) s", "2"),
        ("SELECT count(*) FROM (SELECT DISTINCT ON (a) x.a FROM n x, n y) s", "3"),
        ("SELECT count(*) FROM (SELECT DISTINCT ON (1) x.a FROM n x, n y) s", "3"),
        ("SELECT count(*) FROM (SELECT k AS a FROM n x(k, v) GROUP BY ROLLUP (a)) s", "4"),
        ("SELECT 1 AS k UNION SELECT 2 ORDER BY a LIMIT 1", "0A000"),
    ] {
        check(&[(&format!("SELECT ({subquery}) FROM n WHERE id = 1"), wanted)]);
    }
}

#[test]
fn a_sort_key_is_the_result_column_of_a_table_that_hides_an_outer_one() {
    check(&[
        ("SELECT (SELECT n.a FROM n, n AS m ORDER BY a DESC LIMIT 1) FROM n", "3;3;3"),
        ("SELECT count(*) FROM n, LATERAL (SELECT DISTINCT ON (a) n.* FROM n, n AS m ORDER BY a) s", "9"),
    ]);
}

#[test]
fn a_with_query_that_nothing_reads_is_checked() {
    let ungrouped = "SELECT (SELECT t.a) FROM t GROUP BY b";
    for (query, sqlstate) in [
        (format!("WITH r AS ({ungrouped}) SELECT 1"), "42803"),
        (format!("WITH r AS ({ungrouped}), s AS (SELECT * FROM r) SELECT 1 FETCH FIRST 1 ROW ONLY"), "42803"),
        (format!("WITH s AS (SELECT * FROM t), t AS ({ungrouped}) SELECT * FROM s"), "42803"),
        (format!("WITH r AS ({ungrouped}) SELECT * FROM (WITH r AS (SELECT 1) SELECT * FROM r) s"), "42803"),
        ("SELECT (WITH \"R\" AS (SELECT a = b) SELECT 1) FROM t".to_owned(), "42883"),
        ("WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT n + 1::bigint FROM r) SELECT 1".to_owned(), "42804"),
    ] {
        assert_eq!(context("UTC").plan(&query).expect_err(&query).sqlstate, sqlstate, "{query}");
    }
    assert_eq!(rows("WITH r AS (SELECT a / 0 FROM t) SELECT a FROM t ORDER BY a LIMIT 1"), ["1"]);
}

#[test]
fn any_number_of_joins_can_merge_a_column() {
    let joins = "n w JOIN n x USING (id) JOIN n y USING (id) LEFT JOIN n z USING (id) JOIN n v USING (id)";
    check(&[(format!("SELECT id FROM {joins} WHERE z.a = 3").as_str(), "2")]);
}
