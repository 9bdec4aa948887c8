//! The columns of enclosing queries that a subquery refers to.
//!
//! A plan marks a reference as outer without saying to which level it belongs. One in a LATERAL relation belongs to the
//! relations before it if they have that column, even if an enclosing query has a column of the same name.

use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::utils::find_out_reference_exprs;
use datafusion::logical_expr::{Expr, LogicalPlan};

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
    for reference in plan.expressions().iter().flat_map(find_out_reference_exprs) {
        if let Expr::OuterReferenceColumn(_, column) = reference {
            columns.push(column);
        }
    }
    columns
}
