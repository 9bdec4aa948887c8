//! Computes the select list of `ORDER BY … LIMIT` only for the rows that the query returns.
//!
//! In `SELECT props->>'path' FROM events ORDER BY at DESC LIMIT 50`, the plan has the select list below the sort, because a
//! sort key can be one of its values. So the path of every event would be extracted. This rule adds a second sort with the
//! limit below the select list. The original sort stays, and orders the 50 rows for the client.
//!
//! ```text
//! Sort at, fetch 50              Sort at
//!   Projection path, at    ->      Projection path, at
//!     Scan                           Sort at, fetch 50
//!                                      Scan
//! ```

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, Sort, SortExpr};

use crate::walk::plan::{on_plan, subquery, transform_expr, transform_plan};

/// A sort with a limit keeps its rows in memory, and the inputs of a select list can be much wider than its values.
pub(super) const FIRST_ROWS_MAX: usize = 10_000;

pub(super) fn after_limits(plan: LogicalPlan) -> Result<LogicalPlan> {
    let changed = transform_plan(plan, &mut |node| {
        let LogicalPlan::Sort(Sort { expr, input, fetch: Some(count @ ..=FIRST_ROWS_MAX) }) = &node else {
            return Ok(Transformed::no(node));
        };
        let Some(input) = with_early_sort(input, expr, *count) else { return Ok(Transformed::no(node)) };
        Ok(Transformed::yes(LogicalPlan::Sort(Sort { expr: expr.clone(), input: Arc::new(input), fetch: None })))
    });
    Ok(changed?.data)
}

/// The first `count` rows of `plan` by `keys`, with the sort below the lowest of its adjacent projections that computes a
/// value other than a key. `None` if it has no such projection.
fn with_early_sort(plan: &LogicalPlan, keys: &[SortExpr], count: usize) -> Option<LogicalPlan> {
    let (input, values) = match plan {
        LogicalPlan::Projection(projection) => {
            (&projection.input, Vec::from_iter(projection.expr.iter().map(|value| value.clone().unalias_nested().data)))
        }
        LogicalPlan::SubqueryAlias(alias) => {
            (&alias.input, Vec::from_iter(alias.input.schema().columns().into_iter().map(Expr::Column)))
        }
        _ => return None,
    };
    let keys = keys_of_input(keys, plan.schema(), &values)?;

    let is_key = |value: &Expr| keys.iter().any(|key| key.expr == *value);
    let is_computed = |value: &Expr| !matches!(value, Expr::Column(_) | Expr::Literal(..)) && !is_key(value);
    let sorted = with_early_sort(input, &keys, count).or_else(|| {
        let sort = Sort { expr: keys.clone(), input: Arc::clone(input), fetch: Some(count) };
        values.iter().any(is_computed).then_some(LogicalPlan::Sort(sort))
    })?;

    let replaced = plan.clone().map_children(on_plan(&mut |_| Ok(Transformed::yes(sorted.clone()))));
    Some(replaced.ok()?.data)
}

/// Replaces each column of `schema` in `keys` by its value. `None` if a key cannot be computed twice, or is constant.
fn keys_of_input(keys: &[SortExpr], schema: &DFSchema, values: &[Expr]) -> Option<Vec<SortExpr>> {
    let mut replaced = Vec::new();
    let mut seen = HashSet::new();
    for key in keys {
        let value = transform_expr(key.expr.clone(), &mut |part| match &part {
            Expr::Column(column) => Ok(Transformed::yes(values[schema.index_of_column(column)?].clone())),
            _ => Ok(Transformed::no(part)),
        });
        let value = value.ok()?.data;

        let has_subquery = value.exists(|part| Ok(subquery(part).is_some())).ok()?;
        if has_subquery || value.is_volatile() || !value.any_column_refs() {
            return None;
        }
        if seen.insert(value.clone()) {
            replaced.push(key.with_expr(value));
        }
    }
    Some(replaced)
}
