//! `ZBatch`, the form in which changes pass between operators: an Arrow batch of rows, each with a *weight*.
//!
//! A positive weight inserts that many copies of the row, and a negative one retracts them. An update is the old row
//! with -1 and the new row with +1. Changes are combined by adding the weights of equal rows, so their order does not
//! matter. The literature calls such a collection a Z-set.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take_record_batch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use hashbrown::HashMap;

use crate::codec::{RowCodec, batch_of};

/// Weighted rows: insertions (positive) and retractions (negative). Each row has one nonzero weight. The same row may
/// appear more than once.
#[derive(Clone, Debug)]
pub struct ZBatch {
    pub rows: RecordBatch,
    pub weights: Vec<i64>,
}

impl ZBatch {
    pub fn empty(schema: SchemaRef) -> Self {
        Self { rows: RecordBatch::new_empty(schema), weights: Vec::new() }
    }

    /// Gives every row the weight 1.
    pub fn inserts(rows: RecordBatch) -> Self {
        let weights = vec![1; rows.num_rows()];
        Self { rows, weights }
    }

    pub fn is_empty(&self) -> bool {
        self.weights.is_empty()
    }

    pub fn len(&self) -> usize {
        self.weights.len()
    }

    /// The same rows under another schema of the same types.
    pub(crate) fn with_schema(self, schema: &SchemaRef) -> Result<Self, ArrowError> {
        if Arc::ptr_eq(&self.rows.schema(), schema) {
            return Ok(self);
        }
        let rows = batch_of(schema, self.rows.columns().to_vec(), self.len())?;
        Ok(Self { rows, weights: self.weights })
    }

    /// Combines all rows of `parts` into one batch with `schema`.
    pub fn concat(schema: &SchemaRef, mut parts: Vec<Self>) -> Result<Self, ArrowError> {
        parts.retain(|part| !part.is_empty());
        match parts.len() {
            0 => Ok(Self::empty(Arc::clone(schema))),
            1 => parts.remove(0).with_schema(schema),
            _ => {
                let weights = parts.iter().flat_map(|part| part.weights.iter().copied()).collect::<Vec<_>>();
                let rows = parts.into_iter().map(|part| Ok(part.with_schema(schema)?.rows));
                let rows = rows.collect::<Result<Vec<_>, ArrowError>>()?;
                if schema.fields().is_empty() {
                    return Ok(Self { rows: batch_of(schema, Vec::new(), weights.len())?, weights });
                }
                Ok(Self { rows: concat_batches(schema, &rows)?, weights })
            }
        }
    }

    /// The indexes of the rows, in an order in which no count is ever negative.
    pub(crate) fn insertions_first(&self) -> Vec<usize> {
        let mut order = Vec::from_iter(0..self.len());
        if self.weights.iter().any(|weight| *weight < 0) {
            order.sort_by_key(|index| self.weights[*index] < 0);
        }
        order
    }

    /// The rows at `indices`, with the weights given.
    pub(crate) fn take(&self, indices: Vec<u32>, weights: Vec<i64>) -> Result<Self, ArrowError> {
        let rows = take_rows(&self.rows, indices)?;
        Ok(Self { rows, weights })
    }

    /// Merges equal rows by adding their weights, and drops those that sum to zero. A batch whose weights all have the
    /// same sign is unchanged, because nothing can cancel.
    pub(crate) fn consolidate(self, codec: &RowCodec) -> Result<Self, ArrowError> {
        if self.weights.iter().all(|weight| *weight > 0) || self.weights.iter().all(|weight| *weight < 0) {
            return Ok(self);
        }
        let encoded = codec.encode(self.rows.columns())?;
        Ok(self.merge_equal(|index| encoded.row(index))?.0)
    }

    /// Merges the rows for which `encoded` gives equal bytes, and drops those whose weights sum to zero. Also returns the
    /// index that each remaining row had, unless all remain.
    pub fn merge_equal<'a>(self, encoded: impl Fn(usize) -> &'a [u8]) -> Result<(Self, Option<Vec<u32>>), ArrowError> {
        // For each distinct row: its first index and its total weight.
        let mut sums: HashMap<&[u8], usize> = HashMap::with_capacity(self.len());
        let mut kept: Vec<(u32, i64)> = Vec::with_capacity(self.len());
        for (index, weight) in self.weights.iter().enumerate() {
            let at = *sums.entry(encoded(index)).or_insert_with(|| {
                kept.push((index as u32, 0));
                kept.len() - 1
            });
            kept[at].1 += weight;
        }
        kept.retain(|(_, weight)| *weight != 0);
        if kept.len() == self.len() {
            return Ok((self, None));
        }
        let (indices, weights): (Vec<_>, _) = kept.into_iter().unzip();
        Ok((self.take(indices.clone(), weights)?, Some(indices)))
    }
}

/// The size of the values, without the unused parts of their buffers.
pub(crate) fn value_bytes(values: &ArrayRef) -> usize {
    values.to_data().get_slice_memory_size().unwrap_or_else(|_| values.get_array_memory_size())
}

pub(crate) fn take_rows(rows: &RecordBatch, indices: Vec<u32>) -> Result<RecordBatch, ArrowError> {
    if rows.num_columns() == 0 {
        return batch_of(&rows.schema(), Vec::new(), indices.len());
    }
    take_record_batch(rows, &UInt32Array::from(indices))
}

/// Repeats each row according to its weight. Rows with a negative weight are omitted.
pub(crate) fn expand(columns: &[ArrayRef], weights: &[i64], schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let rows = batch_of(schema, columns.to_vec(), weights.len())?;
    if weights.iter().all(|weight| *weight == 1) {
        return Ok(rows);
    }
    let repeat = |(index, weight): (usize, &i64)| {
        std::iter::repeat_n(index as u32, usize::try_from(*weight).unwrap_or_default())
    };
    take_rows(&rows, weights.iter().enumerate().flat_map(repeat).collect())
}
