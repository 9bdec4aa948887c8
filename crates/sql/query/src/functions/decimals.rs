//! Decimal multiplication and division with PostgreSQL's scale, up to 38 digits. DataFusion uses so large a scale that
//! few integer digits remain.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Decimal128Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Field, FieldRef, i256};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{Result, exec_datafusion_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use super::Function;

/// The functions that `*` and `/` become.
pub(crate) const PRODUCT: &str = "decimal_product";
pub(crate) const QUOTIENT: &str = "decimal_quotient";

/// The maximum scale of a result. Further digits are rounded.
pub(crate) const SCALE_MAX: i8 = 20;
/// The minimum scale of a quotient.
const QUOTIENT_SCALE_MIN: i8 = 16;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let product = Function::new(
        PRODUCT,
        Signature::any(2, Volatility::Immutable),
        |args, _| Ok(field(scale_of(args.arg_fields[0].data_type()) + scale_of(args.arg_fields[1].data_type()))),
        |args, _| {
            each(&args, |scales, scale| {
                let unit = power(scales.0 + scales.1 - scale);
                move |left, right| {
                    Ok(left.checked_mul(right).zip(unit).and_then(|(product, unit)| divide(product, unit)))
                }
            })
        },
    );
    vec![product.build(), quotient()]
}

pub(crate) fn quotient() -> Arc<ScalarUDF> {
    let quotient = Function::new(
        QUOTIENT,
        Signature::any(2, Volatility::Immutable),
        |args, _| {
            let scales = args.arg_fields.iter().map(|field| scale_of(field.data_type()));
            Ok(field(scales.max().unwrap_or_default().max(QUOTIENT_SCALE_MIN)))
        },
        |args, _| {
            each(&args, |scales, scale| {
                let shift = scale + scales.1 - scales.0;
                let (above, below) = (power(shift.max(0)), power((-shift).max(0)));
                move |left, right| {
                    if right == i256::ZERO {
                        return Err(ArrowError::DivideByZero);
                    }
                    let dividend = above.and_then(|above| left.checked_mul(above));
                    let divisor = below.and_then(|below| right.checked_mul(below));
                    Ok(dividend.zip(divisor).and_then(|(dividend, divisor)| divide(dividend, divisor)))
                }
            })
        },
    );
    quotient.build()
}

fn field(scale: i8) -> FieldRef {
    Arc::new(Field::new("numeric", DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale.min(SCALE_MAX)), true))
}

/// The scale of a decimal or integer type.
fn scale_of(data_type: &DataType) -> i8 {
    if let DataType::Decimal128(_, scale) = data_type { *scale } else { 0 }
}

fn power(digits: i8) -> Option<i256> {
    i256::from_i128(10).checked_pow(digits.unsigned_abs().into())
}

/// Builds a function with `operator` from the argument and result scales, and applies it to each pair. `None` from that
/// function means overflow.
fn each<F: Fn(i256, i256) -> Result<Option<i256>, ArrowError>>(
    args: &ScalarFunctionArgs,
    operator: impl FnOnce((i8, i8), i8) -> F,
) -> Result<ColumnarValue> {
    let side = |at: usize| -> Result<(ArrayRef, i8)> {
        let array = args.args[at].to_array(args.number_rows)?;
        let scale = scale_of(array.data_type());
        Ok((cast(&array, &DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale))?, scale))
    };
    let ((left, left_scale), (right, right_scale)) = (side(0)?, side(1)?);
    let scale = scale_of(args.return_field.data_type());
    let operator = operator((left_scale, right_scale), scale);
    let pairs = left.as_primitive::<Decimal128Type>().iter().zip(right.as_primitive::<Decimal128Type>().iter());
    let results = pairs.map(|pair| {
        let (Some(left), Some(right)) = pair else { return Ok(None) };
        let result = operator(i256::from_i128(left), i256::from_i128(right))?.and_then(i256::to_i128);
        let fits = result.filter(|result| result.unsigned_abs() < 10_u128.pow(DECIMAL128_MAX_PRECISION.into()));
        fits.map(Some).ok_or_else(|| exec_datafusion_err!("value overflows numeric format"))
    });
    let results: Decimal128Array = results.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(results.with_precision_and_scale(DECIMAL128_MAX_PRECISION, scale)?)))
}

/// Rounds to nearest, with ties away from zero.
fn divide(dividend: i256, divisor: i256) -> Option<i256> {
    let (quotient, rest) = (dividend.checked_div(divisor)?, dividend.checked_rem(divisor)?);
    let is_half = rest.wrapping_abs() >= divisor.wrapping_abs().wrapping_sub(rest.wrapping_abs());
    let away = if (dividend < i256::ZERO) == (divisor < i256::ZERO) { i256::ONE } else { i256::MINUS_ONE };
    if is_half && rest != i256::ZERO { quotient.checked_add(away) } else { Some(quotient) }
}
