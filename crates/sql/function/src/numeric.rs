//! The operators and functions whose result is a `numeric` without a fixed scale, such as the quotient of two decimals,
//! or `sqrt` of one.
//!
//! In PostgreSQL, each such result has its own number of decimal places, which Arrow's decimals cannot express. So the
//! planner replaces these operations by [`numeric_call`]. It accepts numbers of any type, and computes with
//! `daybook_value::Numeric`. Frequent operations first try the faster `small_numerics`.
//!
//! `NUMERIC` is the binary Arrow type that holds such values. DataFusion's planner first sees approximate types, in
//! which the decimal type `STAND_IN` takes its place. Our *typing pass* then gives each expression its real type and
//! function.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Int8Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, Signature, Volatility, lit};
use daybook_text::sqlstate;
use daybook_value::Rounding::{Down, Nearest, TowardZero, Up};
use daybook_value::{NUMERIC, Numeric, NumericError, PACKED_NUMERIC, SmallNumeric, unpack_numerics};

use crate::builder::Returns;
use crate::number_casts::{numeric_array, numeric_failure, numerics_of};
use crate::small_numerics::{Results, SmallNumerics};
use crate::work_limit::check_interruption;
use crate::{Form, Function, STAND_IN, external, failure};

/// The factorial of the next number has too many digits.
const FACTORIAL_MAX: i128 = 32_177;

const PREFIX: &str = "numeric_";
const PACKED_PREFIX: &str = "packed_";

/// Declares to the planner the functions that DataFusion lacks for decimals. The typing pass replaces their calls.
pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let exact: Returns = |_, _| Ok(field(STAND_IN));
    let whole: Returns = |_, _| Ok(field(DataType::Int32));
    let first: Returns = |args, _| Ok(field(args.arg_fields[0].data_type().clone()));
    let declare = |(name, count, returns)| {
        Function::new(name, Signature::any(count, Volatility::Immutable), returns, |_, _| {
            internal_err!("a call has no type")
        })
        .build()
    };
    [
        ("div", 2, exact),
        ("factorial", 1, exact),
        ("gcd", 2, first),
        ("lcm", 2, first),
        ("min_scale", 1, whole),
        ("scale", 1, whole),
        ("trim_scale", 1, exact),
    ]
    .map(declare)
    .into()
}

fn field(kind: DataType) -> FieldRef {
    Arc::new(Field::new("value", kind, true))
}

/// Calls one of the functions in `evaluate`. Its name in the plan begins with `numeric_`.
pub fn numeric_call(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    if arguments.is_empty() {
        return Err(failure(sqlstate::UNDEFINED_FUNCTION, format!("function {name} requires arguments")));
    }
    Ok(operation(PREFIX, name, |_, _| Ok(field(NUMERIC))).call(arguments))
}

/// Like [`numeric_call`], with a result in the form [`Form::Number`].
pub fn packed_numeric_call(name: &str, arguments: Vec<Expr>) -> Expr {
    operation(PACKED_PREFIX, name, |_, _| Ok(field(PACKED_NUMERIC))).call(arguments)
}

/// The `name` with which one of the two functions above has made this call. It also accepts packed arguments.
pub fn numeric_operation(call: &ScalarFunction) -> Option<&str> {
    let function = call.func.inner().downcast_ref::<Function>()?;
    let name = function.name.strip_prefix(PREFIX).or_else(|| function.name.strip_prefix(PACKED_PREFIX))?;
    (name == function.setting).then_some(name)
}

fn operation(prefix: &str, name: &str, returns: Returns) -> Arc<ScalarUDF> {
    let mut function = Function::new("", Signature::variadic_any(Volatility::Immutable), returns, each_row);
    function.name = format!("{prefix}{name}").into();
    function.with_setting(name).build()
}

/// -1, 0 or 1, as the `packed` number is below, at or above the constant with this sort `key`.
pub fn numeric_order(packed: Expr, key: Vec<u8>) -> Expr {
    let signature = Signature::any(2, Volatility::Immutable);
    let function = Function::new(
        "order_of_numeric",
        signature,
        |_, _| Ok(field(DataType::Int8)),
        |args, _| {
            let ColumnarValue::Scalar(ScalarValue::Binary(Some(key))) = &args.args[1] else {
                return internal_err!("a number is compared with a constant");
            };
            let numbers = args.args[0].to_array(args.number_rows)?;

            // A key lacks only the scale, and any scale that has room for its digits will do.
            let constant = (0..=u8::MAX).find_map(|scale| SmallNumeric::decode(&[&key[..], &[0, scale]].concat()));
            let small = SmallNumerics::of(&numbers).zip(constant);
            let orders =
                small.and_then(|(small, constant)| small.convert::<Int8Type>(|own| Some(own.compare(constant)? as i8)));
            let orders = orders.unwrap_or_else(|| {
                let encoded = unpack_numerics(numbers.as_binary_view());
                encoded.as_binary::<i64>().iter().map(|own| Some(Numeric::key(own?).cmp(key) as i8)).collect()
            });
            Ok(ColumnarValue::Array(Arc::new(orders)))
        },
    );
    function.build().call(vec![packed, lit(key)])
}

/// The sum of the elements that are not NULL.
pub fn sum_of_array(array: Expr) -> Expr {
    let function = Function::new(
        "sum_of_array",
        Signature::any(1, Volatility::Immutable),
        |_, _| Ok(field(NUMERIC)),
        |args, _| {
            let sum =
                |list: ArrayRef| Ok(numerics_of(&list)?.into_iter().flatten().reduce(|sum, value| sum.plus(&value)));
            let lists = args.args[0].to_array(args.number_rows)?;
            let sums =
                lists.as_list::<i32>().iter().map(|list| list.map_or(Ok(None), sum)).collect::<Result<Vec<_>>>()?;
            numeric_array(&sums).map(ColumnarValue::Array)
        },
    );
    function.build().call(vec![array])
}

fn each_row(args: ScalarFunctionArgs, name: &str) -> Result<ColumnarValue> {
    // A constant is read once.
    let arguments = args.args.iter().map(|value| value.to_array(1)).collect::<Result<Vec<_>>>()?;
    if let Some(results) =
        evaluate_small(name, &arguments, Results { rows: args.number_rows, data_type: args.return_type() })
    {
        return Ok(ColumnarValue::Array(results));
    }

    let columns = arguments.iter().map(numerics_of).collect::<Result<Vec<_>>>()?;
    let mut results = Vec::with_capacity(args.number_rows);
    let mut values = Vec::<&Numeric>::new();
    for row in 0..args.number_rows {
        check_interruption().map_err(external)?;
        values.clear();
        values.extend(columns.iter().filter_map(|column| column[row.min(column.len() - 1)].as_ref()));
        results.push(if values.len() < columns.len() { None } else { evaluate(name, &values)? });
    }
    let encoded = numeric_array(&results)?;
    let is_packed = *args.return_type() == PACKED_NUMERIC;
    Ok(ColumnarValue::Array(if is_packed { Form::Number.pack(&encoded)? } else { encoded }))
}

/// Computes the frequent operations for a whole batch. Returns `None` if [`evaluate`] must compute it.
fn evaluate_small(name: &str, arguments: &[ArrayRef], results: Results<'_>) -> Option<ArrayRef> {
    let to_scale = |value: SmallNumeric| i32::try_from(value.unscaled(0)?).ok();
    let columns = arguments.iter().map(SmallNumerics::of).collect::<Option<Vec<_>>>()?;
    match (name, &columns[..]) {
        ("plus", [a, b]) => a.zip(b, results, SmallNumeric::plus),
        ("minus", [a, b]) => a.zip(b, results, SmallNumeric::minus),
        ("times", [a, b]) => a.zip(b, results, SmallNumeric::times),
        ("divided", [a, b]) => a.zip(b, results, SmallNumeric::divided),
        ("remainder", [a, b]) => a.zip(b, results, SmallNumeric::remainder),
        ("div", [a, b]) => a.zip(b, results, |a, b| a.quotient(b, 0, TowardZero)),
        ("square", [a]) => a.map(results, |a| a.times(a)),
        ("negate", [a]) => a.map(results, SmallNumeric::negated),
        ("abs", [a]) => a.map(results, SmallNumeric::abs),
        ("round", [a]) => a.map(results, |a| a.round(0, Nearest)),
        ("round", [a, b]) => a.zip(b, results, |a, b| a.round(to_scale(b)?, Nearest)),
        ("trunc", [a]) => a.map(results, |a| a.round(0, TowardZero)),
        ("trunc", [a, b]) => a.zip(b, results, |a, b| a.round(to_scale(b)?, TowardZero)),
        ("ceil", [a]) => a.map(results, |a| a.round(0, Up)),
        ("floor", [a]) => a.map(results, |a| a.round(0, Down)),
        _ => None,
    }
}

fn evaluate(name: &str, arguments: &[&Numeric]) -> Result<Option<Numeric>> {
    let whole = |value: i32| Numeric::new(value, 0);
    let to_scale =
        |value: &Numeric| value.unscaled(0).and_then(|scale| i32::try_from(scale).ok()).ok_or(NumericError::Overflow);
    let result = match (name, arguments) {
        ("plus", [a, b]) => Ok(a.plus(b)),
        ("minus", [a, b]) => Ok(a.minus(b)),
        ("times", [a, b]) => Ok(a.times(b).round(a.scale().unwrap_or(0) + b.scale().unwrap_or(0), Nearest)),
        ("divided", [a, b]) => a.divided(b),
        ("remainder", [a, b]) => a.remainder(b),
        ("div", [a, b]) => a.quotient(b, 0, TowardZero),
        ("square", [a]) => Ok(a.times(a)),
        ("negate", [a]) => Ok(a.negated()),
        ("abs", [a]) => Ok(a.abs()),
        ("signum", [Numeric::NaN]) => Ok(Numeric::NaN),
        ("signum", [a]) => Ok(whole(a.sign())),
        ("round", [a]) => Ok(a.round(0, Nearest)),
        ("round", [a, b]) => to_scale(b).map(|scale| a.round(scale, Nearest)),
        ("trunc", [a]) => Ok(a.round(0, TowardZero)),
        ("trunc", [a, b]) => to_scale(b).map(|scale| a.round(scale, TowardZero)),
        ("ceil", [a]) => Ok(a.round(0, Up)),
        ("floor", [a]) => Ok(a.round(0, Down)),
        ("sqrt", [a]) => a.sqrt(),
        ("exp", [a]) => a.exp(),
        ("ln", [a]) => a.ln(),
        ("log" | "log10", [a]) => a.log(&whole(10)),
        ("log", [base, a]) => a.log(base),
        ("power", [a, b]) => a.power(b),
        ("gcd", [a, b]) => Ok(a.gcd(b)),
        ("lcm", [a, b]) => match a.gcd(b) {
            zero if zero.sign() == 0 => Ok(zero),
            gcd => a.times(b).abs().quotient(&gcd, gcd.scale().unwrap_or(0), Nearest),
        },
        ("factorial", [a]) => match (a.unscaled(0), a.scale()) {
            (Some(last @ 0..=FACTORIAL_MAX), Some(0)) => {
                Ok((2..=last as i32).fold(whole(1), |product, next| product.times(&whole(next))))
            }
            _ => {
                return Err(failure(
                    sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                    format!("factorial requires an integer from 0 to {FACTORIAL_MAX}"),
                ));
            }
        },
        ("trim_scale", [a]) => Ok(a.trimmed()),
        ("scale", [a]) => return Ok(a.scale().map(whole)),
        ("min_scale", [a]) => return Ok(a.trimmed().scale().map(whole)),
        ("width_bucket", [value, low, high, count]) => return width_bucket(value, low, high, count).map(Some),
        ("var" | "stddev", [count, _, _]) if **count == whole(1) => return Ok(None),
        ("var" | "var_pop" | "stddev" | "stddev_pop", [count, sum, squares]) => {
            match count.times(squares).minus(&sum.times(sum)) {
                spread if spread.sign() <= 0 => Ok(whole(0)),
                spread => {
                    let variance = spread.divided(&count.times(&count.minus(&whole((!name.ends_with("_pop")).into()))));
                    if name.starts_with("var") {
                        variance
                    } else {
                        variance.and_then(|own| own.sqrt_to(own.scale().unwrap_or(0)))
                    }
                }
            }
        }
        _ => {
            return Err(failure(
                sqlstate::UNDEFINED_FUNCTION,
                format!("function {name} does not take {} numbers", arguments.len()),
            ));
        }
    };
    result.map(Some).map_err(numeric_failure)
}

fn width_bucket(value: &Numeric, low: &Numeric, high: &Numeric, count: &Numeric) -> Result<Numeric> {
    let width = high.minus(low);
    if count.sign() <= 0 || width.sign() == 0 || width.scale().is_none() || *value == Numeric::NaN {
        return Err(failure(
            sqlstate::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "width_bucket requires a number, two different finite bounds and a positive count",
        ));
    }
    let before = value.minus(low).times(count).quotient(&width, 0, Down).map_err(numeric_failure)?;
    Ok(if before.sign() < 0 {
        Numeric::new(0, 0)
    } else {
        std::cmp::min_by(&before, count, |a, b| a.compare(b)).plus(&Numeric::new(1, 0))
    })
}
