//! The rounding of floats to whole numbers, and the function `width_bucket`.
//!
//! PostgreSQL rounds when it converts a float to an integer, with ties to the even number, but DataFusion truncates:
//! 2.7 must become 3, not 2. So the planner inserts a rounding call before such a conversion.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, Float32Array, Float64Array, Int32Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Float32Type, Float64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use crate::Function;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let bucket = Function::new(
        "width_bucket",
        Signature::any(4, Volatility::Immutable),
        |_, _| Ok(Arc::new(Field::new("bucket", DataType::Int32, true))),
        |args, _| width_bucket(&args),
    );
    vec![round_to_even(), bucket.build()]
}

/// The number of the equal-width bucket that contains a value: 0 below the range, and the bucket count plus 1 above it.
fn width_bucket(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let numbers = |at: usize| cast(&args.args[at].to_array(args.number_rows)?, &DataType::Float64);
    let columns = (0..4).map(numbers).collect::<std::result::Result<Vec<_>, _>>()?;
    let bucket = |row: usize| {
        if columns.iter().any(|column| column.is_null(row)) {
            return Ok(None);
        }
        let value = |at: usize| columns[at].as_primitive::<Float64Type>().value(row);
        let operand = value(0);
        let low = value(1);
        let high = value(2);
        let count = value(3);
        if count < 1.0 || count >= f64::from(i32::MAX) {
            return exec_err!("count must be greater than zero and fit in a 32-bit integer");
        }
        if low == high || !low.is_finite() || !high.is_finite() || operand.is_nan() {
            return exec_err!("lower and upper bound must be different and finite, and the operand must be a number");
        }
        let part = (operand - low) / (high - low);
        Ok(Some(if part < 0.0 { 0 } else { (part * count).floor().min(count) as i32 + 1 }))
    };
    let buckets: Int32Array = (0..args.number_rows).map(bucket).collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(buckets)))
}

/// The nearest whole number of the same type.
pub fn round_to_even() -> Arc<ScalarUDF> {
    let round = Function::new(
        "daybook_round",
        Signature::any(1, Volatility::Immutable),
        |args, _| Ok(Arc::clone(&args.arg_fields[0])),
        |args, _| Ok(ColumnarValue::Array(rounded(&args.args[0].to_array(args.number_rows)?)?)),
    );
    round.build()
}

/// Rounds to the nearest integer. Ties go to even.
pub(super) fn rounded(array: &ArrayRef) -> Result<ArrayRef> {
    let rounded: Arc<dyn Array> = match array.data_type() {
        DataType::Float64 => {
            let rounded: Float64Array = array.as_primitive::<Float64Type>().unary(f64::round_ties_even);
            Arc::new(rounded)
        }
        DataType::Float32 => {
            let rounded: Float32Array = array.as_primitive::<Float32Type>().unary(f32::round_ties_even);
            Arc::new(rounded)
        }
        _ => Arc::clone(array),
    };
    Ok(rounded)
}
