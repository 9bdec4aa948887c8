//! Makes a `LIMIT` inside a correlated subquery keep the same rows in each copy of that subquery.
//!
//! A plan can have several copies of a subquery, whose results are joined with each other. If rows tie in its
//! `ORDER BY`, each copy could keep other ones, and rows would be lost in that join.
//!
//! Such a limit has become a condition on `row_number()`, partitioned by the columns with the outer values (`is_key`).
//! This file appends all other columns to the order of that call, so only equal rows can tie. The alternative is to
//! compute the subquery once for all copies, but its rows would then have to stay in memory.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan, Window};

use super::outer::is_key;
use crate::walk::plan::{columns, transform_plan};

pub(super) fn order_ties(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut limits = 0_usize;
    plan.apply_with_subqueries(|node| {
        limits += usize::from(correlated_limit(node).is_some());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if limits < 2 {
        return Ok(plan);
    }
    let ordered = transform_plan(plan, &mut |node| {
        let Some(window) = correlated_limit(&node) else { return Ok(Transformed::no(node)) };
        let mut call = window.window_expr[0].clone().unalias();
        let name = window.window_expr[0].schema_name();
        if let Expr::WindowFunction(number) = &mut call {
            for column in columns(&window.input) {
                if !is_key(&column) && !number.params.order_by.iter().any(|key| key.expr == column) {
                    number.params.order_by.push(column.sort(true, false));
                }
            }
        }
        let window = Window::try_new(vec![call.alias(name.to_string())], window.input.clone())?;
        Ok(Transformed::yes(LogicalPlan::Window(window)))
    })?;
    Ok(ordered.data)
}

fn correlated_limit(node: &LogicalPlan) -> Option<&Window> {
    let LogicalPlan::Window(window) = node else { return None };
    let [call] = &window.window_expr[..] else { return None };
    let Expr::WindowFunction(call) = call.clone().unalias() else { return None };
    (call.fun.name() == "row_number" && call.params.partition_by.iter().any(is_key)).then_some(window)
}
