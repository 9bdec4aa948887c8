//! Tests which plans can continue from each other's stored state. After an upgrade, a view can get a slightly different
//! plan, and must still recognize its state by a hash (its *fingerprint*). An equivalent query with another text stands
//! for such a plan here.

use std::collections::BTreeSet;

use datafusion::logical_expr::TableScan;
use daybook_kv::{Tables, TablesBatch};

use super::harness::{Harness, batch, context, row, schema};
use crate::{CompileError, Dataflow, Input, LastRows, RowVersion, Source, SourceId, StateTables, ZBatch, compile};

/// The plan is not optimized, so that it has the nodes of the query's text.
fn open(sql: &str, tables: &Tables) -> Result<Dataflow, CompileError> {
    let context = context(&[batch(&schema(true), &[]), batch(&schema(true), &[])]);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let plan = runtime.block_on(context.state().create_logical_plan(sql)).expect("a plan");
    let source = |_: &TableScan| {
        Some(Source {
            id: SourceId(0),
            keyed: false,
            finality: daybook_query::Finality::changing("any row can change"),
            key: None,
            is_event_topic: false,
        })
    };
    compile(&plan, &context.state(), &source, StateTables::stored(tables.clone()))
}

/// Returns the number of changed rows.
fn insert(dataflow: &mut Dataflow) -> usize {
    let rows = batch(&schema(true), &[row(1, Some(1), None, Some(5))]);
    dataflow.step(vec![(SourceId(0), Input::Changes(ZBatch::inserts(rows)))]).expect("a step").len()
}

#[test]
fn state_survives_other_aliases_projections_and_filter_nodes() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = Tables::open(dir.path(), Default::default()).expect("opens");
    let mut first = open("SELECT k, sum(n + 1) FROM a WHERE id > 0 AND n > 0 GROUP BY k", &tables).expect("compiles");
    assert_eq!(insert(&mut first), 1);
    let mut batch = TablesBatch::default();
    first.commit_into(&mut batch).expect("commits");
    tables.commit(batch, false).expect("commits");

    let other = open("SELECT k, sum(n - 1) FROM a WHERE id > 0 AND n > 0 GROUP BY k", &tables);
    assert!(matches!(other, Err(CompileError::StateOfAnotherPlan)));

    let same = "SELECT x, sum(y) FROM (SELECT n + 1 AS y, id, k AS x FROM a WHERE n > 0) t WHERE id > 0 GROUP BY x";
    assert_eq!(insert(&mut open(same, &tables).expect("compiles")), 2, "the stored sum is retracted");
}

const QUERIES: [&str; 18] = [
    "SELECT id, n FROM a",
    "SELECT n, id FROM a",
    "SELECT id, n FROM b",
    "SELECT id, n FROM a WHERE n > 1",
    "SELECT id, n FROM a WHERE n > 2",
    "SELECT id, n FROM a ORDER BY n LIMIT 2",
    "SELECT id, n FROM a ORDER BY n DESC LIMIT 2",
    "SELECT min(n), max(n) FROM a",
    "SELECT max(n), min(n) FROM a",
    "SELECT count(n), count(DISTINCT g), avg(d), sum(f) FROM a GROUP BY ROLLUP (k, t)",
    "SELECT x.id FROM a x JOIN a y ON x.k = y.k AND x.n < y.n",
    "SELECT x.id FROM a x JOIN a y ON x.k = y.k AND y.n < x.n",
    "SELECT x.id FROM a x LEFT JOIN a y ON x.k = y.k AND y.n < x.n",
    "SELECT id FROM a WHERE n NOT IN (SELECT n FROM b)",
    "SELECT sum(n) OVER (ORDER BY id ROWS 1 PRECEDING) FROM a",
    "SELECT sum(n) OVER (ORDER BY id ROWS 2 PRECEDING) FROM a",
    "SELECT unnest([id, n]) FROM a UNION ALL VALUES (1)",
    "SELECT CASE WHEN g LIKE '%a_' OR NOT b THEN -k END IS NULL FROM a",
];

fn fingerprints() -> BTreeSet<u128> {
    QUERIES.iter().map(|sql| Harness::new(sql).dataflow().fingerprint()).collect()
}

#[test]
fn different_state_has_a_different_fingerprint() {
    assert_eq!(fingerprints().len(), QUERIES.len());
}

#[test]
fn fingerprints_do_not_change_between_releases() {
    let combined = fingerprints().into_iter().fold(0, u128::wrapping_add);
    assert_eq!(
        combined, 180471651278321280578488408887023770445,
        "existing views would be rebuilt or stall; see docs/formats/view-state.md"
    );
}

#[test]
fn an_update_of_a_last_row_counts_the_whole_row_as_not_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = Tables::open(dir.path(), Default::default()).expect("opens");
    let mut rows = LastRows::open(Some(&tables), true).expect("opens");

    for offset in 0..2 {
        let version =
            RowVersion { partition: 0, offset, lsn: 0, time_ms: 0, row: Some(vec![offset as u8; 1000].into()) };
        rows.restore(b"key", version).expect("applies");
        assert!(rows.dirty_bytes() >= 1000, "{} bytes at offset {offset}", rows.dirty_bytes());

        let mut batch = TablesBatch::default();
        rows.commit_into(&mut batch).expect("encodes");
        tables.commit(batch, false).expect("commits");
    }
}
