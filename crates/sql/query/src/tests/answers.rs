//! Tests of single expressions. Each is listed with the value that PostgreSQL gives it, and is planned and run as a
//! query.

use super::{context, rows, rows_in, value};

fn check(table: &[(&str, &str)]) {
    let wrong: Vec<_> = table
        .iter()
        .filter_map(|(expression, wanted)| {
            let found = super::rows_in(&context("UTC"), &format!("SELECT {expression}"));
            let found = found.map_or_else(|error| format!("error {}: {error}", error.sqlstate), |rows| rows.join(";"));
            (found != *wanted).then(|| format!("{expression} is {found}, not {wanted}"))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn numbers() {
    check(&[
        ("7 / 2", "3"),
        ("-2 ^ 2", "4"),
        ("1e15::float8 = 1000000000000000::float8", "true"),
        ("-7 / 2", "-3"),
        ("7 % 3", "1"),
        ("0.1 + 0.2", "0.3"),
        ("7.0 / 2", "3.5000000000000000"),
        ("-2 / 3.0", "-0.66666666666666666667"),
        ("1 / 0.0", "error 22012: division by zero"),
        ("(1e15::numeric * 1.5 * 1.5) / (1e15::numeric * 1.5)", "1.5000000000000000"),
        ("1.1::numeric * 1.1::numeric * 1.1::numeric", "1.331"),
        ("1.10", "1.10"),
        ("2.5::int", "3"),
        ("3.5::int", "4"),
        ("-2.5::int", "-3"),
        ("2.5::double precision::int", "2"),
        ("2.7::bigint", "3"),
        ("'12'::int + 1", "13"),
        ("1e3::float8", "1000"),
        ("'NaN'::float8 > 'Infinity'::float8", "true"),
        ("12345678901234567890.123::numeric(30,3)", "12345678901234567890.123"),
        ("round(2.345, 2)", "2.35"),
        ("round(2.5::float8)", "2"),
        ("round(2.5)", "3"),
        ("power(2, 10)", "1024"),
        ("greatest(1, NULL, 3)", "3"),
        ("coalesce(NULL, 5)", "5"),
        ("ceiling(1.2::float8)", "2"),
        ("sign(-3)", "-1"),
        ("mod(7 + 1, 3)", "2"),
        ("1e300::float8", "1e+300"),
        ("width_bucket(5.35, 0.024, 10.06, 5)", "3"),
        ("width_bucket(-1, 0, 10, 5)", "0"),
        ("width_bucket(10, 10, 0, 5)", "1"),
        ("to_char(1234567.891, 'FM9,999,999.00')", "1,234,567.89"),
        ("to_char(1234.5, '9,999,999.99')", "     1,234.50"),
        ("to_char(-12, '999')", " -12"),
        ("to_char(12, '999')", "  12"),
        ("to_char(0, '999')", "   0"),
        ("to_char(0.5, '99.99')", "   .50"),
        ("to_char(0.5, 'FM90.009')", "0.50"),
        ("to_char(1.5, 'FM99.99')", "1.5"),
        ("to_char(7, 'FM000')", "007"),
        ("to_char(1234, '999')", " ###"),
        ("to_char(-5, 'FM99MI')", "5-"),
        ("to_char(-5, '99PR')", " <5>"),
        ("to_char(5, 'FMS99')", "+5"),
        ("to_char(2.5::float8, 'FM9.99')", "2.5"),
        ("9223372036854775806 + 1", "9223372036854775807"),
        ("9223372036854775807 + 1", "error 22003: value out of range: Overflow happened on: 9223372036854775807 + 1"),
        ("-9223372036854775807 - 2", "error 22003: value out of range: Overflow happened on: -9223372036854775807 - 2"),
        ("4611686018427387904 * 2", "error 22003: value out of range: Overflow happened on: 4611686018427387904 * 2"),
    ]);
}

#[test]
fn texts() {
    check(&[
        ("'a' || 'b'", "ab"),
        ("'a' || NULL", "NULL"),
        ("'n' || 1", "n1"),
        ("'Hello' ILIKE 'h%'", "true"),
        ("'pg_x' LIKE 'pg/_%' ESCAPE '/'", "true"),
        ("'pgax' LIKE 'pg/_%' ESCAPE '/'", "false"),
        ("'A0EEBC99-9c0b4ef8bb6d6bb9bd380a11'::uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
        ("'\\x00ff'::bytea::text", "\\x00ff"),
        ("'a'::bytea = '\\x61'", "true"),
        ("'foo' ~ '^f'", "true"),
        ("'foo' ~* '^F'", "true"),
        ("'foo' !~ 'x'", "true"),
        ("format('%s of %I, %L %% %1$s', 1, 'a b', NULL)", "1 of \"a b\", NULL % 1"),
        ("ARRAY[1, 2] && ARRAY[2, 3]", "true"),
        ("substring('hello' from 2 for 3)", "ell"),
        ("position('l' in 'hello')", "3"),
        ("split_part('a,b,c', ',', 2)", "b"),
        ("upper('ä')", "Ä"),
        ("'äbc'::varchar(2)", "äb"),
        ("(1000 + 1)::char(2)", "10"),
        ("NULL::varchar(2)", "NULL"),
        ("true::text", "true"),
        ("1.50::text", "1.50"),
        ("'abc'::bytea::text", "\\x616263"),
        ("quote_ident('a b')", "\"a b\""),
        ("'x' = ANY (ARRAY['x', 'y'])", "true"),
        ("'{1, 2}'::int[]", "{1,2}"),
        ("'{}'::int[]", "{}"),
        ("'{1,}'::int[]", "error 22P02: malformed array literal: \"{1,}\""),
        ("'{\"a}'::text[]", "error 22P02: malformed array literal: \"{\"a}\""),
        ("'{\"a,b\", null, c}'::text[]", "{\"a,b\",NULL,c}"),
        ("regexp_split_to_array('a1b22c', '[0-9]+')", "{a,b,c}"),
        ("regexp_split_to_array('hello', '')", "{h,e,l,l,o}"),
    ]);
}

#[test]
fn times() {
    check(&[
        ("date '2024-03-01' - date '2024-02-28'", "2"),
        ("date '2024-02-28' + 2", "2024-03-01"),
        ("date '2024-01-31' + interval '1 month'", "2024-02-29 00:00:00"),
        ("timestamp '2024-03-01 12:30' - timestamp '2024-02-29 10:00'", "1 day 02:30:00"),
        ("timestamp '2024-01-01 00:00:00.5'", "2024-01-01 00:00:00.5"),
        ("timestamp '2024-01-01 10:00'::text", "2024-01-01 10:00:00"),
        ("timestamptz '2024-01-01 10:00+02'", "2024-01-01 08:00:00+00"),
        ("interval '1 year 2 months 3 days 04:05:06'", "1 year 2 mons 3 days 04:05:06"),
        ("interval '90 minutes'", "01:30:00"),
        ("age(timestamp '2001-04-10', timestamp '1957-06-13')", "43 years 9 mons 27 days"),
        ("age(date '2024-02-28', timestamp '2024-03-31 01:00')", "-1 mons -3 days -01:00:00"),
        ("localtimestamp > timestamp '2020-01-01'", "true"),
        ("interval '1 month' > interval '40 days'", "false"),
        ("interval '1 day' = interval '24 hours'", "true"),
        ("interval '1 day 02:00' * 2", "2 days 04:00:00"),
        ("1.5 * interval '1 month'", "1 mon 15 days"),
        ("interval '1 day' / 4", "06:00:00"),
        ("extract(year from timestamp '2024-05-06')", "2024"),
        ("extract(second from timestamp '2024-05-06 07:08:09.5')", "9.500000"),
        ("date_trunc('month', timestamp '2024-05-06 07:08')", "2024-05-01 00:00:00"),
        ("to_char(timestamp '2024-05-06 17:08:09', 'YYYY-MM-DD HH24:MI:SS')", "2024-05-06 17:08:09"),
        ("to_char(timestamp '2024-05-06 17:08:09', 'yyyy-mm-dd hh24:mi:ss MON')", "2024-05-06 17:08:09 MAY"),
        ("to_char(date '2024-05-06', 'FMDay, DDth FMMon YYYY')", "Monday, 06th May 2024"),
        ("timestamptz '2024-07-01 12:00+00' AT TIME ZONE 'Europe/Berlin'", "2024-07-01 14:00:00"),
        ("timestamp '2024-07-01 12:00' AT TIME ZONE 'Europe/Berlin'", "2024-07-01 10:00:00+00"),
        ("timestamp '2024-03-31 02:30' AT TIME ZONE 'Europe/Berlin'", "2024-03-31 01:30:00+00"),
        ("tumble(timestamp '2024-01-01 10:07', interval '5 minutes')", "2024-01-01 10:05:00"),
        ("tumble(timestamp '2024-01-01 10:07', 'PT5M')", "2024-01-01 10:05:00"),
        ("tumble(timestamp '2024-01-02 01:32', '1 day', '+6 hours')", "2024-01-01 06:00:00"),
        ("tumble_end(timestamp '2024-01-01 10:07', interval '5 minutes')", "2024-01-01 10:10:00"),
    ]);
    let hops = "SELECT hop(timestamp '2024-01-01 10:07', interval '5 minutes', interval '10 minutes')";
    assert_eq!(rows(hops), ["2024-01-01 10:00:00", "2024-01-01 10:05:00"]);
}

#[test]
fn days_have_25_hours_where_clocks_go_back() {
    let berlin = context("Europe/Berlin");
    let ask = |query: &str| rows_in(&berlin, query).unwrap_or_else(|error| panic!("{query}: {error:?}"));
    assert_eq!(ask("SELECT timestamptz '2024-10-27 00:30' + interval '1 day'"), ["2024-10-28 00:30:00+01"]);
    assert_eq!(ask("SELECT timestamptz '2024-10-27 00:30' + interval '24 hours'"), ["2024-10-27 23:30:00+01"]);
    assert_eq!(ask("SELECT date_trunc('day', timestamptz '2024-07-01 23:30+00')"), ["2024-07-02 00:00:00+02"]);
    assert_eq!(ask("SELECT timestamptz '2024-07-01 12:00'::text"), ["2024-07-01 12:00:00+02"]);
}

#[test]
fn json() {
    check(&[
        (r#"'{"a": {"b": [1, 2]}}'::jsonb -> 'a' -> 'b' -> 1"#, "2"),
        (r#"'{"a": "x"}'::jsonb ->> 'a'"#, "x"),
        (r#"'{"a": "x"}'::jsonb -> 'a'"#, "\"x\""),
        (r#"'{"a": {"b": 5}}'::jsonb #>> ARRAY['a', 'b']"#, "5"),
        (r#"'{"a": 1, "b": 1}'::jsonb || '{"b": 2}'"#, r#"{"a": 1, "b": 2}"#),
        (r#"'[1, 2]'::jsonb || '{"a": 3}'"#, r#"[1, 2, {"a": 3}]"#),
        (r#"'{"a": 1}'::jsonb ? 'a'"#, "true"),
        (r#"'{"a": 1}'::jsonb ?| ARRAY['b', 'a']"#, "true"),
        (r#"'{"a": 1}'::jsonb ?& ARRAY['b', 'a']"#, "false"),
        (r#"'{"a": 1, "b": [1, 2]}'::jsonb @> '{"b": [2]}'"#, "true"),
        (r#"'{"a": 1}'::jsonb @> '{"a": 2}'"#, "false"),
        (r#"jsonb_typeof('[1]'::jsonb)"#, "array"),
        (r#"jsonb_array_length('[1, 2, 3]'::jsonb)"#, "3"),
        (r#"jsonb_build_object('a', 1, 'b', 'x')"#, r#"{"a": 1, "b": "x"}"#),
        (r#"('{"n": 41}'::jsonb ->> 'n')::int + 1"#, "42"),
        (r#"'{"a": 1}'::jsonb -> 'b'"#, "NULL"),
    ]);
    assert_eq!(rows(r#"SELECT jsonb_array_elements('[1, "x"]'::jsonb)"#), ["1", "\"x\""]);
}

#[test]
fn nulls_and_nan_are_greatest() {
    assert_eq!(rows("SELECT b FROM t ORDER BY b"), ["x", "z", "NULL"]);
    assert_eq!(rows("SELECT b FROM t ORDER BY b DESC"), ["NULL", "z", "x"]);
    let nan = "SELECT x FROM (VALUES (1.5::float8), ('NaN'), (NULL), ('Infinity')) AS v(x) ORDER BY x";
    assert_eq!(rows(nan), ["1.5", "Infinity", "NaN", "NULL"]);
    let intervals = "SELECT i FROM (VALUES (interval '1 month'), (interval '40 days'), (interval '1 hour')) AS v(i) ORDER BY i DESC";
    assert_eq!(rows(intervals), ["40 days", "1 mon", "01:00:00"]);
}

#[test]
fn series_and_sets() {
    assert_eq!(rows("SELECT * FROM generate_series(1, 3)"), ["1", "2", "3"]);
    assert_eq!(rows("SELECT generate_series(1, 3)"), ["1", "2", "3"]);
    assert_eq!(rows("SELECT 6 / n FROM unnest(ARRAY[1, 2]) n WHERE n.n > 1"), ["3"]);
    assert_eq!(rows("SELECT g FROM generate_series(1, 5, 2) AS g"), ["1", "3", "5"]);
    assert_eq!(rows("SELECT a FROM t EXCEPT SELECT 1 ORDER BY a"), ["2", "NULL"]);
    assert_eq!(
        rows("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3) SELECT i FROM n"),
        ["1", "2", "3"]
    );
    assert_eq!(rows("SELECT DISTINCT ON (a % 2) a FROM t WHERE a IS NOT NULL ORDER BY a % 2, a"), ["2", "1"]);
}

#[test]
fn aggregates_and_windows() {
    assert_eq!(
        rows("SELECT count(*), count(b), sum(a), sum(c), avg(c), min(b), max(a) FROM t"),
        ["3|2|3|1.25|0.62500000000000000000|x|2"]
    );
    let sums =
        "SELECT sum(n), sum(DISTINCT n + 0), max(sum(n)) OVER () FROM (VALUES (9223372036854775807), (1)) AS v(n)";
    assert_eq!(rows(sums), ["9223372036854775808|9223372036854775808|9223372036854775808"]);
    assert_eq!(rows("SELECT sum(a) OVER (ORDER BY a) FROM t WHERE a > 0 ORDER BY a"), ["1", "3"]);
    assert_eq!(rows("SELECT string_agg(b, ',' ORDER BY b) FROM t"), ["x,z"]);
    assert_eq!(rows("SELECT array_agg(a ORDER BY a) FROM t"), ["{1,2,NULL}"]);
    assert_eq!(rows("SELECT bool_and(a > 0), bool_or(a > 1) FROM t"), ["true|true"]);
    assert_eq!(rows("SELECT count(*) FILTER (WHERE a > 1) FROM t"), ["1"]);
    assert_eq!(rows("SELECT a, row_number() OVER (ORDER BY a) FROM t ORDER BY a"), ["1|1", "2|2", "NULL|3"]);
    let sessions = "SELECT m, session_start(m, interval '5 minutes') OVER (ORDER BY m) FROM (VALUES \
        (timestamp '2024-01-01 10:00'), (timestamp '2024-01-01 10:04'), (timestamp '2024-01-01 10:20')) AS v(m) ORDER BY m";
    let starts: Vec<_> = rows(sessions).iter().map(|row| row[31..].to_owned()).collect();
    assert_eq!(starts, ["10:00:00", "10:00:00", "10:20:00"]);
}

#[test]
fn subqueries_are_values() {
    let below = "SELECT a, (SELECT count(*) FROM t AS x WHERE x.a < t.a) FROM t ORDER BY a";
    assert_eq!(rows(below), ["1|0", "2|1", "NULL|0"]);
    let running =
        "SELECT a, (SELECT sum(x.a) + 1 FROM t AS x WHERE x.a <= t.a) AS total FROM t WHERE a > 0 ORDER BY total";
    assert_eq!(rows(running), ["1|2", "2|4"]);
    assert_eq!(rows("SELECT a FROM t WHERE (SELECT count(*) FROM t AS x WHERE x.a > t.a) = 1"), ["1"]);
    assert_eq!(rows("SELECT a, (SELECT max(x.b) FROM t AS x WHERE x.a = t.a) FROM t ORDER BY a").len(), 3);
    let within = "SELECT 1 IN (SELECT a FROM t), 3 IN (SELECT a FROM t), 3 NOT IN (SELECT a FROM t WHERE a > 0), 3 IN (SELECT a FROM t WHERE a > 5)";
    assert_eq!(rows(within), ["true|NULL|true|false"]);
    assert_eq!(
        rows("SELECT a IN (SELECT x.a + 1 FROM t AS x WHERE x.a > 0) FROM t ORDER BY a"),
        ["false", "true", "NULL"]
    );
    assert_eq!(
        rows("SELECT a, EXISTS (SELECT 1 FROM t AS x WHERE x.a > t.a) FROM t ORDER BY a"),
        ["1|true", "2|false", "NULL|false"]
    );
}

#[test]
fn subqueries_as_values_keep_their_meaning() {
    // A column of the outer query may be called anything.
    assert_eq!(
        rows("SELECT value IN (SELECT a FROM t WHERE a > 0) FROM (VALUES (1), (7)) AS v(value) ORDER BY value"),
        ["true", "false"]
    );
    assert_eq!(rows("SELECT EXISTS (WITH w AS (SELECT a FROM t) SELECT 1 FROM w WHERE a > 5)"), ["false"]);
    assert_eq!(rows("SELECT EXISTS (SELECT a FROM t ORDER BY a)"), ["true"]);
}

#[test]
fn subqueries_order_rows() {
    // Order by an expression that is not a result column, regardless of column names.
    let least = "SELECT -a AS b FROM t WHERE a > 0 ORDER BY (SELECT count(*) FROM t AS x WHERE x.a > t.a), b";
    assert_eq!(rows(least), ["-2", "-1"]);
    let same =
        "SELECT upper(b) FROM t ORDER BY (SELECT max(x.a) FROM t AS x WHERE x.b = t.b) DESC NULLS LAST, b LIMIT 1";
    assert_eq!(rows(same), ["X"]);
    let within = "SELECT a FROM t WHERE a > 0 ORDER BY CASE WHEN a + 1 IN (SELECT a FROM t) THEN 1 ELSE 0 END, 1";
    assert_eq!(rows(within), ["2", "1"]);
}

#[test]
fn an_array_of_no_rows_is_empty() {
    let sorted = "SELECT ARRAY(SELECT a FROM t WHERE a > 100), ARRAY(SELECT a FROM t WHERE a > 0 ORDER BY 1)";
    assert_eq!(rows(sorted), ["{}|{1,2}"]);
    let of_each = "SELECT ARRAY(SELECT x.a FROM t AS x WHERE x.a = t.a + 1) FROM t WHERE a > 0 ORDER BY a";
    assert_eq!(rows(of_each), ["{2}", "{}"]);
}

#[test]
fn json_is_gathered_and_spread() {
    let gathered = "SELECT jsonb_agg(a ORDER BY a DESC) FILTER (WHERE a > 0), jsonb_object_agg(b, a) FILTER (WHERE b IS NOT NULL), jsonb_agg(a) FILTER (WHERE a > 5) FROM t";
    assert_eq!(rows(gathered), ["[2, 1]|{\"x\": 1, \"z\": null}|NULL"]);
    let spread = "SELECT item->>'k', item.value->>'k' FROM jsonb_array_elements('[{\"k\": 1}, {\"k\": 2}]') AS item";
    assert_eq!(rows(spread), ["1|1", "2|2"]);
    assert_eq!(rows("SELECT value FROM jsonb_array_elements('[7]')"), ["7"]);
    assert_eq!(rows("SELECT * FROM string_to_table('a,b', ',')"), ["a", "b"]);
}

#[test]
fn aggregates_of_ordered_values() {
    let values = "FROM (VALUES (1, 'x'), (2, 'y'), (2, 'y'), (9, 'x'), (NULL, NULL)) AS v(n, s)";
    let all = format!(
        "SELECT mode() WITHIN GROUP (ORDER BY n), mode() WITHIN GROUP (ORDER BY s), percentile_disc(0.5) WITHIN GROUP (ORDER BY n), \
         percentile_disc(0) WITHIN GROUP (ORDER BY s DESC), percentile_disc(0.9) WITHIN GROUP (ORDER BY n) FILTER (WHERE n < 9) {values}"
    );
    assert_eq!(rows(&all), ["2|x|2|y|2"]);
    assert_eq!(rows("SELECT mode() WITHIN GROUP (ORDER BY a) FROM t WHERE a > 9"), ["NULL"]);
}

#[test]
fn averages_of_decimals_have_all_digits() {
    assert_eq!(rows("SELECT avg(x) FROM (VALUES (1.0), (2.0), (2.0)) AS v(x)"), ["1.6666666666666667"]);
    assert_eq!(rows("SELECT avg(c) FROM t WHERE a > 9"), ["NULL"]);
    assert_eq!(
        rows("SELECT b, avg(c) AS mean, avg(DISTINCT c) FILTER (WHERE a < 2) FROM t GROUP BY b HAVING avg(c) > 1"),
        ["x|1.50000000000000000000|1.50000000000000000000"]
    );
}

#[test]
fn the_clock_is_asked_once_a_statement() {
    assert_eq!(value("now() = statement_timestamp()"), "true");
    assert_eq!(value("now() > timestamptz '2020-01-01 00:00+00'"), "true");
    assert_eq!(value("current_user"), "daybook");
    assert!(value("version()").starts_with("PostgreSQL 16"));
}

#[test]
fn equal_rows_count_in_set_operations() {
    let left = "SELECT x FROM (VALUES (1), (1), (1), (2), (NULL), (NULL)) AS a(x)";
    assert_eq!(
        rows(&format!("{left} EXCEPT ALL (SELECT 1 UNION ALL SELECT NULL) ORDER BY x")),
        ["1", "1", "2", "NULL"]
    );
    assert_eq!(rows(&format!("{left} INTERSECT ALL VALUES (1), (1), (7) ORDER BY x")), ["1", "1"]);
    assert_eq!(rows(&format!("{left} INTERSECT VALUES (1), (1) ORDER BY x")), ["1"]);
}

#[test]
fn constants_take_the_type_of_the_other_operand() {
    for (query, expected) in [
        ("SELECT x FROM (VALUES (0.1::float8 + 0.2::float8)) AS t(x) WHERE x = 0.3", vec![]),
        (
            "SELECT x > 0.0 AND x BETWEEN 0.0 AND 0.5 AND x NOT IN (0.25) FROM (VALUES (1e-20::float8)) AS t(x)",
            vec!["true"],
        ),
        ("SELECT x > 0.5 FROM (VALUES ('1e300'::float8), ('NaN')) AS t(x)", vec!["true", "true"]),
        (
            "SELECT count(*) FROM (VALUES (timestamptz '2026-03-28 10:00+00')) AS t(x) WHERE x >= '2026-03-28 11:00+02' AND x < '2026-03-28T10:01Z'",
            vec!["1"],
        ),
        (
            "SELECT count(*) FROM (VALUES ('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid)) AS t(x) WHERE x = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'",
            vec!["1"],
        ),
        ("SELECT '{\"b\": 1, \"a\": 2}'::jsonb = '{\"a\":2,\"b\":1}'", vec!["true"]),
        ("SELECT jsonb_build_object('b', NULL), jsonb_build_array(1, NULL)", vec!["{\"b\": null}|[1, null]"]),
        ("SELECT a FROM t WHERE a > 0 ORDER BY a OFFSET 1 FETCH FIRST 1 ROW ONLY", vec!["2"]),
    ] {
        assert_eq!(rows(query), expected, "{query}");
    }
}

#[test]
fn a_failing_constant_is_an_error_without_rows_unless_a_condition_excludes_it() {
    check(&[
        ("CASE WHEN a > 5 THEN 0 / 0.00 END, coalesce(1, 1 / 0) FROM t WHERE a = 1", "NULL|1"),
        ("a FROM t WHERE a = 1 AND (true OR 0 / 0.00 > 1)", "1"),
        ("a FROM (SELECT a, 0 / 0.00 AS unused FROM t) s WHERE a = 1", "1"),
    ]);
    for (value, sqlstate) in [("0 / 0.00", "22012"), ("a + (1 % 0.0)", "22012"), ("2147483647 + 1", "22003")] {
        for query in [
            format!("SELECT a, {value} FROM t WHERE a > 5"),
            format!("SELECT a, {value} FROM t WHERE a > 5 ORDER BY a LIMIT 1"),
            format!("SELECT a FROM t WHERE a > 5 AND a < {value}"),
            format!("SELECT sum({value}) FROM t WHERE a > 5"),
            format!("SELECT a FROM t WHERE a > 5 ORDER BY a + ({value})"),
            format!("SELECT a FROM t WHERE a IN (SELECT {value} FROM t WHERE a > 5)"),
            format!("SELECT a FROM t UNION ALL SELECT {value} FROM t WHERE a > 5"),
        ] {
            let error = rows_in(&context("UTC"), &query).expect_err(&query);
            assert_eq!(error.sqlstate.to_string(), sqlstate, "{query}");
        }
    }
}

#[test]
fn the_results_of_a_window_are_sorted_like_any_other_value() {
    let from = "FROM (VALUES (1, NULL), (2, 5), (3, 4), (4, 9)) s(a, b) ORDER BY 1";
    check(&[
        (&format!("max(b) OVER (ORDER BY a) {from}"), "5;5;9;NULL"),
        (&format!("min(b) OVER (ORDER BY a) {from} DESC NULLS LAST"), "5;4;4;NULL"),
        (&format!("max(a) OVER (ORDER BY a DESC ROWS 1 PRECEDING) {from}"), "2;3;4;4"),
        (&format!("min(a) OVER (ORDER BY a ROWS 1 PRECEDING) {from} DESC NULLS LAST LIMIT 1"), "3"),
        (
            &format!("max(b) OVER (ORDER BY a ROWS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) {from} DESC"),
            "NULL;9;9;9",
        ),
    ]);
}

#[test]
fn logic_with_null_does_not_keep_the_order_of_its_operand() {
    let from = "FROM (SELECT a FROM t ORDER BY a LIMIT 9) s";
    check(&[
        (&format!("a > 1 OR NULL {from} ORDER BY 1"), "true;NULL;NULL"),
        (&format!("a {from} ORDER BY a > 1 OR NULL LIMIT 1"), "2"),
        (&format!("a < 2 AND NULL {from} ORDER BY 1 DESC NULLS LAST"), "false;NULL;NULL"),
    ]);
}

#[test]
fn an_outer_sort_does_not_change_which_rows_a_limit_keeps() {
    let limited = "(SELECT * FROM (VALUES (5), (4), (3), (2), (1)) v(a) ORDER BY a LIMIT 1) s";
    check(&[
        (&format!("a FROM {limited} ORDER BY a > 9"), "1"),
        (&format!("a, ARRAY[1] FROM {limited} ORDER BY 2"), "1|{1}"),
    ]);
}

#[test]
fn a_join_of_sorted_inputs_is_sorted_again() {
    let left = "(SELECT * FROM (VALUES (1), (2)) v(k) ORDER BY k LIMIT 9) l";
    let right = "(SELECT * FROM (VALUES (0, 2), (0, 1), (5, 1)) v(a, k) ORDER BY a, k DESC LIMIT 9) r";
    let ties = "(SELECT * FROM (VALUES (0, 1), (0, 1), (5, 1)) v(a, k) ORDER BY a LIMIT 9) r";
    check(&[
        (&format!("r.a, l.k FROM {left} JOIN {right} ON l.k = r.k ORDER BY 1, 2"), "0|1;0|2;5|1"),
        (&format!("r.a, l.k FROM {left} JOIN {ties} ON l.k * 0 + 1 = r.k ORDER BY 1, 2 LIMIT 2"), "0|1;0|1"),
    ]);
}

#[test]
fn an_offset_without_a_limit_keeps_its_sort() {
    let rows = "FROM (VALUES (1, 30), (2, 10), (4, 20)) v(a, b) ORDER BY b";
    check(&[
        (&format!("sum(a) FROM (SELECT * {rows} OFFSET 1) s"), "5"),
        (&format!("a FROM (SELECT * {rows} OFFSET 1) s ORDER BY a"), "1;4"),
        (&format!("(SELECT a {rows} OFFSET 2)"), "1"),
    ]);
}

#[test]
fn a_column_and_its_cast_can_both_be_group_keys() {
    let times = "(VALUES (timestamp '2024-01-01 23:00'), ('2024-01-01 23:00')) v(at)";
    check(&[(&format!("at::date, count(*) FROM {times} GROUP BY at, at::date"), "2024-01-01|2")]);
}

#[test]
fn clauses_after_parentheses_belong_to_the_query_inside() {
    let numbers = "SELECT * FROM (VALUES (1), (2), (3)) v(a)";
    assert_eq!(rows(&format!("({numbers} LIMIT 2) ORDER BY a DESC")), ["3", "2"]);
    assert_eq!(rows(&format!("(({numbers} ORDER BY a LIMIT 2)) OFFSET 1")), ["2", "3"]);
}

#[test]
fn the_items_of_a_list_are_computed_for_each_row() {
    let item = "CASE WHEN b = 'x' THEN -7 ELSE a END";
    for (query, expected) in [
        (format!("SELECT a FROM t WHERE a + 0 IN ({item}, -1, -2, -3)"), vec!["2"]),
        (format!("SELECT a FROM t WHERE a NOT IN ({item}, -1, -2, -3)"), vec!["1"]),
        (format!("SELECT 2 IN (-1, {item}) FROM t"), vec!["false", "true", "NULL"]),
        (format!("SELECT a FROM (SELECT a, {item} AS i FROM t) s WHERE 2 IN (i, -1)"), vec!["2"]),
    ] {
        assert_eq!(rows(&query), expected, "{query}");
    }
}

#[test]
fn subqueries_and_joins_in_conditions() {
    let matched = "SELECT a FROM (VALUES (1), (2)) t(a) WHERE EXISTS (SELECT sum(b) FROM (VALUES (1)) u(b) WHERE b = a) ORDER BY a";
    assert_eq!(rows(matched), ["1", "2"]);
    assert_eq!(rows("SELECT a FROM t WHERE a = ANY (SELECT 2)"), ["2"]);
    assert_eq!(rows("SELECT u.a FROM (VALUES (1)) t(a) RIGHT JOIN (VALUES (2)) u(a) USING (a)"), ["2"]);
    assert!(rows_in(&context("UTC"), "SELECT length(repeat('x', 2000000000))").is_err());
}

#[test]
fn jsonb_numbers_are_normalized() {
    check(&[
        ("'[1e3, -0, 1.50]'::jsonb", "[1000, 0, 1.50]"),
        ("'1e3'::jsonb = '1000'::jsonb", "true"),
        ("to_jsonb(1e15::float8)", "1000000000000000"),
    ]);
}
