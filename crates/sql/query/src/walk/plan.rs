//! Traversal of logical plans and their expressions.
//!
//! DataFusion's traversals are generic over the closure, so each call compiles another copy for all kinds of nodes. These functions
//! take `dyn` closures and are compiled once. Each returns the first error of its closure.

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan, Subquery};
use daybook_function::external;

use crate::check_interruption;

type Transform<'a, T> = &'a mut dyn FnMut(T) -> Result<Transformed<T>>;

/// Hides the type of a closure for a traversal of plans, as in `plan.map_children(on_plan(&mut |input| ...))`. All such
/// calls of one traversal then share its code.
pub fn on_plan(transform: Transform<'_, LogicalPlan>) -> Transform<'_, LogicalPlan> {
    transform
}

/// Like [`on_plan`], for a traversal of expressions.
pub fn on_expr(transform: Transform<'_, Expr>) -> Transform<'_, Expr> {
    transform
}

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

/// Rewrites all subexpressions while preserving names. `change` receives the input schema.
pub(crate) fn rewrite(
    plan: LogicalPlan,
    change: &dyn Fn(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |node| {
        check_interruption().map_err(external)?;
        let mut schema = merge_schema(&node.inputs());
        if let LogicalPlan::TableScan(scan) = &node {
            schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
        }
        let names = NamePreserver::new(&node);
        let node = node.map_expressions(on_expr(&mut |expr| {
            // Grouping set expressions are matched by equality, so they must not change.
            if matches!(expr, Expr::GroupingSet(_)) {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            Ok(transform_expr(expr, &mut |part| change(part, &schema))?.update_data(|expr| name.restore(expr)))
        }))?;
        node.map_data(LogicalPlan::recompute_schema)
    })?;
    Ok(rewritten.data)
}

/// The subquery of `value` itself, not one of its operands.
pub(crate) fn subquery(value: &Expr) -> Option<&Subquery> {
    match value {
        Expr::ScalarSubquery(own) => Some(own),
        Expr::Exists(test) => Some(&test.subquery),
        Expr::InSubquery(test) => Some(&test.subquery),
        Expr::SetComparison(test) => Some(&test.subquery),
        _ => None,
    }
}

/// Whether `test` holds for a node of `plan` or of its subqueries.
pub(crate) fn has_node(plan: &LogicalPlan, test: fn(&LogicalPlan) -> bool) -> bool {
    let search = plan.apply_with_subqueries(|node| {
        Ok(if test(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

/// The output columns of `plan`, as expressions.
pub(crate) fn columns(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(Expr::Column).collect()
}
