//! Checks the subqueries of a query with `GROUP BY`.
//!
//! In `SELECT (SELECT … WHERE x = t.b) FROM t GROUP BY a`, the subquery reads `b`, which has no single value in a
//! group. PostgreSQL refuses that. DataFusion's planner checks only the columns outside subqueries, so this file adds
//! the check.

use std::mem::take;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, ExprSchema, Result};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, strip_outer_reference};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan};
use daybook_function::failure;
use daybook_text::sqlstate;

use crate::correlated_subqueries::{in_subqueries, subquery_mut};
use crate::rewrite::{IN_RELATION, output_name};
use crate::walk::node_rule::rewrite_matching;
use crate::walk::plan::{on_expr, on_plan, transform_plan};

/// In a select list, `x IN (SELECT …)` has been rewritten as a scalar subquery that compares `x` with the rows of the
/// relation [`IN_RELATION`]. In `SELECT b + 1 IN (SELECT …) FROM t GROUP BY b + 1`, that subquery would read the
/// ungrouped `b`. This makes it read `b + 1` from the result of the aggregate instead.
pub(crate) fn read_grouped_operands(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |node| {
        let Some(aggregate) = ungrouped(&node).map(|(aggregate, _)| aggregate.clone()) else {
            return Ok(Transformed::no(node));
        };
        let in_subquery = |mut part: Expr| {
            let Some(own) = subquery_mut(&mut part) else { return Ok(Transformed::no(part)) };
            own.subquery = Arc::new(in_comparison(Arc::unwrap_or_clone(take(&mut own.subquery)), &aggregate)?);
            own.outer_ref_columns = own.subquery.all_out_ref_exprs();
            Ok(Transformed::yes(part))
        };
        rewrite_matching(node, &|_| true, &|value| value.transform_down(in_subquery))
    })?;
    Ok(rewritten.data)
}

/// Rewrites the node of a subquery that compares the operand with the rows of [`IN_RELATION`].
fn in_comparison(node: LogicalPlan, aggregate: &Aggregate) -> Result<LogicalPlan> {
    match node.inputs()[..] {
        [LogicalPlan::SubqueryAlias(own)] if own.alias.table() == IN_RELATION => {
            let names = NamePreserver::new(&node);
            let keys = grouping_set_to_exprlist(&aggregate.group_expr)?;
            let grouped = |part: Expr| {
                let key = strip_outer_reference(part.clone());
                if key == part || !keys.contains(&&key) {
                    return Ok(Transformed::no(part));
                }
                let (table, name) = key.qualified_name();
                let column = Column::new(table, name);
                let field = Arc::clone(aggregate.schema.field_from_column(&column)?);
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            };
            let rewritten = node.map_expressions(on_expr(&mut |value| {
                let name = names.save(&value);
                Ok(value.transform_down(grouped)?.update_data(|value| name.restore(value)))
            }));
            Ok(rewritten?.data)
        }
        _ if matches!(node, LogicalPlan::Projection(_)) => {
            Ok(node.map_children(on_plan(&mut |input| in_comparison(input, aggregate).map(Transformed::yes)))?.data)
        }
        _ => Ok(node),
    }
}

/// Fails with SQLSTATE 42803 if a subquery reads an ungrouped column.
pub(crate) fn check(plan: &LogicalPlan) -> Result<()> {
    let checked = plan.apply_with_subqueries(|node| {
        let Some((_, column)) = ungrouped(node) else { return Ok(TreeNodeRecursion::Continue) };
        let name = output_name(&column.name);
        let message = format!(
            "subquery uses ungrouped column \"{name}\"; add it to GROUP BY, or use it in an aggregate function"
        );
        Err(failure(sqlstate::GROUPING_ERROR, message))
    });
    checked.map(drop)
}

/// The first column that a subquery of `node` reads, and that an aggregate below `node` has only in its input.
fn ungrouped(node: &LogicalPlan) -> Option<(&Aggregate, Column)> {
    node.expressions().iter().flat_map(in_subqueries).find_map(|column| {
        let mut below = node;
        while let [input] = below.inputs()[..]
            && !input.schema().has_column(&column)
        {
            match input {
                LogicalPlan::Aggregate(own) if own.input.schema().has_column(&column) => return Some((own, column)),
                LogicalPlan::Aggregate(_) | LogicalPlan::SubqueryAlias(_) => break,
                _ => below = input,
            }
        }
        None
    })
}
