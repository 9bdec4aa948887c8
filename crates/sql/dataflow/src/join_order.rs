//! Chooses the order of the joins of a view, and applies a stored order to its plan.
//!
//! A join stores all rows of both inputs. In `FROM customers c, shops s, orders o`, the written order first joins customers
//! and shops by their country, and the second join stores each of these pairs. If the orders are first joined with their
//! customers, no join gets more rows than a table has.
//!
//! The state depends on the order, so it is chosen once, by [`choose_join_order`]. The caller stores it, and
//! [`with_join_order`] repeats it whenever the plan is compiled. An order is a list with one number for each *step*,
//! which joins two parts of the plan. That number, [`JoinStep::inputs`], has a bit for each input that the result of
//! the step combines.
//!
//! Invariant: a repeated order depends on no statistics and on no estimate. Any list of numbers gives a correct plan.
//!
//! This concerns materialized views, whose joins keep their inputs as state. `order_joins` finds the possible steps,
//! and asks a `JoinChooser` which one comes next. `Sources` tells for each scan what is known about its table, such as
//! its key.

mod statistics;

use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, Statistics};
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use daybook_query::{JoinChooser, JoinStep, PlanFinality, order_joins, rows_into_joins};

pub use self::statistics::InputSample;
use self::statistics::ScanStatistics;
use crate::Source;
use crate::compile::unique_keys::{Sources, is_unique};

/// Estimates are rough. So the written order is replaced only if it would store this many times the rows of the new one.
const GAIN_MIN: f64 = 1.5;

/// Prefers joins that cannot multiply rows, because that remains true when the data changes. Among them, it chooses the
/// one with the smallest estimated result.
struct ByCost<'a> {
    sources: Sources<'a>,
    statistics: ScanStatistics,
    chosen: Vec<u32>,
}

/// Repeats the steps of a stored order.
struct Stored<'a> {
    remaining: std::slice::Iter<'a, u32>,
    /// Whether each step so far was possible.
    fits: bool,
}

/// Chooses an order for the joins of an optimized `plan`. It is empty if the written order should stay.
///
/// `samples` describes the present rows of a scanned relation. It is called only if there is a choice.
pub fn choose_join_order(
    plan: &LogicalPlan,
    sources: &dyn Fn(&TableScan) -> Option<Source>,
    samples: &dyn Fn(&TableScan) -> InputSample,
) -> Result<Vec<u32>> {
    if !has_choice(plan, sources)? {
        return Ok(Vec::new());
    }

    let mut chooser = ByCost { sources, statistics: ScanStatistics::of(plan, sources, samples)?, chosen: Vec::new() };
    let ordered = order_joins(plan.clone(), &mut chooser)?;

    let stores_less = rows_into_joins(&ordered, &chooser) * GAIN_MIN < rows_into_joins(plan, &chooser);
    let multiplying = multiplying_joins(&ordered, sources)?.cmp(&multiplying_joins(plan, sources)?);
    let is_better = multiplying.is_lt() || multiplying.is_eq() && stores_less;
    Ok(if is_better { chooser.chosen } else { Vec::new() })
}

/// The plan with the steps of `order`. `None` if the written order applies.
///
/// A column can get another type, and the plan can then have other groups of joins. The order may no longer fit them.
pub(crate) fn with_join_order(plan: &LogicalPlan, order: &[u32]) -> Result<Option<LogicalPlan>> {
    if order.is_empty() {
        return Ok(None);
    }

    let mut stored = Stored { remaining: order.iter(), fits: true };
    let ordered = order_joins(plan.clone(), &mut stored)?;
    Ok((stored.fits && stored.remaining.next().is_none()).then_some(ordered))
}

/// Whether `plan` has several joins, and nothing relies on their written order.
fn has_choice(plan: &LogicalPlan, sources: Sources<'_>) -> Result<bool> {
    let finality = PlanFinality::of(plan, &|scan| Some(sources(scan)?.finality));
    let has_watermark =
        |node: &LogicalPlan| finality.of_node(node).is_some_and(|own| own.watermarks().next().is_some());

    let mut joins = 0;
    let relies_on_order = plan.exists(|node| {
        Ok(match node {
            // A column with a watermark has a time before which no more rows arrive, so operators can delete older
            // state. In another order, the column could lose its watermark, and this join or a later operator might
            // never delete its state.
            LogicalPlan::Join(join) => {
                joins += 1;
                has_watermark(node) || has_watermark(&join.left) && has_watermark(&join.right)
            }
            // The number of rows that each iteration of a recursive query reads cannot be estimated.
            LogicalPlan::RecursiveQuery(_) => true,
            _ => false,
        })
    })?;
    Ok(joins > 1 && !relies_on_order)
}

fn multiplying_joins(plan: &LogicalPlan, sources: Sources<'_>) -> Result<usize> {
    let mut count = 0;
    plan.apply(|node| {
        if let LogicalPlan::Join(join) = node {
            let keys = Vec::from_iter(join.on.iter().map(|(left, right)| (left, right)));
            count += usize::from(can_multiply(join.join_type, [&join.left, &join.right], &keys, sources));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Whether an inner join can have more rows than its larger side. It cannot if its keys identify the rows of one side.
fn can_multiply(
    join_type: JoinType,
    [left, right]: [&LogicalPlan; 2],
    keys: &[(&Expr, &Expr)],
    sources: Sources<'_>,
) -> bool {
    let (of_left, of_right): (Vec<&Expr>, Vec<&Expr>) = keys.iter().copied().unzip();
    join_type == JoinType::Inner && !is_unique(left, &of_left, sources) && !is_unique(right, &of_right, sources)
}

impl JoinChooser for ByCost<'_> {
    fn statistics(&self, scan: &TableScan) -> Option<Arc<Statistics>> {
        self.statistics.get(scan)
    }

    fn choose(&mut self, steps: &[JoinStep<'_>]) -> usize {
        // A join without keys reads a whole side for each change, so it is the last choice.
        let rank = |step: &JoinStep<'_>| match step.keys.is_empty() {
            true => 2,
            false => u8::from(can_multiply(step.join_type, step.sides, &step.keys, self.sources)),
        };
        let costs = steps.iter().map(|step| (rank(step), step.rows)).enumerate();
        let best = costs.min_by(|(_, one), (_, other)| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)));

        let best = best.map_or(0, |(at, _)| at);
        self.chosen.push(steps[best].inputs);
        best
    }

    fn needs_smaller_left(&self) -> bool {
        false
    }
}

impl JoinChooser for Stored<'_> {
    fn statistics(&self, _scan: &TableScan) -> Option<Arc<Statistics>> {
        None
    }

    fn choose(&mut self, steps: &[JoinStep<'_>]) -> usize {
        let stored = self.remaining.next().and_then(|inputs| steps.iter().position(|step| step.inputs == *inputs));
        // A join without keys was chosen only if no other was possible.
        let has_keys = |step: &JoinStep<'_>| !step.keys.is_empty();
        self.fits &= stored.is_some_and(|at| has_keys(&steps[at]) || !steps.iter().any(has_keys));
        stored.unwrap_or(0)
    }

    fn needs_smaller_left(&self) -> bool {
        false
    }
}
