//! Time zone conversion and time differences with PostgreSQL's semantics.

use std::sync::Arc;

use chrono::{DateTime, Datelike, LocalResult, NaiveDateTime, TimeDelta, TimeZone, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Float64Array, Int64Array, IntervalMonthDayNanoArray, StringArray,
    TimestampMicrosecondArray,
};
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options};
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
    TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility,
};

use super::text::texts;
use super::{Call, Function};
use crate::rewrite::with_seconds;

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
            "round_seconds",
            Signature::any(2, Volatility::Immutable),
            |args, _| Ok(Arc::clone(&args.arg_fields[0])),
            |args, _| round_seconds(&args),
        )
        .build(),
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

/// The precision in `x::timestamp(2)`, `x::time(2)` and `x::interval(2)`.
fn round_seconds(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let ColumnarValue::Scalar(ScalarValue::Int64(Some(places @ 0..=6))) = args.args[1] else {
        return exec_err!("the precision of a time must be a constant from 0 to 6");
    };
    let unit = 10_i128.pow(6 - places as u32);
    let round = |value: i64, origin: i128, unit: i128| {
        let distance = i128::from(value) - origin;
        let rounded = i64::try_from((distance + distance.signum() * (unit / 2)) / unit * unit + origin);
        if value == i64::MAX || value == i64::MIN { value } else { rounded.unwrap_or(value) }
    };
    let times = args.args[0].to_array(args.number_rows)?;
    if let Some(intervals) = times.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let rounded: IntervalMonthDayNanoArray = intervals
            .unary(|value| IntervalMonthDayNano { nanoseconds: round(value.nanoseconds, 0, unit * 1000), ..value });
        return Ok(ColumnarValue::Array(Arc::new(rounded)));
    }
    // PostgreSQL rounds ties of timestamps away from 2000-01-01.
    let origin = if let DataType::Timestamp(..) = times.data_type() { 946_684_800_000_000 } else { 0 };
    let rounded: Int64Array =
        cast(&times, &DataType::Int64)?.as_primitive::<Int64Type>().unary(|value| round(value, origin, unit));
    Ok(ColumnarValue::Array(cast(&rounded, times.data_type())?))
}

/// `extract(epoch FROM interval)`, in which a year has 365.25 days.
pub(super) fn interval_epoch() -> Arc<ScalarUDF> {
    let returns: super::Returns =
        |args, _| Ok(Arc::new(Field::new("epoch", DataType::Float64, args.arg_fields[0].is_nullable())));
    Function::new("interval_epoch", Signature::any(1, Volatility::Immutable), returns, |args, _| {
        let intervals =
            cast(&args.args[0].to_array(args.number_rows)?, &DataType::Interval(IntervalUnit::MonthDayNano))?;
        let seconds: Float64Array = intervals.as_primitive::<IntervalMonthDayNanoType>().unary(|value| {
            let days = f64::from(value.months / 12) * 365.25 + f64::from(value.months % 12) * MONTH_DAYS;
            (days + f64::from(value.days)) * 86_400.0 + value.nanoseconds as f64 / 1e9
        });
        Ok(ColumnarValue::Array(Arc::new(seconds)))
    })
    .build()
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
/// A date or a text is first converted to an instant in the session's zone.
fn zone_field(args: &ReturnFieldArgs<'_>, session_zone: &str) -> Result<FieldRef> {
    let zone = match args.arg_fields[1].data_type() {
        DataType::Timestamp(_, Some(_)) | DataType::Date32 | DataType::Utf8 => None,
        DataType::Timestamp(_, None) => Some(session_zone.into()),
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
    // An offset has the sign of POSIX: positive is west of Greenwich.
    let iso = match zone.split_at_checked(1) {
        Some(("+", offset)) => format!("-{offset}"),
        Some(("-", offset)) => format!("+{offset}"),
        _ => zone.clone(),
    };
    let zone: Tz = iso.parse().map_err(|_| exec_datafusion_err!("time zone \"{zone}\" is not known"))?;
    let times = args.args[1].to_array(args.number_rows)?;
    let (times, is_instant) = match times.data_type() {
        DataType::Timestamp(_, Some(old)) => {
            (cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::clone(old))))?, true)
        }
        DataType::Timestamp(..) => (cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, None))?, false),
        _ => {
            let texts: StringArray = texts(&times)?.iter().map(|text| text.map(with_seconds)).collect();
            let instants = DataType::Timestamp(TimeUnit::Microsecond, Some(session_zone.into()));
            (cast_with_options(&texts, &instants, &CastOptions { safe: false, ..CastOptions::default() })?, true)
        }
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
pub(super) fn instant(zone: Tz, local: NaiveDateTime) -> NaiveDateTime {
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
