//! Expressions over each row.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::DataFusionError;
use datafusion::physical_expr::PhysicalExpr;

use super::{Operator, StepContext};
use crate::codec::batch_of;
use crate::{DataflowError, ZBatch, evaluate_rows};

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

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        self.expressions.clone()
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
