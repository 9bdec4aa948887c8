//! Gives the rows of a materialized view a fixed order where a query would use the order in which they arrive. For
//! example, `SELECT array_agg(tag) FROM (SELECT unnest(tags) AS tag FROM posts) t` must keep the tags of each post
//! together. So the tags are sorted by keys that identify their post, and then by their position in its array.
//!
//! The order has two sort keys in which no two rows tie: a hash of the row, and its number among the rows with that
//! hash. Unlike a number among all rows, these keys do not change when a row with another hash is inserted or deleted.
//!
//! The hash reads all columns of the row. If the optimizer saw that, it would keep columns that the query does not
//! need, and computing those can fail. So it sees only a *placeholder*: a window that reads no columns, and that
//! filters can pass. After optimization, [`replace_placeholders`] hashes the columns that remain.
//!
//! A plan has a copy of a `WITH` query for each reference. The optimizer could leave other columns in each copy, which
//! would give other hashes and another order. So [`crate::shared_rows`] makes it treat the copies of a node that reads
//! this order alike.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::functions_window::expr_fn::{dense_rank, rank, row_number};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, ExprFunctionExt, Filter, LogicalPlan, SortExpr, Window, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use daybook_function::row_hash;

use super::{project, unused_names};
use crate::walk::plan::{columns, transform_plan};

/// The partition key of a placeholder, in which `rank` stands for the hash and `dense_rank` for the number.
const MARK: &str = "daybook_row_identity";

/// Returns `plan` with the two keys as additional last columns, and the order by those.
pub(super) fn with_placeholder(plan: LogicalPlan) -> Result<(LogicalPlan, Vec<SortExpr>)> {
    let calls = [rank(), dense_rank()].into_iter().zip(unused_names("daybook_row", &plan));
    let calls = calls.map(|(call, name)| Ok(call.partition_by(vec![lit(MARK)]).build()?.alias(name)));
    let calls = calls.collect::<Result<_>>()?;
    let width = plan.schema().fields().len();
    let plan = LogicalPlan::Window(Window::try_new(calls, Arc::new(plan))?);
    let keys = columns(&plan).into_iter().skip(width).map(|key| key.sort(true, false)).collect();
    Ok((plan, keys))
}

pub(crate) fn is_placeholder(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::Window(own) if own.window_expr.iter().all(|call| marked(call).is_some()))
}

fn marked(call: &Expr) -> Option<&WindowFunction> {
    match call {
        Expr::Alias(named) => marked(&named.expr),
        Expr::WindowFunction(call) if call.params.partition_by.contains(&lit(MARK)) => Some(call),
        _ => None,
    }
}

/// Computes the keys from the columns that reach each placeholder of the optimized `plan`.
pub(crate) fn replace_placeholders(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replaced = transform_plan(plan, &mut |node| match &node {
        LogicalPlan::Window(own) if is_placeholder(&node) => computed(own).map(Transformed::yes),
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(replaced.data)
}

fn computed(placeholder: &Window) -> Result<LogicalPlan> {
    let name = |plan: &LogicalPlan| unused_names("daybook_identity", plan).next().unwrap_or_default();
    let input = &*placeholder.input;
    let mut values = columns(&placeholder.input);
    let width = values.len();
    let hash = row_hash(values.clone()).alias(name(input));
    let hashed = project(input.clone(), [values.clone(), vec![hash]].concat())?;
    let number = row_number().partition_by(columns(&hashed).split_off(width)).build()?.alias(name(&hashed));
    let numbered = LogicalPlan::Window(Window::try_new(vec![number], Arc::new(hashed))?);
    let keys = columns(&numbered).split_off(width);
    for (call, column) in placeholder.window_expr.iter().zip(placeholder.schema.columns().split_off(width)) {
        let is_number = marked(call).is_some_and(|call| call.fun.name() == "dense_rank");
        values.push(keys[usize::from(is_number)].clone().alias(column.name));
    }
    project(numbered, values)
}

/// Wraps the rule `push_down_filter`, and moves filters below a placeholder.
#[derive(Debug)]
pub(crate) struct PastPlaceholders<Rule>(pub Rule);

impl<Rule: OptimizerRule> OptimizerRule for PastPlaceholders<Rule> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match matches!(plan, LogicalPlan::Filter(_)).then(|| filtered_first(&plan)).flatten() {
            Some(placeholder) => Ok(Transformed::yes(LogicalPlan::Window(placeholder))),
            None => self.0.rewrite(plan, config),
        }
    }
}

/// If `plan` consists of filters above a placeholder, returns that with the filters in its input. No filter reads the keys.
fn filtered_first(plan: &LogicalPlan) -> Option<Window> {
    match plan {
        LogicalPlan::Window(own) if is_placeholder(plan) => Some(own.clone()),
        LogicalPlan::Filter(filter) => {
            let placeholder = filtered_first(&filter.input)?;
            let input = LogicalPlan::Filter(Filter::try_new(filter.predicate.clone(), placeholder.input).ok()?);
            Some(Window { input: Arc::new(input), ..placeholder })
        }
        _ => None,
    }
}
