//! The incremental operator for the first rows of each partition: `ORDER BY … LIMIT`, and a row number or rank with an
//! upper bound.
//!
//! The rows of a partition are stored in their order. Ties are ordered by the row values, so all members choose the
//! same rows. A *step* (one update of the materialized view) reads the first rows before and after its changes, and
//! outputs the difference as rows with *weights*: +1 inserts a row, and -1 retracts it. A stored row has the number of
//! its copies as its weight.
//!
//! All rows are stored, because the next one must move up when one of the first is retracted. If the input only
//! appends, that cannot happen, so only the first rows are stored.
//!
//! `Operator` (in `operator.rs`) is the interface through which the view runs it. A `Group` is the sorted multiset of
//! the encoded rows of one partition, and a `Cache` keeps the groups in memory over a table on disk. A *codec* encodes
//! rows as bytes, and an `Arena` is a list of byte strings. An `ordered_row` is an encoding from which the sort key can
//! be taken again, which ranks need to find ties. `Growth` tells the user how the state grows with the input. `Effect`
//! says which output rows an input row can change, so that reads of the others succeed if that row fails.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::UInt64Array;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;

use super::project::evaluate;
use super::{Growth, Operator, StepContext};
use crate::codec::{RowCodec, batch_of};
use crate::state::{Cache, Group, OperatorState};
use crate::{Arena, DataflowError, Effect, ZBatch, ordered_row};

pub(crate) struct TopN {
    pub partition: Vec<Arc<dyn PhysicalExpr>>,
    pub partition_codec: RowCodec,
    pub order: Vec<Arc<dyn PhysicalExpr>>,
    /// Decodes a stored row: the sort columns in their sort order, followed by all input columns.
    pub codec: RowCodec,
    /// The codecs of the two parts. For ranks, the stored rows are those of [`ordered_row`].
    pub order_codec: RowCodec,
    pub input_codec: RowCodec,
    pub selection: Selection,
    pub append_only: bool,
    pub output: SchemaRef,
    pub rows: Cache<Group>,
}

/// The positions `skip..end`, counted from 0.
#[derive(Clone, Copy)]
pub(crate) struct Selection {
    pub skip: i64,
    pub end: i64,
    pub numbering: Numbering,
}

/// The last output column. Its `Debug` text is hashed to identify the stored state, so it must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbering {
    None,
    RowNumber,
    Rank,
    DenseRank,
}

#[derive(Default)]
struct NumberedRows {
    rows: Arena,
    numbers: Vec<u64>,
    weights: Vec<i64>,
}

impl Operator for TopN {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let selection = self.selection;
        let append_only = self.append_only;
        let partitions = self.partition_codec.encode(&evaluate(&self.partition, input)?)?;
        let rows = self.encode(input)?;

        let mut indexes = Vec::from_iter((0..input.len()).map(|index| (partitions.row(index), index)));
        indexes.sort_unstable_by_key(|(partition, _)| *partition);

        let [mut before, mut after, mut output] = <[NumberedRows; 3]>::default();
        let mut changes = Vec::new();
        for of_partition in indexes.chunk_by(|a, b| a.0 == b.0) {
            changes.extend(of_partition.iter().map(|(_, index)| (rows.get(*index), input.weights[*index])));
            self.rows.update(of_partition[0].0, |group| {
                if append_only && !selection.numbering.has_ties() {
                    selection.keep_candidates(group, &mut changes);
                }
                if changes.is_empty() {
                    return;
                }

                selection.read(group, &mut before);
                changes.drain(..).for_each(|(row, weight)| group.add(row, weight));
                let needed = selection.read(group, &mut after);
                if append_only {
                    group.truncate(needed);
                }
                output.push_difference(&before, &after);
            })?;
        }
        self.decode(output)
    }

    fn growth(&self) -> Growth {
        if self.append_only { self.output_growth() } else { Growth::WithRows }
    }

    fn output_growth(&self) -> Growth {
        if self.selection.end == i64::MAX { Growth::WithRows } else { Growth::of_keys(&self.partition) }
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        [&self.partition[..], &self.order].concat()
    }

    fn evaluates_first(&self) -> bool {
        true
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.rows]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.rows]
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::within_partition(&self.partition)
    }
}

impl TopN {
    fn encode(&self, input: &ZBatch) -> Result<Arena, DataflowError> {
        let sort_keys = self.order_codec.encode(&evaluate(&self.order, input)?)?;
        let columns = self.input_codec.encode(input.rows.columns())?;
        if self.selection.numbering.has_ties() {
            return Ok(ordered_row::encode(&sort_keys, &columns, input.len()));
        }

        let mut rows = Arena::default();
        (0..input.len()).for_each(|index| rows.push_parts(&[sort_keys.row(index), columns.row(index)]));
        Ok(rows)
    }

    fn decode(&self, NumberedRows { rows, numbers, weights }: NumberedRows) -> Result<ZBatch, DataflowError> {
        let mut columns = match self.selection.numbering.has_ties() {
            true => self.input_codec.decode(rows.iter().map(ordered_row::columns))?,
            false => self.codec.decode(rows.iter())?.split_off(self.order.len()),
        };
        if self.selection.numbering != Numbering::None {
            columns.push(Arc::new(UInt64Array::from(numbers)));
        }
        Ok(ZBatch { rows: batch_of(&self.output, columns, weights.len())?, weights })
    }
}

impl Numbering {
    pub fn has_ties(self) -> bool {
        matches!(self, Self::Rank | Self::DenseRank)
    }
}

impl Selection {
    /// Removes the insertions that cannot be among the first rows.
    fn keep_candidates(self, group: &Group, insertions: &mut Vec<(&[u8], i64)>) {
        if group.weight() >= self.end {
            let last = group.last();
            insertions.retain(|(row, _)| Some(*row) < last);
        }
        if insertions.len() as i64 > self.end {
            insertions.select_nth_unstable(self.end as usize);
            insertions.truncate(self.end as usize);
        }
    }

    /// Replaces `selected` by the selected rows of `group`. Returns how many of its first rows determine them.
    fn read(self, group: &Group, selected: &mut NumberedRows) -> i64 {
        selected.clear();

        // `passed` counts the copies before this row. `position` is its rank from 0, which it shares with its peers if
        // ties count.
        let mut passed = 0;
        let mut position = -1;
        let mut peers = None;
        for (row, tally) in group.iter().filter(|(_, tally)| tally.weight > 0) {
            let sort_key = self.numbering.has_ties().then(|| ordered_row::sort_key(row));
            if sort_key.is_none() || sort_key != peers {
                position = if self.numbering == Numbering::DenseRank { position + 1 } else { passed };
                peers = sort_key;
            }
            if position >= self.end {
                break;
            }

            let positions = passed.max(self.skip)..(passed + tally.weight).min(self.end);
            match self.numbering {
                Numbering::None => selected.push((row, 0), (positions.end - positions.start).max(0)),
                Numbering::RowNumber => positions.for_each(|position| selected.push((row, position as u64 + 1), 1)),
                Numbering::Rank | Numbering::DenseRank => selected.push((row, position as u64 + 1), tally.weight),
            }
            passed += tally.weight;
        }
        if self.numbering.has_ties() { passed } else { self.end }
    }
}

impl NumberedRows {
    fn get(&self, at: usize) -> Option<(&[u8], u64)> {
        self.numbers.get(at).map(|number| (self.rows.get(at), *number))
    }

    fn push(&mut self, (row, number): (&[u8], u64), weight: i64) {
        if weight != 0 {
            self.rows.push(row);
            self.numbers.push(number);
            self.weights.push(weight);
        }
    }

    /// Both lists must be in ascending order.
    fn push_difference(&mut self, before: &Self, after: &Self) {
        let mut old = 0;
        let mut new = 0;
        loop {
            let (row, order) = match (before.get(old), after.get(new)) {
                (Some(one), Some(other)) => (one.min(other), one.cmp(&other)),
                (Some(row), None) => (row, Ordering::Less),
                (None, Some(row)) => (row, Ordering::Greater),
                (None, None) => return,
            };

            let removed = if order.is_le() { before.weights[old] } else { 0 };
            let added = if order.is_ge() { after.weights[new] } else { 0 };
            self.push(row, added - removed);
            old += usize::from(order.is_le());
            new += usize::from(order.is_ge());
        }
    }

    fn clear(&mut self) {
        self.rows.clear();
        self.numbers.clear();
        self.weights.clear();
    }
}
