//! Names that more than one level of a query has.

use super::{context, rows_in};

/// Each query can read `n`, and gives its rows or its SQLSTATE.
fn check(table: &[(&str, &str)]) {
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
fn a_correlated_with_query_is_not_read_under_another_table_of_the_same_name() {
    let query = |condition| {
        format!(
            "SELECT id FROM n WHERE EXISTS (WITH w AS (SELECT * FROM n AS i WHERE {condition}) \
             SELECT FROM n WHERE EXISTS (SELECT FROM w WHERE w.id = 2)) ORDER BY id"
        )
    };
    check(&[(&query("i.id = n.a"), "0A000"), (&query("i.id = 2"), "1;2;3")]);
}
