//! Syntax that the parser or the planner would misread or ignore.

use super::scopes::check;

#[test]
fn operators_are_read_as_in_postgres() {
    check(&[
        ("SELECT 1>-1, 1>=+2, 1<>-1, '[1, 2]'::jsonb->>-1", "true|false|true|2"),
        ("SELECT 1 + 1 ISNULL", "false"),
        ("SELECT 'a' ~ 'a' || 'x', true = 'a' ~ 'a'", "truex|true"),
    ]);
}

#[test]
fn the_clauses_of_an_aggregate_are_refused_for_other_functions() {
    check(&[
        ("SELECT round(sum(a)) FILTER (WHERE id = 1) FROM n", "42809"),
        ("SELECT abs(sum(a)) OVER () FROM n GROUP BY id", "42809"),
        ("SELECT mod(DISTINCT a, 2) FROM n", "42809"),
        ("SELECT every(a = 1) FILTER (WHERE id = 1), jsonb_agg(a ORDER BY a) FROM n", "true|[1, 2, 3]"),
    ]);
}

#[test]
fn a_string_is_not_an_alias() {
    check(&[("SELECT 'a'\n'b'", "42601")]);
}

#[test]
fn an_unknown_window_function_does_not_exist() {
    check(&[("SELECT rnak() OVER () FROM n", "42883")]);
}

#[test]
fn a_random_value_is_not_shared_or_repeated() {
    check(&[
        ("SELECT generate_series(1, 3), random()", "0A000"),
        ("SELECT DISTINCT ON (1) random()::int FROM n", "0A000"),
        ("SELECT * FROM n, generate_series(id, (random() * 9)::int) WITH ORDINALITY", "0A000"),
    ]);
}

#[test]
fn a_random_condition_samples_the_rows_of_a_join() {
    check(&[
        (
            "SELECT count(DISTINCT x), count(DISTINCT y) FROM generate_series(1, 60) x, generate_series(1, 60) y WHERE random() < 0.5",
            "60|60",
        ),
        ("SELECT * FROM n JOIN n m ON random() < 0.5", "0A000"),
    ]);
}
