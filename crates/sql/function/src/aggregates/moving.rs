//! Floating-point aggregates over a moving window frame, as in `sum(x) OVER (ROWS 2 PRECEDING)`.
//!
//! DataFusion subtracts each value that leaves the frame. That does not undo its rounding error or an infinity: after
//! `1e20` has left, the sum of `1` and `1` can be 0. As in PostgreSQL, each frame is therefore aggregated again from
//! its start.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, new_empty_array};
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use datafusion::physical_expr::PhysicalExpr;

#[derive(Debug)]
pub(super) struct Recomputed {
    function: Arc<AggregateUDF>,
    result: FieldRef,
    schema: Schema,
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    fields: Vec<FieldRef>,
    is_distinct: bool,
    /// The values in the frame, one array for each argument.
    frame: Vec<ArrayRef>,
}

impl Recomputed {
    pub(super) fn new(function: Arc<AggregateUDF>, args: &AccumulatorArgs<'_>) -> Self {
        Self {
            function,
            result: Arc::clone(&args.return_field),
            schema: args.schema.clone(),
            arguments: args.exprs.to_vec(),
            fields: args.expr_fields.to_vec(),
            is_distinct: args.is_distinct,
            frame: args.expr_fields.iter().map(|field| new_empty_array(field.data_type())).collect(),
        }
    }
}

impl Accumulator for Recomputed {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for (frame, added) in self.frame.iter_mut().zip(values) {
            *frame = concat(&[frame.as_ref(), added.as_ref()])?;
        }
        Ok(())
    }

    /// Rows leave the frame in the order in which they entered it.
    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for (frame, removed) in self.frame.iter_mut().zip(values) {
            let Some(rest) = frame.len().checked_sub(removed.len()) else {
                return internal_err!("more rows left a window frame than entered it");
            };
            *frame = frame.slice(removed.len(), rest);
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut accumulator = self.function.accumulator(AccumulatorArgs {
            return_field: Arc::clone(&self.result),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: self.function.name(),
            is_distinct: self.is_distinct,
            exprs: &self.arguments,
            expr_fields: &self.fields,
        })?;
        accumulator.update_batch(&self.frame)?;
        accumulator.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.frame.iter().map(Array::get_array_memory_size).sum::<usize>()
    }
}
