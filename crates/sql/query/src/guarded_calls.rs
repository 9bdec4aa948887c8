//! Keeps functions that fail on some values from seeing the rows that a condition excludes.
//!
//! DataFusion evaluates both operands of AND and OR, and the arguments of an aggregate with FILTER, for all rows. This rule
//! turns `x > 0 AND ln(x) > 1` into `x > 0 AND ln(CASE WHEN x > 0 IS NOT FALSE THEN x END) > 1`.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_binary};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator, when};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// Each of these returns NULL if its first argument is NULL.
const FALLIBLE: &[&str] = &[
    "ln",
    "log",
    "log10",
    "exp",
    "power",
    "asin",
    "acos",
    "acosh",
    "atanh",
    "chr",
    "make_date",
    "json_in",
    "jsonb_in",
];
/// Conditions are copied into every call, so their number is limited.
const GUARDS_MAX: usize = 16;

/// Must run after filters are merged, and before common subexpressions are moved out of their conditions.
#[derive(Debug)]
pub(crate) struct GuardedCalls;

impl OptimizerRule for GuardedCalls {
    fn name(&self) -> &str {
        "guarded_calls"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let names = NamePreserver::new(&plan);
        plan.map_expressions(|expr| {
            if !has(&expr, is_fallible) {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            Ok(guard(expr, &[])?.update_data(|expr| name.restore(expr)))
        })
    }
}

/// The value of `expr` matters only in rows for which all of `outer` are true.
fn guard(expr: Expr, outer: &[Expr]) -> Result<Transformed<Expr>> {
    if !has(&expr, is_fallible) {
        return Ok(Transformed::no(expr));
    }
    let mut guards = outer.to_vec();
    for condition in conditions(&expr) {
        if guards.len() < GUARDS_MAX && !guards.contains(&condition) && !has(&condition, cannot_be_copied) {
            guards.push(condition);
        }
    }
    expr.map_children(|child| guard(child, &guards))?.transform_data(|mut expr| {
        // A CASE is the result of an earlier pass, or the query's own guard.
        if is_fallible(&expr)
            && let Expr::ScalarFunction(call) = &mut expr
            && let Some(first) = call.args.first_mut().filter(|first| !matches!(first, Expr::Case(_)))
            && let Some(condition) = conjunction(guards)
        {
            *first = when(condition, first.clone()).end()?;
            return Ok(Transformed::yes(expr));
        }
        Ok(Transformed::no(expr))
    })
}

/// What must be true for the other parts of `expr` to affect its value.
fn conditions(expr: &Expr) -> Vec<Expr> {
    let operands = |operator| split_binary(expr, operator).into_iter().cloned();
    match expr {
        Expr::BinaryExpr(binary) if binary.op == Operator::And => operands(binary.op).map(Expr::is_not_false).collect(),
        Expr::BinaryExpr(binary) if binary.op == Operator::Or => operands(binary.op).map(Expr::is_not_true).collect(),
        Expr::AggregateFunction(call) => call.params.filter.as_deref().cloned().into_iter().collect(),
        _ => Vec::new(),
    }
}

fn is_fallible(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if FALLIBLE.contains(&call.name()))
}

fn cannot_be_copied(expr: &Expr) -> bool {
    let is_correlation = matches!(
        expr,
        Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_) | Expr::OuterReferenceColumn(..)
    );
    is_fallible(expr) || expr.is_volatile_node() || is_correlation
}

fn has(expr: &Expr, test: fn(&Expr) -> bool) -> bool {
    expr.exists(|part| Ok(test(part))).unwrap_or(true)
}
