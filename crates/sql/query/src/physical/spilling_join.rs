//! Lets a join continue on disk if its left input does not fit in the memory for queries.
//!
//! DataFusion's joins keep their whole left input in memory, and fail if it is too large. The planner puts the smaller
//! input on the left, but its estimate can be wrong, and both inputs can be large. So each join of the physical plan is
//! wrapped in a [`SpillingJoinExec`], which decides while the query runs:
//!
//! 1. It reads the left input itself, until that ends or the join's share of memory is full (`memory.rs`).
//! 2. If the input has ended, DataFusion's operator gets these rows, and runs as usual.
//! 3. Otherwise both inputs are written to temporary files, split by the hash of their keys. [`on_disk`] joins these in
//!    pairs.
//!
//! In both cases, a copy of DataFusion's operator compares the rows. So conditions and NULL have only one
//! implementation.
//!
//! A *partition* is the part of an operator that one thread executes. Usually all partitions share one left input,
//! which is then read only once.

mod input;
mod memory;
mod on_disk;

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, JoinSide, JoinType, Result, SharedResult, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PartitionMode};
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::future::{BoxFuture, Shared};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use input::InputExec;
use memory::Piece;
use on_disk::Bucket;

type Plan = Arc<dyn ExecutionPlan>;
type Rows = BoxStream<'static, Result<RecordBatch>>;
/// The reading of the left input. It is a shared future, so any partition that waits for it continues that work.
type Build = Shared<BoxFuture<'static, SharedResult<Built>>>;

/// Wraps each join of a finished plan. `largest_scan` is the number of rows of its largest scan, or 0 if that is
/// unknown. It decides up to which range of integer keys a join uses an array instead of a hash table.
pub(super) fn wrap(plan: Plan, largest_scan: usize) -> Result<Plan> {
    let wrapped = plan.transform_up(|node| {
        Ok(SpillingJoinExec::wrap(&node, largest_scan).map_or_else(|| Transformed::no(node), Transformed::yes))
    });
    Ok(wrapped?.data)
}

/// Runs a join in memory or on disk. `EXPLAIN` shows it as the join that it wraps.
struct SpillingJoinExec {
    join: Join,
    /// The left input if all partitions share it, and the number of those that have not taken it yet. The last one removes it,
    /// so that its memory is released when they end.
    build: Mutex<Option<(Build, usize)>>,
}

#[derive(Clone)]
struct Join {
    /// DataFusion's join. It is a template: only copies with other inputs are executed.
    plan: Plan,
    join_type: JoinType,
    /// Whether each partition has its own left input.
    is_partitioned: bool,
    largest_scan: usize,
    metrics: ExecutionPlanMetricsSet,
}

/// The execution of one partition of a join.
#[derive(Clone)]
struct Task {
    join: Join,
    partition: usize,
    context: Arc<TaskContext>,
}

/// The left input after it has been read.
#[derive(Clone)]
enum Built {
    /// A copy of the join that has these rows, and the most rows in one of its batches.
    InMemory(Plan, usize),
    OnDisk(Vec<Bucket>),
}

impl SpillingJoinExec {
    /// `None` if `plan` is not a join.
    fn wrap(plan: &Plan, largest_scan: usize) -> Option<Plan> {
        let (join_type, is_partitioned) = if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
            (*join.join_type(), *join.partition_mode() == PartitionMode::Partitioned)
        } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            (*join.join_type(), false)
        } else {
            plan.is::<CrossJoinExec>().then_some((JoinType::Inner, false))?
        };
        let metrics = ExecutionPlanMetricsSet::new();
        let join = Join { plan: Arc::clone(plan), join_type, is_partitioned, largest_scan, metrics };
        Some(Arc::new(Self { join, build: Mutex::default() }))
    }

    fn build_for(&self, task: &Task) -> Build {
        let start = || task.clone().build().map(|built| built.map_err(Arc::new)).boxed().shared();
        if self.join.is_partitioned {
            return start();
        }

        let mut shared = self.build.lock();
        let (build, waiting) = shared.take().unwrap_or_else(|| (start(), self.join.partitions()));
        *shared = (waiting > 1).then(|| (build.clone(), waiting - 1));
        build
    }
}

impl Join {
    fn input(&self, side: JoinSide) -> &Plan {
        self.plan.children()[usize::from(side == JoinSide::Right)]
    }

    fn partitions(&self) -> usize {
        self.plan.properties().partitioning.partition_count()
    }
}

impl Task {
    /// Reads the left input. A `Piece` has as many of its rows as fit in the memory that `builders` partitions share,
    /// and `is_last` if these are all. `InputExec` is a plan node that passes the rows to DataFusion's operator.
    async fn build(self) -> Result<Built> {
        let left = self.join.input(JoinSide::Left);
        let right = self.join.input(JoinSide::Right);
        let (partition, builders) =
            if self.join.is_partitioned { (self.partition, self.join.partitions()) } else { (0, 1) };
        let mut rows: Rows = left.execute(partition, Arc::clone(&self.context))?.boxed();
        let piece = Piece::read(&mut rows, &self.context, builders).await?;
        if !piece.is_last {
            return self.split(piece.into_rows().chain(rows).boxed(), JoinSide::Left, 0).await.map(Built::OnDisk);
        }

        let rows_max = piece.batch_rows_max();
        let inputs = vec![
            InputExec::once(Arc::clone(left.properties()), piece.into_rows()),
            InputExec::in_context(Arc::clone(right), Arc::clone(&self.context), rows_max),
        ];
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
        let join = Arc::clone(&self.join.plan).replace_children(inputs, options)?.reset_state()?;
        Ok(Built::InMemory(join, rows_max))
    }

    async fn probe(self, build: Build) -> Result<Rows> {
        match build.await.map_err(DataFusionError::Shared)? {
            Built::InMemory(join, rows_max) => self.run(&join, self.partition, rows_max),
            Built::OnDisk(left) => self.join_on_disk(left),
        }
    }

    /// Executes a copy of the join, whose left input is known to fit in memory.
    fn run(&self, join: &Plan, partition: usize, rows_max: usize) -> Result<Rows> {
        let rows = join.execute(partition, memory::for_join(&self.context, self.join.largest_scan, rows_max))?;
        for metric in join.metrics().unwrap_or_default().iter().filter(|own| own.partition() == Some(partition)) {
            self.join.metrics.register(Arc::clone(metric));
        }
        Ok(rows.boxed())
    }
}

impl fmt::Debug for SpillingJoinExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SpillingJoinExec").field(&self.join.plan).finish()
    }
}

impl DisplayAs for SpillingJoinExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.join.plan.fmt_as(format, f)
    }
}

impl ExecutionPlan for SpillingJoinExec {
    fn name(&self) -> &str {
        self.join.plan.name()
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.plan.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.join.plan.children()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> Result<Plan> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, options: ReplaceChildrenOptions) -> Result<Plan> {
        let join = Arc::clone(&self.join.plan).replace_children(children, options)?;
        Self::wrap(&join, self.join.largest_scan).ok_or_else(|| internal_datafusion_err!("a join has changed its kind"))
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.join.plan.apply_expressions(visit)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let task = Task { join: self.join.clone(), partition, context };
        let build = self.build_for(&task);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::once(task.probe(build)).try_flatten())))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.join.metrics.clone_inner())
    }
}
