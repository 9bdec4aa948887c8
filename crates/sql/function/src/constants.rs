//! Computes an expression outside a plan, for the code that wants to know the constants of a condition.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::create_physical_expr;

/// The value of an expression that is the same for all rows.
pub fn constant(expr: &Expr) -> Option<ArrayRef> {
    match expr {
        Expr::Literal(value, _) => value.to_array().ok(),
        _ if expr.any_column_refs() || expr.is_volatile() => None,
        _ => {
            let options = RecordBatchOptions::new().with_row_count(Some(1));
            evaluate(expr, &RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options).ok()?)
        }
    }
}

/// Computes `expr` for each of `rows`. Returns `None` if that fails.
pub fn evaluate(expr: &Expr, rows: &RecordBatch) -> Option<ArrayRef> {
    let schema = DFSchema::try_from(rows.schema()).ok()?;
    let expr = create_physical_expr(expr, &schema, &ExecutionProps::new(), &PhysicalPlanningContext::default()).ok()?;
    expr.evaluate(rows).ok()?.into_array(rows.num_rows()).ok()
}
