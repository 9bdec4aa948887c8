//! Tests that values of different types are converted and compared as in PostgreSQL.

use super::scopes::check;

#[test]
fn nullif_keeps_the_type_of_a_date() {
    check(&[("SELECT nullif(date '2024-01-01' + id, timestamp '2024-01-03') FROM n", "2024-01-02;NULL;2024-01-04")]);
}

#[test]
fn each_pair_has_its_own_type() {
    check(&[
        (
            "SELECT d BETWEEN '2024-01-01 10:00' AND at FROM (VALUES (date '2024-01-01', timestamp '2025-01-01')) z(d, at)",
            "true",
        ),
        (
            "SELECT d NOT IN ('2024-01-01 10:00', at) FROM (VALUES (date '2024-01-01', timestamp '2025-01-01')) z(d, at)",
            "false",
        ),
        (
            "SELECT CASE i WHEN f THEN 1 WHEN i - 1 THEN 2 ELSE 3 END FROM (VALUES (0.1::real, 0::float8, 9007199254740993)) z(r, f, i)",
            "3",
        ),
        (
            "SELECT i BETWEEN f AND i - 1, r IN (0.1, 0.2, f) FROM (VALUES (0.1::real, 0::float8, 9007199254740993)) z(r, f, i)",
            "false|true",
        ),
        ("SELECT 0.1::real = ANY (ARRAY[0.1, 0.2])", "false"),
    ]);
}

#[test]
fn the_elements_of_an_array_have_one_type() {
    check(&[(
        "SELECT i = ANY (ARRAY[i - 1, f]), i > ALL (ARRAY[i - 1, f]) FROM (VALUES (0::float8, 9007199254740993)) z(f, i)",
        "true|false",
    )]);
}

#[test]
fn operands_of_a_wrong_type_are_refused() {
    check(&[
        ("SELECT ARRAY[1] IN (ARRAY[1.0])", "42883"),
        ("SELECT repeat('a', 2.5)", "42883"),
        ("SELECT 1 << 1.5", "42883"),
    ]);
}

#[test]
fn any_accepts_an_array_of_another_number_type() {
    check(&[(
        "SELECT id = ANY (ARRAY[a, 2.0]), 0.1::real = ANY (ARRAY[a, 0.1]) FROM n",
        "true|false;true|false;false|false",
    )]);
}

#[test]
fn a_string_takes_the_type_of_the_elements() {
    check(&[("SELECT '2' = ANY (ARRAY[id, a]) FROM n", "false;true;true")]);
}

#[test]
fn a_column_of_values_cannot_have_texts_and_numbers() {
    check(&[("VALUES (1.5), (upper('2'))", "42804"), ("VALUES ('01'), (2)", "1;2")]);
}

#[test]
fn a_random_operand_is_not_computed_twice() {
    check(&[
        ("SELECT nullif(date '2024-01-01' + random()::int, timestamp '2024-01-02')", "0A000"),
        ("SELECT nullif(to_jsonb(random()::int), '1')", "0A000"),
        ("SELECT (random()::int, 1) <= (1, 1)", "0A000"),
        ("SELECT random()::text LIKE ANY (ARRAY['0%', '1%'])", "0A000"),
        ("SELECT random() < ALL (ARRAY[0.5, 0.6])", "0A000"),
        ("SELECT id FROM n WHERE random()::int IN (SELECT id - 1 FROM n)", "0A000"),
        (
            "SELECT count(*) FROM (SELECT random()::int AS x FROM generate_series(1, 99)) s WHERE (x, 1) <= (1, 1) AND x IN (SELECT id - 1 FROM n)",
            "99",
        ),
    ]);
}

#[test]
fn nested_copies_of_an_operand_are_limited() {
    for form in [
        "CASE @ WHEN 1 THEN 1 WHEN 2 THEN 2 WHEN 3 THEN 3 WHEN pi() THEN 4 END",
        "(SELECT CASE @ WHEN 1 THEN 1 WHEN 2 THEN 2 WHEN 3 THEN 3 WHEN pi() THEN 4 END)",
    ] {
        let nested = (0..8).fold("1".to_owned(), |inner, _| form.replace('@', &inner));
        check(&[(&format!("SELECT {nested}"), "54001")]);
    }
}

#[test]
fn the_type_of_an_array_does_not_depend_on_the_value() {
    check(&[
        ("SELECT 0.1::real = ANY (ARRAY[(0.1), 2e-1]), 0.1::real = ANY (ARRAY[0.1, 0.2::real])", "false|true"),
        ("SELECT 16777216::real <> ALL (ARRAY[16777217, 5])", "true"),
        ("SELECT 9007199254740993 <= ANY (ARRAY[9007199254740992, 1::float8])", "true"),
        ("SELECT date '2024-02-29' >= ANY (ARRAY['2024-02-29 10:00', timestamp '2030-01-01'])", "false"),
        ("SELECT '0.1' = ANY (ARRAY[0.1::real, a::float8]) FROM n WHERE id = 1", "false"),
    ]);
}

#[test]
fn a_list_of_reals_does_not_round_the_value() {
    check(&[("SELECT 2.555 IN (2.555, 3::real), 2.555::real IN (2.555, 3)", "false|true")]);
}

#[test]
fn any_and_all_refuse_random_values_and_arrays_of_rows() {
    check(&[
        ("SELECT random()::int = ALL ('{0,1}'::int[])", "0A000"),
        ("SELECT (random()::int, 1) IN (SELECT id, a FROM n)", "0A000"),
        ("SELECT (1, NULL::int) = ANY (ARRAY[(1, 1), (1, NULL::int)])", "0A000"),
        ("SELECT count(*) FROM generate_series(1, 99) WHERE random()::int = ANY (ARRAY[0.0, 1.0])", "99"),
    ]);
}

#[test]
fn a_column_with_an_array_of_rows_can_be_searched() {
    check(&[(
        "SELECT ROW(a, id) = ANY (path) FROM (SELECT id, a, ARRAY[ROW(id, a)] AS path FROM n) s",
        "true;false;false",
    )]);
}
