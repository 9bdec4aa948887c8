//! A query over one materialized view. A subscription computes it from the view's own rows and changes, so it does not
//! read the view's topics.

use std::collections::HashMap;

use datafusion::common::tree_node::Transformed;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_dataflow::{
    Dataflow, DataflowError, Input, Source, SourceId, StateTables, ZBatch, compile, optimize_for_maintenance,
};
use daybook_query::{QueryContext, SqlError, to_sql_error, transform_plan};
use daybook_text::sqlstate;
use daybook_view::ViewHandle;
use parking_lot::Mutex;

use crate::relations::ViewScan;

/// The state of a subscription is in memory.
const STATE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The default selects all rows and columns.
#[derive(Default)]
pub(super) struct Selection {
    /// The mutex only lets a stream that is shared between threads own the dataflow.
    dataflow: Option<Mutex<Dataflow>>,
    /// Whether the result of a change depends on the rows before it.
    pub has_state: bool,
    skips_errors: bool,
}

impl Selection {
    /// Returns `None` if `select` reads anything but one view, or cannot be maintained.
    pub(super) fn of(select: &str, context: &QueryContext) -> Option<(ViewHandle, Self)> {
        let mut views = Vec::new();
        let plan = transform_plan(context.maintainable(select).ok()?, &mut |node| {
            if let LogicalPlan::TableScan(scan) = &node {
                views.push(view_of(scan));
            }
            Ok(Transformed::no(node))
        });
        let view = views.pop()??;
        let plan = optimize_for_maintenance(plan.ok()?.data, context.state()).ok()?;
        let plan = daybook_query::finish_view_plan(plan).ok()?;
        context.check_constants(&plan).ok()?;
        let source = |scan: &TableScan| {
            (view_of(scan)?.name() == view.name()).then_some(Source {
                id: SourceId(0),
                keyed: false,
                append_only: false,
                event_time: None,
                is_event_topic: false,
                key: None,
            })
        };
        let dataflow = compile(&plan, context.state(), &source, StateTables::in_memory()).ok();
        // Only a view follows the clock.
        let dataflow = dataflow.filter(|dataflow| dataflow.due_us().is_none())?;
        let operators = dataflow.operators();
        let has_state = operators.iter().any(|operator| !matches!(operator.name, "Source" | "Filter" | "Project"));
        let is_whole =
            !has_state && operators.len() == 1 && dataflow.schema().fields().len() == view.schema().fields().len();
        Some((view, Self { dataflow: (!is_whole).then(|| Mutex::new(dataflow)), has_state, skips_errors: false }))
    }

    pub(super) fn skipping(self, skips_errors: bool) -> Self {
        Self { skips_errors, ..self }
    }

    /// The changes to the query's result. With state, the first call must pass all rows of the view.
    pub(super) fn apply(&mut self, changes: Vec<ZBatch>) -> Result<Vec<ZBatch>, SqlError> {
        let Some(dataflow) = self.dataflow.as_mut().map(Mutex::get_mut) else { return Ok(changes) };
        let inputs = changes.into_iter().map(|change| (SourceId(0), Input::Changes(change))).collect();
        let change = dataflow.step(inputs).map_err(|error| match error {
            DataflowError::Compute(error) => to_sql_error(error),
            error => SqlError::internal(error.to_string()),
        })?;

        // A row that exists only within a step has failures that cancel each other.
        let (failures, mut weights) = (dataflow.take_failures(), HashMap::<_, i64>::new());
        failures.iter().for_each(|failure| *weights.entry(failure.id).or_default() += failure.weight);
        if let Some(failure) = failures.into_iter().find(|failure| !self.skips_errors && weights[&failure.id] > 0) {
            return Err(SqlError::new(failure.sqlstate, failure.message));
        }

        if dataflow.state_bytes() > STATE_BYTES_MAX {
            return Err(SqlError::new(
                sqlstate::OUT_OF_MEMORY,
                format!("the subscription needs more than {STATE_BYTES_MAX} bytes of memory"),
            )
            .with_hint("create a materialized view for the query, and subscribe to it"));
        }
        Ok(vec![change])
    }
}

fn view_of(scan: &TableScan) -> Option<ViewHandle> {
    Some(source_as_provider(&scan.source).ok()?.downcast_ref::<ViewScan>()?.view.clone())
}
