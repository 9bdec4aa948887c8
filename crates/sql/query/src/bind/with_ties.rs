//! `FETCH FIRST n ROWS WITH TIES`, which also returns the rows that sort like the last of the `n` rows.
//!
//! These are the rows with a `rank()` of at most `n`. With `OFFSET m`, they are those with a rank of at most `m + n`,
//! without the first `m`.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::functions_window::expr_fn::rank;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, Limit, LogicalPlan, LogicalPlanBuilder, Sort, ident, lit,
};
use daybook_function::{WITH_TIES_MARK, failure};
use daybook_text::sqlstate;

use crate::row_range::RowRange;
use crate::walk::plan::{columns, subquery, transform_plan};

const RANK: &str = "daybook_rank";

/// Replaces each limit that has [`WITH_TIES_MARK`]. DataFusion does not know the clause, so an earlier rewrite has
/// turned it into `LIMIT daybook_with_ties(n)`.
pub(super) fn replace(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replaced = transform_plan(plan, &mut |node| {
        let LogicalPlan::Limit(limit) = &node else { return Ok(Transformed::no(node)) };
        let Some(count) = marked_count(limit) else { return Ok(Transformed::no(node)) };

        if matches!(count, Expr::Literal(value, _) if value.is_null()) {
            let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
            return Err(failure(sqlstate::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message));
        }

        // `range.last` is the number of the last wanted row, which is the offset plus the count.
        let range = RowRange::of(&Limit { fetch: Some(Box::new(count.clone())), ..limit.clone() })?;
        // With a count of 0, there is no last row that others could be tied with.
        let last =
            if matches!(count, Expr::Literal(ScalarValue::Int64(Some(0)), _)) { Some(lit(0_u64)) } else { range.last };
        let rows = with_rank_up_to(&limit.input, last)?;
        Ok(Transformed::yes(match &limit.skip {
            Some(skip) => LogicalPlan::Limit(Limit { skip: Some(skip.clone()), fetch: None, input: Arc::new(rows) }),
            None => rows,
        }))
    })?;
    Ok(replaced.data)
}

fn marked_count(limit: &Limit) -> Option<&Expr> {
    let Expr::ScalarFunction(call) = limit.fetch.as_deref()? else { return None };
    call.args.first().filter(|_| call.name() == WITH_TIES_MARK)
}

/// The rows of the sorted `plan` whose rank is at most `last`, in the same order.
fn with_rank_up_to(plan: &LogicalPlan, last: Option<Expr>) -> Result<LogicalPlan> {
    match plan {
        // A projection removes the sort keys that are not in the select list.
        LogicalPlan::Projection(own) => plan.with_new_exprs(own.expr.clone(), vec![with_rank_up_to(&own.input, last)?]),
        LogicalPlan::Sort(sort) => {
            for key in &sort.expr {
                if key.expr.is_volatile() || key.expr.exists(|part| Ok(subquery(part).is_some()))? {
                    return not_impl_err!(
                        "WITH TIES cannot sort by a subquery or a random value; add it to the select list, and sort by its name"
                    );
                }
            }
            let Some(last) = last else { return Ok(plan.clone()) };

            let rank = rank().order_by(sort.expr.clone()).build()?.alias(RANK);
            let ranked = LogicalPlanBuilder::from(Arc::clone(&sort.input)).window([rank])?;
            let first = ranked.filter(ident(RANK).lt_eq(last))?.project(columns(&sort.input))?.build()?;
            Ok(LogicalPlan::Sort(Sort { input: Arc::new(first), ..sort.clone() }))
        }
        LogicalPlan::Distinct(Distinct::On(own)) if own.sort_expr.is_some() => {
            not_impl_err!("WITH TIES is not supported after DISTINCT ON; move DISTINCT ON to a subquery")
        }
        _ => Err(failure(sqlstate::SYNTAX_ERROR, "WITH TIES cannot be specified without ORDER BY clause")),
    }
}
