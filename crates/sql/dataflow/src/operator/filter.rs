//! The incremental operator for `WHERE` and `HAVING`.
//!
//! It passes on each changed row for which the predicate is true, with its *weight* (+1 for an insertion, -1 for a
//! retraction) unchanged. It needs no state, because the retraction of a row gets the same answer as its insertion.
//! Conditions on `now()` do not have that property, and are in `time_filter.rs`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, BooleanArray};
use datafusion::arrow::compute::{filter_record_batch, prep_null_mask_filter};
use datafusion::common::cast::as_boolean_array;
use datafusion::physical_expr::PhysicalExpr;

use super::project::evaluate_one;
use super::{Operator, StepContext};
use crate::{DataflowError, Effect, ZBatch};

pub(crate) struct Filter {
    pub predicate: Arc<dyn PhysicalExpr>,
}

impl Operator for Filter {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let holds = evaluate_one(&self.predicate, input)?;
        keep(input, as_boolean_array(&holds)?)
    }

    /// The caller takes out the rows over which these expressions fail, and reports them as errors of the view.
    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        vec![Arc::clone(&self.predicate)]
    }

    /// Says which output rows can be wrong if an expression has failed for an input row, so that only reads of those
    /// fail.
    fn effect(&self, _input: usize) -> Effect {
        Effect::Filter(Arc::clone(&self.predicate))
    }
}

/// Keeps the rows where `holds` is true, treating null as false.
pub(crate) fn keep(input: &ZBatch, holds: &BooleanArray) -> Result<ZBatch, DataflowError> {
    let holds = if holds.nulls().is_some() { prep_null_mask_filter(holds) } else { holds.clone() };
    if !holds.has_false() {
        return Ok(input.clone());
    }
    let rows = filter_record_batch(&input.rows, &holds)?;
    let weights = holds.values().set_indices().map(|index| input.weights[index]).collect();
    Ok(ZBatch { rows, weights })
}
