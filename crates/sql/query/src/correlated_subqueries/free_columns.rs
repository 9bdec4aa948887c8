//! Finds the *free columns* of a subquery: those of enclosing queries that it refers to. A subquery that has any is
//! *correlated*, and the planner needs their list to turn it into a join.
//!
//! A plan marks a reference as outer without saying to which level it belongs. One in a LATERAL relation belongs to the
//! relations before it if they have that column, even if an enclosing query has a column of the same name.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::utils::find_out_reference_exprs;
use datafusion::logical_expr::{Expr, LogicalPlan, Subquery};

use crate::walk::plan::subquery;

/// Whether `plan` refers to a column of an enclosing query.
pub(crate) fn is_correlated(plan: &LogicalPlan) -> bool {
    !free_columns(plan, &[]).is_empty()
}

/// `before` has the relations that precede `plan` in its FROM clause. A column can be listed more than once.
pub(super) fn free_columns(plan: &LogicalPlan, before: &[&DFSchema]) -> Vec<Column> {
    let mut columns = match plan {
        LogicalPlan::Subquery(lateral) => {
            let mut columns = free_columns(&lateral.subquery, &[]);
            columns.retain(|column| !before.iter().any(|relation| relation.has_column(column)));
            columns
        }
        LogicalPlan::Join(join) => {
            let with_left = [before, &[join.left.schema().as_ref()]].concat();
            [free_columns(&join.left, before), free_columns(&join.right, &with_left)].concat()
        }
        LogicalPlan::SubqueryAlias(alias) => free_columns(&alias.input, before),
        _ => plan.inputs().into_iter().flat_map(|input| free_columns(input, &[])).collect(),
    };
    columns.extend(own_free_columns(plan));
    columns
}

/// The outer columns that the expressions of `node` and their subqueries read.
pub(super) fn own_free_columns(node: &LogicalPlan) -> Vec<Column> {
    let values = node.expressions();
    let mut columns: Vec<_> = values.iter().flat_map(in_subqueries).collect();
    columns.retain(|column| !node.inputs().iter().any(|input| input.schema().has_column(column)));
    for reference in values.iter().flat_map(find_out_reference_exprs) {
        if let Expr::OuterReferenceColumn(_, column) = reference {
            columns.push(column);
        }
    }
    columns
}

/// The columns that the subqueries of `value` read from enclosing queries.
pub(crate) fn in_subqueries(value: &Expr) -> Vec<Column> {
    let mut columns = Vec::new();
    // The visitor never fails.
    let _ = value.apply(|part| {
        columns.extend(subquery(part).into_iter().flat_map(|own| free_columns(&own.subquery, &[])));
        Ok(TreeNodeRecursion::Continue)
    });
    columns
}

pub(super) fn has_subquery(value: &Expr) -> bool {
    value.exists(|part| Ok(subquery(part).is_some())).unwrap_or(true)
}

pub(crate) fn subquery_mut(value: &mut Expr) -> Option<&mut Subquery> {
    match value {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}
