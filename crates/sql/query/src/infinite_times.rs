//! `infinity` and `-infinity` in dates and timestamps.
//!
//! They are stored as the largest and the smallest integer, so they compare and sort correctly. Arrow treats these as
//! ordinary numbers in conversions, which therefore either preserve them here or fail.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Int64Type, TimeUnit};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue, exec_err};
use datafusion::logical_expr::{
    self, Between, BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, Signature, Volatility, lit,
};
use datafusion::optimizer::AnalyzerRule;

use crate::arithmetic::rewrite;
use crate::constants::is_comparison;
use crate::functions::Function;

/// Functions that would return NULL or a finite result for an infinite argument.
const FINITE_ONLY: [&str; 4] = ["date_part", "date_trunc", "age", "daybook_difference"];
/// The last day that fits into a timestamp.
const TIMESTAMP_DAYS_MAX: i64 = i64::MAX / 86_400_000_000;

/// Casts its first argument to the type of the second.
static CONVERT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("convert_time", Signature::any(2, Volatility::Immutable), result_field, convert).build()
});
/// Returns its argument, or fails if it is infinite.
static FINITE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("finite_time", Signature::any(1, Volatility::Immutable), result_field, finite).build()
});

/// Runs after type coercion, which adds the implicit casts.
#[derive(Debug)]
pub(crate) struct InfiniteTimes;

impl AnalyzerRule for InfiniteTimes {
    fn name(&self) -> &'static str {
        "infinite_times"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let plan = rewrite(plan, &|expr, schema| Ok(compare_microseconds(expr, schema)))?;
        rewrite(plan, &|expr, schema| Ok(replacement(&expr, schema).map_or(Transformed::no(expr), Transformed::yes)))
    }
}

/// DataFusion compares different time types in nanoseconds, which only cover the years 1677 to 2262.
fn compare_microseconds(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let parts: Vec<&mut Expr> = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => vec![left, right],
        Expr::Between(Between { expr, low, high, .. }) => vec![expr, low, high],
        Expr::InList(list) => std::iter::once(&mut *list.expr).chain(&mut list.list).collect(),
        _ => Vec::new(),
    };
    let Some(Ok(DataType::Timestamp(TimeUnit::Nanosecond, zone))) = parts.first().map(|part| part.get_type(schema))
    else {
        return Transformed::no(expr);
    };
    for part in parts {
        let value = match &*part {
            Expr::Cast(cast) if cast.expr.get_type(schema).is_ok_and(|kind| !kind.is_numeric()) => &*cast.expr,
            other => other,
        };
        *part = logical_expr::cast(value.clone(), DataType::Timestamp(TimeUnit::Microsecond, zone.clone()));
    }
    Transformed::yes(expr)
}

fn replacement(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    match expr {
        Expr::ScalarFunction(call) if FINITE_ONLY.contains(&call.func.name()) => {
            let checked = |argument: &Expr| match argument.get_type(schema) {
                Ok(kind) if infinity(&kind, true).is_some() => FINITE.call(vec![argument.clone()]),
                _ => argument.clone(),
            };
            Some(call.func.call(call.args.iter().map(checked).collect()))
        }
        Expr::Cast(cast) => {
            let (from, to) = (cast.expr.get_type(schema).ok()?, expr.get_type(schema).ok()?);
            if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = &*cast.expr {
                let is_infinite = text.trim_start_matches(['+', '-']).eq_ignore_ascii_case("infinity");
                return infinity(&to, !text.starts_with('-')).filter(|_| is_infinite).map(lit);
            }
            infinity(&from, true)?;
            let changes_number = match (&from, &to) {
                (DataType::Timestamp(_, from), DataType::Timestamp(TimeUnit::Microsecond, to)) => {
                    from.is_none() && to.is_some()
                }
                _ => from != to && (to.is_temporal() || to.is_numeric()),
            };
            let target = lit(ScalarValue::try_new_null(&to).ok()?);
            changes_number.then(|| CONVERT.call(vec![(*cast.expr).clone(), target]))
        }
        _ => None,
    }
}

/// `None` if the type has no infinite values.
fn infinity(data_type: &DataType, is_positive: bool) -> Option<ScalarValue> {
    match data_type {
        DataType::Date32 => Some(ScalarValue::Date32(Some(if is_positive { i32::MAX } else { i32::MIN }))),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            Some(ScalarValue::TimestampMicrosecond(Some(if is_positive { i64::MAX } else { i64::MIN }), zone.clone()))
        }
        _ => None,
    }
}

fn result_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let data_type = args.arg_fields[args.arg_fields.len() - 1].data_type().clone();
    Ok(Arc::new(Field::new("time", data_type, args.arg_fields[0].is_nullable())))
}

/// Tests the days or microseconds of each value.
fn test(times: &ArrayRef, test: impl Fn(i64) -> bool) -> Result<BooleanArray> {
    Ok(BooleanArray::from_unary(cast(times, &DataType::Int64)?.as_primitive::<Int64Type>(), test))
}

/// The number that represents `infinity`. Its complement represents `-infinity`.
fn largest(times: &ArrayRef) -> i64 {
    if times.data_type() == &DataType::Date32 { i32::MAX.into() } else { i64::MAX }
}

fn is_infinite(times: &ArrayRef) -> Result<BooleanArray> {
    let largest = largest(times);
    test(times, |time| time == largest || time == !largest)
}

fn finite(args: ScalarFunctionArgs, _: &str) -> Result<ColumnarValue> {
    if is_infinite(&args.args[0].to_array(1)?)?.true_count() > 0 {
        return refuse();
    }
    Ok(args.args[0].clone())
}

fn convert(args: ScalarFunctionArgs, _: &str) -> Result<ColumnarValue> {
    let (times, to) = (args.args[0].to_array(args.number_rows)?, args.return_field.data_type());
    let infinite = is_infinite(&times)?;
    let others = match infinite.true_count() {
        0 => Arc::clone(&times),
        _ => zip(&infinite, &ScalarValue::try_new_null(times.data_type())?.to_scalar()?, &times)?,
    };
    if matches!((times.data_type(), to), (DataType::Date32, DataType::Timestamp(..)))
        && test(&others, |days| days.abs() > TIMESTAMP_DAYS_MAX)?.true_count() > 0
    {
        return exec_err!("date out of range for timestamp");
    }
    let options = CastOptions { safe: false, ..CastOptions::default() };
    if infinite.true_count() == 0 {
        return ColumnarValue::Array(times).cast_to(to, Some(&options));
    }
    let (Some(positive), Some(negative)) = (infinity(to, true), infinity(to, false)) else { return refuse() };
    let ends = zip(&test(&times, |time| time > 0)?, &positive.to_scalar()?, &negative.to_scalar()?)?;
    Ok(ColumnarValue::Array(zip(&infinite, &ends, &cast_with_options(&others, to, &options)?)?))
}

fn refuse() -> Result<ColumnarValue> {
    exec_err!("an infinite date or timestamp is out of range for this operation; exclude it with CASE")
}
