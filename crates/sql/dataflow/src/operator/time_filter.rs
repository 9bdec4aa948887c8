//! Maintains conditions that depend on the time: comparisons with `now()`, and the filter of `EMIT ON WINDOW CLOSE`,
//! which compares with a *watermark*, the time before which no more rows arrive. A *step* is one update of the
//! materialized view. It passes on rows with *weights*: +1 inserts a row, and -1 retracts it.
//!
//! # The problem
//!
//! With `WHERE at > now() - INTERVAL '1' HOUR`, a row leaves the result although no input has changed. Testing all rows
//! at each value of the clock would cost as much as the whole table.
//!
//! # How it works
//!
//! When a row arrives, the operator computes all times at which its conditions will change. It outputs the row if they
//! hold now, and stores the future changes of the output, sorted by their time and then by their row. Each step
//! *releases* the stored changes that have become due. A row whose output will not change is not stored.
//!
//! For example, a row with `at = 12:00` arrives at 12:10. It is output with the weight +1, and the change
//! `(13:00, row, -1)` is stored. If the row is deleted at 12:30, it is output with -1, and `(13:00, row, +1)` cancels
//! the stored change. Otherwise the first step whose clock has reached 13:00 releases that change.
//!
//! A *required* condition decides whether a row is in the output. A *reported* one becomes a Boolean column, so that a
//! later filter can compute an expression around it, such as `OR`.
//!
//! A million rows can be due at midnight. So one step releases a limited number of changes, and the others remain as a
//! backlog.
//!
//! Invariant: a change is in the output exactly if it is due and sorts before all stored changes. So the output never
//! has a row twice or retracts one that it lacks, even if input arrives while due changes remain.
//!
//! `future` has the stored changes, all under the empty key `&[]`. It is a `Sorted`, which keeps rows in byte order,
//! and each row there consists of the time, the encoded input row and the reported results. `ClockComparison::changes`
//! gives the times at which a comparison flips, beginning from false. `^= TRUE` flips such a result. `Growth` tells the
//! user how the state grows with the input. `Effect` says which output rows an input row can change, so that reads of
//! the others succeed if that row fails.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::datatypes::{Date32Type, SchemaRef};
use datafusion::common::cast::as_timestamp_microsecond_array;
use datafusion::physical_expr::PhysicalExpr;
use daybook_query::ClockComparison;
use daybook_query::ColumnWatermark;
use daybook_value::calendar::DAY_MICROS;

use super::filter::keep;
use super::project::evaluate_one;
use super::{Growth, Operator, StepContext};
use crate::codec::{RowCodec, batch_of};
use crate::state::{OperatorState, Sorted, StateError, split_time, time_prefix};
use crate::{Arena, DataflowError, Effect, ZBatch, evaluate_rows};

/// The size of the stored changes that one step releases.
const DUE_BYTES_MAX: usize = 1024 * 1024;

/// The results of a condition, as they are stored after the input row.
const FALSE: u8 = 0;
const TRUE: u8 = 1;
const NULL: u8 = 2;

pub(crate) struct TimeFilter {
    conditions: Conditions,
    /// Encodes the rows of the input.
    codec: RowCodec,
    output: SchemaRef,
    future: Sorted,
    /// The time and the input row of the first stored change.
    first: Option<(i64, Vec<u8>)>,
    /// The number of stored changes that one step releases.
    due_rows_max: usize,
    /// The clock or the watermark of the last step.
    now_us: i64,
}

pub(crate) struct Conditions {
    /// The time that rows are compared with. `None` for the clock.
    pub watermark: Option<ColumnWatermark>,
    /// A row is in the output while all of these are true.
    pub required: Vec<Condition>,
    /// Each of these adds a column to the output. It is null if the time of the row is null or cannot be computed.
    pub reported: Vec<Condition>,
}

pub(crate) struct Condition {
    /// Dates or timestamps, each with an offset in microseconds. The time of a row is the least sum that is not null.
    pub times: Vec<(Arc<dyn PhysicalExpr>, i64)>,
    /// Without this, the condition is true from the time of the row on.
    pub comparison: Option<ClockComparison>,
}

/// The results of all conditions over time, for one row. Each row of a step uses the same buffers.
#[derive(Default)]
struct Timeline {
    /// One for each condition, beginning with the required ones.
    results: Vec<u8>,
    /// The times at which a result changes, in ascending order, each with the index of that result.
    changes: Vec<(i64, usize)>,
    of_condition: Vec<i64>,
    stored: Vec<u8>,
}

impl Operator for TimeFilter {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let times = self.conditions.evaluate(inputs[0])?;
        self.now_us = match &self.conditions.watermark {
            Some(watermark) => watermark.at(&context.times.watermarks_us).unwrap_or(i64::MIN),
            None => context.times.clock_us,
        };

        // When a recursive query runs the operator again within a step, the output must follow only from the input.
        let releases = self.has_backlog() && !context.is_iteration;
        let due = if releases { self.take_due()? } else { ZBatch::empty(Arc::clone(&self.output)) };
        let current = self.take_in(inputs[0], &times)?;
        let change = ZBatch::concat(&self.output, vec![due, current])?;

        // The step that closes a window can also have its last update. The old row is then both released and retracted,
        // and the two must cancel, because the output may only append.
        Ok(if self.conditions.watermark.is_some() { change.consolidate(&self.codec)? } else { change })
    }

    fn follows_time(&self) -> bool {
        true
    }

    fn due_us(&self) -> Option<i64> {
        let first_us = self.first.as_ref().map_or(i64::MAX, |(time_us, _)| *time_us);
        self.conditions.watermark.is_none().then_some(first_us)
    }

    fn has_backlog(&self) -> bool {
        self.first.as_ref().is_some_and(|(time_us, _)| *time_us <= self.now_us)
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        let times = self.conditions.required.iter().flat_map(|condition| &condition.times);
        times.map(|(time, _)| Arc::clone(time)).collect()
    }

    fn evaluates_first(&self) -> bool {
        true
    }

    fn growth(&self) -> Growth {
        Growth::Bounded
    }

    fn output_growth(&self) -> Growth {
        let mut comparisons = self.conditions.required.iter().flat_map(|condition| &condition.comparison);
        if comparisons.any(ClockComparison::expires) { Growth::Bounded } else { Growth::WithRows }
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.future]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.future]
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::SameColumns
    }
}

impl TimeFilter {
    /// Continues from the changes in `future`. `codec` encodes the rows of the input.
    pub fn open(
        conditions: Conditions,
        codec: RowCodec,
        output: SchemaRef,
        future: Sorted,
        due_rows_max: usize,
    ) -> Result<Self, StateError> {
        assert!(conditions.watermark.is_none() || conditions.reported.is_empty(), "a watermark only filters rows");
        let mut filter = Self { conditions, codec, output, future, first: None, due_rows_max, now_us: i64::MIN };
        filter.find_first()?;
        Ok(filter)
    }

    /// Removes and returns the first of the changes that are due.
    fn take_due(&mut self) -> Result<ZBatch, DataflowError> {
        let mut due = Arena::default();
        let mut results = Vec::new();
        let mut weights = Vec::new();
        let mut bytes = 0;
        let mut first_kept = None;
        self.future.ascend(&[], &[], |stored| {
            let (change, of_row) = stored.row.split_at(stored.row.len() - self.conditions.reported.len());
            let is_full = due.len() >= self.due_rows_max.max(1) || bytes >= DUE_BYTES_MAX;
            // The old and the new results of a row are adjacent, and are released together.
            if split_time(change).0 > self.now_us || is_full && change != due.get(due.len() - 1) {
                first_kept = Some(change.to_vec());
                return false;
            }

            bytes += change.len();
            due.push(change);
            results.extend_from_slice(of_row);
            weights.push(stored.weight);
            true
        })?;
        self.future.remove_range(&[], &[], first_kept.as_deref(), |_| ())?;
        self.find_first()?;

        self.with_results(self.codec.decode(due.iter().map(|change| split_time(change).1))?, &results, weights)
    }

    /// Stores the future changes of the rows, and returns their present output. `times` has a column for each condition.
    fn take_in(&mut self, input: &ZBatch, times: &[Vec<Option<i64>>]) -> Result<ZBatch, DataflowError> {
        let encoded = self.codec.encode(input.rows.columns())?;
        let mut timeline = Timeline::default();
        let mut is_kept = Vec::with_capacity(input.len());
        let mut results = Vec::new();

        for (index, weight) in input.weights.iter().enumerate() {
            let row = encoded.row(index);
            timeline.begin(self.conditions.all().zip(times.iter().map(|times| times[index])));
            let past = timeline.changes.partition_point(|(time_us, _)| self.is_released(*time_us, row));
            timeline.changes.drain(..past).for_each(|(_, at)| timeline.results[at] ^= TRUE);

            let present = self.conditions.output_of(&timeline.results);
            is_kept.push(present.is_some());
            results.extend_from_slice(present.unwrap_or_default());
            self.store(&mut timeline, row, *weight)?;
        }
        self.find_first()?;

        let kept = keep(input, &BooleanArray::from(is_kept))?;
        self.with_results(kept.rows.columns().to_vec(), &results, kept.weights)
    }

    /// Whether the change of `row` at `time_us` belongs in the output already.
    fn is_released(&self, time_us: i64, row: &[u8]) -> bool {
        let is_before = |(first_us, first_row): &(i64, Vec<u8>)| (time_us, row) < (*first_us, &first_row[..]);
        time_us <= self.now_us && self.first.as_ref().is_none_or(is_before)
    }

    /// Stores, for each remaining time of `timeline`, the retraction of the row's old output and its new output.
    fn store(&mut self, timeline: &mut Timeline, row: &[u8], weight: i64) -> Result<(), StateError> {
        let Timeline { results, changes, stored, .. } = timeline;
        let mut add = |time_us: i64, results: &[u8], weight: i64| {
            let Some(reported) = self.conditions.output_of(results) else { return Ok(()) };
            stored.clear();
            stored.extend_from_slice(&time_prefix(time_us));
            stored.extend_from_slice(row);
            stored.extend_from_slice(reported);
            self.future.add_change(&[], stored, weight)
        };

        for together in changes.chunk_by(|one, other| one.0 == other.0) {
            add(together[0].0, results, -weight)?;
            together.iter().for_each(|(_, at)| results[*at] ^= TRUE);
            add(together[0].0, results, weight)?;
        }
        Ok(())
    }

    /// Adds the reported conditions to `columns`. `results` has their results for one row after another.
    fn with_results(
        &self,
        mut columns: Vec<ArrayRef>,
        results: &[u8],
        weights: Vec<i64>,
    ) -> Result<ZBatch, DataflowError> {
        let width = self.conditions.reported.len();
        for at in 0..width {
            let values = results.chunks(width).map(|row| (row[at] != NULL).then_some(row[at] == TRUE));
            columns.push(Arc::new(BooleanArray::from_iter(values)));
        }
        Ok(ZBatch { rows: batch_of(&self.output, columns, weights.len())?, weights })
    }

    fn find_first(&mut self) -> Result<(), StateError> {
        self.first = None;
        self.future.ascend(&[], &[], |first| {
            let (time_us, rest) = split_time(first.row);
            self.first = Some((time_us, rest[..rest.len() - self.conditions.reported.len()].to_vec()));
            false
        })
    }
}

impl Conditions {
    fn all(&self) -> impl Iterator<Item = &Condition> {
        self.required.iter().chain(&self.reported)
    }

    /// The results of the reported conditions, if a row with `results` is in the output.
    fn output_of<'r>(&self, results: &'r [u8]) -> Option<&'r [u8]> {
        let (required, reported) = results.split_at(self.required.len());
        required.iter().all(|result| *result == TRUE).then_some(reported)
    }

    /// The times of the rows, for each condition.
    fn evaluate(&self, input: &ZBatch) -> Result<Vec<Vec<Option<i64>>>, DataflowError> {
        let mut columns = Vec::new();
        for (at, condition) in self.all().enumerate() {
            let mut least = vec![None; input.len()];
            for (time, offset_us) in &condition.times {
                let is_required = at < self.required.len();
                let times = if is_required { evaluate_one(time, input)? } else { evaluate_rows(time, &input.rows)?.0 };
                for (least, time_us) in least.iter_mut().zip(microseconds(&times)?) {
                    *least = time_us.map(|time_us| time_us.saturating_add(*offset_us)).into_iter().chain(*least).min();
                }
            }
            columns.push(least);
        }
        Ok(columns)
    }
}

impl Timeline {
    /// Begins before the first change of a row, which has the given time for each condition.
    fn begin<'c>(&mut self, conditions: impl Iterator<Item = (&'c Condition, Option<i64>)>) {
        self.results.clear();
        self.changes.clear();
        for (at, (condition, time_us)) in conditions.enumerate() {
            self.results.push(if time_us.is_some() { FALSE } else { NULL });
            let Some(time_us) = time_us else { continue };
            match &condition.comparison {
                Some(comparison) => comparison.changes(time_us, &mut self.of_condition),
                None => self.of_condition.push(time_us),
            }

            let reachable = self.of_condition.drain(..).filter(|time_us| *time_us < i64::MAX);
            self.changes.extend(reachable.map(|time_us| (time_us, at)));
        }
        self.changes.sort_unstable();
    }
}

/// The values of timestamps, or the midnights of dates.
fn microseconds(times: &ArrayRef) -> Result<Vec<Option<i64>>, DataflowError> {
    Ok(match times.as_primitive_opt::<Date32Type>() {
        Some(dates) => dates.iter().map(|days| Some(i64::from(days?).saturating_mul(DAY_MICROS))).collect(),
        None => as_timestamp_microsecond_array(times)?.iter().collect(),
    })
}
