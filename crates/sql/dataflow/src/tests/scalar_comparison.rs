//! Tests comparisons with a scalar subquery, such as `amount > (SELECT avg(amount) …)`. When the scalar changes, the
//! output must equal that of an ordinary query, and only the rows between its old and new value may be read.

use proptest::prelude::*;
use proptest::sample::select;

use super::harness::{Harness, row};
use super::property::check_histories;

const OPERATORS: &[&str] = &["=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"];
const COLUMNS: &[&str] = &["n", "g", "d", "f", "b", "t"];
/// `#` is a column, and `?` is an operator.
const QUERIES: &[&str] = &[
    "SELECT id FROM a WHERE # ? (SELECT min(#) FROM b)",
    "SELECT * FROM a WHERE (SELECT max(#) FROM a WHERE k > 1) ? #",
    "SELECT id FROM a WHERE (# ? (SELECT max(#) FROM b HAVING count(*) > 1)) OR k = 1",
    "SELECT id, # ? (SELECT min(#) FROM b WHERE id > 1) AS result FROM a",
    "SELECT id FROM a WHERE # ? (SELECT max(#) FROM b WHERE b.k = a.k)",
    "SELECT k FROM a GROUP BY k HAVING max(#) ? (SELECT min(#) FROM b)",
    "SELECT id FROM (SELECT min(#) AS low, max(#) AS high FROM b) s, a WHERE (# ? low) OR # > high",
    "SELECT a.id, a.# ? s.# AS result FROM a LEFT JOIN b s ON true",
];

/// The rows that the operator has output so far.
fn compared_rows(harness: &Harness) -> u64 {
    let mut operators = harness.dataflow().operators().into_iter();
    let found = operators.find(|operator| operator.name == "ScalarComparison");
    found.unwrap_or_else(|| panic!("{:#?}", harness.dataflow().operators())).rows_out
}

#[test]
fn each_comparison_is_the_batch_answer_after_every_step() {
    let queries = (select(QUERIES), select(COLUMNS), select(OPERATORS))
        .prop_map(|(query, column, operator)| query.replace('#', column).replace('?', operator));
    check_histories(concat!(module_path!(), "::each_comparison_is_the_batch_answer_after_every_step"), queries);
}

#[test]
fn only_the_rows_between_the_old_and_the_new_scalar_are_read() {
    for (query, changed_rows) in [
        ("SELECT id FROM a WHERE n > (SELECT max(n) FROM b)", 3),
        ("SELECT id FROM a WHERE n = (SELECT max(n) FROM b) OR k = 7", 2),
        ("SELECT id, n <= (SELECT max(n) FROM b) FROM a", 3),
        ("SELECT id FROM a WHERE n < (SELECT max(n) FROM b WHERE b.k = a.k) OR id = -1", 3),
        ("SELECT id FROM a GROUP BY id HAVING sum(n) >= (SELECT max(n) FROM b)", 3),
        ("SELECT id, n BETWEEN low AND high FROM (SELECT max(n - 10) AS low, max(n + 10) AS high FROM b) s, a", 6),
    ] {
        let mut harness = Harness::new(query);
        for id in 0..300 {
            harness.insert(0, row(id, Some(1), None, (id < 200).then_some(id)));
        }
        harness.insert(1, row(0, Some(1), None, Some(100))).check();

        let before = compared_rows(&harness);
        harness.insert(1, row(1, Some(1), None, Some(103))).check();
        // Each is retracted with its old result, and inserted with the new one.
        assert_eq!(compared_rows(&harness) - before, 2 * changed_rows, "{query}");
    }
}

#[test]
fn an_operand_fails_only_where_the_query_evaluates_it() {
    let query = "SELECT id FROM a WHERE CASE WHEN k = 1 THEN 12 / n > 12 / (SELECT max(n) FROM b) ELSE true END";
    let mut harness = Harness::new(query);
    let new_failures = |harness: &mut Harness| {
        harness.step();
        harness.dataflow_mut().take_failures().iter().map(|failure| failure.weight).sum::<i64>()
    };
    let with_n = |id, k, n| row(id, Some(k), None, Some(n));

    assert_eq!(new_failures(harness.insert(0, with_n(1, 0, 0)).insert(1, with_n(0, 0, 0))), 0);
    assert_eq!(new_failures(harness.insert(0, with_n(2, 1, 2))), 1);
    assert_eq!(new_failures(harness.insert(1, with_n(0, 0, 3))), -1);
    assert_eq!(harness.lines(), ["1", "2"]);

    assert_eq!(new_failures(harness.insert(0, with_n(3, 1, 0))), 1);
    assert_eq!(new_failures(harness.insert(1, with_n(0, 0, 4))), 0);
    assert_eq!(new_failures(harness.delete(0, &with_n(3, 1, 0))), -1);
    assert!(compared_rows(&harness) > 0);
}
