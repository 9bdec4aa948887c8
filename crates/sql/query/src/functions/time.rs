//! Time zone conversion and time differences with PostgreSQL's semantics.

use std::sync::Arc;

use chrono::{DateTime, Datelike, LocalResult, NaiveDateTime, TimeDelta, TimeZone, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility,
};

use super::{Call, Function};

/// The function that implements timestamp subtraction.
const TIMESTAMP_DIFFERENCE: &str = "daybook_difference";

/// The functions that multiply and divide an interval by a number.
pub(crate) const TIMES: &str = "interval_times";
pub(crate) const DIVIDED: &str = "interval_divided";

const DAY_MICROS: i64 = 86_400_000_000;
/// Days per month when PostgreSQL converts a fractional month.
const MONTH_DAYS: f64 = 30.0;

pub(super) fn functions(session_zone: &str) -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new("timezone", Signature::any(2, Volatility::Immutable), zone_field, at_zone)
            .with_setting(session_zone)
            .build(),
        difference(),
        Function::new(
            "age",
            Signature::any(2, Volatility::Immutable),
            |_, _| Ok(Arc::new(Field::new("age", DataType::Interval(IntervalUnit::MonthDayNano), true))),
            |args, _| age(&args),
        )
        .build(),
        scaled(TIMES, |args, _| scale(&args, |value, factor| value * factor)),
        scaled(DIVIDED, |args, _| scale(&args, |value, factor| value / factor)),
        now("clock_timestamp", session_zone, &["statement_timestamp", "transaction_timestamp"]),
    ]
}

/// `a - b` of timestamps: days and the time that is left.
pub(crate) fn difference() -> Arc<ScalarUDF> {
    Function::new(
        TIMESTAMP_DIFFERENCE,
        Signature::any(2, Volatility::Immutable),
        |_, _| Ok(Arc::new(Field::new("interval", DataType::Interval(IntervalUnit::MonthDayNano), true))),
        |args, _| subtract(&args),
    )
    .build()
}

fn subtract(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let side = |at: usize| -> Result<ArrayRef> {
        let array = args.args[at].to_array(args.number_rows)?;
        let zone = match array.data_type() {
            DataType::Timestamp(_, zone) => zone.clone(),
            _ => None,
        };
        Ok(cast(&array, &DataType::Timestamp(TimeUnit::Microsecond, zone))?)
    };
    let (left, right) = (side(0)?, side(1)?);
    let (left, right) =
        (left.as_primitive::<TimestampMicrosecondType>(), right.as_primitive::<TimestampMicrosecondType>());
    let intervals = left.iter().zip(right.iter()).map(|pair| match pair {
        (Some(left), Some(right)) => {
            let micros = left.checked_sub(right).ok_or_else(|| exec_datafusion_err!("interval overflow"))?;
            let days = i32::try_from(micros / DAY_MICROS).map_err(|_| exec_datafusion_err!("interval overflow"))?;
            Ok(Some(IntervalMonthDayNano::new(0, days, micros % DAY_MICROS * 1000)))
        }
        _ => Ok(None),
    });
    let intervals: IntervalMonthDayNanoArray = intervals.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(intervals)))
}

/// Years, months and days between two times, as a calendar counts them.
fn age(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let side = |at: usize| -> Result<ArrayRef> {
        Ok(cast(&args.args[at].to_array(args.number_rows)?, &DataType::Timestamp(TimeUnit::Microsecond, None))?)
    };
    let (ends, starts) = (side(0)?, side(1)?);
    let ends = ends.as_primitive::<TimestampMicrosecondType>();
    let pairs = ends.iter().zip(starts.as_primitive::<TimestampMicrosecondType>());
    let ages: IntervalMonthDayNanoArray = pairs
        .map(|pair| {
            let (end, start) = (DateTime::from_timestamp_micros(pair.0?)?, DateTime::from_timestamp_micros(pair.1?)?);
            let (from, to, sign) = if start <= end { (start, end, 1) } else { (end, start, -1) };
            let months_of = |time: &DateTime<Utc>| time.year() * 12 + time.month0() as i32;
            let mut months = months_of(&to) - months_of(&from);
            let mut days = to.day() as i32 - from.day() as i32;
            let mut time = to.time() - from.time();
            if time < TimeDelta::zero() {
                (days, time) = (days - 1, time + TimeDelta::days(1));
            }
            if days < 0 {
                (months, days) = (months - 1, days + i32::from(from.num_days_in_month()));
            }
            let micros = time.num_microseconds()?;
            Some(IntervalMonthDayNano::new(sign * months, sign * days, i64::from(sign) * micros * 1000))
        })
        .collect();
    Ok(ColumnarValue::Array(Arc::new(ages)))
}

fn scaled(name: &'static str, call: Call) -> Arc<ScalarUDF> {
    const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
    let signature = Signature::exact(vec![INTERVAL, DataType::Float64], Volatility::Immutable);
    Function::new(name, signature, |_, _| Ok(Arc::new(Field::new("interval", INTERVAL, true))), call).build()
}

/// A fractional month is converted to days, and a fractional day to time.
fn scale(args: &ScalarFunctionArgs, scale: impl Fn(f64, f64) -> f64) -> Result<ColumnarValue> {
    let intervals = args.args[0].to_array(args.number_rows)?;
    let factors = args.args[1].to_array(args.number_rows)?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let scaled = intervals.iter().zip(factors.as_primitive::<Float64Type>()).map(|pair| {
        let (Some(interval), Some(factor)) = pair else { return Ok(None) };
        let months = scale(interval.months.into(), factor);
        let days = scale(interval.days.into(), factor) + round_micros(months.fract() * MONTH_DAYS);
        let micros = scale(interval.nanoseconds as f64 / 1000.0, factor) + (days.fract() * DAY_MICROS as f64).round();
        let fits = months.abs() <= f64::from(i32::MAX) && days.abs() <= f64::from(i32::MAX) && micros.abs() < 9e15;
        if !fits {
            return exec_err!("interval overflow");
        }
        Ok(Some(IntervalMonthDayNano::new(months as i32, days as i32, micros.round() as i64 * 1000)))
    });
    let scaled: IntervalMonthDayNanoArray = scaled.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(scaled)))
}

/// Rounds to six decimal places to remove floating-point error.
fn round_micros(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

/// `time AT TIME ZONE zone`: an instant as the zone's local time, or a local time of the zone as an instant.
fn zone_field(args: &ReturnFieldArgs<'_>, session_zone: &str) -> Result<FieldRef> {
    let zone = match args.arg_fields[1].data_type() {
        DataType::Timestamp(_, Some(_)) => None,
        DataType::Timestamp(_, None) | DataType::Date32 | DataType::Utf8 => Some(session_zone.into()),
        other => return plan_err!("AT TIME ZONE needs a timestamp, not {other}"),
    };
    Ok(Arc::new(Field::new("timezone", DataType::Timestamp(TimeUnit::Microsecond, zone), true)))
}

fn at_zone(args: ScalarFunctionArgs, session_zone: &str) -> Result<ColumnarValue> {
    let zone = match &args.args[0] {
        ColumnarValue::Scalar(ScalarValue::Utf8(Some(zone))) => zone.clone(),
        ColumnarValue::Scalar(value) if value.is_null() => {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_new_null(args.return_field.data_type())?));
        }
        _ => return exec_err!("the zone of AT TIME ZONE must be a string constant"),
    };
    let zone: Tz = zone.parse().map_err(|_| exec_datafusion_err!("time zone \"{zone}\" is not known"))?;
    let times = args.args[1].to_array(args.number_rows)?;
    let (times, is_instant) = match times.data_type() {
        DataType::Timestamp(_, Some(old)) => {
            (cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::clone(old))))?, true)
        }
        _ => (cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, None))?, false),
    };
    let times = times.as_primitive::<TimestampMicrosecondType>();
    let shifted = times.iter().map(|micros| match micros {
        None => Ok(None),
        Some(micros) => {
            let time = DateTime::from_timestamp_micros(micros)
                .ok_or_else(|| exec_datafusion_err!("the timestamp {micros} is out of range"))?
                .naive_utc();
            let moved = if is_instant { zone.from_utc_datetime(&time).naive_local() } else { instant(zone, time) };
            Ok(Some(moved.and_utc().timestamp_micros()))
        }
    });
    let shifted: TimestampMicrosecondArray = shifted.collect::<Result<Vec<_>>>()?.into();
    let shifted = if is_instant { shifted } else { shifted.with_timezone(session_zone) };
    Ok(ColumnarValue::Array(Arc::new(shifted)))
}

/// The instant of a local time: the later offset where clocks went back, and moved forward by the gap where they went forward.
fn instant(zone: Tz, local: NaiveDateTime) -> NaiveDateTime {
    match zone.from_local_datetime(&local) {
        LocalResult::Single(time) => time.naive_utc(),
        LocalResult::Ambiguous(_, later) => later.naive_utc(),
        LocalResult::None => {
            // The offset that held a day before is the one PostgreSQL reads the skipped hour with.
            let before = zone.from_utc_datetime(&(local - TimeDelta::days(1)));
            let offset = before.naive_local() - before.naive_utc();
            local - offset
        }
    }
}

/// Aliases of `now()`, which reads the statement's start.
fn now(name: &'static str, session_zone: &str, aliases: &[&str]) -> Arc<ScalarUDF> {
    Function::new(
        name,
        Signature::nullary(Volatility::Stable),
        |_, zone| {
            let data_type = DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()));
            Ok(Arc::new(Field::new("now", data_type, false)))
        },
        |_, _| exec_err!("the current time is only available while a statement is planned"),
    )
    .aliased(aliases)
    .with_setting(session_zone)
    .simplified(|_, info| {
        let now = info.query_execution_start_time().map(|time| time.timestamp_micros());
        let zone = info.config_options().execution.time_zone.as_deref().map(Arc::from);
        let literal = Expr::Literal(ScalarValue::TimestampMicrosecond(now, zone), None);
        Ok(datafusion::logical_expr::simplify::ExprSimplifyResult::Simplified(literal))
    })
    .build()
}
