//! Executes the scan of `read_parquet`, `read_csv` or `read_json`.
//!
//! Several threads take the files one after another, decode them, and convert the values to the types of the columns.
//! The conditions of the query skip whole files by the values in their paths, such as `year=2026`, and row groups of
//! Parquet by their minimum and maximum.
//!
//! `Files` (in `table.rs`) describes one call: its `files` and its `columns`. `inside` has the indexes of the columns
//! that are stored in the files, and `of_paths` the values of those that come from the paths, one for each file. The
//! columns are either `declared` by the call, or were guessed from a *sample* of the files, which has chosen their
//! `sampled_types`. A `Budget` is the memory that the threads share for decoding. `assign` reads texts with the checks
//! of an `INSERT`.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, StringArray, UInt32Array, new_null_array,
};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, DataFusionError, Result, ScalarValue, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::utils::conjunction;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder, PruningStatistics};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use daybook_query::{FileFormat, SqlError};
use daybook_table::write::{RowError, assign};
use daybook_text::sqlstate;

use super::columns::{apparent_type, check_fits, total_bytes};
use super::csv::csv_texts;
use super::failure::{Failure, with_path};
use super::json::column_texts;
use super::parquet::{Budget, ParquetFile};
use super::table::Files;
use super::text::TextReader;

/// Another thread is used for this many bytes, or for this many files.
const THREAD_BYTES: u64 = 4 << 20;
const THREAD_FILES: usize = 16;
const BATCHES_IN_FLIGHT_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct FileScanExec {
    scan: Arc<Scan>,
    properties: Arc<PlanProperties>,
}

#[derive(Debug)]
struct Scan {
    table: Arc<Files>,
    projection: Vec<usize>,
    schema: SchemaRef,
    condition: Option<PruningPredicate>,
    /// The indexes of the columns in `condition`.
    compared: Vec<usize>,
    /// The indexes of the files that the condition does not exclude.
    files: Vec<usize>,
    threads: usize,
    budget: Budget,
    metrics: ExecutionPlanMetricsSet,
}

/// The work of one thread.
struct Worker<'a> {
    scan: &'a Scan,
    thread: usize,
    /// Returns false if the rows are no longer needed.
    send: &'a dyn Fn(RecordBatch) -> bool,
}

/// The least and the greatest value of some columns, for each of several files or row groups.
struct Ranges<'a> {
    count: usize,
    by_name: HashMap<&'a str, (ArrayRef, ArrayRef)>,
}

impl FileScanExec {
    pub fn new(table: Arc<Files>, state: &dyn Session, projection: Option<&[usize]>, filters: &[Expr]) -> Result<Self> {
        let projection = projection.map_or_else(|| Vec::from_iter(0..table.columns.len()), <[usize]>::to_vec);
        let schema = Arc::new(table.schema.project(&projection)?);
        let condition = pruning_condition(&table.schema, state, filters);
        let names = filters.iter().flat_map(Expr::column_refs).map(|column| column.name.as_str());
        let compared =
            Vec::from_iter(HashSet::<&str>::from_iter(names).iter().flat_map(|name| table.schema.index_of(name)));

        let of_paths = table.of_paths.iter();
        let by_name = of_paths.map(|(at, all)| (table.columns[*at].name.as_str(), (Arc::clone(all), Arc::clone(all))));
        let files = Ranges { count: table.files.len(), by_name: by_name.collect() }.selected(condition.as_ref());

        // Only Parquet can be divided within a file.
        let bytes = total_bytes(files.iter().map(|at| &table.files[*at]));
        let useful = ((bytes / THREAD_BYTES) as usize).max(files.len() / THREAD_FILES);
        let useful = if table.options.format == FileFormat::Parquet { useful } else { useful.min(files.len()) };
        let threads = useful.min(state.config().target_partitions()).max(1);

        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&schema)),
            Partitioning::UnknownPartitioning(threads),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let budget = Budget::new(table.memory_bytes_max);
        let metrics = ExecutionPlanMetricsSet::new();
        let scan = Scan { table, projection, schema, condition, compared, files, threads, budget, metrics };
        Ok(Self { scan: Arc::new(scan), properties: Arc::new(properties) })
    }
}

impl DisplayAs for FileScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scan { table, schema, files, .. } = &*self.scan;
        let names = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str())).join(", ");
        write!(f, "FileScanExec: {table:?}, files={} of {}, projection=[{names}]", files.len(), table.files.len())
    }
}

impl ExecutionPlan for FileScanExec {
    fn name(&self) -> &str {
        "FileScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.scan.metrics.clone_inner())
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        let Scan { table, schema, files, threads, .. } = &*self.scan;
        let rows = table.estimated_rows * files.len() / table.files.len();
        let rows = if args.partition().is_some() { rows / threads } else { rows };
        Ok(Arc::new(Statistics::new_unknown(schema).with_num_rows(Precision::Inexact(rows))))
    }

    fn execute(&self, thread: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut rows = RecordBatchReceiverStreamBuilder::new(Arc::clone(&self.scan.schema), BATCHES_IN_FLIGHT_MAX);
        let scan = Arc::clone(&self.scan);
        let sender = rows.tx();
        rows.spawn_blocking(move || {
            let send = |batch: RecordBatch| sender.blocking_send(Ok(batch)).is_ok();
            let worker = Worker { scan: &scan, thread, send: &send };
            worker.read_files().map_err(|error| DataFusionError::External(Box::new(error)))
        });
        Ok(rows.build())
    }
}

impl Worker<'_> {
    fn read_files(&self) -> Result<(), SqlError> {
        let Scan { table, files, threads, .. } = self.scan;
        let is_parquet = table.options.format == FileFormat::Parquet;
        let shares_files = is_parquet && files.len() < *threads;

        for (_, &file) in files.iter().enumerate().filter(|(at, _)| shares_files || at % threads == self.thread) {
            let shown = table.location.shown(&table.files[file].path);
            with_path("read", &shown, || {
                if is_parquet { self.read_parquet(file, shares_files) } else { self.read_text(file) }
            })?;
        }
        Ok(())
    }

    /// If the file `is_shared`, the other threads read its other row groups.
    fn read_parquet(&self, file: usize, is_shared: bool) -> Result<(), Failure> {
        let Scan { table, projection, compared, threads, budget, .. } = self.scan;
        let parquet = ParquetFile::open(&*table.location.store, &table.files[file], budget)?;

        // Pairs of an index in the file and an index in the table.
        let mut columns = Vec::new();
        for (in_file, name) in parquet.names().iter().enumerate() {
            columns.extend(self.column_of(name)?.map(|in_table| (in_file, in_table)));
        }

        let ranges = columns.iter().filter(|(_, at)| compared.contains(at)).filter_map(|&(in_file, at)| {
            Some((table.columns[at].name.as_str(), parquet.ranges(in_file, &table.columns[at], table.zone)?))
        });
        let ranges = Ranges { count: parquet.row_groups(), by_name: ranges.collect() };
        let groups = ranges.selected(self.scan.condition.as_ref());
        if !is_shared || self.thread == 0 {
            self.count("row_groups_read", groups.len());
            self.count("row_groups_skipped", ranges.count - groups.len());
        }

        columns.retain(|(_, at)| projection.contains(at));
        let wanted = Vec::from_iter(columns.iter().map(|(in_file, _)| *in_file));
        let types = Vec::from_iter(parquet.columns().map(|(_, sql_type)| sql_type));
        for (_, &group) in
            groups.iter().enumerate().filter(|(at, _)| !is_shared || (file + at) % threads == self.thread)
        {
            let mut first_row = parquet.rows_before(group);
            parquet.read_group(group, &wanted, budget, &mut |count, arrays| {
                let converted = columns.iter().zip(arrays).map(|(&(in_file, at), values)| {
                    let fits = self.check_values(at, values, &types[in_file]);
                    let values = fits.and_then(|()| parquet.convert(in_file, values, &table.columns[at], table.zone));
                    values.map(|values| (at, values)).map_err(|error| self.invalid_value(error, at, first_row))
                });
                self.send_rows(file, count, converted.collect::<Result<_, _>>()?)?;
                first_row = first_row.saturating_add(count as u64);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn read_text(&self, file: usize) -> Result<(), Failure> {
        let Scan { table, projection, .. } = self.scan;
        let declared = table.declared.as_deref();
        let mut reader = TextReader::open(&*table.location.store, &table.files[file], &table.options, declared)?;

        let mut first_row = 0;
        while let Some(rows) = reader.next_rows()? {
            let mut converted = HashMap::new();
            for (name, texts) in rows.columns {
                let Some(at) = self.column_of(&name)?.filter(|at| projection.contains(at)) else { continue };
                let column = &table.columns[at];
                let texts = if table.options.format == FileFormat::Json { texts } else { csv_texts(texts, column) };
                let plain: ArrayRef = Arc::new(match table.options.format {
                    FileFormat::Json => column_texts(&texts, matches!(column.pg_type, Some("json" | "jsonb"))),
                    _ => texts.clone(),
                });
                let values = assign(&plain, column, table.zone);
                let values = values.and_then(|values| self.check_texts(at, &texts).map(|()| values));
                converted.insert(at, values.map_err(|error| self.invalid_value(error, at, first_row))?);
            }
            self.send_rows(file, rows.count, converted)?;
            first_row += rows.count as u64;
        }
        Ok(())
    }

    /// Fails if the sample has chosen a type for column `at` that could change these values of Parquet.
    fn check_values(&self, at: usize, values: &ArrayRef, sql_type: &str) -> Result<(), RowError> {
        match &self.scan.table.sampled_types {
            Some(sampled) if values.logical_null_count() < values.len() => Ok(check_fits(&sampled[at], sql_type)?),
            _ => Ok(()),
        }
    }

    /// Like [`Self::check_values`], for CSV and JSON.
    fn check_texts(&self, at: usize, texts: &StringArray) -> Result<(), RowError> {
        let Files { sampled_types: Some(sampled), options, .. } = &*self.scan.table else { return Ok(()) };
        for (row, text) in texts.iter().enumerate() {
            let Some(text) = text else { continue };
            let found = apparent_type(text, options.format == FileFormat::Json);
            check_fits(&sampled[at], found).map_err(|error| RowError::new(row, error))?;
        }
        Ok(())
    }

    /// The index in the table for a column of a file. `None` if the call has omitted it.
    fn column_of(&self, name: &str) -> Result<Option<usize>, SqlError> {
        let table = &self.scan.table;
        let found = table.inside.get(name).copied();
        if found.is_some() || table.declared.is_some() || table.schema.index_of(name).is_ok() {
            return Ok(found);
        }

        // A copy of all columns would lose it without a notice.
        let message = format!("it has the column \"{name}\", which the sample of the files did not have");
        Err(SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message).with_hint(self.hint_for_sample()))
    }

    /// `read` has values by the index of their column. Other columns are those of the path, or NULL.
    fn send_rows(&self, file: usize, count: usize, read: HashMap<usize, ArrayRef>) -> Result<(), Failure> {
        let Scan { table, projection, schema, .. } = self.scan;
        let columns = projection.iter().map(|at| match (read.get(at), table.of_paths.get(at)) {
            (Some(values), _) => Ok(Arc::clone(values)),
            (None, Some(of_files)) => take(of_files, &UInt32Array::from_value(file as u32, count), None),
            (None, None) => Ok(new_null_array(&table.columns[*at].data_type, count)),
        });
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        let batch =
            RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_, _>>()?, &options)?;

        if count == 0 || (self.send)(batch) { Ok(()) } else { Err("its rows are no longer needed".into()) }
    }

    fn count(&self, metric: &'static str, amount: usize) {
        MetricBuilder::new(&self.scan.metrics).counter(metric, self.thread).add(amount);
    }

    /// `first_row` is the number of rows before the batch.
    fn invalid_value(&self, error: RowError, column: usize, first_row: u64) -> SqlError {
        let row =
            error.row.map(|row| format!("row {}, ", first_row.saturating_add(row as u64 + 1))).unwrap_or_default();
        let error = SqlError::from(error).with_detail(format!("{row}column {}", self.scan.table.columns[column].name));
        if self.scan.table.declared.is_some() { error } else { error.with_hint(self.hint_for_sample()) }
    }

    fn hint_for_sample(&self) -> String {
        let is_parquet = self.scan.table.options.format == FileFormat::Parquet;
        let option = if is_parquet { "union_by_name => true" } else { "sample_size => -1" };
        format!("choose the columns from all files with the option {option}, or list them as in AS t (id bigint)")
    }
}

impl Ranges<'_> {
    /// The indexes whose rows can satisfy `condition`.
    fn selected(&self, condition: Option<&PruningPredicate>) -> Vec<usize> {
        let can_match = condition.filter(|_| self.count > 0).and_then(|condition| condition.prune(self).ok());
        (0..self.count).filter(|at| can_match.as_ref().is_none_or(|can_match| can_match[*at])).collect()
    }
}

impl PruningStatistics for Ranges<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        self.by_name.get(column.name.as_str()).map(|(least, _)| Arc::clone(least))
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.by_name.get(column.name.as_str()).map(|(_, greatest)| Arc::clone(greatest))
    }

    fn num_containers(&self) -> usize {
        self.count
    }

    fn null_counts(&self, _: &Column) -> Option<ArrayRef> {
        None
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        None
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}

/// `None` if ranges of values say nothing about the filters.
fn pruning_condition(schema: &SchemaRef, state: &dyn Session, filters: &[Expr]) -> Option<PruningPredicate> {
    let logical_schema = DFSchema::try_from(Arc::clone(schema)).ok()?;
    let condition = state.create_physical_expr(conjunction(filters.iter().cloned())?, &logical_schema).ok()?;
    let condition = PruningPredicateBuilder::new().with_file_schema(Arc::clone(schema)).try_build(condition).ok()?;
    (!condition.always_true()).then_some(condition)
}
