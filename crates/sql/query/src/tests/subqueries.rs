//! Correlated subqueries that DataFusion cannot convert to joins, or converts wrongly.

use super::scopes::check;

#[test]
fn correlated_conditions_can_read_several_columns_of_one_name() {
    let pairs = "FROM n AS u, n AS v WHERE u.id = x.id AND v.id = x.a AND u.a > v.a";
    check(&[
        (&format!("SELECT id FROM n AS x WHERE EXISTS (SELECT {pairs})"), "2"),
        (&format!("SELECT (SELECT count(*) {pairs}) FROM n AS x ORDER BY id"), "0;1;0"),
        (&format!("SELECT id, k FROM n AS x, LATERAL (SELECT v.a AS k {pairs}) s"), "2|2"),
        ("SELECT id FROM n AS x WHERE id IN (SELECT a AS id FROM n WHERE n.id > x.id)", "2"),
        ("SELECT id FROM n AS x WHERE EXISTS (SELECT count(*) FROM n WHERE id > x.id AND a < x.a GROUP BY id)", "2"),
        (
            "SELECT id FROM n AS x WHERE EXISTS (SELECT FROM (SELECT a FROM n WHERE id = x.id) s JOIN t USING (a)) ORDER BY id",
            "1;3",
        ),
    ]);
}

#[test]
fn a_scalar_subquery_fails_only_if_it_has_several_rows() {
    check(&[
        ("SELECT (SELECT a FROM n WHERE id = x.a + 1) FROM n AS x ORDER BY id", "3;NULL;2"),
        ("SELECT (SELECT a FROM n WHERE id > x.id) FROM n AS x", "21000"),
        ("SELECT CASE WHEN id > 1 THEN (SELECT a FROM n WHERE id > x.id) END FROM n AS x ORDER BY id", "NULL;2;NULL"),
    ]);
}

#[test]
fn the_plan_grows_linearly_with_the_subqueries_of_a_select_list() {
    let nodes = |count: usize| {
        let values: Vec<_> = (0..count).map(|at| format!("(SELECT b FROM t WHERE a = x.a + {at})")).collect();
        let plan = super::context("UTC").plan(&format!("SELECT {} FROM t AS x", values.join(", ")));
        plan.expect("a plan").to_string().lines().count()
    };
    assert!(nodes(8) <= 8 * nodes(1));
}

#[test]
fn a_subquery_can_read_any_enclosing_query() {
    check(&[
        (
            "SELECT id FROM n AS x WHERE NOT EXISTS \
             (SELECT FROM n AS y WHERE NOT EXISTS (SELECT FROM n AS z WHERE z.id = y.id AND z.a <= x.a))",
            "2",
        ),
        ("SELECT (SELECT (SELECT (SELECT x.a + y.a)) FROM n AS y WHERE id = 2) FROM n AS x ORDER BY id", "4;6;5"),
        (
            "SELECT id FROM n AS x WHERE EXISTS (SELECT FROM t WHERE a = 1 AND x.a NOT IN (SELECT id FROM n WHERE id < 3))",
            "2",
        ),
        ("SELECT k FROM n AS x, LATERAL (SELECT (SELECT max(id) FROM n WHERE a < x.a) AS k) s ORDER BY id", "NULL;3;1"),
        (
            "SELECT id FROM n AS x WHERE a IN (SELECT id FROM (SELECT * FROM n WHERE id > x.id) s \
             WHERE a IN (SELECT id FROM n WHERE id < s.id GROUP BY id))",
            "2",
        ),
        ("SELECT (SELECT max((SELECT a FROM n WHERE id = x.a))) FROM n AS x", "0A000"),
    ]);
}

#[test]
fn a_correlated_subquery_can_have_distinct_on_values_and_a_right_join() {
    check(&[
        ("SELECT id, k FROM n, LATERAL (VALUES (a), (-id)) v(k) WHERE id = 2 ORDER BY k", "2|-2;2|3"),
        (
            "SELECT k FROM n AS x, LATERAL (SELECT DISTINCT ON (a / 2) id AS k FROM n WHERE id >= x.id ORDER BY a / 2, a) s \
             ORDER BY id, k",
            "1;3;3;3",
        ),
        (
            "SELECT (SELECT count(s.id) FROM (SELECT * FROM n WHERE id > x.id) s RIGHT JOIN n ON s.a = n.id) FROM n AS x ORDER BY id",
            "2;1;0",
        ),
        (
            "SELECT id FROM n AS x WHERE 5 IN (SELECT a AS e FROM n WHERE a <> x.a UNION ALL SELECT 7 UNION SELECT x.a + 2)",
            "2",
        ),
    ]);
}

#[test]
fn a_correlated_subquery_can_be_in_distinct_on_a_window_and_a_join_condition() {
    let smaller = "(SELECT count(*) FROM n WHERE a < x.a)";
    check(&[
        (&format!("SELECT DISTINCT ON (id / 2) {smaller} FROM n AS x ORDER BY id / 2, 1"), "0;1"),
        (&format!("SELECT sum({smaller}) OVER (ORDER BY id) FROM n AS x ORDER BY id"), "0;2;3"),
        (&format!("SELECT sum({smaller}), sum((SELECT count(*) FROM n WHERE a <= x.a)) FROM n AS x"), "3|6"),
        (
            &format!("SELECT x.id FROM n AS y LEFT JOIN n AS x ON x.id = y.id AND {smaller} = 1 ORDER BY y.id"),
            "NULL;NULL;3",
        ),
        (&format!("SELECT x.id FROM n AS x LEFT JOIN n AS y ON y.id = {smaller}"), "0A000"),
        ("SELECT x.id FROM n AS x JOIN n AS y ON x.id = y.id AND y.a >= ALL (SELECT a FROM n)", "2"),
        ("SELECT k FROM (SELECT a AS k FROM n ORDER BY (SELECT 1), k OFFSET 2) s", "3"),
    ]);
}

#[test]
fn a_lateral_relation_can_be_joined_with_using() {
    check(&[(
        "SELECT id, k FROM n AS x LEFT JOIN LATERAL (SELECT a, id AS k FROM n WHERE id >= x.id) s USING (a) ORDER BY id",
        "1|1;2|2;3|3",
    )]);
}

#[test]
fn exists_counts_the_rows_of_the_whole_subquery() {
    check(&[
        ("SELECT EXISTS (SELECT 1 FROM n WHERE id > 9 ORDER BY count(*))", "true"),
        ("SELECT count(*) FROM n WHERE EXISTS (SELECT count(*), generate_series(1, 0) FROM t)", "0"),
        ("SELECT count(*) FROM n AS x WHERE EXISTS (SELECT count(*) FROM n WHERE id > x.id + 9)", "3"),
    ]);
}

#[test]
fn a_row_is_compared_with_the_rows_of_a_subquery() {
    check(&[
        ("SELECT id FROM n WHERE (id, a) = ANY (SELECT 2, 3)", "2"),
        ("SELECT id FROM n WHERE (id, a) <> ALL (SELECT 2, 3) ORDER BY id", "1;3"),
    ]);
}

#[test]
fn functions_in_from_have_the_forms_of_postgres() {
    check(&[
        ("SELECT * FROM generate_series(5, 6) WITH ORDINALITY g(k) ORDER BY ordinality", "5|1;6|2"),
        ("SELECT k, l FROM n, LATERAL generate_series(3, a) WITH ORDINALITY g(k, l)", "3|1"),
        ("SELECT count(*) FROM n FULL JOIN unnest(ARRAY[1, 9]) u(k) ON k = id", "4"),
        ("SELECT string_to_table FROM string_to_table('a', ',')", "a"),
        ("SELECT * FROM n JOIN t", "42601"),
    ]);
}

#[test]
fn elements_keep_their_order() {
    let from = "FROM (SELECT a FROM t WHERE a = 2) s";
    for (query, wanted) in [
        (format!("SELECT ARRAY(SELECT x * 2 FROM unnest(ARRAY[3, a, 9]) x) AS v {from}"), "{6,4,18}"),
        (format!("SELECT ARRAY(SELECT m[1] FROM regexp_matches('c' || a, '(.)', 'g') m) AS v {from}"), "{c,2}"),
        (format!("SELECT ARRAY(SELECT x FROM (VALUES (3), (s.a), (9)) v(x)) AS v {from}"), "{3,2,9}"),
        (format!("SELECT ARRAY(SELECT y FROM unnest(ARRAY[a], ARRAY[7, 9, 8]) u(x, y)) AS v {from}"), "{7,9,8}"),
        (format!("SELECT (SELECT x FROM unnest(ARRAY[3, a, 9]) x LIMIT 1) AS v {from}"), "3"),
        (
            format!("SELECT array_agg(x) {from}, LATERAL (SELECT a AS x FROM t WHERE a <= s.a ORDER BY a DESC) l"),
            "{2,1}",
        ),
        (
            "SELECT array_agg(x) FROM (SELECT a FROM t ORDER BY a DESC) s, unnest(ARRAY[a, 0]) x".to_owned(),
            "{NULL,0,2,0,1,0}",
        ),
    ] {
        assert_eq!(super::rows(&query), [wanted], "{query}");
    }
}
