//! Gives a lateral relation only the rows that pass the conditions on the relations before it, as PostgreSQL does.
//!
//! ```sql
//! SELECT item FROM messages, items(body) WHERE kind = 'order'
//! ```
//!
//! `items` must not get the other messages, because it can fail for them. The optimizer cannot ensure that, because the
//! lateral relation has by then got its own copy of `messages`. So this pass runs before, and copies each such condition
//! to the left side of the join. The original stays, so the result cannot change.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};

use super::SPLIT_TERMS_MAX;
use super::free_columns::has_subquery;
use crate::time::{clock, emit};
use crate::walk::plan::{columns, has_node, on_plan, transform_expr, transform_plan};

pub(crate) fn copy_conditions(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !has_node(&plan, is_lateral_join) {
        return Ok(plan);
    }

    let copied = transform_plan(plan, &mut |node| {
        let condition = match &node {
            LogicalPlan::Filter(filter) if !emit::is_filter(&node) => Some(&filter.predicate),
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner => join.filter.as_ref(),
            _ => None,
        };
        let terms = condition.into_iter().flat_map(split_conjunction).filter(|term| can_be_copied(term));
        let terms = Vec::from_iter(terms.take(SPLIT_TERMS_MAX).cloned());
        copy_below(node, &terms).map(Transformed::yes)
    });
    Ok(copied?.data)
}

fn can_be_copied(term: &Expr) -> bool {
    term.any_column_refs() && !(term.is_volatile() || term.contains_outer() || has_subquery(term) || clock::is_in(term))
}

/// Copies `terms`, which all rows of `node` must pass, to the lateral joins in it.
fn copy_below(node: LogicalPlan, terms: &[Expr]) -> Result<LogicalPlan> {
    if terms.is_empty() || emit::is_filter(&node) {
        return Ok(node);
    }

    let is_lateral = is_lateral_join(&node);
    let outputs = node.schema().columns();
    let terms = match node {
        LogicalPlan::Join(mut join) if matches!(join.join_type, JoinType::Inner | JoinType::Left) => {
            let left_terms = terms_of(&join.left, terms);
            let left = Arc::new(copy_below(Arc::unwrap_or_clone(join.left), &left_terms)?);
            join.left = match conjunction(left_terms).filter(|_| is_lateral) {
                Some(condition) => Arc::new(LogicalPlan::Filter(Filter::try_new(condition, left)?)),
                None => left,
            };

            if join.join_type == JoinType::Inner {
                let right_terms = terms_of(&join.right, terms);
                join.right = Arc::new(copy_below(Arc::unwrap_or_clone(join.right), &right_terms)?);
            }
            return Ok(LogicalPlan::Join(join));
        }
        LogicalPlan::Filter(_) => terms.to_vec(),
        LogicalPlan::SubqueryAlias(ref alias) => in_input(terms, &outputs, &columns(&alias.input))?,
        LogicalPlan::Projection(ref projection) => in_input(terms, &outputs, &projection.expr)?,
        // No condition may pass a limit. Row policies and barriers depend on that.
        _ => return Ok(node),
    };
    Ok(node.map_children(on_plan(&mut |input| copy_below(input, &terms).map(Transformed::yes)))?.data)
}

/// The terms that read only columns of `side`.
fn terms_of(side: &LogicalPlan, terms: &[Expr]) -> Vec<Expr> {
    let is_own = |term: &&Expr| term.column_refs().into_iter().all(|column| side.schema().has_column(column));
    terms.iter().filter(is_own).cloned().collect()
}

/// Writes `terms` with the input columns of a node whose `outputs` have these `values`. Omits those that read a computed one.
fn in_input(terms: &[Expr], outputs: &[Column], values: &[Expr]) -> Result<Vec<Expr>> {
    let input_column = |column: &Column| {
        let value = values[outputs.iter().position(|output| output == column)?].clone().unalias_nested().data;
        matches!(value, Expr::Column(_)).then_some(value)
    };
    let renamed = |term: &Expr| {
        let rename = &mut |part: Expr| {
            Ok(part.try_as_col().and_then(input_column).map_or(Transformed::no(part), Transformed::yes))
        };
        transform_expr(term.clone(), rename).map(|term| term.data)
    };

    let is_plain = |term: &&Expr| term.column_refs().into_iter().all(|column| input_column(column).is_some());
    terms.iter().filter(is_plain).map(renamed).collect()
}

fn is_lateral_join(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::Join(join) if super::lateral_subquery(join).is_some())
}
