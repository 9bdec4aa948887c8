//! Computes how the result of a subscription changes, given the changes of the relations that it scans.
//!
//! A change is a batch of rows with weights: +1 adds a row, and -1 removes it. If the query only filters and projects
//! one relation, its expressions are applied to each change, and no state is needed. Joins and aggregates use a
//! dataflow, as a materialized view does, but with its state in memory.
//!
//! A *dataflow* is a tree of operators, each of which computes the change of its output from that of its input. One
//! *step* passes one set of changes through it. A `ZBatch` is a change.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::DataFusionError;
use datafusion::common::cast::as_boolean_array;
use datafusion::logical_expr::{Expr, FetchType, LogicalPlan, SkipType, TableScan};
use datafusion::physical_expr::PhysicalExpr;
use daybook_dataflow::{Dataflow, DataflowError, Input, Source, SourceId, StateTables, ZBatch, compile};
use daybook_query::{Finality, QueryContext, SqlError, to_sql_error};
use daybook_text::sqlstate;
use daybook_view::ChangeFilter;
use parking_lot::Mutex;

use super::keys::Scans;
use crate::scan::computed::physical;

/// The state of a subscription is in memory.
const STATE_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) enum Computation {
    /// For a query that only filters and projects one scan. The steps are in the order of the plan, so an expression gets
    /// only the rows that a policy below it allows.
    Rows(Vec<RowStep>),
    /// The mutex only lets a stream that is shared between threads own the dataflow.
    Dataflow { dataflow: Box<Mutex<Dataflow>>, has_state: bool, skips_errors: bool },
}

#[derive(Clone)]
pub(super) enum RowStep {
    Columns(Vec<usize>),
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>, SchemaRef),
}

impl Computation {
    /// Prepares the computation of the changes of `plan`. Returns `None` if the plan cannot be maintained.
    pub fn compile(plan: &LogicalPlan, scans: &Scans, context: &QueryContext, skips_errors: bool) -> Option<Self> {
        let steps = row_steps(plan, context);
        let has_state = steps.is_none();
        // Only a dataflow can omit single failing rows.
        if let Some(steps) = steps.filter(|_| !skips_errors) {
            return Some(Self::Rows(steps));
        }

        let source = |scan: &TableScan| {
            Some(Source {
                id: SourceId(scans.number_of(scan)?),
                keyed: false,
                finality: Finality::changing("any row can change"),
                is_event_topic: false,
                key: None,
            })
        };
        let dataflow = compile(plan, context.state(), &source, StateTables::in_memory()).ok()?;
        Some(Self::Dataflow { dataflow: Box::new(Mutex::new(dataflow)), has_state, skips_errors })
    }

    /// Whether the result of a change depends on the rows before it. If not, there is exactly one scan.
    pub fn has_state(&self) -> bool {
        matches!(self, Self::Dataflow { has_state: true, .. })
    }

    /// Returns a test of whether a change of the input can affect the result. The input uses it to discard the other
    /// parts of a large transaction, which the subscription need not keep in memory.
    pub fn change_filter(&self) -> ChangeFilter {
        let Self::Rows(steps) = self else { return Box::new(|_| true) };
        let steps = steps.clone();
        Box::new(move |change| !apply_steps(&steps, change.clone()).is_ok_and(|result| result.is_empty()))
    }

    /// The changes to the result, given those of each scan. With state, the first call must pass all selected rows.
    pub fn apply(&mut self, changes: Vec<Vec<ZBatch>>) -> Result<Vec<ZBatch>, SqlError> {
        daybook_account::run_step(|| match self {
            Self::Rows(steps) => {
                changes.into_iter().flatten().map(|change| apply_steps(steps, change).map_err(to_sql_error)).collect()
            }
            Self::Dataflow { dataflow, skips_errors, .. } => {
                Ok(vec![step(dataflow.get_mut(), changes, *skips_errors)?])
            }
        })
    }
}

/// The input of a node that returns exactly the rows of that input, such as the barrier above a policy.
pub(super) fn unchanged_input(plan: &LogicalPlan) -> Option<&LogicalPlan> {
    match plan {
        LogicalPlan::SubqueryAlias(alias) => Some(&alias.input),
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => Some(&sort.input),
        LogicalPlan::Limit(limit) => match (limit.get_skip_type().ok()?, limit.get_fetch_type().ok()?) {
            (SkipType::Literal(0), FetchType::Literal(None)) => Some(&limit.input),
            _ => None,
        },
        _ => None,
    }
}

fn row_steps(plan: &LogicalPlan, context: &QueryContext) -> Option<Vec<RowStep>> {
    let compiled =
        |value: &Expr, input: &LogicalPlan| physical(value, input.schema(), context.state().execution_props());
    let (step, input) = match plan {
        LogicalPlan::TableScan(scan) => {
            let all = 0..scan.source.schema().fields().len();
            let columns = scan.projection.clone().filter(|columns| columns.iter().copied().ne(all));
            return Some(Vec::from_iter(columns.map(RowStep::Columns)));
        }
        LogicalPlan::Filter(filter) => (RowStep::Filter(compiled(&filter.predicate, &filter.input)?), &filter.input),
        LogicalPlan::Projection(projection) => {
            let values =
                projection.expr.iter().map(|value| compiled(value, &projection.input)).collect::<Option<_>>()?;
            (RowStep::Project(values, Arc::clone(projection.schema.inner())), &projection.input)
        }
        _ => return row_steps(unchanged_input(plan)?, context),
    };

    let mut steps = row_steps(input, context)?;
    steps.push(step);
    Some(steps)
}

fn apply_steps(steps: &[RowStep], change: ZBatch) -> Result<ZBatch, DataFusionError> {
    let ZBatch { mut rows, mut weights } = change;
    for step in steps {
        if weights.is_empty() {
            break;
        }

        let evaluate = |value: &Arc<dyn PhysicalExpr>| value.evaluate(&rows)?.into_array(rows.num_rows());
        rows = match step {
            RowStep::Columns(columns) => rows.project(columns)?,
            RowStep::Filter(condition) => {
                let passes = evaluate(condition)?;
                let passes = as_boolean_array(&passes)?;
                let mut each = passes.iter();
                weights.retain(|_| each.next() == Some(Some(true)));
                filter_record_batch(&rows, passes)?
            }
            RowStep::Project(values, schema) => {
                let columns = values.iter().map(evaluate).collect::<Result<_, _>>()?;
                let options =
                    RecordBatchOptions::new().with_row_count(Some(weights.len())).with_match_field_names(false);
                RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?
            }
        };
    }

    // An update of a column that the query omits is no change of the result.
    let has_projection = steps.iter().any(|step| !matches!(step, RowStep::Filter(_)));
    let has_both_signs = weights.iter().any(|weight| *weight < 0) && weights.iter().any(|weight| *weight > 0);
    if !has_projection || !has_both_signs || rows.num_columns() == 0 {
        return Ok(ZBatch { rows, weights });
    }
    let fields = rows.columns().iter().map(|column| SortField::new(column.data_type().clone()));
    let encoded = RowConverter::new(fields.collect())?.convert_columns(rows.columns())?;
    Ok(ZBatch { rows, weights }.merge_equal(|row| encoded.row(row).data())?.0)
}

fn step(dataflow: &mut Dataflow, changes: Vec<Vec<ZBatch>>, skips_errors: bool) -> Result<ZBatch, SqlError> {
    let of_scan = |(scan, changes): (usize, Vec<ZBatch>)| {
        changes.into_iter().map(move |change| (SourceId(scan), Input::Changes(change)))
    };
    let change = dataflow.step(changes.into_iter().enumerate().flat_map(of_scan).collect());
    let change = change.map_err(|error| match error {
        DataflowError::Compute(error) => to_sql_error(error),
        error => SqlError::internal(error.to_string()),
    })?;

    // A row that exists only within a step has failures that cancel each other.
    let failures = dataflow.take_failures();
    let mut weights = HashMap::<_, i64>::new();
    failures.iter().for_each(|failure| *weights.entry(failure.id).or_default() += failure.weight);
    if let Some(failure) = failures.into_iter().find(|failure| !skips_errors && weights[&failure.id] > 0) {
        return Err(SqlError::new(failure.sqlstate, failure.message));
    }

    check_memory(dataflow.state_bytes()).map(|()| change)
}

/// Fails if a subscription may not hold this many bytes.
pub(super) fn check_memory(bytes: usize) -> Result<(), SqlError> {
    if bytes <= STATE_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the subscription needs more than {STATE_BYTES_MAX} bytes of memory");
    Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message)
        .with_hint("create a materialized view for the query, and subscribe to it"))
}
