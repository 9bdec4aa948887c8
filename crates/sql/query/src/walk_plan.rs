//! Traversal of logical plans and their expressions.
//!
//! DataFusion's traversals are generic over the closure, so each call compiles another copy for all kinds of nodes. These functions
//! take `dyn` closures and are compiled once. Each returns the first error of its closure.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};

type Transform<'a, T> = &'a mut dyn FnMut(T) -> Result<Transformed<T>>;

/// Transforms every node of `plan` and its subqueries, children before parents.
#[inline(never)]
pub fn transform_plan(plan: LogicalPlan, transform: Transform<'_, LogicalPlan>) -> Result<Transformed<LogicalPlan>> {
    plan.transform_up_with_subqueries(transform)
}

/// Calls `visit` for every subexpression in `plan` and its subqueries, with the node that contains it, parents before children.
#[inline(never)]
pub fn visit_plan_expressions(
    plan: &LogicalPlan,
    visit: &mut dyn FnMut(&LogicalPlan, &Expr) -> Result<TreeNodeRecursion>,
) -> Result<TreeNodeRecursion> {
    plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(|part| visit(node, part))))
}

/// Transforms every subexpression of `expr`, children before parents.
pub(crate) fn transform_expr(expr: Expr, transform: Transform<'_, Expr>) -> Result<Transformed<Expr>> {
    expr.transform_up(transform)
}
