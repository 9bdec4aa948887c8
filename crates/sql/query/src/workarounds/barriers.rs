//! Barriers in a physical plan, which keep DataFusion from moving or omitting a sort.
//!
//! DataFusion infers the order of rows, and which columns are constant or equal, from the nodes below. Many of these
//! inferences are wrong for NULL, NaN or duplicates. A *barrier* is an operator that passes its rows on, but hides
//! these properties. One is placed below each node that would act on them: sorts, windows and aggregates. The inputs of
//! an outer join have one too, because their constants do not hold in rows without a partner, and would decide how rows
//! are partitioned.
//!
//! Barriers only at the known faults were not enough, because each further fault was found by a wrong answer. Daybook's
//! scans have no order, so little is lost without the inferences.
//!
//! ```sql
//! SELECT * FROM (SELECT k FROM (VALUES (3), (1), (2)) v(k) ORDER BY k OFFSET 1) s ORDER BY 1 DESC
//! -- 3; 2
//! ```

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateInputMode};
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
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
            if !needs_barriers(&node) {
                return Ok(Transformed::no(node));
            }
            let inputs = node.children().into_iter().cloned().map(barrier).collect();
            let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
            node.replace_children(inputs, options).map(Transformed::yes)
        });
        Ok(added?.data)
    }
}

fn needs_barriers(node: &Plan) -> bool {
    // The second stage of an aggregate reads only the first, and the two can be merged if they are adjacent.
    let is_first_stage = |own: &AggregateExec| own.mode().input_mode() == AggregateInputMode::Raw;
    node.is::<SortExec>()
        || node.is::<WindowAggExec>()
        || node.is::<BoundedWindowAggExec>()
        || node.downcast_ref().is_some_and(is_first_stage)
        || node.downcast_ref::<HashJoinExec>().is_some_and(|join| join.join_type().is_outer())
        || node.downcast_ref::<NestedLoopJoinExec>().is_some_and(|join| join.join_type().is_outer())
}

fn barrier(input: Plan) -> Plan {
    let unknown = EquivalenceProperties::new(input.schema());
    let properties = Arc::new(PlanProperties::clone(input.properties()).with_eq_properties(unknown));
    Arc::new(BarrierExec { input, properties })
}

/// Passes on the rows of its input, but not their order or equalities. No sort or limit is moved through it, because it does
/// not declare that this is possible.
#[derive(Debug)]
pub(crate) struct BarrierExec {
    input: Plan,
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
        Ok(barrier(children.swap_remove(0)))
    }

    fn replace_children(self: Arc<Self>, mut children: Vec<Plan>, _: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(barrier(children.swap_remove(0)))
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(&self, inputs: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(Arc::clone(&inputs[0]))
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
