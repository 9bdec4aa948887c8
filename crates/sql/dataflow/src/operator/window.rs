//! Maintains SQL's window functions (`OVER (…)`) by reading only the neighbors of a changed row.
//!
//! # The problem
//!
//! A partition can have millions of rows, so computing it again for each new row would cost too much. But most calls
//! depend only on a few nearby rows, as `lag` does, or on the result of the previous row, as `rank` and a cumulative
//! sum do. The latter are called *running* calls. Other calls use `operator/recompute.rs`.
//!
//! # Terms
//!
//! - The *reach* says how many rows before and after a row its results can depend on.
//! - A *run* is a sequence of consecutive rows around a change. It has the *affected* rows, whose results can change,
//!   and the further rows that those read.
//! - The *seed* of a run is the stored results of the row before the affected ones. Running calls continue from it.
//!
//! # One step
//!
//! A *step* is one update of the materialized view. It gets and outputs rows with *weights*: +1 inserts a row, and -1
//! retracts it. The rows of a partition are stored in order, each with its results. Ties are ordered by the row values.
//!
//! 1. Store the inserted and removed rows.
//! 2. Read the run around each change, and compute the results of its affected rows.
//! 3. If a running call has changed the last affected row, later rows can change too. Read that partition again with
//!    longer runs.
//! 4. Store and output the results that differ.
//! 5. If the order is a time with a *watermark*, before which no more rows arrive, delete the rows that no later change
//!    can read.
//!
//! For example, the rows with the values 1, 5 and 3 have the running maxima 1, 5 and 5. A row with the value 2 is
//! inserted after the first. It continues from the seed 1, and gets 2. The next row still gets 5, so the rest of the
//! partition is unchanged. With a running sum, all later rows would change.
//!
//! `Sorted` keeps the rows of each partition in byte order, each with a weight and a value. A stored row is an
//! `ordered_row`: its sort key and then its columns. Its results begin with an error message if a call has failed
//! (`results::split`), and the row is then reported as a *failure* instead of being output. A *codec* encodes rows as
//! bytes, and an `Arena` is a list of byte strings. `Growth` tells the user how the state grows with the input.
//! `Effect` says which output rows an input row can change, so that reads of the others succeed if that row fails.

mod call;
mod reach;
mod results;
mod runs;

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{SchemaRef, TimestampMicrosecondType};
use datafusion::physical_expr::PhysicalExpr;
use daybook_query::SqlError;

use super::project::evaluate;
use super::{Growth, Operator, StepContext};
use crate::codec::{Encoded, RowCodec, batch_of};
use crate::failure::{Failure, Failures};
use crate::state::{OperatorState, Sorted, Timers, time_prefix};
use crate::{Arena, DataflowError, Effect, Times, ZBatch, ordered_row, step_memory, varint};
pub(crate) use call::{Call, FrameEnd, Method};
pub(crate) use reach::{Extent, Reach};
use results::Errors;
use runs::{Run, Runs};

/// The factor by which runs become longer.
const LOOKAHEAD_GROWTH: usize = 8;
/// The first byte of a value that is not NULL, in Arrow's row format.
const VALID: u8 = 1;
/// The SQLSTATE of a row whose call has failed. Only the message is stored.
const DATA_EXCEPTION: &str = "22000";

pub(crate) struct Window {
    pub partition: Vec<Arc<dyn PhysicalExpr>>,
    pub order: Vec<Arc<dyn PhysicalExpr>>,
    pub calls: Vec<Call>,
    /// The neighbors that any of the calls can read.
    pub reach: Reach,
    pub codecs: Codecs,
    pub input: SchemaRef,
    pub output: SchemaRef,
    /// The value of a row has the results for each of its copies.
    pub rows: Sorted,
    /// The partitions by the time at which rows can be deleted. Present if the first sort key is an ascending time with
    /// a watermark.
    pub timers: Option<Timers>,
    pub failures: Failures,
}

pub(crate) struct Codecs {
    pub partition: RowCodec,
    pub order: RowCodec,
    pub input: RowCodec,
    pub results: RowCodec,
    pub output: RowCodec,
}

/// A partition, and its inserted and removed rows in ascending order.
struct ChangedPartition<'a> {
    key: &'a [u8],
    rows: Vec<&'a [u8]>,
}

#[derive(Default)]
struct Output {
    inputs: Arena,
    results: Arena,
    weights: Vec<i64>,
    /// The input rows for which a call has failed, and the message and the weight of each.
    failed_inputs: Arena,
    failures: Vec<(String, i64)>,
}

impl Operator for Window {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let mut output = Output::default();
        if !inputs[0].is_empty() {
            self.apply(inputs[0], &mut output)?;
        }
        self.expire(context.times)?;

        for (row, (message, weight)) in output.failed_inputs.iter().zip(output.failures) {
            let row = batch_of(&self.input, self.codecs.input.decode([row])?, 1)?;
            self.failures.0.push(Failure::new(SqlError::new(DATA_EXCEPTION, message), &row, weight)?);
        }

        let mut columns = self.codecs.input.decode(output.inputs.iter())?;
        let results = self.codecs.results.decode(output.results.iter())?;
        columns.extend(self.calls.iter().map(|call| Arc::clone(&results[call.results.start])));
        let change = ZBatch { rows: batch_of(&self.output, columns, output.weights.len())?, weights: output.weights };
        Ok(change.consolidate(&self.codecs.output)?)
    }

    fn follows_time(&self) -> bool {
        self.timers.is_some()
    }

    fn growth(&self) -> Growth {
        match self.timers {
            None => Growth::WithRows,
            Some(_) if self.partition.is_empty() || self.reach.is_only_distance() => Growth::Bounded,
            Some(_) => Growth::WithKeys,
        }
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        let of_calls = self.calls.iter().flat_map(|call| call.arguments.iter().chain(&call.filter));
        self.partition.iter().chain(&self.order).chain(of_calls).cloned().collect()
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        Some(&mut self.failures)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        self.timers
            .iter()
            .map(|timers| timers as &dyn OperatorState)
            .chain([&self.rows as &dyn OperatorState])
            .collect()
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        self.timers
            .iter_mut()
            .map(|timers| timers as &mut dyn OperatorState)
            .chain([&mut self.rows as &mut dyn OperatorState])
            .collect()
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::within_partition(&self.partition)
    }

    fn effect_of_failure(&self) -> Effect {
        self.effect(0)
    }
}

impl Window {
    fn apply(&mut self, input: &ZBatch, output: &mut Output) -> Result<(), DataflowError> {
        let keys = self.codecs.partition.encode(&evaluate(&self.partition, input)?)?;
        let order = evaluate(&self.order, input)?;
        let columns = self.codecs.input.encode(input.rows.columns())?;
        let rows = ordered_row::encode(&self.codecs.order.encode(&order)?, &columns, input.len());
        self.set_timers(&keys, &order)?;

        let changes = (0..input.len()).map(|index| (keys.row(index), rows.get(index), input.weights[index]));
        let sizes = changes.clone().map(|(_, row, weight)| step_memory::expanded_bytes(row.len(), weight));
        step_memory::reserve(sizes.fold(0, usize::saturating_add))?;

        let mut pending = self.store_rows(changes.collect(), output)?;
        // `lookahead` is the number of further rows that a run includes after a change. It grows until the results stop
        // changing.
        let mut lookahead = 0;
        while !pending.is_empty() {
            pending = self.recompute(pending, lookahead, output)?;
            lookahead = LOOKAHEAD_GROWTH * (lookahead + 1);
        }
        Ok(())
    }

    /// Stores the weights of the changed rows, and retracts the rows that no longer exist.
    fn store_rows<'a>(
        &mut self,
        mut changes: Vec<(&'a [u8], &'a [u8], i64)>,
        output: &mut Output,
    ) -> Result<Vec<ChangedPartition<'a>>, DataflowError> {
        changes.sort_unstable();

        let mut partitions: Vec<ChangedPartition<'_>> = Vec::new();
        for equal in changes.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let (key, row, _) = equal[0];
            let weight = equal.iter().map(|(_, _, weight)| weight).sum::<i64>();
            if weight == 0 {
                continue;
            }

            if weight < 0 {
                self.rows.read(key, row, |stored| {
                    if stored.weight + weight <= 0 {
                        copies(stored.value).for_each(|results| output.push(row, results, -1));
                    }
                })?;
            }
            self.rows.add(key, row, weight)?;

            match partitions.last_mut().filter(|last| last.key == key) {
                Some(last) => last.rows.push(row),
                None => partitions.push(ChangedPartition { key, rows: vec![row] }),
            }
        }
        Ok(partitions)
    }

    /// Updates the results around the changed rows. Returns the partitions whose runs were too short.
    fn recompute<'a>(
        &mut self,
        partitions: Vec<ChangedPartition<'a>>,
        lookahead: usize,
        output: &mut Output,
    ) -> Result<Vec<ChangedPartition<'a>>, DataflowError> {
        let mut runs = Runs::default();
        let read = partitions.iter().map(|partition| runs.read(&mut self.rows, partition, self.reach, lookahead));
        let ranges = read.collect::<Result<Vec<_>, _>>()?;
        if runs.runs.is_empty() {
            return Ok(Vec::new());
        }

        // Each row can be retracted and inserted again.
        step_memory::reserve((0..runs.len()).map(|at| step_memory::expanded_bytes(runs.row(at).len(), 2)).sum())?;
        let results = self.compute(&runs)?;
        let is_running = self.calls.iter().any(|call| !matches!(call.method, Method::Frame(_)));
        let is_too_short = |run: &Run| {
            let last = run.affected.end - 1;
            is_running && !run.ends_partition && runs.stored_results(last) != Some(results.get(run.result_of(last)))
        };

        let mut pending = Vec::new();
        for (partition, range) in partitions.into_iter().zip(ranges) {
            match &runs.runs[range] {
                of_partition if of_partition.iter().any(is_too_short) => pending.push(partition),
                of_partition => of_partition
                    .iter()
                    .try_for_each(|run| self.store_results(partition.key, &runs, run, &results, output))?,
            }
        }
        Ok(pending)
    }

    /// The results of the affected rows of all runs.
    fn compute(&self, runs: &Runs) -> Result<Arena, DataflowError> {
        let columns = self.codecs.input.decode((0..runs.len()).map(|at| ordered_row::columns(runs.row(at))))?;
        let rows = ZBatch::inserts(batch_of(&self.input, columns, runs.len())?);
        let seeds = self.codecs.results.decode(runs.seeds.iter().map(|seed| results::split(seed).1))?;

        let mut results = Vec::new();
        let mut errors = Errors::default();
        for call in &self.calls {
            results.extend(call.compute(runs, &rows, &seeds[call.results.clone()], &mut errors)?);
        }
        Ok(errors.with_values(&self.codecs.results.encode(&results)?, results[0].len()))
    }

    fn store_results(
        &mut self,
        key: &[u8],
        runs: &Runs,
        run: &Run,
        results: &Arena,
        output: &mut Output,
    ) -> Result<(), DataflowError> {
        let mut value = Vec::new();
        for equal in runs.equal_rows(run) {
            value.clear();
            equal.clone().for_each(|at| varint::put_bytes(&mut value, results.get(run.result_of(at))));

            let row = runs.row(equal.start);
            let before = runs.value(equal.start);
            if before != value {
                let same = copies(before).zip(copies(&value)).take_while(|(old, new)| old == new).count();
                copies(before).skip(same).for_each(|results| output.push(row, results, -1));
                copies(&value).skip(same).for_each(|results| output.push(row, results, 1));
                self.rows.put(key, row, equal.len() as i64, &value)?;
            }
        }
        Ok(())
    }

    fn set_timers(&mut self, keys: &Encoded, order: &[ArrayRef]) -> Result<(), DataflowError> {
        let Some(timers) = &mut self.timers else { return Ok(()) };
        let needed_us = i64::try_from(self.reach.total_distance()).unwrap_or(i64::MAX);

        let times = order[0].as_primitive::<TimestampMicrosecondType>().iter().enumerate();
        Ok(timers.set(times.filter_map(|(index, time)| Some((time?.saturating_add(needed_us), keys.row(index)))))?)
    }

    /// Removes the rows that a change at the watermark would not read.
    fn expire(&mut self, times: &Times) -> Result<(), DataflowError> {
        let Some(timers) = &mut self.timers else { return Ok(()) };
        let (watermark, keys) = timers.take_due(times)?;
        let earliest = [&[VALID], &time_prefix(watermark)[..]].concat();

        for key in keys.iter() {
            let mut walk = self.reach.backward(&earliest);
            let mut first_needed = earliest.clone();
            self.rows.descend(key, Some(&earliest), |stored| {
                let is_needed = walk.next(ordered_row::sort_key(stored.row)).is_some();
                if is_needed {
                    stored.row.clone_into(&mut first_needed);
                }
                is_needed
            })?;
            self.rows.remove_range(key, &[], Some(&first_needed), |_| ())?;
        }
        Ok(())
    }
}

impl Output {
    fn push(&mut self, row: &[u8], results: &[u8], weight: i64) {
        if let (Some(message), _) = results::split(results) {
            self.failed_inputs.push(ordered_row::columns(row));
            self.failures.push((String::from_utf8_lossy(message).into_owned(), weight));
            return;
        }

        self.inputs.push(ordered_row::columns(row));
        self.results.push(results);
        self.weights.push(weight);
    }
}

/// The results in the value of a stored row.
fn copies(mut value: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || varint::take_bytes(&mut value))
}
