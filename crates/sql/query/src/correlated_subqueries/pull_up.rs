//! Recognizes the correlated subqueries that can be left to DataFusion.
//!
//! DataFusion turns `EXISTS (SELECT FROM b WHERE b.x = a.x)` into a join by moving the condition `b.x = a.x` up, out of
//! the subquery. That gives the best plan, but it is wrong if the condition passes an aggregate, a window or `DISTINCT`
//! on its way. Subqueries that fail the tests here get the general method of `outer.rs`.

use std::collections::HashSet;

use datafusion::common::Column;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Join, LogicalPlan, Operator, Projection};
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::{OptimizerContext, OptimizerRule};

use super::free_columns::has_subquery;
use super::{has_random_values, is_correlated};

/// Whether only filters on the rows of `plan` refer to the outer row.
pub(super) fn is_simple(plan: &LogicalPlan) -> bool {
    passes_conditions(plan) && has_distinct_names(plan) && !has_random_values(plan)
}

/// Whether the correlated conditions can be moved to the top. DataFusion also moves them across aggregates, windows and
/// DISTINCT, which changes the result, and loses their columns in a join.
fn passes_conditions(plan: &LogicalPlan) -> bool {
    let passes_rows = match plan {
        // The subquery becomes a join.
        _ if plan.expressions().iter().any(has_subquery) && plan.inputs().into_iter().any(is_correlated) => false,
        LogicalPlan::Projection(own) => !own.expr.iter().any(Expr::contains_outer),
        // DataFusion loses the columns of the lower one of two correlated filters.
        LogicalPlan::Filter(own) => !(plan.contains_outer_reference() && own.input.contains_outer_reference()),
        LogicalPlan::SubqueryAlias(_) => true,
        _ => false,
    };
    if passes_rows { plan.inputs().into_iter().all(passes_conditions) } else { plan.all_out_ref_exprs().is_empty() }
}

/// The columns of the correlated conditions become result columns of the subquery, where `a.id` and `b.id` are both `id`.
fn has_distinct_names(plan: &LogicalPlan) -> bool {
    let mut columns: HashSet<&Column> = HashSet::new();
    // The visitor never fails.
    let _ = plan.apply(|node| {
        if let LogicalPlan::Filter(filter) = node {
            let correlated = split_conjunction(&filter.predicate).into_iter().filter(|term| term.contains_outer());
            columns.extend(correlated.flat_map(Expr::column_refs));
        }
        Ok(TreeNodeRecursion::Continue)
    });
    let names: HashSet<_> = columns.iter().map(|column| column.name.as_str()).collect();
    let hides_one = |node: &LogicalPlan| {
        let LogicalPlan::Projection(own) = node else { return false };
        let is_other = |value: &Expr| !value.try_as_col().is_some_and(|column| columns.contains(column));
        let mut results = own.expr.iter().zip(own.schema.fields());
        results.any(|(value, field)| names.contains(field.name().as_str()) && is_other(value))
            && !own.input.all_out_ref_exprs().is_empty()
    };
    names.len() == columns.len() && !plan.exists(|node| Ok(hides_one(node))).unwrap_or(true)
}

/// Whether DataFusion can decorrelate a scalar subquery: an aggregate correlated by equality.
pub(super) fn is_plain(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(Projection { expr, input, .. }) = plan else { return false };
    let LogicalPlan::Aggregate(aggregate) = &**input else { return false };
    let (conditions, source) = match &*aggregate.input {
        LogicalPlan::Filter(filter) => (split_conjunction(&filter.predicate), &*filter.input),
        source => (Vec::new(), source),
    };
    let is_equality = |part: &&Expr| match part {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            let is_key = |own: &Expr, outer: &Expr| {
                matches!(own, Expr::Column(_)) && outer.contains_outer() && !outer.any_column_refs()
            };
            is_key(left, right) || is_key(right, left)
        }
        part => !part.contains_outer(),
    };
    let has_outer = expr.iter().chain(&aggregate.aggr_expr).any(Expr::contains_outer);
    !has_outer
        && source.all_out_ref_exprs().is_empty()
        && conditions.iter().all(is_equality)
        && has_distinct_names(plan)
        && !has_random_values(plan)
}

/// Whether DataFusion can decorrelate a subquery in FROM. It would drop the keys of `USING`.
pub(super) fn is_for_datafusion(join: &Join) -> bool {
    let rewritten = DecorrelateLateralJoin::new().rewrite(LogicalPlan::Join(join.clone()), &OptimizerContext::new());
    join.on.is_empty() && rewritten.is_ok_and(|plan| plan.transformed && plan.data.all_out_ref_exprs().is_empty())
}
