//! The incremental operator for a select list: it computes expressions over each changed row, and keeps the row's
//! *weight* (+1 for an insertion, -1 for a retraction).
//!
//! It needs no state, because the retraction of a row gives the same values as its insertion. A computed text or array
//! can be far larger than its input, so the operator estimates its output from a sample first. The other operators
//! evaluate their expressions with the functions at the end of this file.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::DataFusionError;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;

use super::{Operator, StepContext};
use crate::batch::{take_rows, value_bytes};
use crate::codec::batch_of;
use crate::{DataflowError, Effect, ZBatch, evaluate_rows};

/// To estimate the size of computed values, one in this many rows is evaluated first, up to a maximum.
const ROWS_PER_SAMPLE: usize = 32;
const SAMPLES_MAX: usize = 8;

pub(crate) struct Project {
    pub expressions: Vec<Arc<dyn PhysicalExpr>>,
    pub schema: SchemaRef,
}

impl Operator for Project {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let rows = batch_of(&self.schema, evaluate(&self.expressions, input)?, input.len())?;
        Ok(ZBatch { rows, weights: input.weights.clone() })
    }

    /// Estimates what a step would add to `input`. The caller divides an input for which that is too much.
    fn added_bytes(&self, input: &ZBatch) -> Result<usize, DataflowError> {
        let samples = (input.len() / ROWS_PER_SAMPLE).min(SAMPLES_MAX);
        let columns = self.expressions.iter().zip(self.schema.fields());
        let mut computed = columns
            .filter(|(value, field)| !field.data_type().is_primitive() && value.downcast_ref::<Column>().is_none())
            .peekable();
        if samples == 0 || computed.peek().is_none() {
            return Ok(0);
        }

        let distance = input.len() / samples;
        let sample = take_rows(&input.rows, (0..samples).map(|at| (at * distance + distance / 2) as u32).collect())?;
        let mut bytes = 0;
        for (expression, _) in computed {
            bytes += value_bytes(&evaluate_rows(expression, &sample)?.0);
        }
        Ok(bytes.saturating_mul(distance))
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        self.expressions.clone()
    }

    /// Says which output rows can be wrong if an expression has failed for an input row, so that only reads of those
    /// fail.
    fn effect(&self, _input: usize) -> Effect {
        Effect::computing(&self.expressions)
    }
}

/// The values of `expressions` over the rows of `input`.
pub(crate) fn evaluate(expressions: &[Arc<dyn PhysicalExpr>], input: &ZBatch) -> Result<Vec<ArrayRef>, DataflowError> {
    expressions.iter().map(|expression| evaluate_one(expression, input)).collect()
}

/// Fails only if a row fails alone. In a batch, DataFusion can evaluate an operand that it would omit for one row.
pub(crate) fn evaluate_one(expression: &Arc<dyn PhysicalExpr>, input: &ZBatch) -> Result<ArrayRef, DataflowError> {
    let (values, mut failed) = evaluate_rows(expression, &input.rows)?;
    failed.pop().map_or(Ok(values), |(_, error)| Err(DataFusionError::External(Box::new(error)).into()))
}
