//! Computes one call of a window function, such as `rank() OVER (…)`, for the rows that an update of a materialized
//! view can have changed.
//!
//! `operator/window.rs` reads a *run* of consecutive rows around each change. Its *affected* rows need new results, and
//! the others are only read. A call with a limited frame is computed by DataFusion from the run alone. A call that
//! depends on all earlier rows continues from the *seed*, which is the stored results of the row before the affected
//! ones.
//!
//! The results of a call are therefore its value, followed by whatever else it needs to continue after that row. For
//! `avg`, that is the sum and the count. Rows with equal sort keys are *peers*.
//!
//! `Runs` (in `runs.rs`) has the rows of all runs in one list. The `rows` and `affected` of a `Run` are ranges in that
//! list, and its `seed` is an index into the arrays `seeds`, or `None` at the start of a partition. Only affected rows
//! have results, and `result_of` gives the index of a row among those. `Errors` collects the rows whose call has
//! failed, so that one such row does not stop the view.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, new_null_array};
use datafusion::arrow::compute::{concat, filter, interleave};
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::window_state::WindowFrameContext;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{SlidingAggregateWindowExpr, WindowExpr};

use super::results::Errors;
use super::runs::{Run, Runs};
use crate::failure::of_a_row;
use crate::operator::project::evaluate;
use crate::{DataflowError, ZBatch};

pub(crate) struct Call {
    pub method: Method,
    pub arguments: Vec<Arc<dyn PhysicalExpr>>,
    pub filter: Option<Arc<dyn PhysicalExpr>>,
    /// Its columns among the results of all calls.
    pub results: Range<usize>,
}

pub(crate) enum Method {
    /// DataFusion computes the value from the rows of the run alone.
    Frame(Arc<dyn WindowExpr>),
    RowNumber,
    Rank,
    DenseRank,
    FirstValue,
    /// The first argument in the last row in which the second is true.
    LatestValue(FrameEnd),
    /// An aggregate from the start of the partition. Its state must have a limited size, and be restored exactly by a merge.
    Aggregate(Box<AggregateFunctionExpr>, FrameEnd),
}

/// The last row of a frame that begins with the partition.
#[derive(Clone, Copy)]
pub(crate) enum FrameEnd {
    RowsBefore(usize),
    LastPeer,
}

/// The arguments of an aggregate for a series of rows, and the results of its `FILTER`.
struct Aggregated {
    arguments: Vec<ArrayRef>,
    kept: Option<ArrayRef>,
}

/// The arrays from which a value is picked.
const VALUES: usize = 0;
const SEEDS: usize = 1;
const NULL: usize = 2;

impl Method {
    /// The types of the results of a call whose value has the type `value`.
    pub fn result_types(&self, value: &DataType) -> Result<Vec<DataType>> {
        let state = match self {
            Self::Rank => vec![value.clone()],
            Self::Aggregate(function, _) => {
                function.create_accumulator()?.state()?.iter().map(ScalarValue::data_type).collect()
            }
            _ => Vec::new(),
        };
        Ok([vec![value.clone()], state].concat())
    }
}

impl Call {
    /// `rows` are the rows of `runs`, and `seeds` are this call's columns of their seeds. A row for which the call fails
    /// gets a null value, and is added to `errors`.
    pub(super) fn compute(
        &self,
        runs: &Runs,
        rows: &ZBatch,
        seeds: &[ArrayRef],
        errors: &mut Errors,
    ) -> Result<Vec<ArrayRef>, DataflowError> {
        let arguments = || evaluate(&self.arguments, rows);
        Ok(match &self.method {
            Method::Frame(function) => vec![self.frames(&**function, runs, rows, errors)?],
            Method::RowNumber | Method::Rank | Method::DenseRank => self.ranks(runs, seeds),
            Method::FirstValue => vec![first_values(runs, &arguments()?[0], &seeds[0])?],
            Method::LatestValue(end) => vec![latest_values(runs, &arguments()?, &seeds[0], *end)?],
            Method::Aggregate(function, end) => {
                running_totals(function, runs, &self.aggregated(rows)?, seeds, *end, errors)?
            }
        })
    }

    fn aggregated(&self, rows: &ZBatch) -> Result<Aggregated, DataflowError> {
        Ok(Aggregated {
            arguments: evaluate(&self.arguments, rows)?,
            kept: evaluate(self.filter.as_slice(), rows)?.pop(),
        })
    }

    fn frames(
        &self,
        function: &dyn WindowExpr,
        runs: &Runs,
        rows: &ZBatch,
        errors: &mut Errors,
    ) -> Result<ArrayRef, DataflowError> {
        let mut parts = Vec::new();
        for run in &runs.runs {
            let of_run = rows.rows.slice(run.rows.start, run.rows.len());
            parts.push(match (function.evaluate(&of_run), function.as_any().downcast_ref()) {
                (Ok(values), _) => values.slice(run.affected.start - run.rows.start, run.affected.len()),
                (Err(error), Some(aggregate)) => {
                    of_a_row(error)?;
                    self.single_frames(aggregate, run, of_run, errors)?
                }
                // Any other function only picks a value, so it has failed because of a constant argument.
                (Err(error), None) => {
                    errors.record(error, run.result_of(run.affected.start)..run.result_of(run.affected.end))?;
                    new_null_array(function.field()?.data_type(), run.affected.len())
                }
            });
        }
        Ok(concat(&Vec::from_iter(parts.iter().map(|part| &**part)))?)
    }

    /// Aggregates the frame of each affected row separately, to find the rows that fail. It is possible that none
    /// fails: the error can have come from a row that is only read, whose frame is incomplete in the run.
    fn single_frames(
        &self,
        function: &SlidingAggregateWindowExpr,
        run: &Run,
        rows: RecordBatch,
        errors: &mut Errors,
    ) -> Result<ArrayRef, DataflowError> {
        let order = Vec::from_iter(function.order_by_columns(&rows)?.into_iter().map(|column| column.values));
        let directions = function.order_by().iter().map(|key| key.options).collect();
        let mut frames = WindowFrameContext::new(Arc::clone(function.get_window_frame()), directions);
        let aggregated = self.aggregated(&ZBatch::inserts(rows))?;
        let aggregate = function.get_aggregate_expr();

        let mut values = Vec::new();
        let mut frame = 0..0;
        for at in run.rows.start..run.affected.end {
            frame = frames.calculate_range(&order, &frame, run.rows.len(), at - run.rows.start)?;
            if at >= run.affected.start {
                let value = aggregated.value_of(aggregate, frame.clone());
                values.push(errors.value_or_null(value, aggregate.field().data_type(), run.result_of(at))?);
            }
        }
        Ok(ScalarValue::iter_to_array(values)?)
    }

    /// The second result of `rank` is the row number.
    fn ranks(&self, runs: &Runs, seeds: &[ArrayRef]) -> Vec<ArrayRef> {
        let mut ranks = Vec::new();
        let mut numbers = Vec::new();
        for run in &runs.runs {
            let seed = |column: usize| run.seed.map_or(0, |at| seeds[column].as_primitive::<UInt64Type>().value(at));
            let mut rank = seed(0);
            let mut number = seed(seeds.len() - 1);

            for at in run.affected.clone() {
                number += 1;
                rank = match self.method {
                    Method::Rank | Method::DenseRank if at > run.rows.start && runs.are_peers(at - 1, at) => rank,
                    Method::Rank => number,
                    _ => rank + 1,
                };
                ranks.push(rank);
                numbers.push(number);
            }
        }

        [ranks, numbers].into_iter().take(seeds.len()).map(|column| Arc::new(UInt64Array::from(column)) as _).collect()
    }
}

impl FrameEnd {
    /// For each affected row, the rows that are in its frame but not in that of the previous row.
    fn added_rows(self, runs: &Runs, run: &Run) -> impl Iterator<Item = Range<usize>> {
        run.affected.clone().map(move |at| match self {
            Self::RowsBefore(rows) if rows <= at - run.rows.start => at - rows..at - rows + 1,
            Self::LastPeer if at == run.rows.start || !runs.are_peers(at - 1, at) => {
                at..(at + 1..run.rows.end).find(|next| !runs.are_peers(at, *next)).unwrap_or(run.rows.end)
            }
            _ => at..at,
        })
    }
}

impl Aggregated {
    fn value_of(&self, function: &AggregateFunctionExpr, frame: Range<usize>) -> Result<ScalarValue> {
        if frame.is_empty() {
            return function.default_value(function.field().data_type());
        }

        let mut total = function.create_sliding_accumulator()?;
        total.update_batch(&self.arguments_in(frame)?)?;
        total.evaluate()
    }

    fn arguments_in(&self, rows: Range<usize>) -> Result<Vec<ArrayRef>> {
        let slice = |column: &ArrayRef| column.slice(rows.start, rows.len());
        let values = self.arguments.iter().map(|column| match &self.kept {
            Some(kept) => Ok(filter(&slice(column), slice(kept).as_boolean())?),
            None => Ok(slice(column)),
        });
        values.collect()
    }
}

fn first_values(runs: &Runs, values: &ArrayRef, seeds: &ArrayRef) -> Result<ArrayRef> {
    let picks = runs.runs.iter().flat_map(|run| {
        std::iter::repeat_n(run.seed.map_or((VALUES, run.rows.start), |seed| (SEEDS, seed)), run.affected.len())
    });
    Ok(interleave(&[&**values, &**seeds], &Vec::from_iter(picks))?)
}

fn latest_values(runs: &Runs, arguments: &[ArrayRef], seeds: &ArrayRef, end: FrameEnd) -> Result<ArrayRef> {
    let present = arguments[1].as_boolean();
    let mut picks = Vec::new();
    for run in &runs.runs {
        let mut latest = run.seed.map_or((NULL, 0), |seed| (SEEDS, seed));
        for mut added in end.added_rows(runs, run) {
            latest = added.rfind(|at| present.is_valid(*at) && present.value(*at)).map_or(latest, |at| (VALUES, at));
            picks.push(latest);
        }
    }
    Ok(interleave(&[&*arguments[0], &**seeds, &*new_null_array(seeds.data_type(), 1)], &picks)?)
}

fn running_totals(
    function: &AggregateFunctionExpr,
    runs: &Runs,
    aggregated: &Aggregated,
    seeds: &[ArrayRef],
    end: FrameEnd,
    errors: &mut Errors,
) -> Result<Vec<ArrayRef>> {
    let mut columns = vec![Vec::new(); seeds.len()];
    for run in &runs.runs {
        let mut total = function.create_accumulator()?;
        if let Some(seed) = run.seed {
            total.merge_batch(&Vec::from_iter(seeds[1..].iter().map(|state| state.slice(seed, 1))))?;
        }

        for added in end.added_rows(runs, run) {
            total.update_batch(&aggregated.arguments_in(added)?)?;
            let value = errors.value_or_null(total.evaluate(), seeds[0].data_type(), columns[0].len())?;
            let results = [value].into_iter().chain(total.state()?);
            columns.iter_mut().zip(results).for_each(|(column, result)| column.push(result));
        }
    }
    columns.into_iter().map(ScalarValue::iter_to_array).collect()
}
