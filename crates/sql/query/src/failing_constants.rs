//! Reports the error of a constant in the select list, such as `0 / 0.00`, even if the query has no rows.
//!
//! PostgreSQL computes constants while it plans. DataFusion does too, but leaves a failing one for the first row.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility};
use datafusion::physical_expr::create_physical_expr;

/// Evaluates the constants that remain in the select list of an optimized plan, except those that a condition may exclude.
pub(crate) fn check(plan: &LogicalPlan, props: &ExecutionProps) -> Result<()> {
    let values = match plan {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Sort(sort) => return check(&sort.input, props),
        LogicalPlan::Limit(limit) => return check(&limit.input, props),
        _ => return Ok(()),
    };
    for value in values {
        value.apply(|part| {
            if !is_unconditional(part) {
                return Ok(TreeNodeRecursion::Jump);
            }
            let mut has_only_literals = !matches!(part, Expr::Alias(_));
            part.apply_children(|operand| {
                has_only_literals &= matches!(operand, Expr::Literal(..));
                Ok(TreeNodeRecursion::Continue)
            })?;
            if has_only_literals {
                evaluate(part, props)?;
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(())
}

/// Whether this is an immutable operation that always evaluates all its operands.
fn is_unconditional(part: &Expr) -> bool {
    match part {
        Expr::Alias(_) | Expr::Cast(_) | Expr::Negative(_) => true,
        Expr::BinaryExpr(_) => !part.short_circuits(),
        Expr::ScalarFunction(call) => {
            !part.short_circuits() && call.func.signature().volatility == Volatility::Immutable
        }
        _ => false,
    }
}

fn evaluate(constant: &Expr, props: &ExecutionProps) -> Result<()> {
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    let constant = create_physical_expr(constant, &DFSchema::empty(), props, &PhysicalPlanningContext::default())?;
    constant.evaluate(&row).map(drop)
}
