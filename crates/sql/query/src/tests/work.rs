//! Calls whose work grows much faster than their input are refused, or stop when they are interrupted.

use std::time::Duration;

use daybook_account::{Account, Interruption, Owner};

use super::{context, rows, rows_in, value};

#[test]
fn calls_that_could_not_be_interrupted_are_refused() {
    for call in [
        "levenshtein(repeat('a', 100000), repeat('b', 100000))",
        "trim(repeat('b', 100000) || 'a' FROM repeat('a', 100000))",
        "repeat('a', 1000000) LIKE '%' || repeat('_a', 1000) || 'b%'",
        "'a' ILIKE '%' || repeat('x', 3000000) || '%'",
        "repeat('a', 10000000) ~ '(a|b){200}c'",
        "replace(repeat('x', 100000), 'x', repeat('y', 100000))",
        "array_to_string(array_repeat(1, 100000), repeat('y', 100000))",
        "concat_ws(repeat('y', 100000), VARIADIC array_repeat('x', 100000))",
        "array_repeat(repeat('y', 100000), 100000)",
        "array_resize(ARRAY[1], 10000000000)",
    ] {
        let answer = rows_in(&context("UTC"), &format!("SELECT {call}"));
        assert_eq!(answer.map(drop).map_err(|error| error.sqlstate), Err("54000"), "{call}");
    }
}

#[test]
fn long_arguments_within_the_limits_give_the_same_answers() {
    assert_eq!(value("position(repeat('a', 50000) || 'b' IN 'é' || repeat('a', 100000) || 'b')"), "50002");
    assert_eq!(value("length(replace(repeat('x', 100000) || 'z', 'z', repeat('y', 100000)))"), "200000");
    assert_eq!(rows("SELECT b LIKE b || '%', 'X' NOT ILIKE b FROM t"), ["true|false", "NULL|NULL", "true|true"]);

    let trimmed = "SELECT length(ltrim(repeat('a', 30000) || repeat('b', a::int), repeat('a', 30000))) FROM t";
    assert_eq!(rows(trimmed), ["1", "2", "NULL"]);
}

#[test]
fn long_calls_stop_when_they_are_interrupted() {
    let ones = "('[' || repeat('1,', 100000) || '2]')::jsonb";
    let twos = "('[' || repeat('2,', 100000) || '2]')::jsonb";
    for select in [
        "array_repeat(1, 1000000) && array_repeat(2, 1000000)",
        &format!("{ones} @> {twos}"),
        &format!("{ones} ?| array_repeat('a', 200000)"),
        "regexp_replace(repeat('a', 1000000), 'a', repeat('\\1', 1000000), 'g')",
        "sum(levenshtein(repeat('a', 5000) || g, repeat('b', 5000))) FROM generate_series(1, 5000) g",
        "sum(scale(factorial(20000 + g))) FROM generate_series(1, 8000) g",
    ] {
        let account = Account::open(Owner::Statement { pid: 1, user: "ann".into(), socket: None });
        let answer = std::thread::scope(|scope| {
            // The answer is the same after any delay. With this one, the call has usually begun.
            scope.spawn(|| {
                std::thread::sleep(Duration::from_millis(200));
                account.interrupt(Interruption::Cancelled);
            });
            account.run(|| rows_in(&context("UTC"), &format!("SELECT {select}")))
        });
        assert_eq!(answer.map_err(|error| error.sqlstate), Err("57014"), "{select}");
    }
}
