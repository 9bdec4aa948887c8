//! PostgreSQL's casts and constructors for dates, times and intervals, `AT TIME ZONE`, and the functions for the
//! current time. Most are rows in a table with a signature and a closure that computes one result (see `overloads.rs`).
//! Operators are in `arithmetic`, and `extract` and `date_trunc` in `fields`.
//!
//! Every result is checked against the range of its type, so that a finite value never becomes an infinity.
//!
//! Dates are days since 1970, times and timestamps are microseconds, and `i64::MIN` and `i64::MAX` are the infinities.
//! A *kernel* computes a frequent function for a whole batch. If it returns `None`, the closure computes each row.

mod arithmetic;
mod fields;

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, Field, IntervalMonthDayNano, TimeUnit};
use datafusion::common::{ScalarValue, exec_err};
use datafusion::logical_expr::{Expr, ScalarUDF, Signature, Volatility};
use daybook_text::{SqlError, sqlstate};
use daybook_value::calendar::{
    DATES, DAY_MICROS, HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS, TIMESTAMPS, clock_micros, days_of_date,
};
use daybook_value::{TimeError, Zone, date_of_text, interval_of_text, time_of_text, timestamp_of_text};

pub(super) use arithmetic::interval_between;

use crate::Function;
use crate::overloads::{Answer, Batch, Datum, FunctionTable, Kernels, Row};

/// 2000-01-01. PostgreSQL rounds the distance of a timestamp from this time.
const ORIGIN_MICROS: i64 = 946_684_800 * SECOND_MICROS;

pub(super) const TABLES: [FunctionTable; 4] = [CASTS, CONSTRUCTORS, arithmetic::TABLE, fields::TABLE];
pub(super) const KERNELS: [Kernels; 3] = [CAST_KERNELS, arithmetic::KERNELS, fields::KERNELS];

const CASTS: FunctionTable = &[
    ("date(text) date", |row| input(row, date_of_text)),
    ("time(text) time", |row| input(row, time_of_text)),
    ("timestamp(text) timestamp", |row| input(row, |text| timestamp_of_text(text, None))),
    ("timestamptz(text) timestamptz", |row| input(row, |text| timestamp_of_text(text, Some(row.zone)))),
    ("interval(text) interval", |row| input(row, |text| interval_of_text(text, "second"))),
    ("date(date) date; timestamptz(timestamptz) timestamptz", |row| Ok(row.int(0).into())),
    ("date(timestamp) date; date(timestamptz) date", |row| Ok(local_days(row.int(0), row.zone_of(0)).into())),
    ("time(timestamp) time; time(timestamptz) time", |row| {
        Ok(finite(row.int(0)).map(|time| row.zone_of(0).local(time).rem_euclid(DAY_MICROS)).into())
    }),
    ("time(interval) time", |row| Ok(Span::of(row, 0).micros.rem_euclid(DAY_MICROS).into())),
    ("interval(time) interval", |row| interval(0, 0, row.int(0))),
    ("timestamp(date) timestamp", |row| moved(row.int(0), midnight)),
    ("timestamp(timestamptz) timestamp", |row| moved(row.int(0), |time| row.zone.local(time))),
    ("timestamptz(date) timestamptz", |row| moved(row.int(0), |days| row.zone.instant(midnight(days)))),
    ("timestamptz(timestamp) timestamptz", |row| moved(row.int(0), |time| row.zone.instant(time))),
    ("timezone(text, timestamptz) timestamp", |row| shifted(row, zone(row.text(0))?, Zone::local)),
    ("timezone(text, timestamp) timestamptz", |row| shifted(row, zone(row.text(0))?, Zone::instant)),
    ("timezone(interval, timestamptz) timestamp", |row| shifted(row, offset(Span::of(row, 0))?, Zone::local)),
    ("timezone(interval, timestamp) timestamptz", |row| shifted(row, offset(Span::of(row, 0))?, Zone::instant)),
    // The precision in `x::timestamp(2)`.
    ("round_seconds(timestamp, int) timestamp; round_seconds(timestamptz, int) timestamptz", |row| {
        moved(row.int(0), |time| rounded(time.saturating_sub(ORIGIN_MICROS), row.int(1)).saturating_add(ORIGIN_MICROS))
    }),
    ("round_seconds(time, int) time", |row| Ok(rounded(row.int(0), row.int(1)).into())),
    ("round_seconds(interval, int) interval", |row| {
        let Span { months, days, micros } = Span::of(row, 0);
        interval(months, days, rounded(micros, row.int(1)))
    }),
    ("isfinite(date) bool; isfinite(timestamp) bool; isfinite(timestamptz) bool", |row| {
        Ok(finite(row.int(0)).is_some().into())
    }),
    ("isfinite(interval) bool", |_| Ok(true.into())),
];

const CAST_KERNELS: Kernels = &[
    ("date(timestamp) date; date(timestamptz) date", |batch| {
        let zone = batch.first.zone_of(0);
        batch.map_ints(0, |time| Some(local_days(time, zone)))
    }),
    ("timestamp(date) timestamp", |batch| all_moved(batch, 0, midnight)),
    ("timestamp(timestamptz) timestamp", |batch| all_moved(batch, 0, |time| batch.first.zone.local(time))),
    ("timestamptz(date) timestamptz", |batch| all_moved(batch, 0, |days| batch.first.zone.instant(midnight(days)))),
    ("timestamptz(timestamp) timestamptz", |batch| all_moved(batch, 0, |time| batch.first.zone.instant(time))),
    ("timezone(text, timestamptz) timestamp", |batch| {
        let zone = Zone::of_text(batch.constant(0)?.text(0))?;
        all_moved(batch, 1, |time| zone.local(time))
    }),
    ("timezone(text, timestamp) timestamptz", |batch| {
        let zone = Zone::of_text(batch.constant(0)?.text(0))?;
        all_moved(batch, 1, |time| zone.instant(time))
    }),
];

const CONSTRUCTORS: FunctionTable = &[
    ("make_date(year int, month int, day int) date", |row| date(made_date(row)?)),
    ("make_time(hour int, min int, sec float8) time", |row| Ok(made_time(row, 0)?.into())),
    ("make_timestamp(year int, month int, mday int, hour int, min int, sec float8) timestamp", |row| {
        made(row, Zone::UTC)
    }),
    ("make_timestamptz(int, int, int, int, int, float8) timestamptz", |row| made(row, row.zone)),
    ("make_timestamptz(int, int, int, int, int, float8, text) timestamptz", |row| match row.text(6) {
        name if name.starts_with(char::is_alphabetic) => made(row, zone(name)?),
        offset => made(row, Zone::of_iso_offset(offset).ok_or_else(|| unknown_zone(offset))?),
    }),
    (
        "make_interval(years int = 0, months int = 0, weeks int = 0, days int = 0, hours int = 0, mins int = 0, \
      secs float8 = 0) interval",
        |row| {
            let micros =
                (row.int(4) * HOUR_MICROS + row.int(5) * MINUTE_MICROS).saturating_add(micros_of(row.float(6)));
            interval(row.int(0) * 12 + row.int(1), row.int(2) * 7 + row.int(3), micros)
        },
    ),
    ("timestamptz(date, time) timestamptz", |row| {
        moved(row.int(0), |days| row.zone.instant(midnight(days).saturating_add(row.int(1))))
    }),
    ("to_timestamp_by_epoch(float8) timestamptz", |row| match row.float(0) {
        seconds if seconds.is_infinite() => Ok((seconds as i64).into()),
        seconds => timestamp(micros_of(seconds - (ORIGIN_MICROS / SECOND_MICROS) as f64).saturating_add(ORIGIN_MICROS)),
    }),
];

/// An interval, with room for intermediate results.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub months: i64,
    pub days: i64,
    pub micros: i64,
}

impl Span {
    pub fn of(row: &Row<'_>, at: usize) -> Self {
        Self::of_value(row.interval(at))
    }

    fn of_value(value: IntervalMonthDayNano) -> Self {
        Self { months: value.months.into(), days: value.days.into(), micros: value.nanoseconds / 1000 }
    }

    /// Fails if a field is too large.
    fn value(self) -> Answer<IntervalMonthDayNano> {
        match (self.months.try_into(), self.days.try_into(), self.micros.checked_mul(1000)) {
            (Ok(months), Ok(days), Some(nanos)) => Ok(IntervalMonthDayNano::new(months, days, nanos)),
            _ => Err(out_of_range("interval")),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self { months: self.months + other.months, days: self.days + other.days, micros: self.micros + other.micros }
    }

    fn negated(self) -> Self {
        Self { months: -self.months, days: -self.days, micros: -self.micros }
    }

    /// In microseconds, with 30 days in a month.
    fn length(self) -> i128 {
        i128::from(self.months * 30 + self.days) * i128::from(DAY_MICROS) + i128::from(self.micros)
    }
}

/// Converts the error of reading `text` as the type `name`.
pub fn time_input_error(error: TimeError, name: &str, text: &str) -> SqlError {
    SqlError::new(error.sqlstate(), format!("{error} for type {name}: \"{text:.80}\""))
}

fn input<T: Into<Datum>>(row: &Row<'_>, read: impl Fn(&str) -> Result<T, TimeError>) -> Answer {
    read(row.text(0)).map(Into::into).map_err(|error| time_input_error(error, row.name, row.text(0)))
}

pub(super) fn finite(time: i64) -> Option<i64> {
    (time != i64::MIN && time != i64::MAX).then_some(time)
}

pub(super) fn midnight(days: i64) -> i64 {
    days.saturating_mul(DAY_MICROS)
}

/// Computes a timestamp from a finite value. An infinity is unchanged.
fn moved(time: i64, change: impl FnOnce(i64) -> i64) -> Answer {
    finite(time).map_or(Ok(time.into()), |time| timestamp(change(time)))
}

/// Like [`moved`], for the argument `at` of a kernel.
fn all_moved(batch: &Batch<'_>, at: usize, change: impl Fn(i64) -> i64) -> Option<ArrayRef> {
    let each = |time| finite(time).map_or(Some(time), |time| Some(change(time)).filter(|own| TIMESTAMPS.contains(own)));
    batch.map_ints(at, each)
}

/// The date of a timestamp. An infinity is unchanged.
fn local_days(time: i64, zone: Zone) -> i64 {
    finite(time).map_or(time, |time| zone.local(time).div_euclid(DAY_MICROS))
}

fn shifted(row: &Row<'_>, zone: Zone, shift: fn(Zone, i64) -> i64) -> Answer {
    moved(row.int(1), |time| shift(zone, time))
}

pub(super) fn timestamp(micros: i64) -> Answer {
    TIMESTAMPS.contains(&micros).then(|| micros.into()).ok_or_else(|| out_of_range("timestamp"))
}

pub(super) fn date(days: i64) -> Answer {
    DATES.contains(&days).then(|| days.into()).ok_or_else(|| out_of_range("date"))
}

fn interval(months: i64, days: i64, micros: i64) -> Answer {
    Span { months, days, micros }.value().map(Datum::from)
}

fn out_of_range(what: &str) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{what} out of range"))
}

fn zone(name: &str) -> Answer<Zone> {
    Zone::of_text(name).ok_or_else(|| unknown_zone(name))
}

fn unknown_zone(name: &str) -> SqlError {
    SqlError::invalid_parameter(format!("time zone \"{name:.80}\" not recognized"))
        .with_hint("use a name such as Europe/Berlin")
}

fn offset(span: Span) -> Answer<Zone> {
    if span.months != 0 || span.days != 0 {
        return Err(SqlError::invalid_parameter("an interval that is a time zone must not include months or days"));
    }
    Ok(Zone::fixed(span.micros / SECOND_MICROS))
}

/// Rounds ties away from zero.
fn rounded(micros: i64, decimal_places: i64) -> i64 {
    let unit = 10_i64.pow(6 - decimal_places.clamp(0, 6) as u32);
    micros.saturating_add(micros.signum() * (unit / 2)) / unit * unit
}

/// Saturates. NaN is out of every range.
fn micros_of(seconds: f64) -> i64 {
    if seconds.is_nan() { i64::MAX } else { (seconds * 1e6).round_ties_even() as i64 }
}

fn made_date(row: &Row<'_>) -> Answer<i64> {
    let [year, month, day] = [0, 1, 2].map(|at| row.int(at));
    days_of_date(year, month, day).ok_or_else(|| out_of_range(&format!("date {year}-{month:02}-{day:02}")))
}

fn made_time(row: &Row<'_>, at: usize) -> Answer<i64> {
    let hour = row.int(at);
    let minute = row.int(at + 1);
    let second = row.float(at + 2);
    let micros = clock_micros(hour, minute, micros_of(second)).filter(|_| micros_of(second) <= MINUTE_MICROS);
    micros.ok_or_else(|| out_of_range(&format!("time {hour}:{minute:02}:{second:02}")))
}

fn made(row: &Row<'_>, zone: Zone) -> Answer {
    timestamp(zone.instant(midnight(made_date(row)?).saturating_add(made_time(row, 3)?)))
}

/// The functions that return the current time.
pub const NOW_FUNCTIONS: [&str; 5] =
    ["now", "current_timestamp", "clock_timestamp", "statement_timestamp", "transaction_timestamp"];

pub(super) fn functions(session_zone: &str) -> Vec<Arc<ScalarUDF>> {
    NOW_FUNCTIONS.into_iter().map(|name| now(name, session_zone)).collect()
}

/// The time at which the statement started.
fn now(name: &'static str, session_zone: &str) -> Arc<ScalarUDF> {
    Function::new(
        name,
        Signature::nullary(Volatility::Stable),
        |_, zone| {
            let data_type = DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()));
            Ok(Arc::new(Field::new("now", data_type, false)))
        },
        |_, _| exec_err!("the current time is only available while a statement is planned"),
    )
    .with_setting(session_zone)
    .simplified(|_, info| {
        let now = info.query_execution_start_time().map(|time| time.timestamp_micros());
        let zone = info.config_options().execution.time_zone.as_ref().map(|zone| Arc::from(zone.as_str()));
        let literal = Expr::Literal(ScalarValue::TimestampMicrosecond(now, zone), None);
        Ok(datafusion::logical_expr::simplify::ExprSimplifyResult::Simplified(literal))
    })
    .build()
}
