//! The operators `+`, `-`, `*`, `/` and `%` for integers, decimals and floats. As in PostgreSQL, an overflow and a
//! division by zero are errors, and do not wrap around or give an infinity. The planner replaces each such operator by
//! a call of [`checked_operator`].
//!
//! These are functions because the optimizer's rules for operators, such as `x * 1.0 = x`, change scales and NaNs.
//!
//! The call gets a NULL of the result type as a third argument, from which `type_of_last` derives its type.
//! `with_setting` passes the name of the operator to `compute`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Float64Array};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::compute::kernels::numeric::{add, div, mul, rem, sub};
use datafusion::arrow::compute::{cast, try_binary};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, Signature, Volatility, lit};
use datafusion::physical_expr_common::datum::apply;

use crate::Function;
use crate::number_casts::type_of_last;

/// An arithmetic operation that fails on overflow. `name` is `plus`, `minus`, `times`, `divided` or `remainder`. The
/// operands have the type `result`, or are decimals.
pub fn checked_operator(name: &'static str, left: Expr, right: Expr, result: &DataType) -> Result<Expr> {
    let function = Function::new(name, Signature::any(3, Volatility::Immutable), type_of_last, compute);
    Ok(function.with_setting(name).build().call(vec![left, right, lit(ScalarValue::try_new_null(result)?)]))
}

fn compute(args: ScalarFunctionArgs, name: &str) -> Result<ColumnarValue> {
    let kind = args.return_type();
    if kind.is_floating() {
        return floats(&args, name).map(ColumnarValue::Array);
    }
    if let Some(results) = short_decimals(&args, name) {
        return Ok(ColumnarValue::Array(results));
    }
    let kernel = match name {
        "plus" => add,
        "minus" => sub,
        "times" => mul,
        "divided" => div,
        _ => rem,
    };
    apply(&args.args[0], &args.args[1], |left, right| {
        let result = kernel(left, right)?;
        let Some(decimals) = result.as_primitive_opt::<Decimal128Type>() else { return Ok(result) };
        Ok(Arc::new(decimals.clone().with_data_type(kind.clone())))
    })
}

/// The sum, difference or product of decimals whose digits fit in 64 bits. Their results cannot overflow 128 bits, so this
/// is several times as fast as Arrow's kernel, which checks each step. `None` for all other operands.
fn short_decimals(args: &ScalarFunctionArgs, name: &str) -> Option<ArrayRef> {
    let DataType::Decimal128(_, scale) = *args.return_type() else { return None };
    let operand = |at: usize| args.args[at].to_array(1).ok()?.as_primitive_opt::<Decimal128Type>().cloned();
    let both = [operand(0)?, operand(1)?];
    let unit = |at: usize| 10_i64.checked_pow(u32::try_from(scale - both[at].scale()).ok()?);
    let product = |left: i64, right: i64| i128::from(left).wrapping_mul(right.into());

    let results = match name {
        "times" if both[0].scale() + both[1].scale() == scale => combine(&both, product),
        "plus" | "minus" => {
            let left_unit = unit(0)?;
            let right_unit = if name == "plus" { unit(1)? } else { -unit(1)? };
            combine(&both, move |left, right| product(left, left_unit).wrapping_add(product(right, right_unit)))
        }
        _ => None,
    };
    Some(Arc::new(results?.with_data_type(args.return_type().clone())))
}

/// One of the operands can be a constant. `None` if a value has more than 64 bits.
fn combine([left, right]: &[Decimal128Array; 2], compute: impl Fn(i64, i64) -> i128) -> Option<Decimal128Array> {
    // The upper half of a short value only repeats its sign. This loop has no branch, and so gets vector instructions.
    let long_bits = |value: &i128| (value >> 64) as i64 ^ (*value as i64 >> 63);
    if [left, right].iter().any(|side| side.values().iter().fold(0, |bits, value| bits | long_bits(value)) != 0) {
        return None;
    }
    let each = |(left, right): (&i128, &i128)| compute(*left as i64, *right as i64);

    let (results, nulls) = match (&left.values()[..], &right.values()[..]) {
        ([_], [_]) => return None,
        ([constant], values) if left.is_valid(0) => {
            (Vec::from_iter(values.iter().map(|value| each((constant, value)))), right.nulls().cloned())
        }
        (values, [constant]) if right.is_valid(0) => {
            (Vec::from_iter(values.iter().map(|value| each((value, constant)))), left.nulls().cloned())
        }
        (first, second) if first.len() == second.len() => {
            (Vec::from_iter(first.iter().zip(second).map(each)), NullBuffer::union(left.nulls(), right.nulls()))
        }
        _ => return None,
    };
    Some(Decimal128Array::new(results.into(), nulls))
}

/// A double has enough digits that rounding its result to a `real` gives the result of `real` arithmetic.
fn floats(args: &ScalarFunctionArgs, name: &str) -> Result<ArrayRef> {
    let side = |at: usize| -> Result<Float64Array> {
        Ok(cast(&args.args[at].to_array(args.number_rows)?, &DataType::Float64)?.as_primitive::<Float64Type>().clone())
    };
    let operator: fn(f64, f64) -> f64 = match name {
        "plus" => |a, b| a + b,
        "minus" => |a, b| a - b,
        "times" => |a, b| a * b,
        "divided" => |a, b| a / b,
        _ => |a, b| a % b,
    };
    let divides = matches!(name, "divided" | "remainder");
    let scales = matches!(name, "times" | "divided");
    let is_real = *args.return_type() == DataType::Float32;
    let results: Float64Array = try_binary(&side(0)?, &side(1)?, |a, b| {
        let result = if is_real { f64::from(operator(a, b) as f32) } else { operator(a, b) };
        let problem = match result {
            _ if result.is_normal() => return Ok(result),
            _ if divides && b == 0.0 && !a.is_nan() => return Err(ArrowError::DivideByZero),
            // Arrow sorts a NaN with a negative sign first.
            _ if result.is_nan() => return Ok(f64::NAN),
            _ if result.is_infinite() && a.is_finite() && b.is_finite() => "overflow",
            0.0 if scales && a != 0.0 && b != 0.0 && b.is_finite() => "underflow",
            _ => return Ok(result),
        };
        Err(ArrowError::ArithmeticOverflow(problem.to_owned()))
    })?;
    Ok(cast(&results, args.return_type())?)
}
