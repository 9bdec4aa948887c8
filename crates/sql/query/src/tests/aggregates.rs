//! Aggregates and window frames.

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
