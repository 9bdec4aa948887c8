//! Chooses the order of joins, and the side that each one keeps in memory, by the statistics of the scans. DataFusion
//! would join the relations in the order in which the query lists them, which can build a huge intermediate result.
//!
//! The new plan returns the same rows and columns. A wrong estimate only costs time.
//!
//! A materialized view orders its joins with the same code. A [`JoinChooser`] has all that differs between the two.

mod estimate;
mod group;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinConstraint, JoinType, Result, Statistics};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, Projection, TableScan};

use super::scans;
use crate::walk::plan::on_plan;
use estimate::Estimate;

/// If all scans have fewer rows, any order is fast enough.
const ROWS_MIN: usize = 5000;
/// Limits the depth of the recursion.
const NODES_MAX: usize = 1000;

/// Decides in which order the joins of a plan are performed.
pub trait JoinChooser {
    /// The statistics of the columns that a scan returns.
    fn statistics(&self, scan: &TableScan) -> Option<Arc<Statistics>>;

    /// Returns the index of the step that is performed next. There is at least one, and each gives a correct plan.
    fn choose(&mut self, steps: &[JoinStep<'_>]) -> usize;

    /// Whether the left input of each join must be the smaller one. If not, only the chosen steps determine the plan.
    fn needs_smaller_left(&self) -> bool;
}

/// A join that can be performed next in a group of adjacent joins.
pub struct JoinStep<'a> {
    /// The inputs of the group that its result combines, with one bit for each. No other possible step has the same bits.
    pub inputs: u32,
    pub sides: [&'a LogicalPlan; 2],
    pub keys: Vec<(&'a Expr, &'a Expr)>,
    pub join_type: JoinType,
    /// The estimated size of its result.
    pub rows: f64,
}

/// Chooses the join with the smallest estimated result. A join without keys is chosen only if no other remains.
struct ForQuery;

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

/// Orders the joins of a query by their estimated sizes. In the result, the left input of each join is the smaller one.
pub(super) fn order(plan: LogicalPlan) -> Result<LogicalPlan> {
    order_joins(plan, &mut ForQuery)
}

/// Returns a plan with the same rows and columns, whose joins have the order of `chooser`.
pub fn order_joins(plan: LogicalPlan, chooser: &mut dyn JoinChooser) -> Result<LogicalPlan> {
    Ok(ordered(plan, chooser)?.plan)
}

/// Estimates how many rows all joins of `plan` get from their inputs.
pub fn rows_into_joins(plan: &LogicalPlan, chooser: &dyn JoinChooser) -> f64 {
    let mut total = 0.0;
    add_rows_into_joins(plan, chooser, &mut total);
    total
}

fn add_rows_into_joins(plan: &LogicalPlan, chooser: &dyn JoinChooser, total: &mut f64) -> Estimate {
    let inputs = Vec::from_iter(plan.inputs().into_iter().map(|input| add_rows_into_joins(input, chooser, total)));
    let (LogicalPlan::Join(join), [left, right]) = (plan, &inputs[..]) else {
        return Estimate::of(plan, &inputs, chooser);
    };
    *total += left.rows + right.rows;
    Estimate::of_join(join, left, right)
}

impl JoinChooser for ForQuery {
    fn statistics(&self, scan: &TableScan) -> Option<Arc<Statistics>> {
        scans::statistics(scan)
    }

    fn choose(&mut self, steps: &[JoinStep<'_>]) -> usize {
        let best = steps.iter().enumerate().min_by(|(_, one), (_, other)| {
            one.keys.is_empty().cmp(&other.keys.is_empty()).then(one.rows.total_cmp(&other.rows))
        });
        best.map_or(0, |(at, _)| at)
    }

    fn needs_smaller_left(&self) -> bool {
        true
    }
}

fn ordered(plan: LogicalPlan, chooser: &mut dyn JoinChooser) -> Result<Ordered> {
    if let Some(group) = group::ordered(&plan, chooser)? {
        return Ok(group);
    }

    let mut inputs = Vec::new();
    let plan = plan.map_subqueries(on_plan(&mut |subquery| order_joins(subquery, chooser).map(Transformed::yes)))?.data;
    let plan = plan.map_children(on_plan(&mut |input| {
        let input = ordered(input, chooser)?;
        inputs.push(input.estimate);
        Ok(Transformed::yes(input.plan))
    }))?;

    match (plan.data, &inputs[..]) {
        (LogicalPlan::Join(join), [left, right]) => {
            let columns = join.schema.columns();
            with_chosen_sides(join, left, right, chooser)?.with_columns(columns)
        }
        (plan, inputs) => Ok(Ordered { estimate: Estimate::of(&plan, inputs, chooser), plan }),
    }
}

/// The columns of the result can be in another order.
fn with_chosen_sides(join: Join, left: &Estimate, right: &Estimate, chooser: &dyn JoinChooser) -> Result<Ordered> {
    let estimate = Estimate::of_join(&join, left, right);
    // DataFusion computes the mark of NOT IN only for its left input.
    let can_swap = !join.null_aware || join.join_type == JoinType::LeftAnti;
    let should_swap = chooser.needs_smaller_left() && right.rows < left.rows;
    let join = if can_swap && should_swap { swapped(&join)? } else { join };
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
