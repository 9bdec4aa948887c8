//! Reports the error of a constant, such as `0 / 0.00`, even if no row reaches it.
//!
//! PostgreSQL computes constants while it plans. DataFusion does too, but leaves a failing one for the first row.
//!
//! ```sql
//! SELECT g, 0 / 0.00 FROM generate_series(1, 2) g WHERE g > 5
//! -- error 22012
//! ```

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility};
use datafusion::physical_expr::create_physical_expr;

use crate::ClockComparison;
use crate::walk::plan::visit_plan_expressions;

/// Evaluates the constants that remain in an optimized plan and its subqueries, except those that a condition may exclude.
pub(crate) fn check(plan: &LogicalPlan, props: &ExecutionProps) -> Result<()> {
    visit_plan_expressions(plan, &mut |_, part| {
        if part.short_circuits() && !is_and_or(part) {
            return Ok(TreeNodeRecursion::Jump);
        }
        let mut has_only_literals = is_immutable_operation(part);
        part.apply_children(|operand| {
            has_only_literals &= matches!(operand, Expr::Literal(..));
            Ok(TreeNodeRecursion::Continue)
        })?;
        if has_only_literals {
            evaluate(part, props)?;
        }
        Ok(TreeNodeRecursion::Continue)
    })
    .map(drop)
}

/// AND and OR exclude no constant: the optimizer has already removed those that a constant operand decides.
fn is_and_or(part: &Expr) -> bool {
    matches!(part, Expr::BinaryExpr(_))
}

fn is_immutable_operation(part: &Expr) -> bool {
    match part {
        Expr::Cast(_) | Expr::Negative(_) | Expr::BinaryExpr(_) => true,
        Expr::ScalarFunction(_) if ClockComparison::of(part).is_some() => false,
        Expr::ScalarFunction(call) => call.func.signature().volatility == Volatility::Immutable,
        _ => false,
    }
}

fn evaluate(constant: &Expr, props: &ExecutionProps) -> Result<()> {
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    let constant = create_physical_expr(constant, &DFSchema::empty(), props, &PhysicalPlanningContext::default())?;
    constant.evaluate(&row).map(drop)
}
