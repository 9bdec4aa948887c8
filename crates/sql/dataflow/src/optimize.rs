//! Optimizes the logical plan of a view, before it is compiled to a dataflow.
//!
//! It uses the optimizer of ordinary queries, with three differences. Functions such as `random()`, whose value can
//! change without a change of the input, are refused first. `DISTINCT ON` and scalar subqueries are rewritten to forms
//! that have incremental operators. And the rules that help only a scan of files are left out.

#[cfg(test)]
mod tests;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::execution::session_state::SessionStateBuilder;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{Distinct, Expr, ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, Volatility, lit};
use daybook_query::on_plan;

use crate::CompileError;

/// Rules that help a batch query but harm a maintained one: pushing limits into scans, which have no row order, and
/// splitting projections for file scans.
const RULES_LEFT_OUT: [&str; 3] = ["push_down_limit", "extract_leaf_expressions", "push_down_leaf_projections"];

/// Analyses and optimizes `plan`, as it comes from the SQL planner, so that [`crate::compile()`] can take it. Refuses functions whose
/// value changes without an input changing (now(), random()), naming the expression; so it must be given the plan before any other
/// optimization, which would replace some of them by constants.
pub fn optimize_for_maintenance(plan: LogicalPlan, session: &SessionState) -> Result<LogicalPlan, CompileError> {
    refuse_changing_functions(&plan)?;
    let plan = plan.transform_up_with_subqueries(on_plan(&mut first_of_each))?.data;
    let rules = session.optimizer().rules.iter().filter(|rule| !RULES_LEFT_OUT.contains(&rule.name()));
    let rules = rules.cloned().collect();
    let session = for_maintenance(session, |builder| builder.with_optimizer_rules(rules));
    Ok(session.optimize(&plan)?)
}

/// Rewrites SELECT DISTINCT ON (…) … ORDER BY … to select the first row of each group, which can be maintained row by
/// row. The optimizer would use a first-value aggregate, which rereads the whole group on each change.
fn first_of_each(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Distinct(Distinct::On(distinct)) = plan else { return Ok(Transformed::no(plan)) };
    let mut number = row_number().partition_by(distinct.on_expr);
    if let Some(order) = distinct.sort_expr {
        number = number.order_by(order);
    }
    let number = number.build()?;
    let numbered = LogicalPlanBuilder::from(distinct.input).window(vec![number])?.build()?;
    let number = numbered.schema().columns().pop().expect("a window adds its column");
    let names = distinct.schema.iter().map(|(table, field)| (table.cloned(), field.name().clone()));
    let columns = distinct.select_expr.into_iter().zip(names);
    let columns = columns.map(|(column, (table, name))| column.alias_qualified(table, name));
    let first = LogicalPlanBuilder::from(numbered)
        .filter(Expr::Column(number).eq(lit(1u64)))?
        .project(columns.collect::<Vec<_>>())?
        .build()?;
    Ok(Transformed::yes(first))
}

/// The session with the settings that plans of a dataflow need.
pub(crate) fn for_maintenance(
    session: &SessionState,
    more: impl FnOnce(SessionStateBuilder) -> SessionStateBuilder,
) -> SessionState {
    let mut config = session.config().clone().with_target_partitions(1);
    // Scalar subqueries become joins, which are kept up to date like any other.
    config.options_mut().optimizer.enable_physical_uncorrelated_scalar_subquery = false;
    more(SessionStateBuilder::new_from_existing(session.clone()).with_config(config)).build()
}

pub(crate) fn refuse_changing_functions(plan: &LogicalPlan) -> Result<(), CompileError> {
    let mut found = None;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expression| {
            expression.apply(|part| {
                if let Some((function, volatility)) = changing_function(part) {
                    found = Some(CompileError::NotDeterministic {
                        expression: part.to_string(),
                        function: function.to_owned(),
                        volatility,
                    });
                    return Ok(TreeNodeRecursion::Stop);
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    found.map_or(Ok(()), Err)
}

fn changing_function(expression: &Expr) -> Option<(&str, &'static str)> {
    let (name, volatility) = match expression {
        Expr::ScalarFunction(call) => (call.func.name(), call.func.signature().volatility),
        Expr::AggregateFunction(call) => (call.func.name(), call.func.signature().volatility),
        Expr::WindowFunction(call) => (call.fun.name(), call.fun.signature().volatility),
        _ => return None,
    };
    match volatility {
        Volatility::Immutable => None,
        Volatility::Stable => Some((name, "stable")),
        Volatility::Volatile => Some((name, "volatile")),
    }
}
