//! The incremental operator for the table function `SESSION`, which adds the start and the end of its session to each
//! row.
//!
//! A *session* is a series of rows with the same key, each less than a *gap* after the previous one. With a gap of 10
//! minutes, rows at 12:00 and 12:15 are in two sessions. A new row at 12:08 joins them, so both rows are retracted and
//! inserted with the new bounds. A change reads only the sessions that it extends, joins or splits. With a *watermark*
//! (the time before which no more rows arrive), a session is deleted when no later row can extend it.
//!
//! A row is stored with the first and the last time that it covers, which are usually both its own time. If sessions
//! cannot split and the output does not need the time, it covers its whole session, so equal rows are stored once.
//!
//! The operator belongs to a materialized view. Each *step* updates that view with changed rows, which have *weights*:
//! +1 inserts a row, and -1 retracts it. `Sorted` keeps the encoded rows of each key in byte order, which here is the
//! order of their first times. A *codec* encodes rows as bytes, and an `Arena` is a list of byte strings. `Growth`
//! tells the user how the state grows with the input. `Effect` says which output rows an input row can change, so that
//! reads of the others succeed if that row fails.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::TimestampMicrosecondArray;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::cast::as_timestamp_microsecond_array;
use datafusion::physical_expr::PhysicalExpr;
use daybook_query::ColumnWatermark;

use super::project::evaluate;
use super::{Growth, Operator, StepContext};
use crate::codec::{RowCodec, batch_of};
use crate::state::{DueKeys, OperatorState, Sorted, StateError, split_time, time_prefix};
use crate::{Arena, DataflowError, Effect, ZBatch};

pub(crate) struct Sessions {
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    pub key_codec: RowCodec,
    pub time_column: usize,
    pub gap_us: i64,
    /// Whether rows cover their whole session, as the opening comment describes. The time column of the output is then
    /// constant.
    pub merges_rows: bool,
    /// For each added column, whether it is the end of the session. Otherwise it is the start.
    pub is_end: Vec<bool>,
    pub codec: RowCodec,
    pub output: SchemaRef,
    pub rows: Sorted,
    pub watermark: Option<ColumnWatermark>,
    /// The keys by the ends of their sessions, if there is a watermark.
    pub ends: DueKeys,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimedRow<'a> {
    first: i64,
    last: i64,
    row: &'a [u8],
    weight: i64,
}

#[derive(Default)]
struct Output<'k> {
    rows: Arena,
    weights: Vec<i64>,
    /// The start and the end for each row.
    bounds: Vec<Option<[i64; 2]>>,
    ends: Vec<(i64, &'k [u8])>,
}

impl Operator for Sessions {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let keys = self.key_codec.encode(&evaluate(&self.keys, input)?)?;
        let times = as_timestamp_microsecond_array(input.rows.column(self.time_column))?;

        let mut columns = input.rows.columns().to_vec();
        if self.merges_rows {
            columns[self.time_column] =
                Arc::new(TimestampMicrosecondArray::from_value(0, input.len()).with_timezone_opt(times.timezone()));
        }
        let encoded = self.codec.encode(&columns)?;

        let mut changes = Vec::with_capacity(input.len());
        let mut output = Output::default();
        for (index, time) in times.iter().enumerate() {
            let row = encoded.row(index);
            let weight = input.weights[index];
            match time {
                Some(time) => changes.push((keys.row(index), TimedRow { first: time, last: time, row, weight })),
                None => output.push(row, weight, None),
            }
        }

        changes.sort_unstable_by_key(|(key, change)| (*key, change.first));
        for mut of_key in changes.chunk_by(|a, b| a.0 == b.0) {
            while !of_key.is_empty() {
                of_key = &of_key[self.change_first_session(of_key, &mut output)?..];
            }
        }

        if let Some(watermark) = &self.watermark {
            self.ends.add(output.ends)?;
            if let Some(watermark) = watermark.at(&context.times.watermarks_us) {
                self.delete_closed(watermark)?;
            }
        }

        let mut columns = self.codec.decode(output.rows.iter())?;
        for is_end in &self.is_end {
            let bounds = output.bounds.iter().map(|bounds| bounds.map(|bounds| bounds[usize::from(*is_end)]));
            columns.push(Arc::new(TimestampMicrosecondArray::from_iter(bounds).with_timezone_opt(times.timezone())));
        }
        Ok(ZBatch { rows: batch_of(&self.output, columns, output.weights.len())?, weights: output.weights })
    }

    fn follows_time(&self) -> bool {
        self.watermark.is_some()
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        self.keys.clone()
    }

    fn evaluates_first(&self) -> bool {
        true
    }

    fn growth(&self) -> Growth {
        if self.watermark.is_some() { Growth::Bounded } else { Growth::WithRows }
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.rows, &self.ends]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.rows, &mut self.ends]
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::within_partition(&self.keys)
    }
}

impl Sessions {
    /// Applies the first of a key's sorted `changes`, and all that no gap separates from it. Returns their number.
    fn change_first_session<'k>(
        &mut self,
        changes: &[(&'k [u8], TimedRow<'_>)],
        output: &mut Output<'k>,
    ) -> Result<usize, StateError> {
        let key = changes[0].0;
        let gap_us = self.gap_us;
        let (stored, weights, count) = self.neighbors(changes)?;
        let changes = changes[..count].iter().map(|(_, change)| *change);

        let mut before = summed(stored.iter().zip(weights).map(|(bytes, weight)| TimedRow::decode(bytes, weight)));
        let mut after = summed(before.iter().copied().chain(changes.clone()));
        cover_sessions(&mut before, gap_us);
        cover_sessions(&mut after, gap_us);
        output
            .ends
            .extend(after.chunk_by(|a, b| a.last == b.last).map(|rows| (rows[0].last.saturating_add(gap_us), key)));

        // Retract all old rows with their old bounds, and insert all new ones. Rows whose session is unchanged cancel.
        let difference = summed(before.into_iter().map(|row| TimedRow { weight: -row.weight, ..row }).chain(after));
        for change in &difference {
            output.push(change.row, change.weight, Some([change.first, change.last.saturating_add(gap_us)]));
        }

        for change in if self.merges_rows { difference } else { changes.collect() } {
            self.rows.add(key, &change.encode(), change.weight)?;
        }
        Ok(count)
    }

    /// The stored rows that no gap separates from the first change, their weights, and the number of such changes.
    fn neighbors(&mut self, changes: &[(&[u8], TimedRow<'_>)]) -> Result<(Arena, Vec<i64>, usize), StateError> {
        let (key, TimedRow { first: time, .. }) = changes[0];
        let gap_us = self.gap_us;
        let mut rows = Arena::default();
        let mut weights = Vec::new();
        let mut first = time;
        let mut last = time;
        self.rows.descend(key, Some(&time_prefix(time)), |found| {
            let row = TimedRow::decode(found.row, found.weight);
            let is_near = is_near(row.last, first, gap_us);
            if is_near {
                first = row.first;
                last = last.max(row.last);
                rows.push(found.row);
                weights.push(found.weight);
            }
            is_near
        })?;

        // A change can close the gap to a later stored row, and that row can reach further changes. So both extend
        // `last` in turn.
        let mut count = 0;
        let mut extend_to = |mut last: i64| {
            while let Some((_, next)) = changes.get(count).filter(|(_, next)| is_near(last, next.first, gap_us)) {
                last = last.max(next.last);
                count += 1;
            }
            last
        };
        last = extend_to(last);

        self.rows.ascend(key, &time_prefix(time), |found| {
            let row = TimedRow::decode(found.row, found.weight);
            let is_near = is_near(last, row.first, gap_us);
            if is_near {
                last = extend_to(last.max(row.last));
                rows.push(found.row);
                weights.push(found.weight);
            }
            is_near
        })?;
        Ok((rows, weights, count))
    }

    /// Deletes the sessions that a row at the watermark would not extend.
    fn delete_closed(&mut self, watermark: i64) -> Result<(), StateError> {
        let keys = self.ends.take(watermark.saturating_add(1))?;
        for key in BTreeSet::from_iter(keys.iter()) {
            // Walks back from the watermark to the start of the session that is still open. All earlier rows are
            // deleted.
            let mut first_open = watermark;
            self.rows.descend(key, Some(&time_prefix(watermark)), |found| {
                let row = TimedRow::decode(found.row, found.weight);
                let is_near = is_near(row.last, first_open, self.gap_us);
                if is_near {
                    first_open = row.first;
                }
                is_near
            })?;

            self.rows.remove_range(key, &[], Some(&time_prefix(first_open)), |_| ())?;
        }
        Ok(())
    }
}

impl<'a> TimedRow<'a> {
    fn encode(&self) -> Vec<u8> {
        [&time_prefix(self.first)[..], &time_prefix(self.last), self.row].concat()
    }

    fn decode(bytes: &'a [u8], weight: i64) -> Self {
        let (first, rest) = split_time(bytes);
        let (last, row) = split_time(rest);
        Self { first, last, row, weight }
    }
}

impl Output<'_> {
    fn push(&mut self, row: &[u8], weight: i64, bounds: Option<[i64; 2]>) {
        self.rows.push(row);
        self.weights.push(weight);
        self.bounds.push(bounds);
    }
}

fn is_near(last: i64, next: i64, gap_us: i64) -> bool {
    next.saturating_sub(last) < gap_us
}

/// Sorts the rows, adds the weights of equal ones, and omits those that cancel.
fn summed<'a>(rows: impl Iterator<Item = TimedRow<'a>>) -> Vec<TimedRow<'a>> {
    let mut rows = Vec::from_iter(rows);
    rows.sort();

    rows.dedup_by(|next, kept| {
        let is_equal = TimedRow { weight: kept.weight, ..*next } == *kept;
        kept.weight += if is_equal { next.weight } else { 0 };
        is_equal
    });
    rows.retain(|row| row.weight != 0);
    rows
}

/// Gives each of the sorted rows the first and the last time of its session.
fn cover_sessions(mut rows: &mut [TimedRow<'_>], gap_us: i64) {
    while let Some(TimedRow { first, mut last, .. }) = rows.first().copied() {
        let mut count = 1;
        while let Some(next) = rows.get(count).filter(|next| is_near(last, next.first, gap_us)) {
            last = last.max(next.last);
            count += 1;
        }

        let (session, later) = rows.split_at_mut(count);
        session.iter_mut().for_each(|row| {
            row.first = first;
            row.last = last;
        });
        rows = later;
    }
}
