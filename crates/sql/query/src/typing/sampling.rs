//! Makes a condition such as `random() < 0.1` choose each row of a join separately, as a sample needs.
//!
//! Such a condition reads no column, so the optimizer would move it to one side of the join.
//!
//! To prevent that, the random value is computed as a column in a projection above the join, and the filter compares
//! that column. Another projection then removes it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::logical_expr::utils::{conjunction, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};
use daybook_function::failure;
use daybook_text::sqlstate;

use super::grouping::precompute_random;
use super::projection::project;
use crate::walk::plan::columns;

/// The optimizer moves no condition below the projection that computes its random value.
pub(super) fn filter(mut node: Filter) -> Result<LogicalPlan> {
    // A correlated condition is not protected. See docs/known-problems.md.
    if node.predicate.contains_outer() || !split_conjunction(&node.predicate).into_iter().any(is_sample) {
        return Ok(LogicalPlan::Filter(node));
    }
    let values = columns(&node.input);
    let names = node.input.schema().columns();
    let mut terms = split_conjunction_owned(node.predicate);
    for term in terms.iter_mut().filter(|term| is_sample(term)) {
        precompute_random(&mut node.input, term)?;
    }
    let filter = Filter::try_new(conjunction(terms).unwrap_or_default(), node.input)?;
    project(Arc::new(LogicalPlan::Filter(filter)), values, names)
}

pub(super) fn check_join(condition: &Expr) -> Result<()> {
    if split_conjunction(condition).into_iter().any(is_sample) {
        return Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "a random condition in ON must read a column; move it to WHERE",
        ));
    }
    Ok(())
}

fn is_sample(term: &Expr) -> bool {
    term.is_volatile() && !term.any_column_refs() && !term.contains_outer()
}
