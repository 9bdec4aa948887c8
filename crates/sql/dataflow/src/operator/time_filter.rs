//! Keeps each row while the clock or a watermark is in a range that the row determines.
//!
//! The state is the future changes of the output, sorted by their time. A row that will not enter or leave is not stored.

use std::sync::Arc;

use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::cast::as_timestamp_microsecond_array;
use datafusion::physical_expr::PhysicalExpr;

use super::filter::keep;
use super::project::evaluate;
use super::{Growth, Operator, StepContext};
use crate::codec::{RowCodec, batch_of};
use crate::state::{Sorted, State, StateError, split_time, time_prefix};
use crate::time::ColumnWatermark;
use crate::{Arena, DataflowError, ZBatch};

pub(crate) struct TimeFilter {
    /// The time that rows are compared with. `None` for the clock.
    pub watermark: Option<ColumnWatermark>,
    pub bounds: Vec<Bound>,
    pub codec: RowCodec,
    pub schema: SchemaRef,
    pub future: Sorted,
    /// The time of the first future change.
    pub next_us: Option<i64>,
}

/// The least sum of a time and its offset. A row in which all the times are null is never kept.
pub(crate) struct Bound {
    /// Whether a row leaves at this time. Otherwise it enters.
    pub is_end: bool,
    pub times: Vec<Arc<dyn PhysicalExpr>>,
    pub offsets_us: Vec<i64>,
}

impl Operator for TimeFilter {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let now = match &self.watermark {
            Some(watermark) => watermark.at(context.times).unwrap_or(i64::MIN),
            None => context.times.clock_us,
        };
        let current = self.take_in(inputs[0], now)?;
        let due = self.take_due(now)?;
        let change = ZBatch::concat(&self.schema, vec![due, current])?;
        self.find_next()?;

        // The step that closes a window can also have its last update.
        Ok(if self.watermark.is_some() { change.consolidate(&self.codec)? } else { change })
    }

    fn follows_time(&self) -> bool {
        true
    }

    fn due_us(&self) -> Option<i64> {
        self.watermark.is_none().then(|| self.next_us.unwrap_or(i64::MAX))
    }

    fn clock_limit_us(&mut self, goal_us: i64, rows: usize) -> Result<i64, DataflowError> {
        if self.due_us().is_none_or(|due_us| due_us >= goal_us) {
            return Ok(goal_us);
        }

        let (mut seen, mut last_us) = (0, goal_us);
        self.future.ascend(&[], &[], |stored| {
            (seen, last_us) = (seen + 1, split_time(stored.row).0);
            seen <= rows && last_us < goal_us
        })?;
        Ok(if seen > rows { last_us.min(goal_us) } else { goal_us })
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        self.bounds.iter().flat_map(|bound| &bound.times).cloned().collect()
    }

    fn evaluates_first(&self) -> bool {
        true
    }

    fn growth(&self) -> Growth {
        Growth::Bounded
    }

    fn output_growth(&self) -> Growth {
        if self.bounds.iter().any(|bound| bound.is_end) { Growth::Bounded } else { Growth::WithRows }
    }

    fn states(&self) -> Vec<&dyn State> {
        vec![&self.future]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn State> {
        vec![&mut self.future]
    }
}

impl TimeFilter {
    pub fn find_next(&mut self) -> Result<(), StateError> {
        self.next_us = None;
        self.future.ascend(&[], &[], |first| {
            self.next_us = Some(split_time(first.row).0);
            false
        })
    }

    /// Stores when the rows enter and leave, and returns those that are kept now.
    fn take_in(&mut self, input: &ZBatch, now: i64) -> Result<ZBatch, DataflowError> {
        let mut ranges = vec![i64::MIN..i64::MAX; input.len()];
        for bound in &self.bounds {
            for (range, time) in ranges.iter_mut().zip(bound.evaluate(input)?) {
                match time {
                    Some(time) if bound.is_end => range.end = range.end.min(time),
                    Some(time) => range.start = range.start.max(time),
                    None => range.end = i64::MIN,
                }
            }
        }

        let (encoded, mut row) = (self.codec.encode(input.rows.columns())?, Vec::new());
        for (index, range) in ranges.iter().enumerate().filter(|(_, range)| !range.is_empty()) {
            for (time, sign) in [(range.start, 1), (range.end, -1)] {
                if now < time && time < i64::MAX {
                    row.clear();
                    row.extend_from_slice(&time_prefix(time));
                    row.extend_from_slice(encoded.row(index));
                    self.future.add_change(&[], &row, sign * input.weights[index])?;
                }
            }
        }

        keep(input, &BooleanArray::from(Vec::from_iter(ranges.iter().map(|range| range.contains(&now)))))
    }

    fn take_due(&mut self, now: i64) -> Result<ZBatch, DataflowError> {
        let (mut rows, mut weights) = (Arena::default(), Vec::new());
        self.future.remove_range(&[], &[], Some(&time_prefix(now.saturating_add(1))), |due| {
            rows.push(split_time(due.row).1);
            weights.push(due.weight);
        })?;

        Ok(ZBatch { rows: batch_of(&self.schema, self.codec.decode(rows.iter())?, weights.len())?, weights })
    }
}

impl Bound {
    fn evaluate(&self, input: &ZBatch) -> Result<Vec<Option<i64>>, DataflowError> {
        let mut least = vec![None; input.len()];
        for (times, offset_us) in evaluate(&self.times, input)?.iter().zip(&self.offsets_us) {
            for (least, time) in least.iter_mut().zip(as_timestamp_microsecond_array(times)?) {
                *least = time.map(|time| time.saturating_add(*offset_us)).into_iter().chain(*least).min();
            }
        }
        Ok(least)
    }
}
