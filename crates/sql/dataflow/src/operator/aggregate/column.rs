//! Builds the output column of one aggregate call during a *step*, which is one incremental update of a materialized
//! view.
//!
//! For each changed group, `operator/aggregate.rs` appends the value of the call before the change, and then its value
//! afterwards. If no call has changed, it removes both again. This file computes a value from the stored totals, such
//! as an average from a sum and a count, with the same rounding and overflow as a query. `finish` converts the values
//! to an Arrow array.
//!
//! `Kind` says which function a call is. `Sum` has the totals of one call in one group, and its `carry` is not 0 if the
//! sum exceeds 128 bits. An `Extreme` has the type and the encoding of the values of `min`, `max` or a percentile.

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, BooleanArray, Decimal128Array, Float64Array, Int64Array, LargeBinaryArray, StringArray, UInt64Array,
    new_null_array,
};
use datafusion::arrow::datatypes::{Decimal128Type, DecimalType, i256};
use datafusion::common::exec_datafusion_err;

use super::{Extreme, Kind, Sum};
use crate::DataflowError;

/// The values so far. `Encoded` has bytes: a value in Arrow's row format for `min`, `max` and percentiles, an encoded
/// `numeric` for its sum, or the text of the state of a user-defined aggregate (`Kind::Fold`).
pub(super) enum Column {
    Integer(Vec<Option<i128>>),
    Float(Vec<Option<f64>>),
    Bool(Vec<Option<bool>>),
    Encoded(Vec<Option<Box<[u8]>>>),
}

impl Column {
    pub fn new(kind: &Kind) -> Self {
        match kind {
            Kind::SumFloat | Kind::AvgFloat | Kind::AvgInt => Self::Float(Vec::new()),
            Kind::BoolAnd | Kind::BoolOr => Self::Bool(Vec::new()),
            Kind::Extreme { .. } | Kind::Percentile { .. } | Kind::SumNumeric | Kind::Fold { .. } => {
                Self::Encoded(Vec::new())
            }
            _ => Self::Integer(Vec::new()),
        }
    }

    pub fn push(&mut self, kind: &Kind, sum: &Sum) -> Result<(), DataflowError> {
        let some = sum.count > 0;
        match self {
            Self::Integer(values) => values.push(match kind {
                Kind::Count => Some(sum.count.into()),
                Kind::SumDecimal { precision, .. }
                    if sum.carry != 0 || !Decimal128Type::is_valid_decimal_precision(sum.integer, *precision) =>
                {
                    return Err(exec_datafusion_err!("value overflows numeric format").into());
                }
                Kind::AvgDecimal { precision, scale, factor } if some => {
                    Some(average(sum, *precision, *scale, *factor)?)
                }
                _ => some.then_some(sum.integer),
            }),
            Self::Float(values) => {
                let float = sum.float.as_ref().map_or(0.0, |float| float.value());
                values.push(some.then_some(match kind {
                    Kind::AvgInt => sum.integer as f64 / sum.count as f64,
                    Kind::AvgFloat => float / sum.count as f64,
                    _ => float,
                }));
            }
            // For these calls, `count` is the number of true values, and `integer` that of false ones.
            Self::Bool(values) => {
                let trues = sum.count > 0;
                let falses = sum.integer > 0;
                let value = if *kind == Kind::BoolAnd { !falses } else { trues };
                values.push((trues || falses).then_some(value));
            }
            Self::Encoded(values) => {
                let value = sum.numeric.as_ref().and_then(|sum| sum.value()).map(|sum| sum.encode()).transpose();
                values.push(value.map_err(|error| exec_datafusion_err!("{error}"))?.map(Into::into));
            }
        }
        Ok(())
    }

    pub fn push_extreme(&mut self, value: Option<Box<[u8]>>) {
        if let Self::Encoded(values) = self {
            values.push(value);
        }
    }

    pub fn push_count(&mut self, count: usize) {
        if let Self::Integer(values) = self {
            values.push(Some(count as i128));
        }
    }

    /// Whether the last two values are equal.
    pub fn ends_equal(&self) -> bool {
        fn equal<T: PartialEq>(values: &[T]) -> bool {
            matches!(values, [.., before, after] if before == after)
        }
        match self {
            Self::Integer(values) => equal(values),
            // Compare bits, so that NaN equals itself.
            Self::Float(values) => {
                matches!(&values[..], [.., a, b] if a.map(f64::to_bits) == b.map(f64::to_bits))
            }
            Self::Bool(values) => equal(values),
            Self::Encoded(values) => equal(values),
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Integer(values) => values.len(),
            Self::Float(values) => values.len(),
            Self::Bool(values) => values.len(),
            Self::Encoded(values) => values.len(),
        }
    }

    pub fn truncate(&mut self, rows: usize) {
        match self {
            Self::Integer(values) => values.truncate(rows),
            Self::Float(values) => values.truncate(rows),
            Self::Bool(values) => values.truncate(rows),
            Self::Encoded(values) => values.truncate(rows),
        }
    }

    pub fn finish(self, kind: &Kind, extremes: &[Extreme]) -> Result<ArrayRef, DataflowError> {
        Ok(match self {
            Self::Float(values) => Arc::new(Float64Array::from(values)),
            Self::Bool(values) => Arc::new(BooleanArray::from(values)),
            Self::Integer(values) => match kind {
                Kind::SumDecimal { precision, scale } | Kind::AvgDecimal { precision, scale, .. } => {
                    Arc::new(Decimal128Array::from(values).with_precision_and_scale(*precision, *scale)?)
                }
                // Sums wrap as DataFusion's do.
                Kind::SumUnsigned => {
                    Arc::new(values.into_iter().map(|value| value.map(|value| value as u64)).collect::<UInt64Array>())
                }
                _ => Arc::new(values.into_iter().map(|value| value.map(|value| value as i64)).collect::<Int64Array>()),
            },
            Self::Encoded(values) if matches!(kind, Kind::Fold { .. }) => {
                Arc::new(StringArray::try_from_binary(values.into_iter().collect())?)
            }
            Self::Encoded(values) => {
                let (Kind::Extreme { at, .. } | Kind::Percentile { at, .. }) = kind else {
                    return Ok(Arc::new(values.into_iter().collect::<LargeBinaryArray>()));
                };
                // The codec decodes only whole columns, so a missing value is replaced by the encoding of NULL.
                let codec = &extremes[*at].codec;
                let null = codec.encode(&[new_null_array(&extremes[*at].data_type, 1)])?;
                let rows = values.iter().map(|value| value.as_deref().unwrap_or_else(|| null.row(0)));
                codec.decode(rows)?.remove(0)
            }
        })
    }
}

/// The average as DataFusion gives it: rounded towards zero at the result's scale, an error if it has too many digits.
fn average(sum: &Sum, precision: u8, scale: i8, factor: i128) -> Result<i128, DataflowError> {
    let count = i128::from(sum.count);
    let value = match sum.integer.checked_mul(factor) {
        Some(scaled) => Some(scaled / count),
        None => {
            let scaled = i256::from_i128(sum.integer).wrapping_mul(i256::from_i128(factor));
            scaled.wrapping_div(i256::from_i128(count)).to_i128()
        }
    };
    let fits = |value: &i128| Decimal128Type::validate_decimal_precision(*value, precision, scale).is_ok();
    let value = value.filter(fits).ok_or_else(|| exec_datafusion_err!("Arithmetic Overflow in AvgAccumulator"))?;
    Ok(value)
}
