//! Runs one of DataFusion's ordinary batch operators over rows that a dataflow gives it.
//!
//! Some operations have no incremental form here, such as `unnest` or a median. A dataflow computes them by passing
//! only the changed rows or groups to DataFusion, which also ensures the same results as in a query. The operator is
//! planned once, over a leaf that is called a *slot*. Each run fills the slot with rows, and executes the plan on the
//! calling thread.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, Result};
use datafusion::execution::{SendableRecordBatchStream, SessionState, TaskContext};
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions, reset_plan_states};
use datafusion::physical_plan::memory::MemoryStream;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, collect};
use datafusion::physical_planner::{DefaultPhysicalPlanner, ExtensionPlanner, PhysicalPlanner};
use daybook_query::{WindowResults, with_bounded_windows};
use parking_lot::Mutex;

use crate::codec;

/// A placeholder leaf with the schema of the input that it replaces.
pub(crate) fn leaf(schema: DFSchemaRef) -> LogicalPlan {
    LogicalPlan::Extension(Extension { node: Arc::new(SlotNode { schema }) })
}

/// A plan that is run over rows given to it.
pub(crate) struct SlotPlan {
    plan: Arc<dyn ExecutionPlan>,
    rows: Rows,
    context: Arc<TaskContext>,
}

type Rows = Arc<Mutex<Vec<RecordBatch>>>;

impl SlotPlan {
    /// `plan` has at most one [`leaf`].
    pub fn new(plan: &LogicalPlan, session: &SessionState) -> Result<Self> {
        let rows = Rows::default();
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(SlotPlanner(Arc::clone(&rows)))]);
        let plan = with_bounded_windows(plan.clone(), WindowResults::Collected)?;
        let plan = block_on(planner.create_physical_plan(&plan, session))?;
        let plan = plan.transform_up(sort_ties)?.data;
        plan.apply(check_accumulators)?;
        Ok(Self { plan, rows, context: session.task_ctx() })
    }

    /// Wraps the physical plan that `make` builds on top of a slot.
    pub fn over(
        schema: SchemaRef,
        session: &SessionState,
        make: impl FnOnce(Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>>,
    ) -> Result<Self> {
        let rows = Rows::default();
        let plan = make(Arc::new(SlotExec::new(schema, Arc::clone(&rows))))?;
        Ok(Self { plan, rows, context: session.task_ctx() })
    }

    pub fn run(&self, rows: Vec<RecordBatch>) -> Result<Vec<RecordBatch>> {
        *self.rows.lock() = rows;
        // Operators keep state between runs and accumulate metrics without limit. Resetting the plan clears both.
        let plan = reset_plan_states(Arc::clone(&self.plan))?;
        let rows = block_on(collect(plan, Arc::clone(&self.context)))?;
        rows.into_iter().map(|rows| Ok(codec::clear_batch_beneath_nulls(rows)?)).collect()
    }
}

/// DataFusion checks some arguments, such as the delimiter of `string_agg`, only when the first row needs an accumulator.
fn check_accumulators(plan: &Arc<dyn ExecutionPlan>) -> Result<TreeNodeRecursion> {
    let grouped = plan.downcast_ref::<AggregateExec>().map_or(&[][..], AggregateExec::aggr_expr);
    let unbounded = plan.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr);
    let windows = unbounded.or(plan.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr));

    grouped.iter().try_for_each(|call| call.create_accumulator().map(drop))?;
    windows.into_iter().flatten().try_for_each(|call| call.create_window_fn().map(drop))?;
    Ok(TreeNodeRecursion::Continue)
}

/// Makes sorts break ties by all columns. Otherwise the order of ties would depend on the other rows being sorted, and
/// two runs over the same rows could give different results.
fn sort_ties(plan: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let Some(sort) = plan.downcast_ref::<SortExec>() else { return Ok(Transformed::no(plan)) };
    let schema = sort.input().schema();
    let columns = schema.fields().iter().enumerate().filter(|(_, field)| !field.data_type().is_nested());
    let columns = columns.map(|(at, field)| Arc::new(Column::new(field.name(), at)) as Arc<dyn PhysicalExpr>);
    let order = sort.expr().iter().cloned().chain(columns.map(PhysicalSortExpr::new_default));
    let order = LexOrdering::new(order.collect::<Vec<_>>()).expect("a sort has an order");
    let sort = SortExec::new(order, Arc::clone(sort.input()))
        .with_fetch(sort.fetch())
        .with_preserve_partitioning(sort.preserve_partitioning());
    Ok(Transformed::yes(Arc::new(sort)))
}

/// Runs a future that never waits for an external event.
fn block_on<F: Future>(future: F) -> F::Output {
    // Inside a task, the future would stay pending once the task has used up its budget.
    let mut future = pin!(tokio::task::unconstrained(future));
    let mut context = Context::from_waker(Waker::noop());
    loop {
        // All inputs are in memory, so Pending only means that the future yielded.
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        std::thread::yield_now();
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct SlotNode {
    schema: DFSchemaRef,
}

impl PartialOrd for SlotNode {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        (self == other).then_some(std::cmp::Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for SlotNode {
    fn name(&self) -> &str {
        "Slot"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        Vec::new()
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Slot")
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, _inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(self.clone())
    }
}

struct SlotPlanner(Rows);

#[async_trait]
impl ExtensionPlanner for SlotPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        _physical_inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn datafusion::catalog::Session,
        _context: &datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Some(slot) = node.as_any().downcast_ref::<SlotNode>() else { return Ok(None) };
        Ok(Some(Arc::new(SlotExec::new(Arc::clone(slot.schema.inner()), Arc::clone(&self.0)))))
    }
}

struct SlotExec {
    properties: Arc<PlanProperties>,
    rows: Rows,
}

impl SlotExec {
    fn new(schema: SchemaRef, rows: Rows) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { properties: Arc::new(properties), rows }
    }
}

impl fmt::Debug for SlotExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SlotExec").finish_non_exhaustive()
    }
}

impl DisplayAs for SlotExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SlotExec")
    }
}

impl ExecutionPlan for SlotExec {
    fn name(&self) -> &str {
        "SlotExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn replace_children(
        self: Arc<Self>,
        _children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.rows.lock().clone();
        Ok(Box::pin(MemoryStream::try_new(rows, self.schema(), None)?))
    }
}
