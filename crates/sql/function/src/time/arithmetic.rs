//! The operators and functions that compute with dates, times and intervals, such as `timestamptz + interval`, `age`
//! and `overlaps`. Each is a row in a table of signatures (see `overloads.rs`).
//!
//! They follow PostgreSQL's rules. An interval has months, days and a time, which are added in that order, the first
//! two in local time. So adding `1 day` across a change to daylight saving time differs from adding `24 hours`.
//!
//! A `Span` has the three fields of an interval. Dates are days since 1970, timestamps are microseconds, and `i64::MIN`
//! and `i64::MAX` are their infinities. `moved` applies a change to a finite time and checks the range of the result,
//! so `i64::MAX` from such a change becomes an error. A *kernel* computes a whole batch. If it returns `None`, the
//! closure in the table computes each row.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{IntervalMonthDayNano, IntervalMonthDayNanoType};
use daybook_text::{SqlError, sqlstate};
use daybook_value::Zone;
use daybook_value::calendar::{DATES, DAY_MICROS, TIMESTAMPS, civil, days_of_month, days_since_1970};

use super::{Span, all_moved, date, finite, interval, micros_of, midnight, moved, out_of_range, timestamp};
use crate::overloads::{Answer, Batch, Datum, FunctionTable, Kernels, Row, map_values};

/// A series is built in memory.
const SERIES_ROWS_MAX: usize = 10_000_000;
/// About 100,000 years. DataFusion treats the bound of a frame as absent if it is after the year 262142.
const RANGE_KEY_DAYS_MAX: i64 = 36_500_000;

pub(super) const TABLE: FunctionTable = &[
    ("operator+(interval, interval) interval", |row| sum(Span::of(row, 0), Span::of(row, 1))),
    ("operator+(date, int) date", |row| days_later(row.int(0), row.int(1))),
    ("operator+(int, date) date", |row| days_later(row.int(1), row.int(0))),
    ("operator+(timestamptz, interval) timestamptz; operator+(timestamp, interval) timestamp", |row| {
        plus(row, 0, Span::of(row, 1))
    }),
    ("operator+(interval, timestamptz) timestamptz; operator+(interval, timestamp) timestamp", |row| {
        plus(row, 1, Span::of(row, 0))
    }),
    ("operator+(date, interval) timestamp", |row| date_plus(row.int(0), Span::of(row, 1))),
    ("operator+(interval, date) timestamp", |row| date_plus(row.int(1), Span::of(row, 0))),
    ("operator+(time, interval) time", |row| time_plus(row.int(0), Span::of(row, 1))),
    ("operator+(interval, time) time", |row| time_plus(row.int(1), Span::of(row, 0))),
    ("operator-(interval, interval) interval", |row| sum(Span::of(row, 0), Span::of(row, 1).negated())),
    ("operator-(date, date) int", |row| Ok(distance(row.int(0), row.int(1))?.into())),
    ("operator-(time, time) interval", |row| interval(0, 0, distance(row.int(0), row.int(1))?)),
    ("operator-(timestamptz, timestamptz) interval; operator-(timestamp, timestamp) interval", |row| {
        difference(row.int(0), row.int(1)).map(Datum::from)
    }),
    ("operator-(date, int) date", |row| days_later(row.int(0), -row.int(1))),
    ("operator-(timestamptz, interval) timestamptz; operator-(timestamp, interval) timestamp", |row| {
        plus(row, 0, Span::of(row, 1).negated())
    }),
    ("operator-(date, interval) timestamp", |row| date_plus(row.int(0), Span::of(row, 1).negated())),
    ("operator-(time, interval) time", |row| time_plus(row.int(0), Span::of(row, 1).negated())),
    ("operator*(interval, float8) interval", |row| scaled(Span::of(row, 0), &|part| part * row.float(1))),
    ("operator*(float8, interval) interval", |row| scaled(Span::of(row, 1), &|part| part * row.float(0))),
    ("operator/(interval, float8) interval", |row| match row.float(1) {
        0.0 => Err(SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero")),
        divisor => scaled(Span::of(row, 0), &|part| part / divisor),
    }),
    ("daybook_range_key(date) timestamp", |row| range_key(midnight(row.int(0)))),
    ("daybook_range_key(timestamp) timestamp; daybook_range_key(timestamptz) timestamptz", |row| range_key(row.int(0))),
    // An aggregate adds each field separately.
    ("daybook_months(interval) int", |row| Ok(Span::of(row, 0).months.into())),
    ("daybook_days(interval) int", |row| Ok(Span::of(row, 0).days.into())),
    ("daybook_micros(interval) bigint", |row| Ok(Span::of(row, 0).micros.into())),
    ("daybook_interval_sum(numeric, numeric, numeric) interval", |row| {
        totals(row).and_then(|span| interval(span.months, span.days, span.micros))
    }),
    ("daybook_interval_avg(numeric, numeric, numeric, float8) interval", |row| {
        scaled(totals(row)?, &|part| part / row.float(3))
    }),
    ("justify_hours(interval) interval", |row| {
        let span = Span::of(row, 0);
        let (days, micros) = in_days(Span { months: 0, ..span });
        interval(span.months, days, micros)
    }),
    ("justify_days(interval) interval", |row| {
        let span = Span::of(row, 0);
        let days = span.months * 30 + span.days;
        interval(days / 30, days % 30, span.micros)
    }),
    ("justify_interval(interval) interval", |row| {
        let (days, micros) = in_days(Span::of(row, 0));
        interval(days / 30, days % 30, micros)
    }),
    ("age(timestamptz, timestamptz) interval; age(timestamp, timestamp) interval", age),
    ("date_bin(interval, timestamptz, timestamptz) timestamptz", |row| bin(row, row.int(2))),
    ("date_bin(interval, timestamp, timestamp) timestamp", |row| bin(row, row.int(2))),
    ("date_bin(interval, timestamptz) timestamptz; date_bin(interval, timestamp) timestamp", |row| bin(row, 0)),
    ("time_series(timestamptz, timestamptz, interval) timestamptz[]", series),
    ("time_series(timestamp, timestamp, interval) timestamp[]", series),
    // The second value of a period in OVERLAPS is its end or its length.
    ("period_end(timestamptz?, timestamptz) timestamptz; period_end(time?, time) time", |row| Ok(row.int(1).into())),
    ("period_end(timestamp?, timestamp) timestamp", |row| Ok(row.int(1).into())),
    ("period_end(timestamptz, interval) timestamptz; period_end(timestamp, interval) timestamp", |row| {
        plus(row, 0, Span::of(row, 1))
    }),
    ("period_end(time, interval) time", |row| time_plus(row.int(0), Span::of(row, 1))),
    ("overlaps(timestamptz?, timestamptz?, timestamptz?, timestamptz?) bool", |row| Ok(overlaps(row).into())),
    ("overlaps(timestamp?, timestamp?, timestamp?, timestamp?) bool", |row| Ok(overlaps(row).into())),
    ("overlaps(time?, time?, time?, time?) bool", |row| Ok(overlaps(row).into())),
];

pub(super) const KERNELS: Kernels = &[
    ("operator+(timestamptz, interval) timestamptz; operator+(timestamp, interval) timestamp", |batch| {
        all_plus(batch, Span::of(batch.constant(1)?, 1))
    }),
    ("operator-(timestamptz, interval) timestamptz; operator-(timestamp, interval) timestamp", |batch| {
        all_plus(batch, Span::of(batch.constant(1)?, 1).negated())
    }),
    ("operator-(timestamptz, timestamptz) interval; operator-(timestamp, timestamp) interval", |batch| {
        Some(Arc::new(batch.zip_ints::<IntervalMonthDayNanoType>(|end, start| difference(end, start).ok())?))
    }),
    ("operator+(date, int) date", |batch| all_days_later(batch, 1)),
    ("operator-(date, int) date", |batch| all_days_later(batch, -1)),
    ("operator-(date, date) int", |batch| batch.of_ints(batch.zip_ints(|end, start| distance(end, start).ok())?)),
    ("daybook_months(interval) int", |batch| all_fields(batch, |span| span.months)),
    ("daybook_days(interval) int", |batch| all_fields(batch, |span| span.days)),
    ("daybook_micros(interval) bigint", |batch| all_fields(batch, |span| span.micros)),
];

fn all_plus(batch: &Batch<'_>, span: Span) -> Option<ArrayRef> {
    let zone = batch.first.zone_of(0);
    all_moved(batch, 0, |time| later(time, span, zone).unwrap_or(i64::MAX))
}

fn all_days_later(batch: &Batch<'_>, sign: i64) -> Option<ArrayRef> {
    batch.of_ints(batch.zip_ints(|days, more| Some(finite(days)? + sign * more).filter(|days| DATES.contains(days)))?)
}

fn all_fields(batch: &Batch<'_>, field: impl Fn(Span) -> i64) -> Option<ArrayRef> {
    batch.of_ints(map_values(batch.intervals(0)?, |value| Some(field(Span::of_value(value))))?)
}

/// `low + (high - low) * part`, where `part` is between 0 and 1.
pub(crate) fn interval_between(
    low: IntervalMonthDayNano,
    high: IntervalMonthDayNano,
    part: f64,
) -> Answer<IntervalMonthDayNano> {
    let low = Span::of_value(low);
    let difference = Span::of_value(high).plus(low.negated());
    low.plus(scaled_span(difference, &|field| field * part)?).value()
}

fn sum(left: Span, right: Span) -> Answer {
    left.plus(right).value().map(Datum::from)
}

fn totals(row: &Row<'_>) -> Answer<Span> {
    let field = |at| row.text(at).parse::<i64>().map_err(|_| out_of_range("interval"));
    Ok(Span { months: field(0)?, days: field(1)?, micros: field(2)? })
}

/// The planner wraps the sort key of a `RANGE` frame with an offset in this check.
fn range_key(time: i64) -> Answer {
    if (time / DAY_MICROS).abs() > RANGE_KEY_DAYS_MAX {
        return Err(SqlError::new(
            sqlstate::DATETIME_FIELD_OVERFLOW,
            "the sort key of a RANGE frame with an offset is infinite or too large",
        )
        .with_hint("exclude infinite values with isfinite"));
    }
    Ok(time.into())
}

fn in_days(span: Span) -> (i64, i64) {
    let day = i128::from(DAY_MICROS);
    ((span.length() / day) as i64, (span.length() % day) as i64)
}

fn days_later(days: i64, more: i64) -> Answer {
    finite(days).map_or(Ok(days.into()), |days| date(days + more))
}

fn plus(row: &Row<'_>, at: usize, span: Span) -> Answer {
    moved(row.int(at), |time| later(time, span, row.zone_of(at)).unwrap_or(i64::MAX))
}

fn date_plus(days: i64, span: Span) -> Answer {
    moved(days, |days| later(midnight(days), span, Zone::UTC).unwrap_or(i64::MAX))
}

fn time_plus(time: i64, span: Span) -> Answer {
    Ok(time.saturating_add(span.micros).rem_euclid(DAY_MICROS).into())
}

/// Adds months and then days in local time, and then the rest. `None` if a step leaves the range of timestamps.
fn later(time: i64, span: Span, zone: Zone) -> Option<i64> {
    let valid = |time: i64| TIMESTAMPS.contains(&time).then_some(time);
    let days_later =
        |time: i64, days: i64| valid(zone.instant(zone.local(time).checked_add(days.checked_mul(DAY_MICROS)?)?));
    let mut time = valid(time)?;
    if span.months != 0 {
        let today = zone.local(time).div_euclid(DAY_MICROS);
        let (year, month, day) = civil(today);
        let months = year * 12 + month - 1 + span.months;
        let year = months.div_euclid(12);
        let month = months.rem_euclid(12) + 1;
        time = days_later(time, days_since_1970(year, month, day.min(days_of_month(year, month))) - today)?;
    }
    if span.days != 0 {
        time = days_later(time, span.days)?;
    }
    valid(time.checked_add(span.micros)?)
}

fn difference(end: i64, start: i64) -> Answer<IntervalMonthDayNano> {
    let micros = distance(end, start)?;
    Span { months: 0, days: micros / DAY_MICROS, micros: micros % DAY_MICROS }.value()
}

fn distance(end: i64, start: i64) -> Answer<i64> {
    if finite(end).and(finite(start)).is_none() {
        return Err(SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, "cannot subtract infinite dates or timestamps")
            .with_hint("exclude them with isfinite"));
    }
    end.checked_sub(start).ok_or_else(|| out_of_range("interval"))
}

fn scaled(span: Span, scale: &dyn Fn(f64) -> f64) -> Answer {
    scaled_span(span, scale)?.value().map(Datum::from)
}

/// A fraction of a month becomes days, and a fraction of a day becomes time. Both are rounded to six decimal places.
fn scaled_span(span: Span, scale: &dyn Fn(f64) -> f64) -> Answer<Span> {
    let [months, days, micros] = [span.months, span.days, span.micros].map(|part| scale(part as f64));
    if !(months + days + micros).is_finite() {
        return Err(out_of_range("interval"));
    }
    let more_days = micros_of(months.fract() * 30.0) as f64 / 1e6;
    let more_micros = micros_of((days.fract() + more_days - more_days.trunc()) * 86_400.0);
    let days = (days as i64).saturating_add(more_days as i64 + more_micros / DAY_MICROS);
    let micros = (micros + (more_micros % DAY_MICROS) as f64).round_ties_even() as i64;
    Ok(Span { months: months as i64, days, micros })
}

/// The difference of each field of the local times. A missing month has the length of the earlier time's month.
fn age(row: &Row<'_>) -> Answer {
    let sign = distance(row.int(0), row.int(1))?.signum();
    let [start, end] = if sign < 0 { [0, 1] } else { [1, 0] }.map(|at| row.zone_of(at).local(row.int(at)));
    let [from, to] = [start, end].map(|time| civil(time.div_euclid(DAY_MICROS)));
    let micros = end.rem_euclid(DAY_MICROS) - start.rem_euclid(DAY_MICROS);
    let mut months = (to.0 - from.0) * 12 + to.1 - from.1;
    let mut days = to.2 - from.2 + micros.div_euclid(DAY_MICROS);
    if days < 0 {
        months -= 1;
        days += days_of_month(from.0, from.1);
    }
    interval(sign * months, sign * days, sign * micros.rem_euclid(DAY_MICROS))
}

fn bin(row: &Row<'_>, origin: i64) -> Answer {
    let Some(time) = finite(row.int(1)) else { return Ok(row.int(1).into()) };
    let stride = Span::of(row, 0);
    if stride.months != 0 {
        return Err(SqlError::unsupported("timestamps cannot be binned into intervals containing months or years")
            .with_hint("use date_trunc"));
    }
    match i64::try_from(stride.length()).map_err(|_| out_of_range("interval"))? {
        ..=0 => Err(SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, "stride must be greater than zero")),
        stride => timestamp(time.saturating_sub(distance(time, origin)?.rem_euclid(stride))),
    }
}

fn series(row: &Row<'_>) -> Answer {
    let mut time = row.int(0);
    let end = row.int(1);
    let step = Span::of(row, 2);
    if step.length() == 0 {
        return Err(SqlError::invalid_parameter("step size cannot equal zero"));
    }
    let mut times = Vec::new();
    while time.cmp(&end) != step.length().cmp(&0) {
        if times.len() == SERIES_ROWS_MAX || finite(end).is_none() {
            let message = format!("a series of times must have a finite end and at most {SERIES_ROWS_MAX} rows");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        times.push(time);
        time = later(time, step, row.zone_of(0)).ok_or_else(|| out_of_range("timestamp"))?;
    }
    Ok(Datum::from_iter(times))
}

/// A period includes its start but not its end. With one NULL, the other value is its start.
fn overlaps(row: &Row<'_>) -> Option<bool> {
    let period = |at: usize| match [at, at + 1].map(|at| (!row.is_null(at)).then(|| row.int(at))) {
        [Some(one), Some(other)] => Some((one.min(other), Some(one.max(other)))),
        [one, other] => Some((one.or(other)?, None)),
    };
    let one = period(0)?;
    let other = period(2)?;
    let first = one.min(other);
    let second = one.max(other);
    if second.0 < first.1? && first.0 != second.0 { Some(true) } else { second.1.map(|_| first.0 == second.0) }
}
