//! The incremental operator for `unnest`, which turns each row into one row for each element of an array.
//!
//! It has no state, and runs DataFusion's own operator over the changed rows. Each has a *weight*, +1 for an insertion
//! and -1 for a retraction. That operator knows nothing of weights, so the weight is passed through as an additional
//! last column. Retracting a row thus retracts all its elements.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, ListArray};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, Field, Int64Type, Schema, SchemaRef};

use super::{Operator, StepContext};
use crate::batch::value_bytes;
use crate::batch_plan::SlotPlan;
use crate::codec::batch_of;
use crate::step_memory::ROW_BYTES;
use crate::{DataflowError, Effect, ZBatch};

pub(crate) struct FlatMap {
    /// DataFusion's operator. It gets batches with the schema `input`, and returns the output with the weight last.
    pub plan: SlotPlan,
    /// The columns of the input whose elements become rows.
    pub lists: Vec<usize>,
    /// The columns of the input, followed by the weight.
    pub input: SchemaRef,
    /// The columns of the output, without the weight.
    pub output: SchemaRef,
    /// The columns that are not unnested, each with its index in the output and in the input.
    pub copied: Vec<(usize, usize)>,
}

/// `schema` with a last column for the weight.
pub(crate) fn with_weight(schema: &Schema) -> SchemaRef {
    let weight = Arc::new(Field::new("__weight", Int64Type::DATA_TYPE, false));
    let fields = schema.fields().iter().cloned().chain([weight]).collect::<Vec<_>>();
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

impl Operator for FlatMap {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let weights: ArrayRef = Arc::new(Int64Array::from(input.weights.clone()));
        let columns = input.rows.columns().iter().cloned().chain([weights]).collect();
        let rows = batch_of(&self.input, columns, input.len())?;
        let width = self.output.fields().len();
        let part = |rows: datafusion::arrow::array::RecordBatch| {
            let weights = rows.column(width).as_primitive::<Int64Type>().values().to_vec();
            let rows = batch_of(&self.output, rows.columns()[..width].to_vec(), weights.len())?;
            Ok(ZBatch { rows, weights })
        };
        let parts = self.plan.run(vec![rows])?.into_iter().map(part).collect::<Result<_, DataflowError>>()?;
        Ok(ZBatch::concat(&self.output, parts)?)
    }

    /// Estimates the size of the output, so that the caller can divide a large input. Each element gets a copy of the
    /// other columns of its row.
    fn added_bytes(&self, input: &ZBatch) -> Result<usize, DataflowError> {
        let mut lists: Vec<&ListArray> = Vec::new();
        let mut texts = Vec::new();
        let mut other_bytes = ROW_BYTES;
        for (at, column) in input.rows.columns().iter().enumerate() {
            if self.lists.contains(&at) {
                lists.extend(column.as_list_opt::<i32>());
            } else if let Some(column) = column.as_string_opt::<i32>() {
                texts.push(column);
            } else {
                other_bytes += value_bytes(column) / input.len().max(1);
            }
        }

        let of_row = |row: usize| {
            let elements = lists.iter().map(|list| list.value_length(row) as usize).max().unwrap_or(0);
            let text_bytes: usize = texts.iter().map(|text| text.value_length(row) as usize).sum();
            elements.saturating_mul(other_bytes + text_bytes)
        };
        Ok((0..input.len()).map(of_row).fold(0, usize::saturating_add))
    }

    /// If an expression has failed for an input row, only the output rows with its values in the copied columns can be
    /// wrong.
    fn effect(&self, _input: usize) -> Effect {
        Effect::copying(self.copied.iter().copied())
    }
}
