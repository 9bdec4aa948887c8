//! The incremental operator for inner, outer, semi, anti and mark joins.
//!
//! It stores the rows of both sides, grouped by their join keys. A changed row is matched against the other side's rows
//! with the same key, and each pair gets the product of the two *weights* (+1 inserts a row, and -1 retracts it). The
//! row is then stored for later changes of the other side. A *step*, which is one update of the view, applies all left
//! changes first, and then all right ones, so a pair of two new rows is output once. In the code, `mine` is the side
//! that changes, and `theirs` is the other one.
//!
//! Except in an inner join, a row can also change between matched and unmatched. In `customers LEFT JOIN orders`, the
//! first order of a customer retracts the row that has that customer with NULLs. If the condition has only equal keys,
//! a row is matched whenever the other side has rows with its key. If it also has a *residual* predicate, each row
//! counts its matches (`RowCounts::matches`).
//!
//! `Operator` (in `operator.rs`) is the interface through which the view runs it. A `Group` is the multiset of encoded
//! rows with one key, and a `Cache` keeps the groups in memory over a table on disk. A *codec* encodes rows as bytes,
//! and an `Arena` is a list of byte strings. `Output` (in `join/output.rs`) collects the result, and decodes pairs
//! whenever a batch is full (`ends_batch`). If it `is_full`, the remaining input is *deferred* to later steps.
//!
//! A row whose key (`row_expressions`) fails, or a pair whose residual fails, is left out and reported as a *failure*.
//! `Effect` says which output rows an input row can change, so that reads of the others succeed if that row fails.

mod effect;
mod output;
pub(crate) mod scalar_comparison;
pub(crate) mod sorted;

use std::sync::Arc;

use datafusion::arrow::array::Array;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;

use super::filter::keep;
use super::project::evaluate;
use super::{Operator, StepContext};
use crate::arena::Arena;
use crate::batch::take_rows;
use crate::codec::{Encoded, RowCodec, batch_of};
use crate::deferred_input::OutputLimit;
use crate::failure::Failures;
use crate::state::{Cache, Entry, Group, OperatorState};
use crate::{DataflowError, Effect, ZBatch};
use output::Output;

pub(crate) struct Join {
    pub left: Side,
    pub right: Side,
    /// Pairs of matching rows are in the result.
    pub pairs: bool,
    /// Null keys match each other.
    pub null_equals_null: bool,
    /// The join condition besides key equality, over the left columns followed by the right columns.
    pub residual: Option<Residual>,
    pub output: SchemaRef,
}

pub(crate) struct Residual {
    pub predicate: Arc<dyn PhysicalExpr>,
    pub schema: SchemaRef,
    pub failures: Failures,
}

pub(crate) struct Side<Rows = Cache<Group>> {
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    pub key_codec: RowCodec,
    pub codec: Arc<RowCodec>,
    /// The number of columns.
    pub width: usize,
    pub keep: SideOutput,
    /// Only the number of rows is needed, not the rows themselves.
    pub counted_only: bool,
    pub rows: Rows,
}

/// Which rows of a side are output on their own, outside of pairs. Its `Debug` text is hashed to identify the stored
/// state, so it must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SideOutput {
    Nothing,
    /// Unmatched rows, padded with nulls for the other side.
    Extended,
    Matched,
    Unmatched,
    /// All, with a column that says whether they match.
    Marked,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Which {
    Left,
    Right,
}

impl Operator for Join {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let mut parts = Vec::new();
        self.change(Which::Left, inputs[0], &mut context.limit, &mut parts)?;
        self.change(Which::Right, inputs[1], &mut context.limit, &mut parts)?;
        Ok(ZBatch::concat(&self.output, parts)?)
    }

    fn row_expressions(&self, input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        [&self.left, &self.right][input].keys.clone()
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        self.residual.as_mut().map(|residual| &mut residual.failures)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.left.rows, &self.right.rows]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.left.rows, &mut self.right.rows]
    }

    fn effect(&self, input: usize) -> Effect {
        effect::of_row([&self.left, &self.right], self.pairs, input)
    }

    fn effect_of_failure(&self) -> Effect {
        effect::of_pair([&self.left, &self.right], self.pairs)
    }
}

impl Join {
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
        let (mine, theirs) = match which {
            Which::Left => (&mut self.left, &mut self.right),
            Which::Right => (&mut self.right, &mut self.left),
        };
        let change = Change::new(input, mine, self.null_equals_null)?;
        let mut output =
            Output::new(which, input, Arc::clone(&theirs.codec), &self.output, mine.keep, theirs.keep, limit);
        match &mut self.residual {
            None => by_key(&change, mine, theirs, self.pairs, &mut output)?,
            Some(residual) => by_pair(&change, mine, theirs, self.pairs, residual, &mut output)?,
        }
        output.finish(parts)
    }
}

/// The changed rows of one side, with the data derived from them.
struct Change<'a> {
    input: &'a ZBatch,
    keys: Encoded,
    rows: Option<Encoded>,
    /// Marks the rows whose key cannot match any key.
    unequal: Vec<bool>,
    /// Insertions before retractions, so that a replaced row is never temporarily missing.
    order: Vec<usize>,
}

impl<'a> Change<'a> {
    fn new<Rows>(input: &'a ZBatch, side: &Side<Rows>, null_equals_null: bool) -> Result<Self, DataflowError> {
        let keys = evaluate(&side.keys, input)?;
        let mut unequal = Vec::new();
        if !null_equals_null && keys.iter().any(|key| key.logical_null_count() > 0) {
            unequal.resize(input.len(), false);
            for nulls in keys.iter().filter_map(|key| key.logical_nulls()) {
                unequal.iter_mut().zip(&nulls).for_each(|(unequal, valid)| *unequal |= !valid);
            }
        }
        let rows = if side.counted_only { None } else { Some(side.codec.encode(input.rows.columns())?) };
        let order = input.insertions_first();
        Ok(Self { input, keys: side.key_codec.encode(&keys)?, rows, unequal, order })
    }

    fn can_match(&self, index: usize) -> bool {
        !self.unequal.get(index).copied().unwrap_or_default()
    }

    fn row(&self, index: usize) -> &[u8] {
        self.rows.as_ref().map_or(&[], |rows| rows.row(index))
    }
}

/// Matches rows by key equality alone.
fn by_key(
    change: &Change<'_>,
    mine: &mut Side,
    theirs: &mut Side,
    pairs: bool,
    output: &mut Output<'_>,
) -> Result<(), DataflowError> {
    for (done, &index) in change.order.iter().enumerate() {
        if output.is_full() {
            return output.defer(&change.order[done..]);
        }

        let weight = change.input.weights[index];
        if !change.can_match(index) {
            output.mine(index, weight, false);
            continue;
        }
        let key = change.keys.row(index);
        let others = theirs.rows.get(key)?;
        output.mine(index, weight, others.is_some_and(|others| others.weight() > 0));
        if pairs && let Some(others) = others {
            let ends_batch = output.count_pairs(change.row(index), others.rows(), others.bytes())?;
            for (other, tally) in others.iter() {
                output.pair(index, other, weight * tally.weight);
            }
            if ends_batch {
                output.flush()?;
            }
        }
        let (before, after) = mine.rows.update(key, |group| {
            let before = group.weight();
            group.add(change.row(index), weight);
            (before > 0, group.weight() > 0)
        })?;
        if theirs.keep != SideOutput::Nothing && before != after {
            for (other, tally) in theirs.rows.get(key)?.into_iter().flat_map(Group::iter) {
                output.theirs(other, tally.weight, after);
            }
        }
    }
    Ok(())
}

/// A predicate decides for each pair of rows with equal keys.
fn by_pair(
    change: &Change<'_>,
    mine: &mut Side,
    theirs: &mut Side,
    pairs: bool,
    residual: &mut Residual,
    output: &mut Output<'_>,
) -> Result<(), DataflowError> {
    let mut matches = vec![0i64; change.input.len()];
    let mut candidates = Candidates::default();
    let mut done = 0;
    while done < change.order.len() && !output.is_full() {
        let index = change.order[done];
        done += 1;
        if !change.can_match(index) {
            continue;
        }

        let Some(others) = theirs.rows.get(change.keys.row(index))? else { continue };
        let ends_batch = output.count_pairs(change.row(index), others.rows(), others.bytes())?;
        for (other, tally) in others.iter() {
            candidates.push(index, other, tally.weight);
        }
        // A group is never split; the other side's group has to fit in memory anyway.
        if ends_batch {
            candidates.settle(change, theirs, pairs, residual, &mut matches, output)?;
        }
    }
    candidates.settle(change, theirs, pairs, residual, &mut matches, output)?;
    output.defer(&change.order[done..])?;

    for &index in &change.order[..done] {
        let weight = change.input.weights[index];
        output.mine(index, weight, matches[index] > 0);
        if change.can_match(index) {
            mine.rows.update(change.keys.row(index), |group| {
                group.change(change.row(index), |tally| {
                    tally.weight += weight;
                    if mine.keep != SideOutput::Nothing {
                        tally.matches = matches[index];
                    }
                });
            })?;
        }
    }
    Ok(())
}

/// Pairs with equal keys.
#[derive(Default)]
struct Candidates {
    /// Rows of the change.
    indices: Vec<u32>,
    /// Rows of the other side, and their weights.
    others: Arena,
    weights: Vec<i64>,
}

impl Candidates {
    fn push(&mut self, index: usize, other: &[u8], weight: i64) {
        self.indices.push(index as u32);
        self.others.push(other);
        self.weights.push(weight);
    }

    /// Finds the matching pairs, counts them on both sides and clears the candidates.
    fn settle(
        &mut self,
        change: &Change<'_>,
        theirs: &mut Side,
        pairs: bool,
        residual: &mut Residual,
        matches: &mut [i64],
        output: &mut Output<'_>,
    ) -> Result<(), DataflowError> {
        let Self { indices, others, weights } = std::mem::take(self);
        if indices.is_empty() {
            return Ok(());
        }
        let own = take_rows(&change.input.rows, indices.clone())?.columns().to_vec();
        let columns = output.in_order(own, theirs.codec.decode(others.iter())?);
        let rows = batch_of(&residual.schema, columns, indices.len())?;
        let weight = |(index, weight): (&u32, &i64)| change.input.weights[*index as usize] * weight;
        let candidates = ZBatch { rows, weights: indices.iter().zip(&weights).map(weight).collect() };
        let holds = residual.failures.holds(&residual.predicate, &candidates)?;

        for at in (0..indices.len()).filter(|at| holds.is_valid(*at) && holds.value(*at)) {
            let index = indices[at] as usize;
            matches[index] += weights[at];
            if theirs.keep == SideOutput::Nothing {
                continue;
            }
            let weight = change.input.weights[index];
            let other = others.get(at);
            let (before, after) = theirs.rows.update(change.keys.row(index), |group| {
                let mut counts = (0, 0);
                group.change(other, |tally| {
                    counts = (tally.matches, tally.matches + weight);
                    tally.matches = counts.1;
                });
                counts
            })?;
            if (before > 0) != (after > 0) {
                output.theirs(other, weights[at], after > 0);
            }
        }
        if pairs {
            output.whole_pairs(keep(&candidates, &holds)?)?;
        }
        Ok(())
    }
}
