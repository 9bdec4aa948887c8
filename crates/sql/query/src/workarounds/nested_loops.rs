//! Keeps a nested loop join from writing to disk. It then fails if its buffered side exceeds the memory limit.
//!
//! To spill, DataFusion executes that side a second time, which many nodes do not survive. Each partition of the other side
//! then returns the rows for which it has no partner itself, so outer joins and `NOT EXISTS` have too many rows.
//! With two partitions and a memory limit of 32 MiB:
//!
//! ```sql
//! SELECT count(*), length(max(w)) FROM (SELECT g, repeat('x', 1000) || g AS w FROM generate_series(1, 40000) g) x
//! LEFT JOIN (SELECT g % 10 AS d FROM generate_series(1, 100000) g GROUP BY 1) y ON g < d
//! -- error 53200
//! ```

use std::fmt;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};

type Plan = Arc<dyn ExecutionPlan>;

/// Must be the last rule. The inputs of the join can still spill.
#[derive(Debug)]
pub(crate) struct NestedLoopsInMemory;

impl PhysicalOptimizerRule for NestedLoopsInMemory {
    fn name(&self) -> &str {
        "nested_loops_in_memory"
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let wrapped = plan.transform_up(|node| {
            if !node.is::<NestedLoopJoinExec>() {
                return Ok(Transformed::no(node));
            }
            let inputs = node.children().into_iter().map(|input| spilling(true, Arc::clone(input))).collect();
            let join = node.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
            Ok(Transformed::yes(spilling(false, join)))
        });
        Ok(wrapped?.data)
    }
}

fn spilling(is_allowed: bool, input: Plan) -> Plan {
    Arc::new(SpillingExec { is_allowed, input })
}

/// The new context has `context` as an extension, for the inputs of the join. It has no functions, because a join looks up none.
fn without_disk(context: Arc<TaskContext>) -> Result<Arc<TaskContext>> {
    let mut runtime = RuntimeEnv::clone(&context.runtime_env());
    runtime.disk_manager = Arc::new(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled).build()?);
    let (task, session) = (context.task_id(), context.session_id());
    let config = context.session_config().clone().with_extension(context);
    Ok(Arc::new(TaskContext::new(task, session, config, [].into(), [].into(), [].into(), [].into(), Arc::new(runtime))))
}

/// Forbids temporary files in its input, or allows them again.
#[derive(Debug)]
struct SpillingExec {
    is_allowed: bool,
    input: Plan,
}

impl DisplayAs for SpillingExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SpillingExec: allowed={}", self.is_allowed)
    }
}

impl ExecutionPlan for SpillingExec {
    fn name(&self) -> &str {
        "SpillingExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(spilling(self.is_allowed, children.swap_remove(0)))
    }

    fn replace_children(self: Arc<Self>, mut children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(spilling(self.is_allowed, children.swap_remove(0)))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let context = if self.is_allowed {
            context.session_config().get_extension().unwrap_or(context)
        } else {
            without_disk(context)?
        };
        self.input.execute(partition, context)
    }
}
