//! Tests aggregates and window frames. Each query must return the rows that PostgreSQL returns.

use super::scopes::check;

#[test]
fn a_sum_of_intervals_does_not_wrap_around() {
    check(&[
        ("SELECT sum(interval '2000000 hours') FROM n", "22008"),
        ("SELECT sum(interval '2000000000 days') OVER () FROM n", "22008"),
        ("SELECT avg(interval '2000000 hours') FROM n", "2000000:00:00"),
        (
            "SELECT sum(x), avg(x) FROM (VALUES (interval '1 mon'), (interval '1 day 1 s'), (NULL)) z(x)",
            "1 mon 1 day 00:00:01|15 days 12:00:00.5",
        ),
        ("SELECT avg(a * interval '1 day') FROM n WHERE id > 3", "NULL"),
    ]);
}

#[test]
fn distinct_is_not_ignored() {
    check(&[("SELECT covar_pop(DISTINCT a / 2, a / 2), count(a) FROM n", "0A000")]);
}

#[test]
fn a_correlation_of_large_values_keeps_its_digits() {
    check(&[("SELECT corr(id + 1e9, a + 1e9)::numeric(5,4) FROM n GROUP BY id > 0", "0.5000")]);
}

#[test]
fn bit_xor_of_no_values_is_null() {
    check(&[("SELECT bit_xor(nullif(a, 3)) OVER (ORDER BY id ROWS CURRENT ROW) FROM n", "1;NULL;2")]);
}

#[test]
fn the_bounds_of_a_range_are_not_rounded() {
    check(&[
        (
            "SELECT count(*) OVER (ORDER BY date '2024-01-01' + id RANGE BETWEEN '1 h' FOLLOWING AND '25 h' FOLLOWING) FROM n",
            "1;1;0",
        ),
        ("SELECT count(*) OVER (ORDER BY r RANGE 0.1 PRECEDING) FROM (VALUES (0::real), (0.1::real)) z(r)", "1;1"),
    ]);
}

#[test]
fn an_offset_that_cannot_be_applied_is_refused() {
    check(&[
        ("SELECT count(*) OVER (ORDER BY date '2024-01-01' + id RANGE 2 PRECEDING) FROM n", "0A000"),
        ("SELECT count(*) OVER (ORDER BY date '2024-01-01' + id RANGE '-1 h' PRECEDING) FROM n", "22013"),
        ("SELECT count(*) OVER (ORDER BY date 'infinity' + id RANGE '1 day' PRECEDING) FROM n", "22008"),
        ("SELECT lag(id, NULL::int) OVER (ORDER BY id) FROM n", "0A000"),
    ]);
}

#[test]
fn text_has_no_distance() {
    check(&[("SELECT count(*) OVER (ORDER BY a::text RANGE 1 PRECEDING) FROM n", "0A000")]);
}

#[test]
fn an_offset_can_be_computed_from_constants() {
    check(&[("SELECT lag(id, 1 + 1) OVER (ORDER BY id) FROM n", "NULL;NULL;1")]);
}

#[test]
fn a_row_has_one_random_value_for_each_call() {
    check(&[
        (
            "SELECT avg(nullif(random()::int, 0)) = 1, avg(2) FILTER (WHERE random() < 0.5) = 2, stddev(random()::int + 1000) < 0.6 FROM generate_series(1, 900)",
            "true|true|true",
        ),
        (
            "SELECT count(DISTINCT x) FROM (SELECT round(random()::numeric * 9) AS x FROM generate_series(1, 900) GROUP BY 1) s",
            "10",
        ),
        ("SELECT sum(DISTINCT round(random()::numeric * 9)) = 45 FROM generate_series(1, 900)", "true"),
        (
            "SELECT bool_and(x = 1) FROM (SELECT avg(nullif(random()::int, 0)) OVER () AS x FROM generate_series(1, 900)) s",
            "true",
        ),
    ]);
}
