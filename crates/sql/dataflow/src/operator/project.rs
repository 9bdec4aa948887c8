//! Expressions over each row.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;

use super::Operator;
use crate::codec::batch_of;
use crate::{DataflowError, ZBatch};

pub(crate) struct Project {
    pub expressions: Vec<Arc<dyn PhysicalExpr>>,
    pub schema: SchemaRef,
}

impl Operator for Project {
    fn step(&mut self, inputs: &[&ZBatch], _first: bool) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let rows = batch_of(&self.schema, evaluate(&self.expressions, input)?, input.len())?;
        Ok(ZBatch { rows, weights: input.weights.clone() })
    }

    fn retracts(&self) -> bool {
        false
    }
}

/// The values of `expressions` over the rows of `input`.
pub(crate) fn evaluate(expressions: &[Arc<dyn PhysicalExpr>], input: &ZBatch) -> Result<Vec<ArrayRef>, DataflowError> {
    let value = |expression: &Arc<dyn PhysicalExpr>| Ok(expression.evaluate(&input.rows)?.into_array(input.len())?);
    expressions.iter().map(value).collect()
}
