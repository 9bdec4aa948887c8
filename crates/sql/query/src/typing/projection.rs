//! Builds the projections of the typing pass. DataFusion names a column after its expression, so a rewritten expression
//! would get another name, and the nodes above would no longer find it. These functions give each value its original
//! name as an alias.

use std::sync::Arc;

use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection};

/// Computes `values` under `names`.
pub(super) fn project(input: Arc<LogicalPlan>, values: Vec<Expr>, names: Vec<Column>) -> Result<LogicalPlan> {
    // The analyzer removes this column when it resolves `grouping(…)`.
    let columns = values.into_iter().zip(names).filter(|(_, column)| column.name != Aggregate::INTERNAL_GROUPING_ID);
    Projection::try_new(columns.map(named).collect(), input).map(LogicalPlan::Projection)
}

pub(super) fn named((value, column): (Expr, Column)) -> Expr {
    let name = (column.relation, column.name);
    if value.qualified_name() == name && !matches!(value, Expr::Cast(_)) {
        value
    } else {
        value.unalias().alias_qualified(name.0, name.1)
    }
}
