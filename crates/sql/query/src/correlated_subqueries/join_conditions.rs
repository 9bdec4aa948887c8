//! Moves correlated subqueries out of the `ON` condition of a join.
//!
//! A subquery that refers to the outer row must be turned into a join, which is possible only in a node with one input.
//! For an inner join, `ON … AND EXISTS (…)` means the same as a filter above the join, so it is moved there. In an
//! outer join, a condition that reads only the optional side can filter that side instead. Other cases are refused.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{JoinType, Result, not_impl_err};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, lit};

use super::free_columns::in_subqueries;

pub(super) fn as_filters(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Join(join) = &node else { return Ok(Transformed::no(node)) };
    let terms = join.filter.iter().flat_map(split_conjunction).cloned();
    let (moved, kept): (Vec<_>, Vec<_>) = terms.partition(is_correlated);
    let Some(moved) = conjunction(moved) else { return Ok(Transformed::no(node)) };
    let mut join = join.clone();
    join.filter = conjunction(kept).or(Some(lit(true)));
    // A condition on the optional side alone only removes its rows.
    let (optional, other) = match join.join_type {
        JoinType::Inner => {
            return LogicalPlanBuilder::from(LogicalPlan::Join(join)).filter(moved)?.build().map(Transformed::yes);
        }
        JoinType::Left => (&mut join.right, &join.left),
        JoinType::Right => (&mut join.left, &join.right),
        _ => return refusal(),
    };
    let mut columns = in_subqueries(&moved).into_iter().chain(moved.column_refs().into_iter().cloned());
    if columns.any(|column| other.schema().has_column(&column)) || super::is_correlated(optional) {
        return refusal();
    }
    *optional = Arc::new(LogicalPlanBuilder::from(Arc::clone(optional)).filter(moved)?.build()?);
    Ok(Transformed::yes(LogicalPlan::Join(join)))
}

fn refusal<T>() -> Result<T> {
    not_impl_err!("a correlated subquery in the condition of this outer join is not supported; use LEFT JOIN LATERAL")
}

/// The optimizer moves the left side of ANY and ALL into the subquery, which then is correlated too.
fn is_correlated(term: &Expr) -> bool {
    !in_subqueries(term).is_empty() || term.exists(|part| Ok(matches!(part, Expr::SetComparison(_)))).unwrap_or(false)
}
