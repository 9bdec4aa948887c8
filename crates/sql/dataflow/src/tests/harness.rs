//! The setup that the tests of dataflows share. `Harness` has two tables that a test changes, and a dataflow that keeps
//! a query over them up to date. It checks the output against the same query, run over all rows at once.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::arrow::util::pretty::pretty_format_batches;
use datafusion::common::ScalarValue;
use datafusion::datasource::MemTable;
use datafusion::logical_expr::TableScan;
use datafusion::prelude::{SessionConfig, SessionContext};
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_query::{Finality, WatermarkKey};

use crate::codec::RowCodec;
use crate::{
    CompileError, Dataflow, Input, KeyedChange, Source, SourceId, StateTables, ZBatch, compile,
    optimize_for_maintenance,
};

pub(super) const TABLES: [&str; 2] = ["a", "b"];

/// The key in the metadata of a schema that marks a table without deletions.
pub(super) const APPEND_ONLY: &str = "append_only";
/// The same for a table whose column `t` has a watermark.
pub(super) const EVENT_TIME: &str = "event_time";

/// A row of the tables' schema.
pub(super) type Row = Vec<ScalarValue>;

pub(super) fn schema(nullable: bool) -> SchemaRef {
    let field = |name: &str, data_type| Field::new(name, data_type, nullable);
    Arc::new(Schema::new(vec![
        field("id", DataType::Int64),
        field("k", DataType::Int32),
        field("g", DataType::Utf8),
        field("n", DataType::Int64),
        field("d", DataType::Decimal128(10, 2)),
        field("f", DataType::Float64),
        field("b", DataType::Boolean),
        field("t", DataType::Timestamp(TimeUnit::Microsecond, None)),
    ]))
}

/// A row with the given values. The other columns are constant.
pub(super) fn row(id: i64, k: Option<i32>, g: Option<&str>, n: Option<i64>) -> Row {
    vec![
        ScalarValue::Int64(Some(id)),
        ScalarValue::Int32(k),
        ScalarValue::Utf8(g.map(str::to_owned)),
        ScalarValue::Int64(n),
        ScalarValue::Decimal128(n.map(|n| i128::from(n) * 125), 10, 2),
        ScalarValue::Float64(n.map(|n| n as f64 / 4.0)),
        ScalarValue::Boolean(n.map(|n| n % 2 == 0)),
        ScalarValue::TimestampMicrosecond(n.map(|n| n * 1_000_000), None),
    ]
}

/// A model of a table's current contents.
#[derive(Clone, Debug, Default)]
pub(super) struct TableModel {
    pub rows: Vec<Row>,
    /// For each key: the latest offset and the row.
    pub keyed: BTreeMap<u8, (i64, Option<Row>)>,
}

pub(super) struct Harness {
    sql: String,
    schemas: [SchemaRef; 2],
    keyed: [bool; 2],
    pub tables: [TableModel; 2],
    dataflow: Dataflow,
    stored: Option<(tempfile::TempDir, usize)>,
    open: Option<Tables>,
    /// The accumulated dataflow output per row, with a displayable copy.
    result: BTreeMap<Vec<u8>, (i64, RecordBatch)>,
    waiting: [Vec<Change>; 2],
    runtime: tokio::runtime::Runtime,
    /// Whether operators defer as much input as they can.
    pub defers: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Row(Row, i64),
    Key { key: u8, row: Option<Row>, offset: i64 },
}

impl Harness {
    /// Over two plain tables, in memory.
    pub fn new(sql: &str) -> Self {
        Self::build(sql, [schema(true), schema(true)], [false; 2], None).expect("the query can be maintained")
    }

    pub fn keyed(sql: &str) -> Self {
        Self::build(sql, [schema(true), schema(true)], [true; 2], None).expect("the query can be maintained")
    }

    /// If `memory` is set, state is stored, with at most that many bytes in memory.
    pub fn build(
        sql: &str,
        schemas: [SchemaRef; 2],
        keyed: [bool; 2],
        memory: Option<usize>,
    ) -> Result<Self, CompileError> {
        let stored = memory.map(|memory| (tempfile::tempdir().expect("a directory"), memory));
        let open = stored.as_ref().map(|(dir, _)| open_tables(dir));
        let dataflow = make(sql, &schemas, keyed, open.clone(), memory)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let (tables, result, waiting) = Default::default();
        Ok(Self {
            sql: sql.to_owned(),
            schemas,
            keyed,
            tables,
            dataflow,
            stored,
            open,
            result,
            waiting,
            runtime,
            defers: false,
        })
    }

    pub fn insert(&mut self, table: usize, row: Row) -> &mut Self {
        self.tables[table].rows.push(row.clone());
        self.waiting[table].push(Change::Row(row, 1));
        self
    }

    /// Deletes a row if it exists.
    pub fn delete(&mut self, table: usize, row: &Row) -> &mut Self {
        let rows = &mut self.tables[table].rows;
        if let Some(at) = rows.iter().position(|other| other == row) {
            rows.swap_remove(at);
            self.waiting[table].push(Change::Row(row.clone(), -1));
        }
        self
    }

    pub fn put(&mut self, table: usize, key: u8, row: Option<Row>, offset: i64) -> &mut Self {
        let last = self.tables[table].keyed.entry(key).or_insert((i64::MIN, None));
        if offset >= last.0 {
            *last = (offset, row.clone());
        }
        self.waiting[table].push(Change::Key { key, row, offset });
        self
    }

    pub fn dataflow(&self) -> &Dataflow {
        &self.dataflow
    }

    pub fn dataflow_mut(&mut self) -> &mut Dataflow {
        &mut self.dataflow
    }

    /// Runs one step with the pending changes.
    pub fn step(&mut self) -> ZBatch {
        let mut inputs = Vec::new();
        for table in 0..2 {
            let changes = std::mem::take(&mut self.waiting[table]);
            if !changes.is_empty() && self.scans(table) {
                inputs.push((SourceId(table), self.input(table, changes)));
            }
        }

        let mut parts = vec![self.step_once(inputs)];
        while self.defers && self.dataflow.has_backlog() {
            if matches!(parts.len(), 1 | 4) {
                self.compile_again();
            }
            parts.push(self.step_once(Vec::new()));
        }
        ZBatch::concat(&self.dataflow.schema(), parts).expect("one schema")
    }

    /// Commits, and continues from the stored state with the same times. Unlike [`Self::reopen`], it keeps the files open.
    fn compile_again(&mut self) {
        self.commit();
        let Some((_, memory)) = &self.stored else { return };
        if self.dataflow.has_deferred_input() {
            let times = self.dataflow.times_mut().clone();
            self.dataflow =
                make(&self.sql, &self.schemas, self.keyed, self.open.clone(), Some(*memory)).expect("compiles");
            *self.dataflow.times_mut() = times;
        }
    }

    fn step_once(&mut self, inputs: Vec<(SourceId, Input)>) -> ZBatch {
        self.dataflow.limit_output(if self.defers { 0 } else { usize::MAX });
        let change = self.dataflow.step(inputs).expect("a step");
        assert_eq!(change.rows.num_rows(), change.weights.len());
        assert!(change.weights.iter().all(|weight| *weight != 0), "a weight of zero");
        let codec = RowCodec::of_schema(&change.rows.schema()).expect("a codec").with_keys(usize::MAX);
        let encoded = codec.encode(change.rows.columns()).expect("encodes");
        for (index, weight) in change.weights.iter().enumerate() {
            let entry = self.result.entry(encoded.row(index).to_vec());
            entry.or_insert_with(|| (0, change.rows.slice(index, 1))).0 += weight;
        }
        self.result.retain(|_, (weight, _)| *weight != 0);
        assert!(self.result.values().all(|(weight, _)| *weight > 0), "a negative count in {}", self.sql);
        change
    }

    /// Commits, then reopens from disk.
    pub fn reopen(&mut self) {
        self.commit();
        let Some((dir, memory)) = &self.stored else { return };
        let memory = *memory;
        // The old dataflow has the tables open.
        self.open = None;
        let none = make("SELECT 1", &self.schemas, self.keyed, None, None).expect("compiles");
        self.dataflow = none;
        let open = open_tables(dir);
        self.open = Some(open.clone());
        let dataflow = make(&self.sql, &self.schemas, self.keyed, Some(open), Some(memory));
        self.dataflow = dataflow.expect("the same query");
    }

    pub fn commit(&mut self) {
        if let Some(tables) = &self.open {
            let mut batch = TablesBatch::default();
            self.dataflow.commit_into(&mut batch).expect("commits");
            assert_eq!(self.dataflow.dirty_bytes(), 0);
            tables.commit(batch, false).expect("commits");
        }
    }

    /// The difference between the accumulated output and the batch result, if any.
    pub fn difference(&self) -> Result<Option<String>, String> {
        let context = context(&[self.batch(0), self.batch(1)]);
        // DataFusion overflows on the values that its aggregates leave in null slots, which panics in debug builds.
        let answer = std::panic::catch_unwind(AssertUnwindSafe(|| {
            self.runtime.block_on(async { context.sql(&self.sql).await?.collect().await })
        }));
        let answer = answer.map_err(|_| "the batch panicked")?.map_err(|error| error.to_string())?;
        let mut wanted: BTreeMap<Vec<u8>, (i64, RecordBatch)> = BTreeMap::new();
        for batch in &answer {
            let codec = RowCodec::of_schema(&batch.schema()).expect("a codec").with_keys(usize::MAX);
            let encoded = codec.encode(batch.columns()).expect("encodes");
            for index in 0..batch.num_rows() {
                let entry = wanted.entry(encoded.row(index).to_vec());
                entry.or_insert_with(|| (0, batch.slice(index, 1))).0 += 1;
            }
        }
        if wanted.len() == self.result.len()
            && wanted.iter().zip(&self.result).all(|(a, b)| a.0 == b.0 && a.1.0 == b.1.0)
        {
            return Ok(None);
        }
        let text = |side: &BTreeMap<Vec<u8>, (i64, RecordBatch)>, other: &BTreeMap<Vec<u8>, (i64, RecordBatch)>| {
            let differs = |(row, (weight, _)): &(&Vec<u8>, &(i64, RecordBatch))| {
                other.get(*row).map(|(weight, _)| *weight) != Some(*weight)
            };
            let line = |(_, (weight, row)): (&Vec<u8>, &(i64, RecordBatch))| {
                let text = pretty_format_batches(std::slice::from_ref(row)).expect("prints").to_string();
                format!("{weight:+} {}\n", text.lines().nth(3).unwrap_or_default())
            };
            side.iter().filter(differs).map(line).collect::<String>()
        };
        let tables =
            [self.batch(0), self.batch(1)].map(|rows| pretty_format_batches(&[rows]).expect("prints").to_string());
        Ok(Some(format!(
            "{}\nkept, not in the batch:\n{}in the batch, not kept:\n{}a:\n{}\nb:\n{}\noperators: {:#?}",
            self.sql,
            text(&self.result, &wanted),
            text(&wanted, &self.result),
            tables[0],
            tables[1],
            self.dataflow
                .operators()
                .iter()
                .map(|o| format!("{}{} {}", "  ".repeat(o.depth), o.name, o.detail))
                .collect::<Vec<_>>(),
        )))
    }

    /// A step, after which the answers must be the same.
    pub fn check(&mut self) -> ZBatch {
        let change = self.step();
        let difference = self.difference().expect("the batch runs");
        assert!(difference.is_none(), "{}", difference.unwrap_or_default());
        change
    }

    /// The result so far as lines.
    pub fn lines(&self) -> Vec<String> {
        let lines = self.result.values().flat_map(|(weight, row)| {
            let text = pretty_format_batches(std::slice::from_ref(row)).expect("prints").to_string();
            let line = text.lines().nth(3).unwrap_or_default().trim_matches('|');
            let line = line.split('|').map(str::trim).collect::<Vec<_>>().join("|");
            std::iter::repeat_n(line, usize::try_from(*weight).expect("no row is there less than no times"))
        });
        lines.collect()
    }

    fn scans(&self, table: usize) -> bool {
        let name = TABLES[table];
        self.dataflow
            .operators()
            .iter()
            .any(|operator| matches!(operator.name, "Source" | "LastRows") && operator.detail == name)
    }

    fn input(&self, table: usize, changes: Vec<Change>) -> Input {
        let schema = &self.schemas[table];
        if self.keyed[table] {
            let mut rows = Vec::new();
            let mut keys = Vec::new();
            for change in changes {
                let Change::Key { key, row, offset } = change else { panic!("a row of a keyed table") };
                let row = row.map(|row| {
                    rows.push(row);
                    rows.len() - 1
                });
                keys.push(KeyedChange {
                    key: Bytes::from(vec![key]),
                    row,
                    partition: 0,
                    offset,
                    lsn: 0,
                    time_ms: 0,
                    kept: Vec::new(),
                    clears: false,
                    is_copy: false,
                });
            }
            return Input::Keyed { rows: batch(schema, &rows), keys, placeholders: crate::Placeholders::default() };
        }
        let mut rows = Vec::new();
        let mut weights = Vec::new();
        for change in changes {
            let Change::Row(row, weight) = change else { panic!("a key of a plain table") };
            rows.push(row);
            weights.push(weight);
        }
        Input::Changes(ZBatch { rows: batch(schema, &rows), weights })
    }

    fn batch(&self, table: usize) -> RecordBatch {
        let model = &self.tables[table];
        let keyed = model.keyed.values().filter_map(|(_, row)| row.clone());
        let rows = model.rows.iter().cloned().chain(keyed).collect::<Vec<_>>();
        batch(&self.schemas[table], &rows)
    }
}

/// A table of `rows`.
pub(super) fn batch(schema: &SchemaRef, rows: &[Row]) -> RecordBatch {
    if rows.is_empty() {
        return RecordBatch::new_empty(Arc::clone(schema));
    }
    let column = |at: usize| ScalarValue::iter_to_array(rows.iter().map(|row| row[at].clone())).expect("one type");
    let columns: Vec<ArrayRef> = (0..schema.fields().len()).map(column).collect();
    let rows = RecordBatch::try_new(Arc::clone(schema), columns).expect("fits");
    concat_batches(schema, [&rows]).expect("one batch")
}

pub(super) fn context(tables: &[RecordBatch; 2]) -> SessionContext {
    let mut config = SessionConfig::new().with_target_partitions(1);
    config.options_mut().sql_parser.map_string_types_to_utf8view = false;
    config.options_mut().sql_parser.parse_float_as_decimal = true;
    let context = SessionContext::new_with_config(config);
    for (name, rows) in TABLES.iter().zip(tables) {
        let table = MemTable::try_new(rows.schema(), vec![vec![rows.clone()]]).expect("a table");
        context.register_table(*name, Arc::new(table)).expect("registers");
    }
    context
}

fn make(
    sql: &str,
    schemas: &[SchemaRef; 2],
    keyed: [bool; 2],
    tables: Option<Tables>,
    memory: Option<usize>,
) -> Result<Dataflow, CompileError> {
    let context = context(&[batch(&schemas[0], &[]), batch(&schemas[1], &[])]);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let plan = runtime.block_on(context.state().create_logical_plan(sql))?;
    let plan = optimize_for_maintenance(plan, &context.state())?;
    let source = |scan: &TableScan| {
        let at = TABLES.iter().position(|name| *name == scan.table_name.table())?;
        Some(Source {
            id: SourceId(at),
            keyed: keyed[at],
            finality: finality(at, &schemas[at]),
            is_event_topic: false,
            key: None,
        })
    };
    let state = match tables {
        Some(tables) => StateTables::stored(tables).with_memory_bytes_max(memory.unwrap_or(usize::MAX)),
        None => StateTables::in_memory(),
    };
    compile(&plan, &context.state(), &source, state)
}

fn open_tables(dir: &tempfile::TempDir) -> Tables {
    Tables::open(dir.path(), TablesOptions::default()).expect("opens")
}

fn finality(table: usize, schema: &Schema) -> Finality {
    match [APPEND_ONLY, EVENT_TIME].map(|mark| schema.metadata().contains_key(mark)) {
        [true, true] => Finality::of_event_time(schema.index_of("t").expect("a time"), watermark_key(table)),
        [true, false] => Finality::growing("it has no watermark"),
        [false, _] => Finality::changing("any row can change"),
    }
}

pub(super) fn watermark_key(table: usize) -> WatermarkKey {
    WatermarkKey { table: TABLES[table].into(), ..WatermarkKey::default() }
}
