//! The incremental operator for `UNION ALL`. It passes on the changes of all its inputs with their weights, and needs
//! no state. For `UNION`, the plan has an aggregate after it that removes the duplicates.

use datafusion::arrow::datatypes::SchemaRef;

use super::{Operator, StepContext};
use crate::{DataflowError, Effect, ZBatch};

pub(crate) struct Union {
    pub schema: SchemaRef,
}

impl Operator for Union {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        Ok(ZBatch::concat(&self.schema, inputs.iter().copied().cloned().collect())?)
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::SameColumns
    }
}
