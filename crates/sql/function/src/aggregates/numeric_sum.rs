//! The sum of `numeric` values that have no fixed scale.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use daybook_value::{NUMERIC, NumericError, NumericSum};

use crate::number_casts::{numeric_failure, numerics_of};

/// The dataflow recognizes this function by its name.
pub static NUMERIC_SUM: LazyLock<Arc<AggregateUDF>> = LazyLock::new(|| {
    let state = Arc::new(vec![DataType::Binary]);
    Arc::new(create_udaf(
        "numeric_sum",
        vec![NUMERIC],
        Arc::new(NUMERIC),
        Volatility::Immutable,
        Arc::new(|_| Ok(Box::<Total>::default())),
        state,
    ))
});

#[derive(Debug, Default)]
struct Total(NumericSum);

impl Total {
    fn add(&mut self, values: &ArrayRef, weight: i64) -> Result<()> {
        numerics_of(values)?.iter().flatten().for_each(|value| self.0.add(value, weight));
        Ok(())
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.0.value().map(|sum| sum.encode()).transpose().map(ScalarValue::LargeBinary).map_err(numeric_failure)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let mut bytes = Vec::new();
        self.0.encode(&mut bytes);
        Ok(vec![ScalarValue::Binary(Some(bytes))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for mut bytes in states[0].as_binary::<i32>().iter().flatten() {
            self.0.merge(&NumericSum::decode(&mut bytes).ok_or_else(|| numeric_failure(NumericError::Malformed))?);
        }
        Ok(())
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.0.bytes()
    }
}
