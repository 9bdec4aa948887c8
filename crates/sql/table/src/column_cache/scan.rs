//! The DataFusion operator that scans a relation with the help of the column cache. `EXPLAIN` shows it as
//! `ChunkScanExec`.
//!
//! The caller divides the rows into [`Part`]s. A part can have a *chunk*, which is a cached Parquet file with its rows.
//! It can always read the same rows from their *source*, which is the log or the store of a table or view. The scan
//! uses the source if a part has no chunk, or if its chunk is damaged or gone.
//!
//! 1. [`ChunkScan::plan`] skips the chunks that the filters exclude. This happens during planning, so that the
//!    statistics describe the remaining chunks, and the threads get equal shares.
//! 2. While the query runs, its sorts and joins send *hints* about the values that they still need. These skip further
//!    chunks.
//! 3. Of each remaining chunk, only the wanted values of the rows that can match are read (`reader`).

mod reader;

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::{AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{ColumnStatistics, DataFusionError, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::metrics::{Count, ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use daybook_function::evaluate;
use daybook_query::{ScanHint, ScanValue, ScanValues, SearchedValues};
use futures::stream::{self, BoxStream, Fuse, StreamExt};

use self::reader::{PartReader, Search};
use crate::column_cache::chunk::{BATCH_ROWS, Wanted};
use crate::column_cache::condition::{Condition, Hint};
use crate::column_cache::statistics::estimate;
use crate::column_cache::{Batches, CacheError, Chunk, SearchIndex};

/// A row from the source takes about this many times as long as one from a chunk.
const SOURCE_ROW_COST: usize = 16;
/// Limits the batch into which the parts of a small scan are combined.
const COMBINED_BYTES_MAX: usize = 16 << 20;
/// How many of the skipped chunks a scan verifies in tests.
const VERIFIED_CHUNKS_MAX: usize = 3;

type Result<T, E = DataFusionError> = std::result::Result<T, E>;
type Rows = BoxStream<'static, Result<RecordBatch>>;

/// Some rows of a scan: those of a chunk, or rows that have none.
pub trait Part: Send + Sync {
    fn chunk(&self) -> Option<&Chunk>;

    /// The estimated number of rows.
    fn rows(&self) -> usize;

    /// Which rows of the chunk belong to the part, with one bit for each row. `None` means all. It is called only if the
    /// chunk is not skipped, and can use [`Chunk::read`]. After an error, the scan calls [`Self::read_source`].
    fn selection(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        Ok(None)
    }

    /// The estimated number of rows that the part has in addition to those of its chunk. It is 0 only if it has none.
    fn additional_rows(&self) -> usize {
        0
    }

    /// A second chunk with some of those rows.
    fn patch(&self) -> Option<&Chunk> {
        None
    }

    /// Like [`Self::selection`], for the patch.
    fn selection_in_patch(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        Ok(None)
    }

    /// The additional rows that are not in the patch, with these columns. They are read even if the chunk is skipped. After
    /// an error, the scan calls [`Self::read_source`], which includes them.
    fn read_additional(&self, _columns: &[usize]) -> Result<Batches, CacheError> {
        Ok(Box::new(std::iter::empty()))
    }

    /// Estimates for a column of the whole relation. They are used if the chunks have too few of its rows.
    fn estimate(&self, _column: usize) -> ColumnStatistics {
        ColumnStatistics::new_unknown()
    }

    /// The same rows without the chunk, with these columns. It is called if the part has no chunk, or if that is damaged
    /// or gone; no row of the chunk has been returned then. It runs on a thread that may block.
    fn read_source(&self, columns: &[usize]) -> Result<Batches>;
}

/// A scan of parts. It also works without any chunk.
pub struct ChunkScan<'a> {
    /// Shown by `EXPLAIN`.
    pub name: String,
    /// The schema of the relation. Chunks have these columns first, and can have more.
    pub schema: SchemaRef,
    pub projection: Option<&'a [usize]>,
    /// Conditions on `schema`, pushed down as `Inexact`. The scan uses the comparisons with constants among them to omit
    /// chunks and rows. It evaluates nothing that can fail.
    pub filters: &'a [Expr],
    /// The search indexes that the chunks can have. They must fit `schema`.
    pub indexes: &'a [Arc<SearchIndex>],
    pub parts: Vec<Arc<dyn Part>>,
    /// The most partitions of the plan. Each gets consecutive parts, so with 1 the rows keep their order.
    pub threads: usize,
    /// `EXPLAIN ANALYZE` shows the rows that `read_source` has returned under this name, such as `rows_from_log`.
    pub source_metric: &'static str,
    /// Whether `EXPLAIN ANALYZE` may show the numbers of chunks and rows to this user. If not, the statistics do not depend on
    /// any value, because the order of a join's result would reveal the values of hidden rows.
    pub shows_counts: bool,
}

#[derive(Clone)]
struct ChunkScanExec {
    name: String,
    reader: Arc<PartReader>,
    partitions: Vec<Vec<Arc<dyn Part>>>,
    properties: Arc<PlanProperties>,
    statistics: OnceLock<Arc<Statistics>>,
    /// The counters for `EXPLAIN ANALYZE`. `None` if the user may not see them.
    metrics: Option<ExecutionPlanMetricsSet>,
}

/// The additional rows of a part whose chunk is skipped.
struct WithoutChunk(Arc<dyn Part>);

impl ChunkScan<'_> {
    /// Creates the execution plan of the scan. It has the statistics of the parts that are not skipped.
    pub fn plan(self) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = self.projection.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        let schema = Arc::new(self.schema.project(&columns)?);
        let condition = Condition::of_filters(self.filters, &self.schema, self.indexes);

        let statistics = if self.shows_counts {
            OnceLock::new()
        } else {
            let rows = self.parts.iter().map(|part| part.rows()).fold(0, usize::saturating_add);
            OnceLock::from(Arc::new(estimate(&schema, &columns, &[], rows)))
        };

        let set = self.parts.iter().find_map(|part| part.chunk()?.set());
        let is_needed = |part: &Arc<dyn Part>| part.chunk().is_none_or(|chunk| condition.may_match(chunk));
        let (mut parts, skipped): (Vec<_>, Vec<_>) = self.parts.into_iter().partition(is_needed);
        if let Some(set) = &set {
            set.note_scan();
            // Only tests set this option.
            if set.0.options.is_immediate {
                verify_skipped(&skipped, self.filters, &self.schema)?;
            }
        }

        let metrics = ExecutionPlanMetricsSet::new();
        let count = |name: &'static str| MetricBuilder::new(&metrics).counter(name, 0);
        let chunks_read = count("chunks_read");
        let chunks_skipped = count("chunks_skipped");
        chunks_skipped.add(skipped.len());
        metrics::counter!("daybook_column_cache_skipped_chunks_total").increment(skipped.len() as u64);
        let chunk_rows = count("rows_from_chunks");
        let source_rows = count(self.source_metric);

        let changed = skipped.into_iter().filter(|part| part.additional_rows() > 0);
        parts.extend(changed.map(|part| Arc::new(WithoutChunk(part)) as Arc<dyn Part>));
        let has_additional = parts.iter().any(|part| part.additional_rows() > 0);
        let additional_rows = if has_additional { count("changed_rows") } else { Count::new() };

        let partitions = divide(parts, self.threads);
        let properties = properties_of(&schema, partitions.len());
        let reader = PartReader {
            values: columns.into_iter().map(ScanValue::plain).collect(),
            only_extremes: false,
            schema,
            condition: Arc::new(condition),
            searches: self.filters.iter().filter_map(|filter| Search::of(filter, self.indexes)).collect(),
            set,
            hints: Vec::new(),
            is_reversed: false,
            chunks_read,
            chunks_skipped,
            chunk_rows,
            source_rows,
            additional_rows,
        };
        Ok(Arc::new(ChunkScanExec {
            name: self.name,
            reader: Arc::new(reader),
            partitions,
            properties,
            statistics,
            metrics: self.shows_counts.then_some(metrics),
        }))
    }
}

// A stored table changes after its chunks were written. The rows that it has got since are the *additional* rows of a
// part. The summary of the chunk says nothing about them, so they must be read even if the chunk is skipped.
impl Part for WithoutChunk {
    fn chunk(&self) -> Option<&Chunk> {
        None
    }

    fn rows(&self) -> usize {
        self.0.additional_rows()
    }

    fn additional_rows(&self) -> usize {
        self.0.additional_rows()
    }

    fn patch(&self) -> Option<&Chunk> {
        self.0.patch()
    }

    fn selection_in_patch(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        self.0.selection_in_patch()
    }

    fn read_additional(&self, columns: &[usize]) -> Result<Batches, CacheError> {
        self.0.read_additional(columns)
    }

    fn estimate(&self, column: usize) -> ColumnStatistics {
        self.0.estimate(column)
    }

    /// The rows of the skipped chunk do not pass the filters, so it does no harm to return them too.
    fn read_source(&self, columns: &[usize]) -> Result<Batches> {
        self.0.read_source(columns)
    }
}

fn properties_of(schema: &SchemaRef, partitions: usize) -> Arc<PlanProperties> {
    let properties = PlanProperties::new(
        EquivalenceProperties::new(Arc::clone(schema)),
        Partitioning::UnknownPartitioning(partitions),
        EmissionType::Incremental,
        Boundedness::Bounded,
    );
    Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
}

/// At least one and at most `threads` runs of parts, with about the same cost.
fn divide(parts: Vec<Arc<dyn Part>>, threads: usize) -> Vec<Vec<Arc<dyn Part>>> {
    let cost = |part: &Arc<dyn Part>| {
        let is_cached = part.chunk().is_some() || part.additional_rows() > 0;
        (part.rows() as u128 + 1) * if is_cached { 1 } else { SOURCE_ROW_COST as u128 }
    };
    let total: u128 = parts.iter().map(cost).sum();

    let mut runs = vec![Vec::new(); threads.max(1)];
    let mut before = 0;
    for part in parts {
        let run = (before + cost(&part) / 2) * runs.len() as u128 / total;
        before += cost(&part);
        runs[run as usize].push(part);
    }

    runs.retain(|run| !run.is_empty());
    runs.resize_with(runs.len().max(1), Vec::new);
    runs
}

/// Fails if a row of a skipped chunk satisfies the filters.
fn verify_skipped(skipped: &[Arc<dyn Part>], filters: &[Expr], schema: &SchemaRef) -> Result<()> {
    let passing = |rows: RecordBatch, filter: &Expr| {
        let result = evaluate(filter, &rows)?;
        filter_record_batch(&rows, result.as_boolean_opt().unwrap_or(&BooleanArray::new_null(rows.num_rows()))).ok()
    };

    let values = Vec::from_iter((0..schema.fields().len()).map(ScanValue::plain));
    let sample = skipped.iter().step_by(skipped.len().div_ceil(VERIFIED_CHUNKS_MAX).max(1));
    for chunk in sample.filter_map(|part| part.chunk()) {
        let schema = Arc::clone(schema);
        let wanted = Wanted { values: &values, schema, rows: None, batch_rows: BATCH_ROWS, is_query: false };
        for rows in chunk.read_wanted(wanted).into_iter().flatten() {
            if filters.iter().try_fold(rows?, passing).is_some_and(|rows| rows.num_rows() > 0) {
                return internal_err!(
                    "the scan has skipped chunk {}, in which a row satisfies {filters:?}",
                    chunk.id()
                );
            }
        }
    }
    Ok(())
}

/// Combines the batches of a small scan into one. Later operators spread batches over threads, so the rows of a small
/// relation keep their order only in one batch.
fn combined(rows: Rows, schema: SchemaRef) -> Rows {
    let next = |(mut rows, schema): (Fuse<Rows>, SchemaRef)| async move {
        let mut batches = Vec::new();
        let mut bytes = 0;
        while bytes < COMBINED_BYTES_MAX
            && let Some(batch) = rows.next().await.transpose()?
        {
            bytes += batch.get_array_memory_size();
            batches.push(batch);
        }

        let batch = (!batches.is_empty()).then(|| concat_batches(&schema, &batches)).transpose()?;
        Ok::<_, DataFusionError>(batch.map(|batch| (batch, (rows, schema))))
    };
    stream::try_unfold((rows.fuse(), schema), next).boxed()
}

impl ChunkScanExec {
    fn statistics_of(&self, partitions: &[Vec<Arc<dyn Part>>]) -> Arc<Statistics> {
        let parts = || partitions.iter().flatten();
        let chunks = Vec::from_iter(parts().filter_map(|part| part.chunk().cloned()));
        let rows = parts().map(|part| part.rows()).fold(0, usize::saturating_add);
        let columns = Vec::from_iter(self.reader.values.iter().map(|value| value.column));
        let mut statistics = estimate(&self.reader.schema, &columns, &chunks, rows);

        if let Some(part) = parts().next().filter(|_| statistics.total_byte_size.get_value().is_none()) {
            statistics.column_statistics = columns.iter().map(|column| part.estimate(*column)).collect();
        }
        Arc::new(statistics)
    }

    fn rows(&self) -> usize {
        self.partitions.iter().flatten().map(|part| part.rows()).fold(0, usize::saturating_add)
    }

    fn with_hint(&self, hint: &ScanHint) -> Option<Self> {
        let mut reader = PartReader::clone(&self.reader);
        let hint = Hint::new(hint, (&reader.values, &reader.schema), &reader.condition, self.rows())?;
        reader.is_reversed |= hint.is_descending();
        reader.hints.push(Arc::new(hint));
        Some(Self { reader: Arc::new(reader), ..self.clone() })
    }

    /// The planner has already used the statistics.
    fn with_values(&self, ScanValues { values, only_extremes }: &ScanValues) -> Self {
        let field = |value: &ScanValue| {
            let field = value.variant.field(&self.reader.schema.fields()[value.column]);
            if *only_extremes { Arc::new(Field::clone(&field).with_nullable(true)) } else { field }
        };
        let schema = Arc::new(Schema::new(Vec::from_iter(values.iter().map(field))));
        let of_relation =
            |value: &ScanValue| ScanValue { column: self.reader.values[value.column].column, ..value.clone() };

        let statistics = Statistics::new_unknown(&schema).with_num_rows(Precision::Inexact(self.rows()));
        let properties = properties_of(&schema, self.partitions.len());
        let values = values.iter().map(of_relation).collect();
        let reader = PartReader { values, schema, only_extremes: *only_extremes, ..PartReader::clone(&self.reader) };
        Self { reader: Arc::new(reader), properties, statistics: Arc::new(statistics).into(), ..self.clone() }
    }
}

impl fmt::Debug for ChunkScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkScanExec").field("name", &self.name).finish_non_exhaustive()
    }
}

impl DisplayAs for ChunkScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = Vec::from_iter(self.reader.schema.fields().iter().map(|field| field.name().as_str()));
        write!(f, "ChunkScanExec: {}, projection=[{}]", self.name, columns.join(", "))
    }
}

impl ExecutionPlan for ChunkScanExec {
    fn name(&self) -> &str {
        "ChunkScanExec"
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

    fn with_new_state(&self, state: Arc<dyn Any + Send + Sync>) -> Option<Arc<dyn ExecutionPlan>> {
        self.partitions.iter().flatten().find(|part| part.chunk().is_some())?;
        if let Some(SearchedValues(wanted)) = state.downcast_ref() {
            wanted.get_or_init(|| self.reader.searches.iter().map(|search| search.value.clone()).collect());
        }

        let changed = match state.downcast_ref() {
            Some(hint) => self.with_hint(hint)?,
            None => self.with_values(state.downcast_ref()?),
        };
        Some(Arc::new(changed))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(mut parts) = self.partitions.get(partition).cloned() else {
            return internal_err!("the scan of {} has no partition {partition}", self.name);
        };

        let reader = Arc::clone(&self.reader);
        let batch_rows = context.session_config().batch_size().max(1);
        let is_small = parts.iter().map(|part| part.rows()).fold(0, usize::saturating_add) <= batch_rows;
        let is_divided = parts.len() > 1 && parts.iter().any(|part| part.chunk().is_some());
        if reader.is_reversed && !is_small {
            parts.reverse();
        }

        let rows = stream::iter(parts).flat_map(move |part| reader.open(part, batch_rows)).boxed();
        let rows = if is_small && is_divided { combined(rows, Arc::clone(&self.reader.schema)) } else { rows };
        Ok(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.reader.schema), rows))))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.metrics.as_ref().map(ExecutionPlanMetricsSet::clone_inner)
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(match args.partition().and_then(|partition| self.partitions.get(partition)) {
            Some(parts) => self.statistics_of(std::slice::from_ref(parts)),
            None => Arc::clone(self.statistics.get_or_init(|| self.statistics_of(&self.partitions))),
        })
    }
}
