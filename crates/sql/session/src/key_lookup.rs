//! A fast path for queries that look up a view's rows by their full key.
//!
//! A physical plan contains the read position, so each statement needs its own. Building one takes much longer than the
//! lookup itself.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::common::DFSchema;
use datafusion::common::cast::as_boolean_array;
use datafusion::datasource::source_as_provider;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use datafusion::physical_expr::create_physical_expr;

use crate::relations::ViewScan;

/// Returns the rows of `plan` if it only looks up one key of one view and projects the result. Also returns `None` on
/// any failure, which the physical plan then reports.
pub(crate) fn rows(plan: &LogicalPlan, session: &SessionState) -> Option<RecordBatch> {
    match plan {
        LogicalPlan::TableScan(scan) => found(scan),
        LogicalPlan::SubqueryAlias(alias) => rows(&alias.input, session),
        LogicalPlan::Filter(filter) => {
            let rows = rows(&filter.input, session)?;
            let passes = evaluate(&filter.predicate, filter.input.schema(), &rows, session)?;
            filter_record_batch(&rows, as_boolean_array(&passes).ok()?).ok()
        }
        LogicalPlan::Projection(projection) => {
            let rows = rows(&projection.input, session)?;
            let columns = projection.expr.iter().map(|expr| evaluate(expr, projection.input.schema(), &rows, session));
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            let schema = Arc::clone(projection.schema.inner());
            RecordBatch::try_new_with_options(schema, columns.collect::<Option<_>>()?, &options).ok()
        }
        _ => None,
    }
}

fn found(scan: &TableScan) -> Option<RecordBatch> {
    let provider = source_as_provider(&scan.source).ok()?;
    let view = provider.downcast_ref::<ViewScan>().filter(|_| scan.fetch.is_none())?;
    let rows = view.lookup(&scan.filters).ok()??;
    let rows = concat_batches(&view.view.schema(), &rows).ok()?;
    match &scan.projection {
        Some(columns) => rows.project(columns).ok(),
        None => Some(rows),
    }
}

fn evaluate(expr: &Expr, schema: &DFSchema, rows: &RecordBatch, session: &SessionState) -> Option<ArrayRef> {
    let planning = PhysicalPlanningContext::default();
    let expr = create_physical_expr(expr, schema, session.execution_props(), &planning).ok()?;
    expr.evaluate(rows).and_then(|value| value.into_array(rows.num_rows())).ok()
}
