//! `VALUES` with a subquery. DataFusion computes all values while it plans, before any subquery has run. So such a list
//! becomes a `UNION ALL` of its rows.
//!
//! ```sql
//! SELECT sum(n) FROM (VALUES ((SELECT max(g) FROM generate_series(1, 3) g)), (10)) v(n)
//! -- 13
//! ```

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Union, Values};

use crate::walk::plan::transform_plan;

pub(crate) fn as_union(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let has_subquery = |value: &Expr| value.exists(|part| Ok(matches!(part, Expr::ScalarSubquery(_)))).unwrap_or(false);
    transform_plan(plan, &mut |node| match node {
        LogicalPlan::Values(Values { schema, values }) if values.iter().flatten().any(has_subquery) => {
            let select = |row: Vec<Expr>| {
                let named = row.into_iter().zip(schema.fields()).map(|(value, field)| value.alias(field.name()));
                LogicalPlanBuilder::empty(true).project(named)?.build().map(Arc::new)
            };
            let inputs = values.into_iter().map(select).collect::<Result<Vec<_>>>()?;
            Ok(Transformed::yes(match <[_; 1]>::try_from(inputs) {
                Ok([only]) => Arc::unwrap_or_clone(only),
                Err(inputs) => LogicalPlan::Union(Union { inputs, schema }),
            }))
        }
        other => Ok(Transformed::no(other)),
    })
}
