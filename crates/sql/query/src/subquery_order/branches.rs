//! The order of the branches of `UNION ALL`.
//!
//! PostgreSQL returns one branch after the other, and queries such as `SELECT … UNION ALL SELECT 'default' LIMIT 1` rely on
//! that. A query usually keeps this order without a sort, by [`super::append`].

use std::sync::Arc;

use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, SortExpr, Union, lit};

use super::elements::Elements;
use super::{by_last_columns, project, with_keys};
use crate::correlated_subqueries::is_correlated;
use crate::walk::plan::{columns, has_node};

/// Returns `union` with the number of the branch and the sort keys of all branches as additional last columns, and the
/// order by those. Returns nothing if it is enough to read the branches in turn. That is not enough if a branch is
/// sorted, if the union is in a correlated subquery, or if `elements` is at least `Numbered`, which means that the rows
/// then pass through a join or a sort, or belong to a materialized view.
pub(super) fn with_branch_keys(
    union: &LogicalPlan,
    elements: Elements,
) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    if elements < Elements::Numbered && !is_correlated(union) && !is_sorted(union)? {
        return Ok(None);
    }
    let (extended, keys) = numbered(union, elements.max(Elements::Numbered), &mut 0)?;
    let keys = by_last_columns(&extended, &[vec![lit(0).sort(true, false)], keys].concat());
    Ok(Some((extended, keys)))
}

/// Whether a branch has its own `ORDER BY`.
fn is_sorted(plan: &LogicalPlan) -> Result<bool> {
    let is_sort = |node: &LogicalPlan| matches!(node, LogicalPlan::Sort(_) | LogicalPlan::Distinct(Distinct::On(_)));
    match plan {
        LogicalPlan::Union(own) => own.inputs.iter().try_fold(false, |found, input| Ok(found || is_sorted(input)?)),
        _ => Ok(has_node(plan, is_sort) && with_keys(plan, Elements::OfOneRow)?.is_some()),
    }
}

/// Adds the number of the branch, counted from `next`, and then the returned keys. `with_keys` gives a branch its own
/// sort keys as last columns. A key is NULL in the other branches. Nested unions stay nested, because types are
/// resolved pair by pair.
fn numbered(plan: &LogicalPlan, elements: Elements, next: &mut i64) -> Result<(LogicalPlan, Vec<SortExpr>)> {
    let width = plan.schema().fields().len();
    let LogicalPlan::Union(union) = plan else {
        let (branch, keys) = with_keys(plan, elements)?.unwrap_or_else(|| (plan.clone(), vec![]));
        *next += 1;
        return Ok((with_added(branch, width, |own| [vec![lit(*next)], own].concat())?, keys));
    };
    let branches = union.inputs.iter().map(|input| numbered(input, elements, next)).collect::<Result<Vec<_>>>()?;
    let keys: Vec<_> = branches.iter().flat_map(|(_, keys)| keys.clone()).collect();
    let mut inputs = Vec::new();
    let mut before = 0;
    for (branch, own) in branches {
        let padded = |mut added: Vec<Expr>| {
            added.splice(1..1, vec![lit(ScalarValue::Null); before]);
            added.resize(1 + keys.len(), lit(ScalarValue::Null));
            added
        };
        inputs.push(Arc::new(if own.len() == keys.len() { branch } else { with_added(branch, width, padded)? }));
        before += own.len();
    }
    Ok((LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?), keys))
}

/// Replaces the columns after the first `width`. A projection stays at the top, where its untyped constants are found.
fn with_added(plan: LogicalPlan, width: usize, change: impl FnOnce(Vec<Expr>) -> Vec<Expr>) -> Result<LogicalPlan> {
    let (mut values, input) = match plan {
        LogicalPlan::Projection(own) => (own.expr, Arc::unwrap_or_clone(own.input)),
        plan => (columns(&plan), plan),
    };
    let added = change(values.split_off(width)).into_iter().enumerate();
    values.extend(added.map(|(at, value)| value.unalias().alias(format!("daybook_branch{at}"))));
    project(input, values)
}
