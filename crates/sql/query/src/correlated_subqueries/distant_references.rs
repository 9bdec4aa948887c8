//! References to a query that is two or more levels further out.
//!
//! The values that they read are joined to the rows of the level in between, and the references are redirected to that copy.
//! Afterwards, each subquery refers only to the rows of the node that contains it.
//!
//! For example, in `FROM a WHERE EXISTS (SELECT FROM b WHERE EXISTS (SELECT FROM c WHERE c.x = a.x))`, the innermost
//! query skips the level of `b`. A subquery can be turned into a join only with the query directly around it, so `b`
//! gets a copy of `a.x`.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result, Spans};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, Join, LogicalPlan, LogicalPlanBuilder, Subquery};

use super::free_columns::{free_columns, has_subquery, in_subqueries, own_free_columns, subquery_mut};
use super::outer::{Outer, Rows};
use crate::walk::plan::{columns, on_expr, on_plan, transform_expr};

/// Removes all distant references. `joined` counts the copies of outer rows, so that each gets its own name.
pub(super) fn shorten(plan: LogicalPlan, joined: &mut usize) -> Result<LogicalPlan> {
    let shortened = plan.transform_down_with_subqueries(on_plan(&mut |node| match node {
        LogicalPlan::Join(join) => lateral(join, joined),
        node => {
            let [input] = node.inputs()[..] else { return Ok(Transformed::no(node)) };
            let input = input.clone();
            node.map_expressions(on_expr(&mut |expr| {
                transform_expr(expr, &mut |mut part| {
                    let is_changed = subquery_mut(&mut part).map(|own| provide(own, &input, joined)).transpose()?;
                    Ok(Transformed::new_transformed(part, is_changed == Some(true)))
                })
            }))
        }
    }))?;
    Ok(shortened.data)
}

/// The planner does not mark a relation as LATERAL if only its subqueries refer to the left side.
fn lateral(mut join: Join, joined: &mut usize) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::SubqueryAlias(alias) = Arc::make_mut(&mut join.right) else {
        return Ok(Transformed::no(LogicalPlan::Join(join)));
    };
    let mut rows = match &*alias.input {
        LogicalPlan::Subquery(rows) => rows.clone(),
        _ => Subquery { subquery: Arc::clone(&alias.input), outer_ref_columns: vec![], spans: Spans::new() },
    };
    let is_changed = provide(&mut rows, &join.left, joined)?;
    if is_changed {
        alias.input = Arc::new(LogicalPlan::Subquery(rows));
    }
    Ok(Transformed::new_transformed(LogicalPlan::Join(join), is_changed))
}

/// Provides the columns of `rows` to the subqueries inside `subquery`. Returns whether any of them needs one.
fn provide(subquery: &mut Subquery, rows: &LogicalPlan, joined: &mut usize) -> Result<bool> {
    let mut wanted = free_columns(&subquery.subquery, &[]);
    wanted.retain(|column| rows.schema().has_column(column));
    if wanted.is_empty() {
        return Ok(false);
    }
    let provided = LogicalPlan::clone(&subquery.subquery).transform_up(on_plan(&mut |node| {
        if !distant_columns(&node).iter().any(|column| wanted.contains(column)) {
            return Ok(Transformed::no(node));
        }
        let mut read = own_free_columns(&node);
        read.retain(|column| wanted.contains(column));
        read.sort();
        read.dedup();
        let outer = Outer::new(rows, read, *joined, Rows::Distinct)?;
        *joined += 1;
        with_copy(node, &outer).map(Transformed::yes)
    }))?;
    if provided.transformed {
        subquery.outer_ref_columns = provided.data.all_out_ref_exprs();
        subquery.subquery = Arc::new(provided.data);
    }
    Ok(provided.transformed)
}

/// Includes the outer columns of a condition with a subquery, which cannot be moved up into a join.
fn distant_columns(node: &LogicalPlan) -> Vec<Column> {
    match node {
        LogicalPlan::Filter(own)
            if split_conjunction(&own.predicate).iter().any(|term| term.contains_outer() && has_subquery(term)) =>
        {
            own_free_columns(node)
        }
        LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => {
            let mut columns: Vec<_> = node.expressions().iter().flat_map(in_subqueries).collect();
            columns.retain(|column| !node.inputs()[0].schema().has_column(column));
            columns
        }
        _ => vec![],
    }
}

/// Makes `node` read the current outer row from a copy, which is joined to its input. `outer` is that copy: a relation
/// with the distinct outer values. The condition `is_current` selects the values of the current outer row in it, and
/// refers only one level out.
fn with_copy(node: LogicalPlan, outer: &Outer) -> Result<LogicalPlan> {
    let input = node.inputs()[0].clone();
    let current = outer.is_current();
    let both = LogicalPlanBuilder::from(input.clone()).cross_join(outer.rows().clone())?;
    let names = NamePreserver::new(&node);
    let values = node.expressions().into_iter().map(|value| {
        let redirected = transform_expr(outer.inside(&value)?, &mut |mut part| {
            let Some(subquery) = subquery_mut(&mut part) else { return Ok(Transformed::no(part)) };
            subquery.subquery = Arc::new(redirect(LogicalPlan::clone(&subquery.subquery), outer)?);
            Ok(Transformed::yes(part))
        })?;
        Ok(names.save(&value).restore(redirected.data))
    });
    let values = values.collect::<Result<Vec<_>>>()?;
    match &node {
        // A subquery of the filter can copy its input, which therefore must not be correlated.
        LogicalPlan::Filter(_) => {
            both.filter(values.into_iter().fold(current, Expr::and))?.project(columns(&input))?.build()
        }
        _ => node.with_new_exprs(values, vec![both.filter(current)?.build()?]),
    }
}

fn redirect(plan: LogicalPlan, outer: &Outer) -> Result<LogicalPlan> {
    let redirected = plan.transform_down_with_subqueries(on_plan(&mut |node| {
        // A view or a WITH query can have a table of the same name.
        if !outer.is_meant_by(&node) {
            return Ok(Transformed::new(node, false, TreeNodeRecursion::Jump));
        }
        let names = NamePreserver::new(&node);
        node.map_expressions(on_expr(&mut |value| {
            let name = names.save(&value);
            let redirected = transform_expr(value, &mut |part| {
                Ok(outer.copy_of(&part, Expr::OuterReferenceColumn).map_or(Transformed::no(part), Transformed::yes))
            })?;
            Ok(redirected.update_data(|value| name.restore(value)))
        }))
    }))?;
    Ok(redirected.data)
}
