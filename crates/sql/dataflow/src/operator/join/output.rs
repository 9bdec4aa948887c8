//! Collects the output of a join while it processes the changes of one side. `mine` is that side, and `theirs` is the
//! other one. The join belongs to a materialized view, so each changed row has a *weight*: +1 inserts it, and -1
//! retracts it. A *step* is one call of the join.
//!
//! There are three kinds of output: matching pairs, changed rows that appear on their own (as unmatched rows do in an
//! outer join), and stored rows of the other side that have gained their first match or lost their last. They are
//! buffered as bytes and indexes, and decoded in batches.
//!
//! One row can have any number of partners. So this also measures the output, and lets the join defer the rest of its
//! input to later steps when the limit is reached.
//!
//! A `ZBatch` is a batch of rows with their weights, and `input` is the change of `mine`. The rows of `theirs` come
//! from the stored state as bytes, which `their_codec` decodes. An `Arena` is a list of such byte strings.
//! `step_memory` fails a step that would need more memory than it may use.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, new_null_array};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::DataFusionError;
use daybook_query::SqlError;
use daybook_text::sqlstate;

use super::{SideOutput, Which};
use crate::arena::Arena;
use crate::batch::take_rows;
use crate::codec::{RowCodec, batch_of};
use crate::deferred_input::OutputLimit;
use crate::step_memory::{self, ROW_BYTES};
use crate::{DataflowError, ZBatch};

/// Pairs are decoded and tested in batches of about this size.
pub(super) const BATCH_BYTES: usize = 2 * 1024 * 1024;
/// A step encodes its whole piece of deferred input, even if it then processes only a few of the rows.
pub(super) const PIECE_ROWS: usize = 1024;

pub(super) struct Output<'a> {
    which: Which,
    input: &'a ZBatch,
    their_codec: Arc<RowCodec>,
    schema: &'a SchemaRef,
    keep: SideOutput,
    their_keep: SideOutput,
    pairs: Pairs,
    /// Changed rows that are output on their own, with their weights and match flags.
    mine: (Vec<u32>, Vec<i64>, Vec<bool>),
    /// Rows of the other side that are output on their own.
    theirs: (Arena, Vec<i64>, Vec<bool>),
    parts: Vec<ZBatch>,
    limit: &'a mut OutputLimit,
    /// The size of the output, including the pairs that the condition besides the keys has rejected.
    bytes: usize,
    /// The size of the pairs of the current batch.
    batch_bytes: usize,
}

#[derive(Default)]
struct Pairs {
    mine: Vec<u32>,
    theirs: Arena,
    weights: Vec<i64>,
}

impl<'a> Output<'a> {
    pub fn new(
        which: Which,
        input: &'a ZBatch,
        their_codec: Arc<RowCodec>,
        schema: &'a SchemaRef,
        keep: SideOutput,
        their_keep: SideOutput,
        limit: &'a mut OutputLimit,
    ) -> Self {
        let (pairs, mine, theirs) = Default::default();
        Self {
            which,
            input,
            their_codec,
            schema,
            keep,
            their_keep,
            pairs,
            mine,
            theirs,
            parts: Vec::new(),
            limit,
            bytes: 0,
            batch_bytes: 0,
        }
    }

    /// Whether the remaining rows of the change must be deferred.
    pub fn is_full(&self) -> bool {
        self.bytes > self.limit.bytes_max
    }

    /// Leaves these rows of the change for later steps.
    pub fn defer(&mut self, indices: &[usize]) -> Result<(), DataflowError> {
        self.limit.defer(usize::from(self.which == Which::Right), self.input, indices, PIECE_ROWS)
    }

    /// Counts the pairs of a changed `row`, before they are decoded. Returns whether they complete a batch.
    pub fn count_pairs(&mut self, row: &[u8], partners: usize, partner_bytes: usize) -> Result<bool, DataflowError> {
        let bytes = partners * row.len() + partner_bytes;
        self.bytes += bytes;
        self.batch_bytes += bytes;
        if self.batch_bytes < BATCH_BYTES {
            return Ok(false);
        }

        reserve_batch(std::mem::take(&mut self.batch_bytes))?;
        Ok(true)
    }

    /// The left side's columns first.
    pub fn in_order(&self, mine: Vec<ArrayRef>, theirs: Vec<ArrayRef>) -> Vec<ArrayRef> {
        let (mut first, second) = if self.which == Which::Left { (mine, theirs) } else { (theirs, mine) };
        first.extend(second);
        first
    }

    /// A row of the change and one of the other side match.
    pub fn pair(&mut self, index: usize, other: &[u8], weight: i64) {
        self.pairs.mine.push(index as u32);
        self.pairs.theirs.push(other);
        self.pairs.weights.push(weight);
    }

    /// Converts the buffered pairs to rows.
    pub fn flush(&mut self) -> Result<(), DataflowError> {
        let Pairs { mine, theirs, weights } = std::mem::take(&mut self.pairs);
        if !weights.is_empty() {
            let mine = take_rows(&self.input.rows, mine)?.columns().to_vec();
            let columns = self.in_order(mine, self.their_codec.decode(theirs.iter())?);
            self.parts.push(ZBatch { rows: batch_of(self.schema, columns, weights.len())?, weights });
        }
        Ok(())
    }

    /// Adds matching pairs that are already decoded.
    pub fn whole_pairs(&mut self, pairs: ZBatch) -> Result<(), DataflowError> {
        self.parts.push(pairs.with_schema(self.schema)?);
        Ok(())
    }

    /// Adds a changed row, if this kind of join outputs it on its own. `keep` says which rows of the side it outputs:
    /// the unmatched ones with NULLs (`Extended`, an outer join), the `Matched` ones (a semi join), the `Unmatched`
    /// ones (an anti join), or all with a Boolean column (`Marked`).
    pub fn mine(&mut self, index: usize, weight: i64, matched: bool) {
        let given = match self.keep {
            SideOutput::Nothing => false,
            SideOutput::Extended | SideOutput::Unmatched => !matched,
            SideOutput::Matched => matched,
            SideOutput::Marked => true,
        };
        if given {
            self.mine.0.push(index as u32);
            self.mine.1.push(weight);
            self.mine.2.push(matched);
        }
    }

    /// Adds a row of the other side that has gained its first match (`matched`) or lost its last. Its previous output
    /// is retracted, and its new output is inserted.
    pub fn theirs(&mut self, row: &[u8], weight: i64, matched: bool) {
        self.bytes += row.len() + ROW_BYTES;
        let mut give = |weight: i64, matched: bool| {
            self.theirs.0.push(row);
            self.theirs.1.push(weight);
            self.theirs.2.push(matched);
        };
        let sign = if matched { 1 } else { -1 };
        match self.their_keep {
            SideOutput::Nothing => {}
            SideOutput::Extended | SideOutput::Unmatched => give(-sign * weight, false),
            SideOutput::Matched => give(sign * weight, true),
            SideOutput::Marked => {
                give(-weight, !matched);
                give(weight, matched);
            }
        }
    }

    pub fn finish(mut self, parts: &mut Vec<ZBatch>) -> Result<(), DataflowError> {
        self.flush()?;
        parts.append(&mut self.parts);
        let (indices, weights, matched) = std::mem::take(&mut self.mine);
        if !weights.is_empty() {
            let columns = take_rows(&self.input.rows, indices)?.columns().to_vec();
            parts.push(self.alone(columns, weights, matched, self.which, self.keep)?);
        }
        let (rows, weights, matched) = std::mem::take(&mut self.theirs);
        if !weights.is_empty() {
            let columns = self.their_codec.decode(rows.iter())?;
            let which = if self.which == Which::Left { Which::Right } else { Which::Left };
            parts.push(self.alone(columns, weights, matched, which, self.their_keep)?);
        }
        Ok(step_memory::reserve_copies(parts.iter())?)
    }

    /// Converts rows of one side to the output schema.
    fn alone(
        &self,
        mut columns: Vec<ArrayRef>,
        weights: Vec<i64>,
        matched: Vec<bool>,
        which: Which,
        keep: SideOutput,
    ) -> Result<ZBatch, DataflowError> {
        if keep == SideOutput::Marked {
            columns.push(Arc::new(BooleanArray::from(matched)));
        }
        if keep == SideOutput::Extended {
            let width = columns.len();
            let types = self.schema.fields().iter().map(|field| new_null_array(field.data_type(), weights.len()));
            columns = if which == Which::Left {
                columns.into_iter().chain(types.skip(width)).collect()
            } else {
                let others = self.schema.fields().len() - width;
                types.take(others).chain(columns).collect()
            };
        }
        Ok(ZBatch { rows: batch_of(self.schema, columns, weights.len())?, weights })
    }
}

/// Fails unless the step may continue with a batch of pairs of this size.
pub(super) fn reserve_batch(bytes: usize) -> Result<(), DataflowError> {
    // A join that may not defer its input can compare pairs for hours.
    if daybook_account::current_interruption().is_some() {
        let error = SqlError::new(sqlstate::QUERY_CANCELED, "the computation was canceled");
        return Err(DataFusionError::External(Box::new(error)).into());
    }
    Ok(step_memory::reserve(bytes)?)
}
