//! Maps each row to any number of rows with a DataFusion operator (UNNEST). The weight is passed through as the last
//! column.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, Field, Int64Type, Schema, SchemaRef};

use super::{Operator, StepContext};
use crate::batch_plan::SlotPlan;
use crate::codec::batch_of;
use crate::{DataflowError, ZBatch};

pub(crate) struct FlatMap {
    /// Over rows of `input`, giving the output with the weight last.
    pub plan: SlotPlan,
    /// With the weight.
    pub input: SchemaRef,
    /// Without the weight.
    pub output: SchemaRef,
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
}
