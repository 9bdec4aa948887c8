//! Barriers in a physical plan, at the places where DataFusion would move or omit a sort and so change the result:
//!
//! - Above an `OFFSET`. An outer sort would be moved below it, so that other rows are skipped, or too few are kept.
//! - Above an input that an outer join extends with NULLs. A column that is constant before the join would count as
//!   constant after it, and sorts by it would be omitted.

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};

type Plan = Arc<dyn ExecutionPlan>;

/// Must run after the sides of joins are chosen by their statistics, and before sorts are placed.
#[derive(Debug)]
pub(crate) struct AddBarriers;

impl PhysicalOptimizerRule for AddBarriers {
    fn name(&self) -> &str {
        "add_barriers"
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let added = plan.transform_up(|node| {
            if node.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() > 0) {
                return Ok(Transformed::yes(barrier(node, Values::Known)));
            }
            let by_hash = node.downcast_ref::<HashJoinExec>().map(HashJoinExec::join_type);
            let sides = match by_hash
                .or_else(|| node.downcast_ref::<NestedLoopJoinExec>().map(NestedLoopJoinExec::join_type))
            {
                Some(JoinType::Left) => 1..2,
                Some(JoinType::Right) => 0..1,
                Some(JoinType::Full) => 0..2,
                _ => return Ok(Transformed::no(node)),
            };
            let mut inputs: Vec<Plan> = node.children().into_iter().cloned().collect();
            for input in &mut inputs[sides] {
                if !input.properties().equivalence_properties().eq_group().is_empty() {
                    *input = barrier(Arc::clone(input), Values::Hidden);
                }
            }
            node.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
                .map(Transformed::yes)
        });
        Ok(added?.data)
    }
}

/// Whether the nodes above a barrier can use the order, the constants and the statistics of its input.
#[derive(Clone, Copy, Debug)]
enum Values {
    Known,
    Hidden,
}

fn barrier(input: Plan, values: Values) -> Plan {
    let properties = match values {
        Values::Known => Arc::clone(input.properties()),
        Values::Hidden => Arc::new(
            PlanProperties::clone(input.properties()).with_eq_properties(EquivalenceProperties::new(input.schema())),
        ),
    };
    Arc::new(BarrierExec { input, values, properties })
}

/// Passes on the rows of its input. No sort or limit is moved through it, because it does not declare that this is possible.
#[derive(Debug)]
struct BarrierExec {
    input: Plan,
    values: Values,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for BarrierExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for BarrierExec {
    fn name(&self) -> &str {
        "BarrierExec"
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
        Ok(barrier(children.swap_remove(0), self.values))
    }

    fn replace_children(self: Arc<Self>, mut children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(barrier(children.swap_remove(0), self.values))
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(&self, inputs: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(match self.values {
            Values::Known => Arc::clone(&inputs[0]),
            Values::Hidden => Arc::new(Statistics::new_unknown(&self.schema())),
        })
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
