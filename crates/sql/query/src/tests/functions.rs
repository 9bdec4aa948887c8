//! Functions and casts, compared with the answers of PostgreSQL 15 in the text files beside this one.

use super::{context, rows_in, value};

#[test]
fn functions_and_casts_give_the_answers_of_postgresql() {
    let context = context("Europe/Berlin");
    let mut wrong = Vec::new();
    for line in
        [include_str!("functions.txt"), include_str!("typing.txt"), include_str!("times.txt"), include_str!("json.txt")]
            .into_iter()
            .flat_map(str::lines)
            .filter(|line| !line.starts_with('#'))
    {
        let (select, want) = line.split_once(" => ").expect("a query and its answer");
        let answer = rows_in(&context, &format!("SELECT {select}"));
        let got = answer.as_ref().map_or_else(|error| format!("error {}", error.sqlstate), |rows| rows.join(";"));
        if got.replace('\n', "\\n") != want {
            wrong.push(format!("{line}\n    got {answer:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn calls_that_would_give_another_answer_are_refused() {
    let context = context("Europe/Berlin");
    for (select, sqlstate) in [
        ("to_date('21', 'CC')", "0A000"),
        ("ARRAY[['a'], ['b']]::text[]", "0A000"),
        ("extract(year FROM date 'infinity')", "0A000"),
        ("now() > 'today'", "0A000"),
        ("generate_series(timestamp '2024-01-01', 'infinity', '1 day') LIMIT 1", "54000"),
        ("jsonb_path_query('{}', '$.keyvalue()')", "0A000"),
        ("to_json(r) FROM t AS r(x, y, z)", "42703"),
        ("chr(0)", "22023"),
        ("count(*) OVER (ORDER BY now() RANGE interval '1 day' PRECEDING)", "0A000"),
        ("* FROM (VALUES ('{2020-01-01}'::date[]), ('{2020-01-01}'::timestamp[]), ('{2020-01-01 10:00}')) v", "42601"),
        ("'A0EEBC999C0B4EF8BB6D6BB9BD380A11' EXCEPT SELECT gen_random_uuid()", "42804"),
        ("* FROM (WITH r AS (SELECT random()) SELECT 1 FROM r, r AS o) s", "0A000"),
        ("CASE WHEN 1 THEN 1 END", "42883"),
        ("ARRAY['1'::jsonb] = ARRAY['1.0'::jsonb]", "0A000"),
        ("DISTINCT ROW('1'::jsonb, 1)", "0A000"),
        ("unnest(ARRAY[[1], [2]])", "0A000"),
        ("(ARRAY[[1], [2]])[1]", "0A000"),
        ("string_agg(b::bytea, ',') FROM t", "42883"),
        ("'a' < 'B' COLLATE \"ja_JP\"", "0A000"),
        ("* FROM t TABLESAMPLE SYSTEM (0)", "0A000"),
    ] {
        let answer = rows_in(&context, &format!("SELECT {select}"));
        assert_eq!(answer.map_err(|error| error.sqlstate), Err(sqlstate), "{select}");
    }
}

#[test]
fn an_existing_view_can_compare_text_with_a_number() {
    let context = context("UTC");
    let select = "SELECT a FROM t WHERE b > 1";
    assert_eq!(context.plan(select).unwrap_err().sqlstate, "42883");
    context.maintainable(select).unwrap();
}

#[test]
fn a_pattern_with_a_percent_sign_is_read_as_strftime() {
    assert_eq!(super::value("to_date('09.02.2024', '%d.%m.%Y')"), "2024-02-09");
}

#[test]
fn operands_of_a_concatenation_have_the_types_of_postgres() {
    assert_eq!(value("ARRAY[1] || NULL"), "{1}");
    assert_eq!(value(r"concat('\x41'::bytea, 'b')"), r"\x41b");
    assert_eq!(value("concat('a', true, 1)"), "at1");
}

#[test]
fn overlapping_delimiters_are_found_from_the_start() {
    assert_eq!(value("split_part('a---b', '--', -1), split_part('a---b', '--', -3)"), "-b|");
}
