//! Tests what the keys of ORDER BY, GROUP BY and DISTINCT ON mean, and the keys by which correlated subqueries are
//! joined.

use super::scopes::check;

#[test]
fn a_number_is_the_position_of_a_result_column() {
    check(&[
        ("SELECT count(*) FROM (SELECT DISTINCT ON (1) a FROM n) s", "3"),
        ("SELECT DISTINCT ON (2) id AS a, a / 2 AS k FROM n ORDER BY 2, 1", "1|0;2|1"),
        ("SELECT DISTINCT ON (3) * FROM n", "42P10"),
        ("SELECT id, a FROM n ORDER BY (2) DESC LIMIT 1", "2|3"),
        ("SELECT id FROM n UNION SELECT 9 ORDER BY (1) DESC LIMIT 1", "9"),
        ("SELECT a / 2, count(*) FROM n GROUP BY ROLLUP (1) ORDER BY 1", "0|1;1|2;NULL|3"),
        ("SELECT id, a FROM n GROUP BY (1, 2) ORDER BY 1 LIMIT 1", "1|1"),
    ]);
}

#[test]
fn other_constants_are_not_positions() {
    check(&[
        ("SELECT array_agg(id ORDER BY 1, a DESC) FROM n", "{2,3,1}"),
        ("SELECT 2 AS k, count(*) FROM n GROUP BY k", "2|3"),
        ("SELECT id FROM n ORDER BY 'a'", "42601"),
    ]);
}

#[test]
fn a_group_key_can_be_repeated() {
    check(&[
        ("SELECT a FROM n GROUP BY n.a, a ORDER BY 1", "1;2;3"),
        ("SELECT count(id) FROM n GROUP BY a, a", "1;1;1"),
    ]);
}

#[test]
fn the_rows_of_distinct_on_can_be_equal() {
    check(&[("SELECT DISTINCT ON (id) 1 AS k FROM n EXCEPT ALL SELECT 1", "1;1")]);
}

#[test]
fn a_group_key_is_not_unique_after_a_join_or_unnest() {
    let repeated = "(SELECT a, unnest(ARRAY[-a, max(id)]) AS k FROM n GROUP BY a) s";
    check(&[
        (
            "SELECT DISTINCT a FROM (SELECT DISTINCT s.a, id FROM (SELECT a FROM n GROUP BY a) s, n) z ORDER BY 1",
            "1;2;3",
        ),
        (&format!("SELECT DISTINCT a FROM {repeated} ORDER BY 1"), "1;2;3"),
        (&format!("SELECT k FROM {repeated} ORDER BY a, k DESC LIMIT 2"), "1;-1"),
        (&format!("SELECT count(*) FROM (SELECT a FROM {repeated} GROUP BY a, k) z"), "6"),
    ]);
}

#[test]
fn a_grouping_set_shows_a_value_of_its_own_rows() {
    check(&[
        (
            "SELECT id, x FROM (VALUES (1, 1.0), (2, 1.00)) z(id, x) GROUP BY ROLLUP (id, x) HAVING id > 0 ORDER BY 1, 2",
            "1|1.0;1|NULL;2|1.00;2|NULL",
        ),
        (
            "SELECT f FROM (VALUES (1, '-0'::real), (2, '0'::real)) z(id, f) GROUP BY CUBE (id, f) HAVING id > 0 ORDER BY id, f",
            "-0;NULL;0;NULL",
        ),
    ]);
}

#[test]
fn a_correlated_subquery_sees_the_sign_of_zero() {
    check(&[
        (
            "SELECT (SELECT max(f::text || a) FROM n) FROM (VALUES (1, '-0'::real), (2, '0'::real)) z(id, f) ORDER BY id",
            "-03;03",
        ),
        (
            "SELECT (SELECT (SELECT f::text FROM n LIMIT 1) FROM n LIMIT 1) FROM (VALUES (1, '-0'::real), (2, '0'::real)) z(id, f) ORDER BY id",
            "-0;0",
        ),
    ]);
}

#[test]
fn a_recursive_union_is_refused_if_equal_values_can_differ() {
    check(&[
        (
            "SELECT * FROM (WITH RECURSIVE r(x) AS (SELECT interval '1 day' UNION SELECT interval '24 h' FROM r) SELECT * FROM r) s",
            "0A000",
        ),
        (
            "SELECT * FROM (WITH RECURSIVE r(x) AS (SELECT '1'::jsonb UNION SELECT '1.0'::jsonb FROM r) SELECT * FROM r) s",
            "0A000",
        ),
    ]);
}
