//! Chooses the order of joins, and the side that each one keeps in memory, by the statistics of the scans (decision 189).
//!
//! The new plan returns the same rows and columns. A wrong estimate only costs time.

mod estimate;
mod group;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinConstraint, JoinType, Result};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, Projection};

use super::scans;
use crate::walk::plan::on_plan;
use estimate::Estimate;

/// If all scans have fewer rows, any order is fast enough.
const ROWS_MIN: usize = 5000;
/// Limits the depth of the recursion.
const NODES_MAX: usize = 1000;

/// A plan whose joins are ordered.
struct Ordered {
    plan: LogicalPlan,
    estimate: Estimate,
}

/// The rows of the largest scan. `None` if the joins keep their written order, because all scans are small or the size of one
/// is unknown.
pub(super) fn largest_scan(plan: &LogicalPlan) -> Option<usize> {
    let mut nodes = 0;
    let mut largest = 0;
    let search = plan.apply_with_subqueries(|node| {
        nodes += 1;
        if let LogicalPlan::TableScan(scan) = node {
            let rows = scans::statistics(scan).and_then(|statistics| statistics.num_rows.get_value().copied());
            let Some(rows) = rows else { return Ok(TreeNodeRecursion::Stop) };
            largest = largest.max(rows);
        }
        Ok(if nodes > NODES_MAX { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    (matches!(search, Ok(TreeNodeRecursion::Continue)) && largest >= ROWS_MIN).then_some(largest)
}

/// In the result, the left input of each join is the smaller one.
pub(super) fn order(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(ordered(plan)?.plan)
}

fn ordered(plan: LogicalPlan) -> Result<Ordered> {
    if let Some(group) = group::ordered(&plan)? {
        return Ok(group);
    }

    let mut inputs = Vec::new();
    let plan = plan.map_subqueries(on_plan(&mut |subquery| order(subquery).map(Transformed::yes)))?.data;
    let plan = plan.map_children(on_plan(&mut |input| {
        let input = ordered(input)?;
        inputs.push(input.estimate);
        Ok(Transformed::yes(input.plan))
    }))?;

    match (plan.data, &inputs[..]) {
        (LogicalPlan::Join(join), [left, right]) => {
            let columns = join.schema.columns();
            with_smaller_left(join, left, right)?.with_columns(columns)
        }
        (plan, inputs) => Ok(Ordered { estimate: Estimate::of(&plan, inputs), plan }),
    }
}

/// The columns of the result can be in another order.
fn with_smaller_left(join: Join, left: &Estimate, right: &Estimate) -> Result<Ordered> {
    let estimate = Estimate::of_join(&join, left, right);
    // DataFusion computes the mark of NOT IN only for its left input.
    let can_swap = !join.null_aware || join.join_type == JoinType::LeftAnti;
    let join = if can_swap && right.rows < left.rows { swapped(&join)? } else { join };
    Ok(Ordered { plan: LogicalPlan::Join(join), estimate })
}

fn swapped(join: &Join) -> Result<Join> {
    let swapped = Join::try_new(
        Arc::clone(&join.right),
        Arc::clone(&join.left),
        join.on.iter().map(|(left, right)| (right.clone(), left.clone())).collect(),
        join.filter.clone(),
        join.join_type.swap(),
        JoinConstraint::On,
        join.null_equality,
        join.null_aware,
    )?;
    Ok(swapped.with_null_aware_value_keys(join.null_aware_value_keys))
}

impl Ordered {
    fn with_columns(self, columns: Vec<Column>) -> Result<Self> {
        if self.plan.schema().columns() == columns {
            return Ok(self);
        }
        let projection = Projection::try_new(columns.into_iter().map(Expr::Column).collect(), Arc::new(self.plan))?;
        Ok(Self { plan: LogicalPlan::Projection(projection), estimate: self.estimate })
    }
}
