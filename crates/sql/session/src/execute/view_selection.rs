//! Filters and projections of one materialized view. They need no state, so a subscription applies them to the view's own
//! rows and changes.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::cast::as_boolean_array;
use datafusion::datasource::source_as_provider;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_expr::PhysicalExpr;
use daybook_dataflow::ZBatch;
use daybook_view::ViewHandle;

use crate::relations::ViewScan;

/// The default selects all rows and columns.
#[derive(Default)]
pub(super) struct Selection {
    steps: Vec<Step>,
}

enum Step {
    Columns(Vec<usize>),
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>, SchemaRef),
}

impl Selection {
    /// Returns `None` if the optimized `plan` does more than filter and project a view.
    pub(super) fn of(plan: &LogicalPlan, state: &SessionState) -> Option<(ViewHandle, Self)> {
        let (input, step) = match plan {
            // The filters of the scan are repeated above it.
            LogicalPlan::TableScan(scan) if scan.fetch.is_none() => {
                let view = source_as_provider(&scan.source).ok()?.downcast_ref::<ViewScan>()?.view.clone();
                let columns = scan
                    .projection
                    .clone()
                    .filter(|columns| !columns.iter().copied().eq(0..view.schema().fields().len()));
                return Some((view, Self { steps: columns.into_iter().map(Step::Columns).collect() }));
            }
            LogicalPlan::SubqueryAlias(alias) => return Self::of(&alias.input, state),
            LogicalPlan::Filter(filter) => (
                &filter.input,
                Step::Filter(state.create_physical_expr(filter.predicate.clone(), filter.input.schema()).ok()?),
            ),
            LogicalPlan::Projection(own) => {
                let columns =
                    own.expr.iter().map(|column| state.create_physical_expr(column.clone(), own.input.schema()).ok());
                (&own.input, Step::Project(columns.collect::<Option<_>>()?, Arc::clone(own.schema.inner())))
            }
            _ => return None,
        };
        let (view, mut selection) = Self::of(input, state)?;
        selection.steps.push(step);
        Some((view, selection))
    }

    /// The selected part of a change. It is empty if only other columns have changed.
    pub(super) fn change(&self, change: &ZBatch) -> Result<ZBatch> {
        let selected = self.rows(change.rows.clone(), change.weights.clone())?;
        if self.steps.iter().all(|step| matches!(step, Step::Filter(_))) {
            return Ok(selected);
        }
        Ok(selected.net_change()?)
    }

    /// `weights` has one entry for each row.
    pub(super) fn rows(&self, mut rows: RecordBatch, mut weights: Vec<i64>) -> Result<ZBatch> {
        for step in &self.steps {
            let count = rows.num_rows();
            rows = match step {
                Step::Columns(columns) => rows.project(columns)?,
                Step::Filter(condition) => {
                    let holds = condition.evaluate(&rows)?.into_array(count)?;
                    let holds = as_boolean_array(&holds)?;
                    weights =
                        weights.into_iter().zip(holds).filter_map(|(weight, holds)| holds?.then_some(weight)).collect();
                    filter_record_batch(&rows, holds)?
                }
                Step::Project(columns, schema) => {
                    let columns = columns.iter().map(|column| column.evaluate(&rows)?.into_array(count));
                    let options = RecordBatchOptions::new().with_row_count(Some(count));
                    RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)?
                }
            };
        }
        Ok(ZBatch { rows, weights })
    }
}
