//! Throughput of common operators in rows per second, and the cost of one small step.

use std::sync::Arc;

use datafusion::arrow::array::{Int64Array, RecordBatch, StringArray};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::datasource::MemTable;
use datafusion::logical_expr::TableScan;
use datafusion::prelude::{SessionConfig, SessionContext};
use daybook_dataflow::{Dataflow, Input, Source, SourceId, StateTables, ZBatch, compile, optimize_for_maintenance};

fn main() {
    divan::main();
}

const FILTER_AND_COUNT: &str = "SELECT k, count(*), sum(n) FROM a WHERE n % 10 < 9 GROUP BY k";
const JOIN: &str = "SELECT a.id, a.g, b.n FROM a JOIN b ON a.k = b.id";
const TOP: &str = "SELECT id, k, n FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n DESC, id) AS rn FROM a) WHERE rn <= 3";
const DISTINCT: &str = "SELECT DISTINCT k, g FROM a";
const QUERIES: [&str; 4] = [FILTER_AND_COUNT, JOIN, TOP, DISTINCT];
const BATCHES: i64 = 16;
const ROWS: i64 = 8192;

fn schema() -> SchemaRef {
    let field = |name: &str, data_type| Field::new(name, data_type, true);
    let id = field("id", DataType::Int64);
    let k = field("k", DataType::Int64);
    let n = field("n", DataType::Int64);
    Arc::new(Schema::new(vec![id, k, field("g", DataType::Utf8), n]))
}

fn rows(from: i64, count: i64) -> RecordBatch {
    // A fixed scramble: keys recur, in no order.
    let scramble = |id: i64| id.wrapping_mul(0x9E37_79B9_7F4A_7C15_u64 as i64).rotate_left(31).unsigned_abs();
    let column = |value: &dyn Fn(i64) -> i64| Arc::new((from..from + count).map(value).collect::<Int64Array>());
    let names = (from..from + count).map(|id| Some(format!("name-{}", scramble(id) % 100))).collect::<StringArray>();
    let keys = column(&|id| (scramble(id) % 10_000) as i64);
    let numbers = column(&|id| (scramble(id + 7) % 1_000_000) as i64);
    RecordBatch::try_new(schema(), vec![column(&|id| id), keys, Arc::new(names), numbers]).expect("columns fit")
}

fn dataflow(sql: &str) -> Dataflow {
    let mut config = SessionConfig::new().with_target_partitions(1);
    config.options_mut().sql_parser.map_string_types_to_utf8view = false;
    let context = SessionContext::new_with_config(config);
    for name in ["a", "b"] {
        let table = MemTable::try_new(schema(), vec![vec![]]).expect("a table");
        context.register_table(name, Arc::new(table)).expect("registers");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let plan = runtime.block_on(context.state().create_logical_plan(sql)).expect("a plan");
    let plan = optimize_for_maintenance(plan, &context.state()).expect("a plan");
    let source = |scan: &TableScan| {
        let id = SourceId(usize::from(scan.table_name.table() == "b"));
        Some(Source {
            id,
            keyed: false,
            finality: daybook_query::Finality::changing("any row can change"),
            key: None,
            is_event_topic: false,
        })
    };
    let mut dataflow = compile(&plan, &context.state(), &source, StateTables::in_memory()).expect("compiles");
    if sql.contains("JOIN") {
        dataflow.step(vec![(SourceId(1), Input::Changes(ZBatch::inserts(rows(0, 10_000))))]).expect("a step");
    }
    dataflow
}

fn feed(dataflow: &mut Dataflow, rows: RecordBatch) {
    let change = dataflow.step(vec![(SourceId(0), Input::Changes(ZBatch::inserts(rows)))]);
    divan::black_box(change.expect("a step"));
}

/// 16 batches of 8192 rows, starting with empty state.
#[divan::bench(args = QUERIES, sample_count = 8)]
fn backfill(bencher: divan::Bencher<'_, '_>, sql: &str) {
    let batches = (0..BATCHES).map(|batch| rows(batch * ROWS, ROWS)).collect::<Vec<_>>();
    bencher
        .counter(divan::counter::ItemsCount::new((BATCHES * ROWS) as u64))
        .with_inputs(|| dataflow(sql))
        .bench_local_values(|mut dataflow| {
            batches.iter().for_each(|batch| feed(&mut dataflow, batch.clone()));
            dataflow
        });
}

/// One row at a time, over state of 100,000 rows.
#[divan::bench(args = QUERIES, sample_count = 20, sample_size = 50)]
fn one_row(bencher: divan::Bencher<'_, '_>, sql: &str) {
    let mut dataflow = dataflow(sql);
    feed(&mut dataflow, rows(0, 100_000));
    let mut next = 100_000;
    bencher.bench_local(|| {
        next += 1;
        feed(&mut dataflow, rows(next, 1));
    });
}
