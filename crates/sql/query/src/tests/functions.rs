//! Functions and casts, compared with the answers of PostgreSQL 15 in `functions.txt` and `typing.txt`.

use super::{context, rows_in};
use crate::revised_functions;

#[test]
fn functions_and_casts_give_the_answers_of_postgresql() {
    let context = context("Europe/Berlin");
    let mut wrong = Vec::new();
    for line in [include_str!("functions.txt"), include_str!("typing.txt")]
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
        ("to_date('2005527', 'IYYYIWID')", "0A000"),
        ("ARRAY[['a'], ['b']]::text[]", "0A000"),
        ("'1 day 2 hours'::interval day", "0A000"),
        ("to_char(to_timestamp(0), 'TZ')", "0A000"),
        (r#"to_char(1, '"a\"b"9')"#, "0A000"),
        ("5 > ANY('{10,4}')", "0A000"),
        ("make_date(-44, 3, 15)", "22023"),
        ("interval(1) '1.26 s'", "0A000"),
        ("chr(0)", "22023"),
    ] {
        let answer = rows_in(&context, &format!("SELECT {select}"));
        assert_eq!(answer.map_err(|error| error.sqlstate), Err(sqlstate), "{select}");
    }
}

#[test]
fn strftime_patterns_of_stored_views_still_work() {
    assert_eq!(super::value("to_date('09.02.2024', '%d.%m.%Y')"), "2024-02-09");
}

#[test]
fn only_calls_with_changed_results_are_revised() {
    let context = context("UTC");
    let revised = |select: &str| revised_functions(&context.optimized(&format!("SELECT {select} FROM t")).unwrap());
    for (changed, unchanged) in [
        ("encode(b::bytea, 'base64')", "encode(b::bytea, 'hex')"),
        ("b::date AT TIME ZONE 'UTC'", "b::timestamp AT TIME ZONE 'UTC'"),
        ("array_remove(ARRAY[a], NULL)", "array_remove(ARRAY[a], 1)"),
        ("'x' = ANY(string_to_array(b, ','))", "a = ANY(ARRAY[1, 2])"),
        ("max(a::float8::text)", "a::text AS regexp_match"),
    ] {
        assert_eq!((revised(changed).len(), revised(unchanged).len()), (1, 0), "{changed}");
    }
}
