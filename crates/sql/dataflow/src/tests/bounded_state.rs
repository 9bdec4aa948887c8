//! Tests the operators that read only the neighbors of a change or delete old state, such as window functions and
//! interval joins. Their output must equal the result of an ordinary query, and their work and state must stay limited.

use std::sync::Arc;

use datafusion::arrow::datatypes::Metadata;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use super::harness::{APPEND_ONLY, EVENT_TIME, Harness, batch, row, schema, watermark_key};
use crate::{Growth, Input, SourceId, ZBatch};

/// The window `total` has no ties between different rows.
const WINDOW_CALLS: [&str; 14] = [
    "lag(n) OVER total, lead(n, 2, -1) OVER total, lag(id, -1) OVER total",
    "row_number() OVER total, first_value(n) OVER total",
    "rank() OVER peers, dense_rank() OVER peers",
    "max(id) OVER peers",
    "sum(d) OVER peers, count(*) FILTER (WHERE id > 5) OVER peers, avg(f) OVER peers",
    "min(id) OVER (total ROWS BETWEEN UNBOUNDED PRECEDING AND 2 PRECEDING)",
    "sum(id) OVER (total ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING), max(id) OVER total",
    "last_value(id) OVER total, nth_value(id, 2) OVER (total ROWS 3 PRECEDING)",
    "last_value(nullif(id % 2, 0) * n) IGNORE NULLS OVER total",
    "sum(id) OVER (peers RANGE BETWEEN 3 PRECEDING AND 2 FOLLOWING)",
    "sum(id) OVER (peers GROUPS BETWEEN 1 PRECEDING AND 2 FOLLOWING), rank() OVER peers",
    "count(*) OVER (ORDER BY t DESC RANGE INTERVAL '4' SECOND PRECEDING)",
    "sum(id) OVER (ORDER BY d RANGE BETWEEN 1 FOLLOWING AND 5 FOLLOWING)",
    "first_value(id) OVER (total ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)",
];

const WITHIN_SECONDS: &str = "a.k = b.k AND b.t BETWEEN a.t - INTERVAL '1' SECOND AND a.t + INTERVAL '2' SECOND";

fn window_query(calls: &str) -> String {
    let spelled = calls.replace("OVER total", "OVER (total)").replace("OVER peers", "OVER (peers)");
    let calls = spelled.replace("total", "peers, id").replace("peers", "PARTITION BY k ORDER BY n");
    format!("SELECT id, k, n, {calls} FROM a")
}

fn interval_joins() -> [String; 4] {
    [
        format!("SELECT a.id, b.n FROM a JOIN b ON {WITHIN_SECONDS}"),
        format!("SELECT a.id, b.n FROM a FULL JOIN b ON {WITHIN_SECONDS} AND a.id < b.id"),
        format!("SELECT n FROM a WHERE NOT EXISTS (SELECT 1 FROM b WHERE {WITHIN_SECONDS})"),
        format!(
            "SELECT a.n, c.id FROM a LEFT JOIN b ON {WITHIN_SECONDS} JOIN a c ON {}",
            WITHIN_SECONDS.replace("b.", "c.")
        ),
    ]
}

fn top_queries() -> [String; 3] {
    ["row_number", "rank", "dense_rank"].map(|function| {
        format!("SELECT * FROM (SELECT k, n, {function}() OVER (PARTITION BY k ORDER BY n DESC) AS place FROM a) WHERE place <= 3")
    })
}

fn stored(sql: &str, has_watermarks: bool) -> Harness {
    let marks =
        [APPEND_ONLY, EVENT_TIME].into_iter().filter(|_| has_watermarks).map(|mark| (mark.to_owned(), String::new()));
    let schema = Arc::new(schema(true).as_ref().clone().with_metadata(marks.collect::<Metadata>()));
    Harness::build(sql, [Arc::clone(&schema), schema], [false; 2], Some(usize::MAX)).expect(sql)
}

fn state_rows(harness: &Harness) -> u64 {
    harness.dataflow().operators().iter().map(|operator| operator.state_rows).sum()
}

fn growth(harness: &Harness) -> Growth {
    harness.dataflow().operators().iter().map(|operator| operator.growth).max().unwrap()
}

/// Returns numbers below its argument. `PROPTEST_RNG_SEED` repeats them.
fn random_numbers() -> impl FnMut(i64) -> i64 {
    let mut runner = TestRunner::default();
    move |end| (0..end).new_tree(&mut runner).unwrap().current()
}

#[test]
fn changes_anywhere_in_a_partition_give_the_batch_result() {
    let mut random = random_numbers();
    let one_sided = "SELECT count(*), sum(b.id) FROM a LEFT JOIN b ON a.id = b.id AND a.t > b.t".to_owned();

    for sql in
        WINDOW_CALLS.map(window_query).into_iter().chain(interval_joins()).chain(top_queries()).chain([one_sided])
    {
        let mut harness = stored(&sql, false);
        for round in 0..48 {
            harness.defers = round % 4 == 1;
            for _ in 0..if round == 0 { 200 } else { 1 + random(10) } {
                let table = random(2) as usize;
                let rows = &harness.tables[table].rows;
                let existing = rows.get(random(rows.len() as i64 + 1) as usize).cloned().filter(|_| round > 0);
                match (random(6), existing) {
                    (0..3, Some(existing)) => harness.delete(table, &existing),
                    (3, Some(existing)) => harness.insert(table, existing),
                    _ => harness.insert(
                        table,
                        row(random(30), Some(random(2) as i32), None, Some(random(40) - 9).filter(|n| *n < 29)),
                    ),
                };
            }

            drop(if round % 12 == 11 { harness.check() } else { harness.step() });
            if round == 20 {
                harness.reopen();
            }
        }
    }
}

#[test]
fn a_new_row_of_a_window_loads_only_its_neighbors() {
    for sql in WINDOW_CALLS.map(window_query) {
        let mut harness = stored(&sql, false);
        for n in 0..400 {
            harness.insert(0, row(n, Some(1), None, Some(n)));
        }
        harness.step();
        harness.reopen();

        harness.insert(0, row(400, Some(1), None, Some(400))).step();
        assert!(state_rows(&harness) < 20, "{sql} has loaded {} rows", state_rows(&harness));
    }
}

#[test]
fn append_only_input_with_watermarks_needs_limited_state() {
    let mut random = random_numbers();
    let others = [
        "SELECT id, n FROM a ORDER BY n DESC, id LIMIT 30 OFFSET 2",
        "SELECT DISTINCT ON (k) k, n FROM a ORDER BY k, n DESC",
        "SELECT t, lag(id, 2) OVER w, lead(id) OVER w, sum(id) OVER w FROM a WINDOW w AS (PARTITION BY k ORDER BY t, id)",
        "SELECT t, rank() OVER (ORDER BY t) FROM a",
        "SELECT t, count(*) OVER (PARTITION BY n / 9 ORDER BY t RANGE INTERVAL '3' SECOND PRECEDING) FROM a",
    ];

    for sql in others.map(str::to_owned).into_iter().chain(interval_joins()).chain(top_queries()) {
        let mut harness = stored(&sql, true);
        assert!(growth(&harness) < Growth::WithRows, "{sql}");
        assert_eq!(growth(&Harness::new(&sql)), Growth::WithRows, "{sql}");

        for second in 0..120 {
            harness.defers = second % 4 == 1;
            for table in [0, 0, 1] {
                harness.insert(table, row(random(30), Some(random(2) as i32), None, Some(second + random(4))));
                harness.dataflow_mut().times_mut().watermarks_us.insert(watermark_key(table), (second + 1) * 1_000_000);
            }
            harness.step();
            if second == 20 {
                harness.reopen();
            }
        }

        harness.check();
        assert!(state_rows(&harness) < 100, "{sql} keeps {} rows", state_rows(&harness));
    }
}

#[test]
fn a_deleted_key_is_remembered_until_its_deletion_is_final() {
    let mut harness =
        Harness::build("SELECT id FROM a", [schema(true), schema(true)], [true; 2], Some(usize::MAX)).unwrap();
    let forget_before = |harness: &mut Harness, end| {
        harness.dataflow_mut().forget_deletions(SourceId(0), 0, &|offset, _| offset < end).unwrap();
        harness.commit();
    };
    let some_row = || Some(row(1, None, None, None));

    harness.put(0, 1, None, 10).put(0, 1, some_row(), 11).put(0, 2, None, 20).check();
    forget_before(&mut harness, 15);
    harness.put(0, 2, some_row(), 15).put(0, 1, None, 21).check();

    forget_before(&mut harness, 22);
    assert_eq!(harness.dataflow().state_bytes(), 0);
}

#[test]
fn the_groups_of_a_large_window_are_deleted_in_several_steps() {
    let mut harness = stored("SELECT count(*) FROM (SELECT t, id FROM a GROUP BY t, id)", true);
    for id in 0..20_000 {
        harness.insert(0, row(id, None, None, Some(1)));
    }
    harness.step();

    harness.dataflow_mut().times_mut().watermarks_us.insert(watermark_key(0), 2_000_000);
    harness.step();
    assert!(harness.dataflow().has_backlog());

    harness.check();
    assert!(!harness.dataflow().has_backlog());
    assert_eq!(state_rows(&harness), 1);
}

#[test]
fn a_step_ends_when_its_output_reaches_the_limit() {
    let queries = [
        ("SELECT x.id, y.n FROM a x CROSS JOIN a y", 10_000),
        ("SELECT x.id, y.n FROM a x JOIN a y ON x.k = y.k AND x.id <> y.id", 9900),
        ("SELECT id, unnest(range(n, n + 100)) FROM a", 10_000),
        ("SELECT repeat(g, 10000) FROM a", 100),
    ];
    let rows = Vec::from_iter((0..100).map(|id| row(id, Some(1), Some("x"), Some(id))));

    for (sql, expected) in queries {
        let mut harness = Harness::new(sql);
        let dataflow = harness.dataflow_mut();
        dataflow.limit_output(20_000);

        let input = Input::Changes(ZBatch::inserts(batch(&schema(true), &rows)));
        let mut counts = vec![dataflow.step(vec![(SourceId(0), input)]).unwrap().len()];
        while dataflow.has_backlog() {
            counts.push(dataflow.step(Vec::new()).unwrap().len());
        }
        assert_eq!(counts.iter().sum::<usize>(), expected, "{sql}");
        assert!(counts.iter().all(|count| *count < expected / 10), "{sql}: {counts:?}");
    }
}
