//! Executes a part of a plan once, and gives its rows to all its copies.
//!
//! A plan has a copy of a `WITH` query for each reference. The planner marks such copies as *shared* if they could
//! return different rows, for example with a `LIMIT` over ties. Sharing is *optional* if it only saves work. The rows
//! are kept in memory, and count towards the query's limit.
//!
//! If sharing is optional and the rows are too many, the first copy takes them, and each other copy executes its own input.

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
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::SharedRowsNode;

/// The most memory for the rows of a node whose sharing is optional.
const OPTIONAL_BYTES_MAX: usize = 16 << 20;

type Plan = Arc<dyn ExecutionPlan>;

/// Set by the first copy that is executed. Any copy that waits for the rows continues their computation.
type Rows = Arc<OnceLock<futures::future::Shared<BoxFuture<'static, SharedResult<Arc<Buffer>>>>>>;

struct Buffer {
    batches: Vec<RecordBatch>,
    memory: MemoryReservation,
    /// Whether `batches` has all rows.
    is_complete: bool,
    /// The other rows, until the first copy takes them.
    rest: Mutex<Option<SendableRecordBatchStream>>,
}

/// Plans the shared nodes of one execution of a query.
#[derive(Default)]
pub(crate) struct SharedPlanner(Mutex<HashMap<(usize, bool), Rows>>);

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
        let (Some(&SharedRowsNode { id, is_optional, .. }), [input]) = (node.as_any().downcast_ref(), inputs) else {
            return Ok(None);
        };
        let rows = Arc::clone(self.0.lock().entry((id, is_optional)).or_default());
        Ok(Some(shared(id, is_optional, Arc::clone(input), rows)))
    }
}

fn shared(id: usize, is_optional: bool, input: Plan, rows: Rows) -> Plan {
    let properties = PlanProperties::new(
        EquivalenceProperties::new(input.schema()),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Final,
        input.properties().boundedness,
    );
    Arc::new(SharedExec { id, is_optional, input, rows, properties: Arc::new(properties) })
}

async fn buffer(input: Plan, is_optional: bool, context: Arc<TaskContext>) -> SharedResult<Arc<Buffer>> {
    let memory = MemoryConsumer::new("SharedExec").register(context.memory_pool());
    let mut buffer = Buffer { batches: Vec::new(), memory, is_complete: true, rest: Mutex::default() };
    let mut batches = execute_stream(input, context)?;
    while let Some(batch) = batches.try_next().await? {
        let reserved = buffer.memory.try_grow(batch.get_array_memory_size());
        buffer.batches.push(batch);
        if is_optional && (reserved.is_err() || buffer.memory.size() > OPTIONAL_BYTES_MAX) {
            return Ok(Arc::new(Buffer { is_complete: false, rest: Mutex::new(Some(batches)), ..buffer }));
        }
        reserved?;
    }
    Ok(Arc::new(buffer))
}

struct SharedExec {
    id: usize,
    is_optional: bool,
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
        Ok(shared(self.id, self.is_optional, children.swap_remove(0), Arc::clone(&self.rows)))
    }

    fn replace_children(self: Arc<Self>, mut children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(shared(self.id, self.is_optional, children.swap_remove(0), Arc::clone(&self.rows)))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = Arc::clone(&self.input);
        let mut is_first = false;
        let rows = self.rows.get_or_init(|| {
            is_first = true;
            buffer(Arc::clone(&input), self.is_optional, Arc::clone(&context)).boxed().shared()
        });

        let batches = stream::once(rows.clone()).map(move |rows| {
            let rows = rows.map_err(DataFusionError::Shared)?;
            if !rows.is_complete && !is_first {
                return execute_stream(Arc::clone(&input), Arc::clone(&context)).map(StreamExt::boxed);
            }

            let rest = stream::iter(rows.rest.lock().take()).flatten();
            let buffered = stream::iter((0..rows.batches.len()).map(move |at| Ok(rows.batches[at].clone())));
            Ok(buffered.chain(rest).boxed())
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.try_flatten())))
    }
}
