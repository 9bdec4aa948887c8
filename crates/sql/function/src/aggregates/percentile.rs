//! The aggregate `approx_percentile`. An exact percentile must keep all values, which is too much for a materialized
//! view. This one rounds each value to a few significant bits, and returns the exact `percentile_disc` of the rounded
//! values. Its relative error is at most 1/128.
//!
//! The state is a count for each rounded value. It does not depend on the order of the rows, and a row can be removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::DataType::{Binary, Float64};
use datafusion::arrow::datatypes::Float64Type;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, ColumnarValue, ScalarUDF, Volatility, create_udaf, create_udf,
};
use datafusion::physical_expr::expressions::Literal;
use daybook_text::sqlstate;

use crate::failure;

/// Leaves 64 values for each power of two, and a relative error of at most 1/128. Stored views depend on it.
const DROPPED_BITS: u32 = f64::MANTISSA_DIGITS - 7;

/// Takes a rounded value and the fraction. The dataflow recognizes this function by its name.
pub(super) fn aggregate() -> Arc<AggregateUDF> {
    let result = Arc::new(Float64);
    let state = Arc::new(vec![Binary]);
    let new = Arc::new(accumulator);
    Arc::new(create_udaf("approx_percentile", vec![Float64, Float64], result, Volatility::Immutable, new, state))
}

/// The planner applies this function to the values of the aggregate.
pub(super) fn rounding() -> Arc<ScalarUDF> {
    let call = |arguments: &[ColumnarValue]| {
        let values = arguments[0].to_array(1)?;
        Ok(ColumnarValue::Array(Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(rounded))))
    };
    Arc::new(create_udf("daybook_rounded", vec![Float64], Float64, Volatility::Immutable, Arc::new(call)))
}

fn rounded(value: f64) -> f64 {
    if value.is_nan() {
        return f64::NAN;
    }

    let nearest = f64::from_bits((value.to_bits() + (1 << (DROPPED_BITS - 1))) & (u64::MAX << DROPPED_BITS));
    // Adding zero removes the sign of -0.
    if value.is_finite() { nearest.clamp(f64::MIN, f64::MAX) + 0.0 } else { value }
}

fn accumulator(args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
    match args.exprs[1].downcast_ref::<Literal>().map(Literal::value) {
        Some(&ScalarValue::Float64(Some(fraction @ 0.0..=1.0))) => {
            Ok(Box::new(Counts { fraction, counts: BTreeMap::new() }))
        }
        _ => Err(failure(
            sqlstate::INVALID_PARAMETER_VALUE,
            "the fraction of approx_percentile must be a constant between 0 and 1",
        )),
    }
}

#[derive(Debug)]
struct Counts {
    fraction: f64,
    /// The number of rows for each rounded value. The key is the result of [`ordered`], so it sorts like the value.
    counts: BTreeMap<i64, i64>,
}

/// Converts the bits of a float to an integer with the same order, and back.
fn ordered(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

impl Counts {
    fn add(&mut self, values: &ArrayRef, weight: i64) {
        for value in values.as_primitive::<Float64Type>().iter().flatten() {
            *self.counts.entry(ordered(value.to_bits() as i64)).or_default() += weight;
        }
    }
}

impl Accumulator for Counts {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1);
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let total: i64 = self.counts.values().sum();
        let mut remaining = ((self.fraction * total as f64).ceil() as i64).max(1);
        let found = self.counts.iter().find(|(_, count)| {
            remaining -= **count;
            remaining <= 0
        });
        Ok(ScalarValue::Float64(found.map(|(value, _)| f64::from_bits(ordered(*value) as u64))))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let numbers = self.counts.iter().flat_map(|(value, count)| [*value, *count]);
        Ok(vec![ScalarValue::Binary(Some(numbers.flat_map(i64::to_le_bytes).collect()))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in states[0].as_binary::<i32>().iter().flatten() {
            for [value, count] in state.as_chunks::<8>().0.as_chunks::<2>().0 {
                *self.counts.entry(i64::from_le_bytes(*value)).or_default() += i64::from_le_bytes(*count);
            }
        }
        Ok(())
    }

    fn size(&self) -> usize {
        // The nodes of the map are about half full.
        size_of::<Self>() + 2 * self.counts.len() * size_of::<(i64, i64)>()
    }
}
