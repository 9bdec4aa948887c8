//! Tests the cases that incremental view maintenance often gets wrong, such as NULL keys, an outer join whose side
//! becomes empty, or the deletion of a minimum.

use datafusion::common::ScalarValue;

use super::harness::{Harness, row, schema};

#[test]
fn an_outer_join_survives_a_side_that_empties_and_fills_again() {
    for kind in ["LEFT", "RIGHT", "FULL"] {
        let mut harness = Harness::new(&format!("SELECT a.id, a.n, b.id, b.n FROM a {kind} JOIN b ON a.k = b.k"));
        let left = row(1, Some(1), None, Some(10));
        let other = row(2, Some(1), None, Some(20));
        let rights = [row(7, Some(1), None, Some(70)), row(8, Some(1), None, Some(80)), row(9, Some(2), None, None)];
        harness.insert(0, left.clone()).insert(0, other).check();
        for right in &rights {
            harness.insert(1, right.clone()).check();
        }
        for right in &rights {
            harness.delete(1, right).check();
        }
        // Also empty and refill the side within one step.
        harness.insert(1, rights[0].clone()).check();
        harness.delete(1, &rights[0]).insert(1, rights[1].clone()).check();
        harness.delete(0, &left).check();
        harness.delete(1, &rights[1]).insert(0, left.clone()).check();
        harness.insert(1, rights[0].clone()).check();
    }
}

#[test]
fn an_outer_join_with_a_residual_survives_it_too() {
    for kind in ["LEFT", "RIGHT", "FULL"] {
        let sql = format!("SELECT a.id, a.n, b.id, b.n FROM a {kind} JOIN b ON a.k = b.k AND a.n < b.n");
        let mut harness = Harness::new(&sql);
        let left = row(1, Some(1), None, Some(10));
        let rights = [row(7, Some(1), None, Some(5)), row(8, Some(1), None, Some(80)), row(9, Some(1), None, None)];
        harness.insert(0, left.clone()).check();
        for right in rights.iter().chain(&rights) {
            harness.insert(1, right.clone()).check();
        }
        for right in rights.iter().chain(&rights) {
            harness.delete(1, right).check();
        }
        harness.insert(1, rights[1].clone()).check();
        harness.delete(0, &left).check();
        harness.insert(0, left.clone()).check();
    }
}

#[test]
fn null_keys_match_nothing_in_joins() {
    for kind in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "LEFT SEMI JOIN", "LEFT ANTI JOIN"] {
        let columns = if kind.contains("SEMI") || kind.contains("ANTI") { "a.id, a.k" } else { "a.id, a.k, b.id, b.k" };
        let mut harness = Harness::new(&format!("SELECT {columns} FROM a {kind} b ON a.k = b.k AND a.g = b.g"));
        harness.insert(0, row(1, None, Some("x"), None)).insert(1, row(2, None, Some("x"), None)).check();
        harness.insert(0, row(3, Some(1), None, None)).insert(1, row(4, Some(1), None, None)).check();
        harness.insert(0, row(5, Some(1), Some("x"), None)).insert(1, row(6, Some(1), Some("x"), None)).check();
        harness.delete(1, &row(2, None, Some("x"), None)).check();
        harness.delete(1, &row(6, Some(1), Some("x"), None)).check();
    }
}

#[test]
fn null_keys_that_are_to_match_do() {
    let mut harness = Harness::new("SELECT a.id, b.id FROM a JOIN b ON a.k IS NOT DISTINCT FROM b.k");
    harness.insert(0, row(1, None, None, None)).insert(1, row(2, None, None, None)).check();
    assert_eq!(harness.lines(), ["1|2"]);
}

#[test]
fn nulls_are_a_group() {
    let mut harness = Harness::new("SELECT k, g, count(*), sum(n) FROM a GROUP BY k, g");
    harness.insert(0, row(1, None, None, Some(1))).insert(0, row(2, None, None, Some(2))).check();
    harness.insert(0, row(3, Some(0), None, None)).insert(0, row(4, None, Some(""), None)).check();
    harness.delete(0, &row(1, None, None, Some(1))).check();
    harness.delete(0, &row(2, None, None, Some(2))).check();
    assert_eq!(harness.lines().len(), 2);
}

#[test]
fn min_and_max_handle_retraction() {
    let mut harness = Harness::new("SELECT k, min(n), max(n), min(g), max(d), min(b), max(t) FROM a GROUP BY k");
    let rows = [5, 1, 9, 1, 3].map(|n| row(n, Some(1), Some(["x", "y"][n as usize % 2]), Some(n)));
    for each in &rows {
        harness.insert(0, each.clone()).check();
    }
    // Delete both minimum values, then the maximum, until only a null is left.
    harness.insert(0, row(7, Some(1), None, None)).check();
    for at in [1, 3, 2, 0, 4] {
        harness.delete(0, &rows[at]).check();
    }
    assert_eq!(harness.lines(), ["1||||||"]);
    harness.delete(0, &row(7, Some(1), None, None)).check();
    assert!(harness.lines().is_empty());
}

#[test]
fn the_next_row_moves_up_when_the_first_leaves() {
    let queries = [
        "SELECT id, n FROM a ORDER BY n DESC, id LIMIT 2",
        "SELECT id, n FROM a ORDER BY n DESC, id LIMIT 2 OFFSET 1",
        "SELECT k, id, n, rn FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n DESC, id) AS rn FROM a) WHERE rn <= 2",
    ];
    for sql in queries {
        let mut harness = Harness::new(sql);
        let rows = [1, 2, 3, 4].map(|n| row(n, Some((n % 2) as i32), None, Some(n)));
        for each in &rows {
            harness.insert(0, each.clone()).check();
        }
        assert!(
            sql.contains("OVER")
                == harness.dataflow().operators().iter().any(|operator| operator.detail.contains("PARTITION"))
        );
        assert!(harness.dataflow().operators().iter().any(|operator| operator.name == "TopN"), "{sql}");
        harness.delete(0, &rows[3]).check();
        harness.insert(0, rows[3].clone()).insert(0, rows[3].clone()).check();
        harness.delete(0, &rows[3]).check();
        for each in &rows {
            harness.delete(0, each).check();
        }
        assert!(harness.lines().is_empty());
    }
}

#[test]
fn decimals_and_floats_that_cancel_leave_nothing() {
    let mut harness = Harness::new("SELECT k, sum(d), avg(d), sum(f), count(*) FROM a GROUP BY k");
    let mut large = row(1, Some(1), None, Some(0));
    large[4] = ScalarValue::Decimal128(Some(9_999_999_999), 10, 2);
    large[5] = ScalarValue::Float64(Some(1e300));
    let mut negative = large.clone();
    negative[4] = ScalarValue::Decimal128(Some(-9_999_999_999), 10, 2);
    negative[5] = ScalarValue::Float64(Some(-1e300));
    let mut small = row(2, Some(1), None, Some(0));
    small[4] = ScalarValue::Decimal128(Some(1), 10, 2);
    small[5] = ScalarValue::Float64(Some(0.25));
    harness.insert(0, large.clone()).insert(0, negative.clone()).check();
    assert_eq!(harness.lines(), ["1|0.00|0.000000|0.0|2"]);
    // Here the batch's sum of floats would have lost the small one: 1e300 + 0.25 is 1e300.
    harness.insert(0, small).step();
    assert_eq!(harness.lines(), ["1|0.01|0.003333|0.25|3"]);
    harness.delete(0, &large).delete(0, &negative).check();
    assert_eq!(harness.lines(), ["1|0.01|0.010000|0.25|1"]);
}

#[test]
fn a_delete_of_a_key_never_seen_is_nothing() {
    let mut harness = Harness::keyed("SELECT k, count(*) FROM a GROUP BY k");
    assert!(harness.put(0, 1, None, 5).check().is_empty());
    harness.put(0, 2, Some(row(1, Some(1), None, None)), 6).check();
    assert_eq!(harness.lines(), ["1|1"]);
    // Written before the delete, seen after it.
    assert!(harness.put(0, 1, Some(row(2, Some(1), None, None)), 4).check().is_empty());
    harness.put(0, 1, Some(row(2, Some(1), None, None)), 7).check();
    assert_eq!(harness.lines(), ["1|2"]);
}

#[test]
fn an_upsert_retracts_the_previous_row() {
    let mut harness = Harness::keyed("SELECT k, count(*), sum(n) FROM a GROUP BY k");
    harness.put(0, 1, Some(row(1, Some(1), None, Some(5))), 1).check();
    harness.put(0, 1, Some(row(1, Some(2), None, Some(7))), 2).check();
    assert_eq!(harness.lines(), ["2|1|7"]);
    // Neither a repeated change nor a late one has any effect.
    assert!(harness.put(0, 1, Some(row(1, Some(2), None, Some(7))), 3).check().is_empty());
    assert!(harness.put(0, 1, Some(row(1, Some(3), None, Some(8))), 2).check().is_empty());
    // Put and deleted in one step.
    harness.put(0, 1, Some(row(1, Some(4), None, Some(8))), 4).put(0, 1, None, 5).check();
    assert!(harness.lines().is_empty());
}

#[test]
fn not_in_knows_nulls() {
    let mut harness = Harness::new("SELECT id, k FROM a WHERE k NOT IN (SELECT k FROM b)");
    for k in [Some(1), Some(2), None] {
        harness.insert(0, row(i64::from(k.unwrap_or(9)), k, None, None)).check();
    }
    assert_eq!(harness.lines().len(), 3);
    harness.insert(1, row(1, Some(1), None, None)).check();
    assert_eq!(harness.lines(), ["2|2"]);
    harness.insert(1, row(2, None, None, None)).check();
    assert!(harness.lines().is_empty());
    harness.insert(0, row(3, Some(3), None, None)).check();
    harness.delete(1, &row(1, Some(1), None, None)).check();
    harness.delete(1, &row(2, None, None, None)).check();
    assert_eq!(harness.lines().len(), 4);
}

#[test]
fn an_aggregate_over_nothing_is_a_row_from_the_first_step_on() {
    let queries =
        ["SELECT count(*), sum(n), min(g) FROM a", "SELECT count(DISTINCT k), array_agg(n ORDER BY n) FROM a"];
    for sql in queries {
        let mut harness = Harness::build(sql, [schema(true), schema(true)], [false; 2], Some(0)).expect("compiles");
        assert_eq!(harness.check().len(), 1);
        harness.reopen();
        assert!(harness.check().is_empty());
        harness.insert(0, row(1, Some(1), None, Some(1))).check();
        harness.reopen();
        harness.delete(0, &row(1, Some(1), None, Some(1))).check();
        assert_eq!(harness.lines().len(), 1);
    }
}

#[test]
fn rows_too_long_for_a_key_of_the_store_are_kept_too() {
    let sql = "SELECT a.g, b.g, a.n FROM a LEFT JOIN b ON a.g = b.g";
    let mut harness = Harness::build(sql, [schema(true), schema(true)], [false; 2], Some(0)).expect("compiles");
    let long = ["x".repeat(5000), "y".repeat(70_000), format!("{}z", "y".repeat(70_000))];
    for (at, text) in long.iter().enumerate() {
        harness.insert(0, row(at as i64, None, Some(text), Some(1))).step();
    }
    harness.reopen();
    for (at, text) in long.iter().enumerate() {
        harness.insert(1, row(at as i64, None, Some(text), Some(1))).check();
        harness.reopen();
    }
    harness.delete(1, &row(1, None, Some(&long[1]), Some(1))).check();
    harness.delete(0, &row(2, None, Some(&long[2]), Some(1))).check();
}

#[test]
fn a_retraction_without_its_insertion_fails_the_step_and_the_commit() {
    let queries = [
        "SELECT k, count(*) FROM a GROUP BY k",
        "SELECT a.id, b.id FROM a LEFT JOIN b ON a.k = b.k",
        "SELECT id FROM a ORDER BY id LIMIT 3",
        "SELECT id, lag(n) OVER (ORDER BY id) FROM a",
    ];
    for query in queries {
        let mut harness = Harness::new(query);
        harness.insert(0, row(1, Some(1), None, Some(10))).check();

        let rows = super::harness::batch(&schema(true), &[row(2, Some(2), None, Some(20))]);
        let retraction = crate::Input::Changes(crate::ZBatch { rows, weights: vec![-1] });
        let failed = harness.dataflow_mut().step(vec![(crate::SourceId(0), retraction)]);
        assert!(matches!(failed, Err(crate::DataflowError::NegativeCount { .. })), "{query}: {failed:?}");
        assert!(harness.dataflow_mut().commit_into(&mut Default::default()).is_err(), "{query}");
    }
}
