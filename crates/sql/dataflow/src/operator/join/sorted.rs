//! An incremental join that keeps the rows of each key in sorted pages. It serves joins with a condition on times
//! (*interval joins*), which would otherwise compare each new row with all earlier rows of its key, and never delete
//! any. It also serves inner joins of append-only inputs, for which pages need fewer writes.
//!
//! Each row has a period, and two rows can match only if neither period starts after the other ends. For `b.at BETWEEN
//! a.at AND a.at + INTERVAL '1' HOUR`, a row of `a` has an hour and a row of `b` an instant. The rows of a key are
//! sorted by the end of their period, so a change reads one range. A row is deleted when the other side's *watermark*,
//! the time before which that side gets no more rows, has passed its end.
//!
//! The join belongs to a materialized view. Changed rows have *weights* (+1 inserts, -1 retracts). `mine` is the side
//! that changes, and `theirs` is the other one. If the output gets too large, the remaining input is *deferred* to a
//! later call.
//!
//! `Sorted` keeps the encoded rows of each key in byte order, each with a weight and a value. `Change`, `Candidates`
//! and `Side` are in `operator/join.rs`: the encoded change of one input, the pairs that wait for the residual
//! condition, and the keys and stored rows of one input. `Output` (in `output.rs`) collects the result. `Operator` (in
//! `operator.rs`) is the interface through which the view runs it. `Growth` tells the user how the state grows with the
//! input. `Effect` says which output rows an input row can change, so that reads of the others succeed if that row
//! fails.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::{SchemaRef, TimestampMicrosecondType};
use datafusion::physical_expr::PhysicalExpr;

use super::output::Output;
use super::{Candidates, Change, Residual, Side, SideOutput, Which, effect};
use crate::batch::take_rows;
use crate::codec::batch_of;
use crate::deferred_input::OutputLimit;
use crate::failure::Failures;
use crate::operator::filter::keep;
use crate::operator::{Growth, Operator, StepContext};
use crate::state::{OperatorState, Sorted, SortedRow, Timers, split_time, time_prefix};
use crate::step_memory::ROW_BYTES;
use crate::{DataflowError, Effect, Times, ZBatch, varint};

/// The fields are those of [`super::Join`]: `pairs` says whether matching pairs are output, and `residual` is the
/// condition besides the equal keys. Only an inner join can lack it. `Side::keep` says which rows of a side are output
/// on their own, as the unmatched rows of an outer join are.
pub(crate) struct SortedJoin {
    pub sides: [Side<TimedRows>; 2],
    pub pairs: bool,
    pub null_equals_null: bool,
    pub residual: Option<Residual>,
    pub output: SchemaRef,
}

pub(crate) struct TimedRows {
    pub period: PeriodColumns,
    /// A row begins with its end and its start, if the side has them. If the side's rows are output on their own, the value
    /// is the number of matches.
    pub sorted: Sorted,
    /// The keys by the times at which their rows can be deleted. `None` if they never can.
    pub timers: Option<Timers>,
}

/// A side has a start if the other has an end. Its `Debug` text is hashed to identify the stored state, so it must not
/// change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeriodColumns {
    pub start: Option<usize>,
    /// With the microseconds that are added to it.
    pub end: Option<(usize, i64)>,
}

#[derive(Clone, Copy)]
struct Period {
    start: i64,
    end: i64,
}

/// Matches the changes of one side with the rows of the other.
struct Probe<'a> {
    change: &'a Change<'a>,
    theirs: &'a mut Side<TimedRows>,
    output: Output<'a>,
    pairs: bool,
    /// The number of matches of each changed row.
    matches: Vec<i64>,
}

impl Operator for SortedJoin {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let mut parts = Vec::new();
        self.change(Which::Left, inputs[0], &mut context.limit, &mut parts)?;
        self.change(Which::Right, inputs[1], &mut context.limit, &mut parts)?;

        // Deferred rows can still match the rows that expire.
        if context.limit.deferred.is_empty() {
            self.sides.iter_mut().try_for_each(|side| side.rows.expire(context.times))?;
        }
        Ok(ZBatch::concat(&self.output, parts)?)
    }

    fn follows_time(&self) -> bool {
        self.sides.iter().any(|side| side.rows.timers.is_some())
    }

    fn growth(&self) -> Growth {
        if self.sides.iter().all(|side| side.rows.timers.is_some()) { Growth::Bounded } else { Growth::WithRows }
    }

    fn row_expressions(&self, input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        self.sides[input].keys.clone()
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        self.residual.as_mut().map(|residual| &mut residual.failures)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        let mut states: Vec<&dyn OperatorState> = Vec::new();
        for Side { rows, .. } in &self.sides {
            states.push(&rows.sorted);
            states.extend(rows.timers.iter().map(|timers| timers as &dyn OperatorState));
        }
        states
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        let mut states: Vec<&mut dyn OperatorState> = Vec::new();
        for Side { rows, .. } in &mut self.sides {
            states.push(&mut rows.sorted);
            states.extend(rows.timers.iter_mut().map(|timers| timers as &mut dyn OperatorState));
        }
        states
    }

    fn effect(&self, input: usize) -> Effect {
        effect::of_row(self.sides.each_ref(), self.pairs, input)
    }

    fn effect_of_failure(&self) -> Effect {
        effect::of_pair(self.sides.each_ref(), self.pairs)
    }
}

impl SortedJoin {
    /// Applies the changes of one side while the other side stays fixed.
    fn change(
        &mut self,
        which: Which,
        input: &ZBatch,
        limit: &mut OutputLimit,
        parts: &mut Vec<ZBatch>,
    ) -> Result<(), DataflowError> {
        if input.is_empty() {
            return Ok(());
        }

        let [left, right] = &mut self.sides;
        let (mine, theirs) = if which == Which::Left { (left, right) } else { (right, left) };
        let change = Change::new(input, mine, self.null_equals_null)?;
        let rows = mine.rows.period.of_rows(&change);

        let output = Output::new(which, input, Arc::clone(&theirs.codec), &self.output, mine.keep, theirs.keep, limit);
        let matches = vec![0; input.len()];
        let mut probe = Probe { change: &change, theirs, output, pairs: self.pairs, matches };
        let done = probe.find_pairs(&rows, self.residual.as_mut())?;

        // `done` counts in `rows`, but `change.order` also has the rows that cannot match, such as those with a NULL
        // key.
        let first_deferred = rows.get(done).and_then(|(next, _)| change.order.iter().position(|index| index == next));
        let (processed, deferred) = change.order.split_at(first_deferred.unwrap_or(input.len()));
        probe.output.defer(deferred)?;
        for &index in processed {
            probe.output.mine(index, input.weights[index], probe.matches[index] > 0);
        }
        mine.rows.store(&change, &rows[..done], (mine.keep != SideOutput::Nothing).then_some(&probe.matches[..]))?;
        probe.output.finish(parts)
    }
}

impl Probe<'_> {
    /// Processes `rows` until the output is full. Returns how many it has processed.
    fn find_pairs(
        &mut self,
        rows: &[(usize, Period)],
        mut residual: Option<&mut Residual>,
    ) -> Result<usize, DataflowError> {
        let mut candidates = Candidates::default();
        let mut done = 0;
        while done < rows.len() && !self.output.is_full() {
            let (index, period) = rows[done];
            let weight = self.change.input.weights[index];
            done += 1;

            let mut partners = 0;
            let mut partner_bytes = 0;
            self.theirs.rows.overlapping(self.change.keys.row(index), period, |other| {
                partners += 1;
                partner_bytes += other.row.len() + ROW_BYTES;
                if residual.is_some() {
                    candidates.push(index, other.row, other.weight);
                } else {
                    self.output.pair(index, other.row, weight * other.weight);
                }
            })?;

            if self.output.count_pairs(self.change.row(index), partners, partner_bytes)? {
                match &mut residual {
                    Some(residual) => self.settle(std::mem::take(&mut candidates), residual)?,
                    None => self.output.flush()?,
                }
            }
        }

        if let Some(residual) = residual {
            self.settle(candidates, residual)?;
        }
        Ok(done)
    }

    /// Finds the matching pairs, and counts them on both sides.
    fn settle(
        &mut self,
        Candidates { indices, others, weights }: Candidates,
        residual: &mut Residual,
    ) -> Result<(), DataflowError> {
        if indices.is_empty() {
            return Ok(());
        }

        let input = self.change.input;
        let skipped = self.theirs.rows.period.prefix_bytes();
        let mine = take_rows(&input.rows, indices.clone())?.columns().to_vec();
        let columns = self.output.in_order(mine, self.theirs.codec.decode(others.iter().map(|row| &row[skipped..]))?);
        let products = indices.iter().zip(&weights).map(|(index, weight)| input.weights[*index as usize] * weight);
        let pairs = ZBatch { rows: batch_of(&residual.schema, columns, indices.len())?, weights: products.collect() };
        let holds = residual.failures.holds(&residual.predicate, &pairs)?;

        for at in (0..pairs.len()).filter(|at| holds.is_valid(*at) && holds.value(*at)) {
            let index = indices[at] as usize;
            let other = others.get(at);
            self.matches[index] += weights[at];
            if self.theirs.keep != SideOutput::Nothing
                && let Some(is_matched) =
                    self.theirs.rows.add_matches(self.change.keys.row(index), other, input.weights[index])?
            {
                self.output.theirs(&other[skipped..], weights[at], is_matched);
            }
        }

        if self.pairs { self.output.whole_pairs(keep(&pairs, &holds)?) } else { Ok(()) }
    }
}

impl TimedRows {
    /// Visits the rows that can match a row of the other side with `period`.
    fn overlapping(
        &mut self,
        key: &[u8],
        period: Period,
        mut visit: impl FnMut(SortedRow<'_>),
    ) -> Result<(), DataflowError> {
        let PeriodColumns { start, end } = self.period;
        let earliest_end = time_prefix(period.start);
        let from = if end.is_some() { &earliest_end[..] } else { &[] };
        // The scan begins with the first row that ends late enough. It can stop at the first that starts too late only
        // if the order of the ends is also that of the starts.
        let is_sorted_by_start = end.is_none_or(|(end, _)| Some(end) == start);

        Ok(self.sorted.ascend(key, from, |other| {
            let overlaps = start.is_none() || split_time(&other.row[from.len()..]).0 <= period.end;
            if overlaps {
                visit(other);
            }
            overlaps || !is_sorted_by_start
        })?)
    }

    /// Returns whether the row has a match, if that has changed.
    fn add_matches(&mut self, key: &[u8], row: &[u8], added: i64) -> Result<Option<bool>, DataflowError> {
        let before = self.sorted.read(key, row, |mut stored| varint::take_i64(&mut stored.value))?;
        let before = before.flatten().ok_or(DataflowError::Malformed)?;

        let after = before + added;
        let mut value = Vec::new();
        varint::put_signed(&mut value, after.into());
        self.sorted.add_with_value(key, row, 0, &value)?;
        Ok(((before > 0) != (after > 0)).then_some(after > 0))
    }

    fn store(
        &mut self,
        change: &Change<'_>,
        rows: &[(usize, Period)],
        matches: Option<&[i64]>,
    ) -> Result<(), DataflowError> {
        let mut row = Vec::new();
        let mut value = Vec::new();
        for &(index, period) in rows {
            row.clear();
            for time in
                self.period.end.and(Some(period.end)).into_iter().chain(self.period.start.and(Some(period.start)))
            {
                row.extend_from_slice(&time_prefix(time));
            }
            row.extend_from_slice(change.row(index));

            // A row is deleted once the other side can no longer match it, but its own side can still retract it.
            let key = change.keys.row(index);
            let mut weight = change.input.weights[index];
            if weight < 0 && self.timers.is_some() {
                let Some(stored) = self.sorted.read(key, &row, |stored| stored.weight)? else { continue };
                weight = weight.max(-stored);
            }

            value.clear();
            matches.into_iter().for_each(|matches| varint::put_signed(&mut value, matches[index].into()));
            self.sorted.add_with_value(key, &row, weight, &value)?;
        }

        let Some(timers) = &mut self.timers else { return Ok(()) };
        Ok(timers.set(rows.iter().map(|(index, period)| (period.end, change.keys.row(*index))))?)
    }

    fn expire(&mut self, times: &Times) -> Result<(), DataflowError> {
        let Some(timers) = &mut self.timers else { return Ok(()) };
        let (watermark, keys) = timers.take_due(times)?;
        for key in keys.iter() {
            self.sorted.remove_range(key, &[], Some(&time_prefix(watermark)), |_| ())?;
        }
        Ok(())
    }
}

impl PeriodColumns {
    /// The index and the period of each row that can have a match, insertions first.
    fn of_rows(self, change: &Change<'_>) -> Vec<(usize, Period)> {
        let times = |column: usize| change.input.rows.column(column).as_primitive::<TimestampMicrosecondType>();
        let starts = self.start.map(times);
        let ends = self.end.map(|(column, _)| times(column));
        let added_us = self.end.map_or(0, |(_, added_us)| added_us);

        let can_match =
            |index: &usize| change.can_match(*index) && starts.iter().chain(&ends).all(|times| times.is_valid(*index));
        let with_period = |index: usize| {
            let finite_end = ends.map(|ends| ends.value(index)).filter(|end| *end != i64::MAX);
            let end = finite_end.map_or(i64::MAX, |end| end.saturating_add(added_us));
            (index, Period { start: starts.map_or(i64::MIN, |starts| starts.value(index)), end })
        };
        change.order.iter().copied().filter(can_match).map(with_period).collect()
    }

    fn prefix_bytes(self) -> usize {
        size_of::<i64>() * (usize::from(self.start.is_some()) + usize::from(self.end.is_some()))
    }
}
