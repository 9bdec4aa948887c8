//! Whole queries with the rows that PostgreSQL 15 returns for them, from `queries.txt`.

use super::{context, names, rows, rows_in};

#[test]
fn queries_return_the_rows_of_postgres() {
    let context = context("UTC");
    let mut lines = include_str!("queries.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let with = lines.next().expect("the relations");
    let mut differences = Vec::new();
    while let (Some(query), Some(expected)) = (lines.next(), lines.next()) {
        let (kind, expected) = expected.trim().split_once(':').expect("a kind of result");
        let mut rows = rows_in(&context, &format!("{with} {query}")).unwrap_or_else(|error| vec![format!("{error:?}")]);
        if kind == "rows" {
            rows.sort();
        }
        if rows.join("; ") != expected.trim() {
            differences.push(format!("{query}\n  expected{expected}\n  returned {}", rows.join("; ")));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn resolved_columns_keep_their_names() {
    assert_eq!(names("SELECT * FROM v FULL JOIN t USING (a)"), ["a", "twice", "b", "c"]);
    assert_eq!(names("SELECT -a AS a, b FROM t ORDER BY a + 1"), ["a", "b"]);
}

#[test]
fn the_order_of_a_subquery_reaches_the_client_but_not_a_materialized_view() {
    let query = "SELECT b FROM (SELECT * FROM t ORDER BY a DESC) s WHERE b <> ''";
    assert_eq!(rows(query), ["z", "x"]);
    assert!(!context("UTC").maintainable(query).expect("a plan").to_string().contains("Sort"));
}

#[test]
fn a_percentile_needs_within_group() {
    let error = rows_in(&context("UTC"), "SELECT percentile_cont(k, 0.5) FROM m").unwrap_err();
    assert_eq!(error.sqlstate, "42809");
}

#[test]
fn a_sum_of_more_than_38_digits_is_an_error() {
    let from = "FROM (SELECT g, 9.5e34::numeric(38, 2) AS n FROM generate_series(1, 72) g) s";
    for (sum, rest) in [
        ("sum(n)", ""),
        ("avg(n)", ""),
        ("sum(n)", "GROUP BY g % 2"),
        ("sum(n) OVER (ORDER BY g ROWS 20 PRECEDING)", ""),
    ] {
        let error = rows_in(&context("UTC"), &format!("SELECT {sum} {from} {rest}")).expect_err(sum);
        assert_eq!(error.sqlstate, "22003", "{error:?}");
    }
    assert_eq!(rows(&format!("SELECT sum(CASE WHEN g > 36 THEN -n ELSE n END) = 0 {from}")), ["true"]);
}

#[test]
fn relations_are_joined_before_a_correlated_subquery_reads_them() {
    let query = "SELECT x.a FROM t x, t y, t z WHERE x.a = y.a AND y.a = z.a \
                 AND z.c < (SELECT max(c) FROM t WHERE t.a < x.a + y.a)";
    let plan = context("UTC").optimized(query).expect("a plan").to_string();
    assert!(!plan.contains("Cross Join"), "{plan}");
    assert_eq!(rows(query), ["2"]);
}

#[test]
fn a_range_frame_includes_the_null_keys_of_later_batches() {
    let frame = "ORDER BY nullif(g, g) RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING";
    let query = format!("SELECT DISTINCT count(*) OVER ({frame}) FROM generate_series(1, 20000) AS g");
    assert_eq!(rows(&query), ["20000"]);
}

#[test]
fn a_series_and_a_recursion_keep_their_order_with_several_threads() {
    let context = super::context_with(crate::QuerySettings { partitions: 4, batch_rows: 2, ..Default::default() });
    let recursion = "(WITH RECURSIVE w(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM w WHERE n < 99) SELECT n FROM w)";
    for source in ["generate_series(0, 99)", recursion] {
        let query = format!("SELECT string_agg((g % 10)::text, '') FROM {source} AS s(g) WHERE g >= 0");
        assert_eq!(rows_in(&context, &query).expect("rows"), ["0123456789".repeat(10)], "{source}");
    }
}

#[test]
fn union_all_returns_one_branch_after_the_other() {
    let context = super::context_with(crate::QuerySettings { partitions: 4, batch_rows: 2, ..Default::default() });
    let slow = "SELECT count(*) AS x FROM generate_series(1, 300) AS g GROUP BY g > 0";
    for (query, expected) in [
        (format!("{slow} UNION ALL SELECT 7 UNION ALL SELECT 2"), "300; 7; 2"),
        (format!("{slow} UNION ALL SELECT '7' LIMIT 1"), "300"),
        (format!("SELECT ARRAY({slow} UNION ALL SELECT 7)"), "{300,7}"),
        (format!("SELECT lag(x) OVER () FROM ({slow} UNION ALL SELECT 7) s"), "NULL; 300"),
        (format!("SELECT DISTINCT ON (x > 0) x FROM ({slow} UNION ALL SELECT 7) s"), "300"),
        ("SELECT 1 UNION ALL SELECT 1 / (a - a) FROM t LIMIT 1".into(), "1"),
        ("SELECT '9' UNION ALL (SELECT a FROM t ORDER BY a DESC) UNION ALL VALUES (8), (0)".into(), "9; NULL; 2; 1; 8; 0"),
        ("SELECT (SELECT b FROM t WHERE a = g UNION ALL SELECT '-' LIMIT 1) FROM generate_series(0, 1) AS g ORDER BY g".into(), "-; x"),
        ("SELECT ARRAY(SELECT a + 5 UNION ALL SELECT a UNION ALL SELECT 3) FROM t WHERE a = 1".into(), "{6,1,3}"),
    ] {
        assert_eq!(rows_in(&context, &query).expect(&query).join("; "), expected, "{query}");
    }
}

/// A sort changes the order of ties only if there are many.
#[test]
fn generated_rows_keep_their_order_through_joins_and_sorts() {
    let sorted = "(SELECT g FROM generate_series(1, 2) g ORDER BY g DESC) s";
    for source in [
        "SELECT * FROM generate_series(299, 0, -1)",
        "WITH RECURSIVE w(n) AS (SELECT 299 UNION ALL SELECT n - 1 FROM w WHERE n > 0) SELECT n FROM w",
        "SELECT generate_series(298 + a::int, 0, -1) FROM t WHERE a = 1",
        "SELECT e FROM t, generate_series(298 + a::int, 0, -1) e WHERE a = 1",
        "SELECT * FROM generate_series(299, 290, -1) UNION ALL SELECT * FROM generate_series(289, 0, -1)",
        &format!("SELECT generate_series(g * 150 - 1, g * 150 - 150, -1) FROM {sorted}"),
        &format!("SELECT e FROM {sorted}, generate_series(g * 150 - 1, g * 150 - 150, -1) e"),
        "SELECT e FROM (SELECT a, generate_series(a * 150 - 1, a * 150 - 150, -1) e FROM t ORDER BY a DESC) s",
        "SELECT e + 300 - count(*) OVER () FROM (SELECT e FROM generate_series(0, 299) e ORDER BY e DESC) s",
    ] {
        let source = format!("SELECT * FROM ({source}) q(x)");
        for query in [
            format!("{source} LIMIT 1 OFFSET 40"),
            format!("(SELECT a FROM t ORDER BY a) UNION ALL {source} LIMIT 1 OFFSET 43"),
            format!("SELECT ({source} WHERE x > o.a LIMIT 1 OFFSET 40) FROM t o WHERE a = 1"),
        ] {
            assert_eq!(rows(&query), ["259"], "{query}");
        }
    }
}

#[test]
fn the_elements_of_a_sorted_row_stay_together() {
    let ties = "(SELECT g FROM generate_series(1, 3) g ORDER BY g < 3) s";
    for query in
        [format!("SELECT unnest(ARRAY[9, 0]) FROM {ties}"), format!("SELECT e FROM {ties}, unnest(ARRAY[9, g * 0]) e")]
    {
        assert_eq!(rows(&query).join(" "), "9 0 9 0 9 0", "{query}");
    }
    let lateral = "SELECT e FROM (SELECT g FROM generate_series(1, 3) g ORDER BY g DESC) s, unnest(ARRAY[g, 0]) e";
    assert_eq!(rows(lateral).join(" "), "3 0 2 0 1 0");
}

#[test]
fn a_subquery_can_build_an_array_of_uuids() {
    let id = "b0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    for value in [format!("ARRAY(SELECT '{id}'::uuid)"), format!("(SELECT array_agg('{id}'::uuid))")] {
        assert_eq!(rows(&format!("SELECT {value}")), [format!("{{{id}}}")]);
    }
}

#[test]
fn null_is_not_a_distinct_value_of_constant_rows() {
    for from in ["(SELECT NULL::int AS a FROM (VALUES (0), (1)) v) s", "t RIGHT JOIN (VALUES (0), (1)) v ON false"] {
        assert_eq!(rows(&format!("SELECT count(DISTINCT a), count(*) FROM {from}")), ["0|2"], "{from}");
    }
}

#[test]
fn an_element_that_is_added_to_a_constant_null_array_is_its_only_one() {
    let null = "nullif(ARRAY[7::bigint], ARRAY[7::bigint])";
    assert_eq!(rows(&format!("SELECT array_append({null}, 1::bigint)")), ["{1}"]);
    assert_eq!(rows(&format!("SELECT array_prepend(a, {null}) FROM t")), ["{1}", "{2}", "{NULL}"]);
}
