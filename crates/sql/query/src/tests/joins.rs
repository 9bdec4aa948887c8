//! The order of joins, and joins on disk. Neither may change an answer.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, Statistics};
use datafusion::datasource::{MemTable, TableType};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, collect};

use super::memory::with_memory;
use super::{Fixed, rows_in};
use crate::{QueryContext, QuerySettings};

type Plan = Arc<dyn ExecutionPlan>;

const BATCH_ROWS: usize = 100;
const AMPLE_BYTES: usize = 1 << 30;

/// What the scans claim about their rows.
#[derive(Clone, Copy, Debug)]
enum Claim {
    Nothing,
    /// The true number times this factor.
    Rows(f64),
    /// The largest table seems to be the smallest, and each column seems to have only the value 1.
    Wrong,
}

#[derive(Debug)]
struct Table {
    name: &'static str,
    rows: MemTable,
    count: usize,
    claim: Claim,
}

#[derive(Debug)]
struct ScanExec {
    name: &'static str,
    input: Plan,
    statistics: Arc<Statistics>,
}

#[async_trait]
impl TableProvider for Table {
    fn schema(&self) -> SchemaRef {
        self.rows.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(&self, state: &dyn Session, columns: Option<&[usize]>, _: &[Expr], _: Option<usize>) -> Result<Plan> {
        let input = self.rows.scan(state, columns, &[], None).await?;
        let mut statistics = Statistics::new_unknown(&input.schema());
        match self.claim {
            Claim::Nothing => {}
            Claim::Rows(factor) => statistics.num_rows = Precision::Inexact((self.count as f64 * factor) as usize),
            Claim::Wrong => {
                statistics.num_rows = Precision::Inexact(1_000_000 / self.count);
                for column in &mut statistics.column_statistics {
                    column.min_value = Precision::Inexact(ScalarValue::Int64(Some(1)));
                    column.max_value = column.min_value.clone();
                }
            }
        }
        Ok(Arc::new(ScanExec { name: self.name, input, statistics: Arc::new(statistics) }))
    }
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &str {
        self.name
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(Arc::clone(&self.statistics))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}

/// Each table has the columns `id`, `k`, which has repeated values and NULL, and `hot`, which is mostly 1.
fn context(claim: Claim, partitions: usize, memory_bytes: usize) -> QueryContext {
    let mut names = Fixed::default();
    for (name, count, keys) in [("large", 1200, 900), ("other", 1000, 1100), ("medium", 300, 20), ("small", 10, 7)] {
        let column =
            |value: &dyn Fn(i64) -> Option<i64>| Arc::new(Int64Array::from_iter((0..count).map(value))) as ArrayRef;
        let rows = RecordBatch::try_from_iter_with_nullable([
            ("id", column(&Some), true),
            ("k", column(&|id| (id % 50 != 9).then_some(id * 3 % keys)), true),
            ("hot", column(&|id| Some(if id % 100 == 3 { id } else { 1 })), true),
        ]);
        let rows = rows.unwrap();
        let count = count as usize;
        let batches = (0..count).step_by(BATCH_ROWS).map(|at| rows.slice(at, BATCH_ROWS.min(count - at)));
        let rows = MemTable::try_new(rows.schema(), vec![batches.collect()]).unwrap();
        names.tables.insert(name.to_owned(), Arc::new(Table { name, rows, count, claim }));
    }
    with_memory(names, QuerySettings { partitions, batch_rows: BATCH_ROWS, ..QuerySettings::default() }, memory_bytes)
}

/// Executes a query, and returns its plan.
fn executed(context: &QueryContext, query: &str) -> Plan {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let plan = context.physical(&context.optimized(query).unwrap()).await.unwrap();
        collect(Arc::clone(&plan), context.task()).await.unwrap();
        plan
    })
}

/// The scans of a plan, with parentheses around each join, and `x` for a join without keys.
fn shape(plan: &Plan) -> String {
    match &plan.children()[..] {
        [] => plan.name().to_owned(),
        [left, right] if plan.name() == "HashJoinExec" => format!("({} {})", shape(left), shape(right)),
        [left, right] => format!("({} x {})", shape(left), shape(right)),
        inputs => shape(inputs[0]),
    }
}

fn has_spilled_join(plan: &Plan) -> bool {
    let has_spilled = |node: &Plan| node.metrics().and_then(|metrics| metrics.spilled_rows()) > Some(0);
    plan.exists(|node| Ok(node.name().contains("Join") && has_spilled(node))).unwrap()
}

fn sorted_rows(context: &QueryContext, query: &str) -> Vec<String> {
    let mut rows = rows_in(context, query).unwrap_or_else(|error| panic!("{query}: {error:?}"));
    rows.sort();
    rows
}

#[test]
fn large_joins_begin_with_their_smallest_result() {
    let chain = "SELECT count(*) FROM large l, medium m, small s WHERE l.k = m.id AND m.k = s.id AND s.k = 3";
    let restricted = "SELECT count(*) FROM large l JOIN medium m ON l.k = m.id WHERE m.id IN (SELECT k FROM small WHERE id = 1) \
                      AND m.k > 0";
    let can_fail = "SELECT count(*) FROM large l JOIN medium m ON l.k = m.id JOIN small s ON m.k = s.id AND 9 / (m.id + s.k + 1) < 9";
    for (claim, query, expected) in [
        (Claim::Rows(100.0), chain, "((small medium) large)"),
        (Claim::Rows(100.0), restricted, "((small medium) large)"),
        (Claim::Rows(100.0), can_fail, "(small (medium large))"),
        (Claim::Rows(100.0), "SELECT count(s.id) FROM large l LEFT JOIN small s ON l.k = s.k", "(small large)"),
        (Claim::Rows(1.0), chain, "((large medium) small)"),
        (Claim::Nothing, chain, "((large medium) small)"),
    ] {
        assert_eq!(shape(&executed(&context(claim, 2, AMPLE_BYTES), query)), expected, "{claim:?}: {query}");
    }
}

#[test]
fn statistics_change_no_answer() {
    let [written, ordered, misled] =
        [Claim::Nothing, Claim::Rows(100.0), Claim::Wrong].map(|claim| context(claim, 2, AMPLE_BYTES));
    for query in [
        "SELECT count(*), min(id), max(id) FROM large",
        "SELECT l.id, m.id FROM large l JOIN medium m ON l.id = m.id WHERE l.id >= 1 AND m.id >= 1",
        "SELECT * FROM large l, small s, medium m WHERE l.k = m.id AND m.k = s.id AND l.id > s.k",
        "SELECT s.id FROM large l, small s, medium m, small t WHERE l.id + s.id = m.id AND t.k = m.k AND l.k < 30",
        "SELECT count(*) FROM small a, small b, small c WHERE a.id < c.k",
        "SELECT l.id, s.id FROM large l FULL JOIN medium m ON l.k = m.id LEFT JOIN small s ON s.k = m.k",
        "SELECT l.id FROM large l JOIN medium m ON l.k = m.id WHERE EXISTS (SELECT FROM small s WHERE s.k = m.k AND s.id <> l.id) \
         AND NOT EXISTS (SELECT FROM other o WHERE o.k = l.id)",
        "SELECT id FROM large WHERE k NOT IN (SELECT k FROM small WHERE id < 9)",
        "SELECT id FROM large WHERE k NOT IN (SELECT k FROM small) OR id IN (SELECT k FROM medium)",
        "SELECT m.id FROM medium m, small s WHERE m.k = s.id AND m.id < (SELECT avg(l.id) FROM large l WHERE l.k = m.id)",
        "SELECT id FROM small WHERE id < (SELECT count(*) / 100 FROM large l, medium m, small s WHERE l.k = m.id AND m.k = s.id)",
        "SELECT k FROM large INTERSECT SELECT k FROM medium EXCEPT SELECT k FROM small",
    ] {
        let expected = sorted_rows(&written, query);
        assert!(!expected.is_empty(), "{query}");
        assert_eq!(sorted_rows(&ordered, query), expected, "{query}");
        assert_eq!(sorted_rows(&misled, query), expected, "{query}");
    }
}

#[test]
fn equal_aggregates_are_computed_once() {
    let totals = "WITH t AS (SELECT k, sum(id) AS total FROM large GROUP BY k)";
    let is_shared = |plan: &Plan| plan.exists(|node| Ok(node.name() == "SharedExec")).unwrap();
    let written = context(Claim::Nothing, 2, AMPLE_BYTES);
    let ordered = context(Claim::Rows(100.0), 2, AMPLE_BYTES);
    for (select, expected) in [
        ("SELECT m.id FROM medium m JOIN t ON m.id = t.k WHERE total < (SELECT max(total) FROM t)", true),
        ("SELECT a.k, b.total FROM t a JOIN t b ON a.total = b.k", true),
        ("SELECT a.k, b.total FROM t a JOIN t b ON a.total = b.k WHERE a.k < 500", false),
    ] {
        let query = format!("{totals} {select}");
        assert_eq!(is_shared(&executed(&ordered, &query)), expected, "{query}");
        assert_eq!(sorted_rows(&ordered, &query), sorted_rows(&written, &query), "{query}");
    }
}

#[test]
fn equal_aggregates_with_too_many_rows_are_computed_separately() {
    let query = "WITH t AS (SELECT id, max(repeat('x', 20000) || id) AS long FROM large GROUP BY id) \
                 SELECT count(*), count(*) FILTER (WHERE a.long = b.long) FROM t a JOIN t b ON a.id = b.id";
    let context = context(Claim::Rows(100.0), 2, AMPLE_BYTES);
    assert_eq!(sorted_rows(&context, query), ["1200|1200"]);
}

#[test]
fn every_kind_of_join_continues_on_disk() {
    let mut queries = Vec::new();
    for kind in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
        queries.push(format!("SELECT l.id, o.id FROM large l {kind} other o ON l.k = o.k AND l.id <> o.id"));
        // Splitting does not make these buckets smaller.
        queries.push(format!("SELECT l.id, o.k FROM large l {kind} other o ON l.hot = o.id AND l.id > 5"));
    }
    for test in ["EXISTS", "NOT EXISTS", "id = 0 OR EXISTS"] {
        queries.push(format!("SELECT id FROM large l WHERE {test} (SELECT FROM other o WHERE o.k = l.k)"));
    }
    queries.extend(
        [
            "SELECT id FROM large WHERE k NOT IN (SELECT k FROM other WHERE k IS NOT NULL)",
            "SELECT id FROM large WHERE id = 0 OR k NOT IN (SELECT k FROM other)",
        ]
        .map(str::to_owned),
    );

    // Without statistics, each partition has its own left input. With them, the smaller side is shared.
    let ample = context(Claim::Nothing, 1, AMPLE_BYTES);
    let scarce = [Claim::Nothing, Claim::Rows(100.0)].map(|claim| context(claim, 2, 100_000));
    for query in &queries {
        let expected = sorted_rows(&ample, query);
        for context in &scarce {
            assert_eq!(sorted_rows(context, query), expected, "{query}");
        }
    }
    for context in &scarce {
        assert!(has_spilled_join(&executed(context, &queries[0])));
    }
    assert!(!has_spilled_join(&executed(&ample, &queries[0])));
}

#[test]
fn joins_without_keys_and_with_limits_continue_on_disk() {
    let ample = context(Claim::Nothing, 1, AMPLE_BYTES);
    let scarce = context(Claim::Nothing, 1, 20_000);
    for query in [
        "SELECT count(*) FROM large, small",
        "SELECT l.id, s.id FROM large l FULL JOIN small s ON l.id < s.k",
        "SELECT l.id, s.id FROM large l RIGHT JOIN small s ON l.id < s.k",
        "SELECT count(*) FROM (SELECT l.id FROM large l JOIN other o ON l.id = o.id LIMIT 77) f",
        // Its buckets are split again.
        "SELECT count(*), sum(b) FROM generate_series(1, 6000) a(a) LEFT JOIN generate_series(1, 9000, 3) b(b) ON a = b",
    ] {
        assert_eq!(sorted_rows(&scarce, query), sorted_rows(&ample, query), "{query}");
        assert!(has_spilled_join(&executed(&scarce, query)), "{query}");
    }
}
