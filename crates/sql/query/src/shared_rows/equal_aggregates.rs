//! Computes equal aggregates of a query only once.
//!
//! A plan has a copy of a WITH query for each reference, and a correlated subquery can need the distinct keys of its outer
//! rows twice. An aggregate usually reads many rows and returns few, so keeping its result is cheaper than repeating it.
//!
//! ```sql
//! WITH totals AS (SELECT customer, sum(amount) AS total FROM orders GROUP BY customer)
//! SELECT name FROM customers JOIN totals ON id = customer WHERE total = (SELECT max(total) FROM totals)
//! ```
//!
//! The copies are compared after the optimizer has run. So a copy that has received its own filter stays separate.
//! Equal copies are *marked*: each is wrapped in a `SharedRowsNode` with the same id, and a query executes only one of
//! them. That node is *optional*, because it only saves work.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;

use super::{SharedRowsNode, is_volatile};
use crate::physical::scans::provider_address;
use crate::walk::plan::{has_node, on_plan};

/// Equal values have equal rows. The equality of plans alone ignores what a scan reads, such as the position of `AS OF`.
#[derive(PartialEq)]
struct Computation {
    /// For each scan, its provider and the rows that it skips.
    scans: Vec<(*const (), Option<usize>)>,
    plan: LogicalPlan,
}

/// Marks the aggregates that have a copy. The scans of `plan` must be planned.
pub(crate) fn share_equal_aggregates(plan: LogicalPlan) -> Result<LogicalPlan> {
    // The operators of a recursive query run again for each round.
    if has_node(&plan, |node| matches!(node, LogicalPlan::RecursiveQuery(_))) {
        return Ok(plan);
    }

    let mut all = Vec::new();
    plan.apply_with_subqueries(|node| {
        all.extend(Computation::of(node));
        Ok(if SharedRowsNode::of(node).is_some() { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
    })?;
    if all.len() < 2 {
        return Ok(plan);
    }

    let marked = plan.transform_down_with_subqueries(on_plan(&mut |node| {
        if SharedRowsNode::of(&node).is_some() {
            return Ok(Transformed::new(node, false, TreeNodeRecursion::Jump));
        }

        let own = Computation::of(&node);
        let mut equal = (0..all.len()).filter(|at| own.as_ref() == Some(&all[*at]));
        let Some(id) = equal.next().filter(|_| equal.next().is_some()) else { return Ok(Transformed::no(node)) };
        let shared = SharedRowsNode { id, is_optional: true, input: node };
        Ok(Transformed::new(shared.into_plan(), true, TreeNodeRecursion::Jump))
    }))?;
    Ok(marked.data)
}

impl Computation {
    /// `None` unless `plan` is an aggregate whose rows depend only on its scans.
    fn of(plan: &LogicalPlan) -> Option<Self> {
        let has_other_inputs = |node: &LogicalPlan| {
            matches!(node, LogicalPlan::Extension(_) | LogicalPlan::Subquery(_))
                || is_volatile(node)
                || node.contains_outer_reference()
        };
        if !matches!(plan, LogicalPlan::Aggregate(_)) || has_node(plan, has_other_inputs) {
            return None;
        }

        let mut scans = Vec::new();
        let search = plan.apply_with_subqueries(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                scans.push(provider_address(scan).map(|provider| (provider, scan.skip)));
            }
            Ok(TreeNodeRecursion::Continue)
        });
        search.ok()?;
        Some(Self { scans: scans.into_iter().collect::<Option<_>>()?, plan: plan.clone() })
    }
}
