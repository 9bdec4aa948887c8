//! Executes one copy of a shared node, and gives its rows to all copies. The rows count towards the query's memory.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, SharedResult};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{LogicalPlan, UserDefinedLogicalNode};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{EmissionType, ReplaceChildrenOptions};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::SharedRowsNode;

type Plan = Arc<dyn ExecutionPlan>;

/// Set by the first copy that is executed. Any copy that waits for the rows continues their computation.
type Rows = Arc<OnceLock<futures::future::Shared<BoxFuture<'static, SharedResult<Arc<Buffer>>>>>>;

struct Buffer {
    batches: Vec<RecordBatch>,
    memory: MemoryReservation,
}

/// Plans the shared nodes of one execution of a query.
#[derive(Default)]
pub(crate) struct SharedPlanner(Mutex<HashMap<usize, Rows>>);

#[async_trait]
impl ExtensionPlanner for SharedPlanner {
    async fn plan_extension(
        &self,
        _: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Plan],
        _: &dyn Session,
        _: &PhysicalPlanningContext,
    ) -> Result<Option<Plan>> {
        let (Some(&SharedRowsNode { id, .. }), [input]) = (node.as_any().downcast_ref(), inputs) else {
            return Ok(None);
        };
        Ok(Some(shared(id, Arc::clone(input), Arc::clone(self.0.lock().entry(id).or_default()))))
    }
}

fn shared(id: usize, input: Plan, rows: Rows) -> Plan {
    let properties = PlanProperties::new(
        EquivalenceProperties::new(input.schema()),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Final,
        input.properties().boundedness,
    );
    Arc::new(SharedExec { id, input, rows, properties: Arc::new(properties) })
}

async fn buffer(input: Plan, context: Arc<TaskContext>) -> SharedResult<Arc<Buffer>> {
    let memory = MemoryConsumer::new("SharedExec").register(context.memory_pool());
    let mut buffer = Buffer { batches: Vec::new(), memory };
    let mut batches = execute_stream(input, context)?;
    while let Some(batch) = batches.try_next().await? {
        buffer.memory.try_grow(batch.get_array_memory_size())?;
        buffer.batches.push(batch);
    }
    Ok(Arc::new(buffer))
}

struct SharedExec {
    id: usize,
    input: Plan,
    rows: Rows,
    properties: Arc<PlanProperties>,
}

impl fmt::Debug for SharedExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedExec: {}", self.id)
    }
}

impl DisplayAs for SharedExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl ExecutionPlan for SharedExec {
    fn name(&self) -> &str {
        "SharedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(shared(self.id, children.swap_remove(0), Arc::clone(&self.rows)))
    }

    fn replace_children(self: Arc<Self>, mut children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(shared(self.id, children.swap_remove(0), Arc::clone(&self.rows)))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.rows.get_or_init(|| buffer(Arc::clone(&self.input), context).boxed().shared()).clone();
        let batches = stream::once(rows)
            .map_err(DataFusionError::Shared)
            .map_ok(|rows| stream::iter((0..rows.batches.len()).map(move |at| Ok(rows.batches[at].clone()))));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.try_flatten())))
    }
}
