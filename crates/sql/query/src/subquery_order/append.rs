//! Executes the branches of `UNION ALL` one after the other, like PostgreSQL's `Append` node. DataFusion would run them
//! in parallel and mix their rows. But users expect, for example, a row with totals to follow the rows of the first
//! branch.

use std::fmt;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::ReplaceChildrenOptions;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};

type Plan = Arc<dyn ExecutionPlan>;

/// Applies to queries with an [implicit order](super::has_implicit_order), which are planned without round-robin batches.
/// Must run before rows are partitioned.
#[derive(Debug)]
pub(crate) struct AppendBranches;

impl PhysicalOptimizerRule for AppendBranches {
    fn name(&self) -> &str {
        "append_branches"
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        if options.optimizer.enable_round_robin_repartition {
            return Ok(plan);
        }
        let replaced = plan.transform_up(|node| {
            Ok(if node.is::<UnionExec>() { Transformed::yes(append(node)) } else { Transformed::no(node) })
        });
        Ok(replaced?.data)
    }
}

fn append(union: Plan) -> Plan {
    let properties = PlanProperties::clone(union.properties())
        .with_eq_properties(EquivalenceProperties::new(union.schema()))
        .with_partitioning(Partitioning::UnknownPartitioning(1));
    Arc::new(AppendExec { union, properties: Arc::new(properties) })
}

/// Has one partition. A branch is not started until the one before it has ended.
#[derive(Debug)]
struct AppendExec {
    /// Holds the branches, and gives them one schema. It is not executed.
    union: Plan,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for AppendExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for AppendExec {
    fn name(&self) -> &str {
        "AppendExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        self.union.children()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> Result<Plan> {
        UnionExec::try_new(children).map(append)
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        UnionExec::try_new(children).map(append)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let branches: Vec<Plan> = self.children().into_iter().cloned().collect();
        let rows = stream::iter(branches).map(move |branch| execute_stream(branch, Arc::clone(&context)));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.try_flatten())))
    }
}
