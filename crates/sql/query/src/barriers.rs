//! Barriers in a physical plan, at the places where DataFusion would move or omit a sort and so change the result:
//!
//! - Above an `OFFSET`. An outer sort would be moved below it, so that other rows are skipped, or too few are kept.
//! - Above a sort with a `LIMIT`. If its rows are also in the order of an outer sort, it would get the keys of that sort, which
//!   can keep other rows.
//! - Above an input that an outer join extends with NULLs. A column that is constant before the join would count as
//!   constant after it, and sorts by it would be omitted.
//! - Above a window with `min`, `max` or `count`. Their results would count as sorted, regardless of NULLs, partitions and the
//!   direction of a moving frame.
//! - Below `x OR NULL` and `x AND NULL`. They would count as sorted if `x` is, although some of its values become NULL.

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::SetMonotonicity;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::limit::GlobalLimitExec;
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
            let node = hide_inputs(node)?;
            if selects_by_position(&node.data) {
                Ok(Transformed::yes(barrier(node.data, Values::Known)))
            } else if claims_sorted_results(&node.data) {
                Ok(Transformed::yes(barrier(node.data, Values::Hidden)))
            } else {
                Ok(node)
            }
        });
        Ok(added?.data)
    }
}

/// Adds the barriers that belong below `node`.
fn hide_inputs(node: Plan) -> Result<Transformed<Plan>> {
    let by_hash = node.downcast_ref::<HashJoinExec>().map(HashJoinExec::join_type);
    let extended =
        match by_hash.or_else(|| node.downcast_ref::<NestedLoopJoinExec>().map(NestedLoopJoinExec::join_type)) {
            Some(JoinType::Left) => 1..2,
            Some(JoinType::Right) => 0..1,
            Some(JoinType::Full) => 0..2,
            _ => 0..0,
        };
    let mut hides_all = false;
    node.apply_expressions(&mut |value| {
        hides_all |= value.exists(|part| Ok(is_logic_with_null(part)))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if extended.is_empty() && !hides_all {
        return Ok(Transformed::no(node));
    }
    let inputs = node.children().into_iter().enumerate().map(|(at, input)| {
        let has_equalities = !input.properties().equivalence_properties().eq_group().is_empty();
        let input = Arc::clone(input);
        if hides_all || extended.contains(&at) && has_equalities { barrier(input, Values::Hidden) } else { input }
    });
    let inputs = inputs.collect();
    node.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute)).map(Transformed::yes)
}

fn is_logic_with_null(part: &Arc<dyn PhysicalExpr>) -> bool {
    let is_null =
        |operand: &&Arc<dyn PhysicalExpr>| operand.downcast_ref::<Literal>().is_some_and(|own| own.value().is_null());
    part.downcast_ref::<BinaryExpr>()
        .is_some_and(|own| own.op().is_logic_operator() && own.children().iter().any(is_null))
}

fn selects_by_position(node: &Plan) -> bool {
    node.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() > 0)
        || node.downcast_ref::<SortExec>().is_some_and(|sort| sort.fetch().is_some())
}

fn claims_sorted_results(node: &Plan) -> bool {
    let bounded = node.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    let calls = bounded.or_else(|| node.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr));
    calls.unwrap_or_default().iter().any(|call| {
        let call = call.as_any();
        let growing = call.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
        let moving =
            call.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
        growing.or(moving).is_some_and(|aggregate| aggregate.set_monotonicity() != SetMonotonicity::NotMonotonic)
    })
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
