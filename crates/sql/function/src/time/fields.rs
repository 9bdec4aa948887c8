//! `extract` and `date_part`, which return one field of a date, a time or an interval, and `date_trunc`, which clears
//! the smaller fields. Each is a row in a table of signatures (see `overloads.rs`). They are frequent in large scans,
//! so they also have *kernels*, which compute a whole batch in one loop.
//!
//! A field is computed as an exact fraction. `extract` returns that as a decimal, and `date_part` as a
//! `double precision`, as in PostgreSQL.
//!
//! If a kernel returns `None`, the closure in `TABLE` computes each row instead. Dates are days since 1970, and times
//! are microseconds. A `Unit` is a number of months, days or microseconds, so a week is `Days(7)` and a year
//! `Months(12)`. `Cells` is the typed column of an argument. `moved` changes a finite time and checks the range of the
//! result, and leaves an infinity as it is.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, ArrowPrimitiveType, PrimitiveArray};
use datafusion::arrow::datatypes::{Decimal128Type, Float64Type};
use daybook_text::SqlError;
use daybook_value::Unit::{self, Days, Micros, Months};
use daybook_value::calendar::{
    DAY_MICROS, HOUR_MICROS, JULIAN_1970, MINUTE_MICROS, SECOND_MICROS, civil, days_since_1970, iso_week, iso_weekday,
    ordinal_period,
};
use daybook_value::{Cells, Zone};

use super::{Span, all_moved, finite, midnight, moved, zone};
use crate::overloads::{Answer, Batch, Datum, FunctionTable, Kernels, Row, map_values};

const DATE_PART: &str = "date_part(text, timestamptz) float8; date_part(text, timestamp) float8; \
    date_part(text, date) float8; date_part(text, time) float8; date_part(text, interval) float8";
/// The planner chooses the name by the decimal places of the field: `extract6` for seconds and the epoch, and
/// `extract3` for milliseconds.
const EXTRACT: &str = "extract(text, timestamptz) decimal0; extract(text, timestamp) decimal0; \
    extract(text, date) decimal0; extract(text, time) decimal0; extract(text, interval) decimal0; \
    extract3(text, timestamptz) decimal3; extract3(text, timestamp) decimal3; \
    extract3(text, date) decimal0; extract3(text, time) decimal3; extract3(text, interval) decimal3; \
    extract6(text, timestamptz) decimal6; extract6(text, timestamp) decimal6; \
    extract6(text, date) decimal0; extract6(text, time) decimal6; extract6(text, interval) decimal6";

pub(super) const TABLE: FunctionTable = &[
    (DATE_PART, date_part),
    (EXTRACT, extract),
    ("date_trunc(text, timestamptz) timestamptz; date_trunc(text, timestamp) timestamp", |row| {
        truncate(row, row.zone_of(1))
    }),
    ("date_trunc(text, timestamptz, text) timestamptz", |row| truncate(row, zone(row.text(2))?)),
    ("date_trunc(text, interval) interval", |row| {
        let unit = Unit::named(&name(row)).filter(|unit| *unit != Days(7));
        Ok(unit.ok_or_else(|| refusal(row))?.truncate(row.interval(1)).into())
    }),
];

pub(super) const KERNELS: Kernels = &[
    (DATE_PART, |batch| {
        let wanted = Field::named(&name(batch.constant(0)?))?;
        let cells = batch.first.cell(1).0;
        Some(Arc::new(all_fields::<Float64Type>(batch, wanted, |ratio| Some(double(ratio, wanted, cells)))?))
    }),
    (EXTRACT, |batch| {
        let wanted = extracted(batch.constant(0)?)?;
        let digits = all_fields::<Decimal128Type>(batch, wanted, |(count, per)| (per != DAY_MICROS).then_some(count))?;
        Some(Arc::new(digits.with_data_type(batch.result.clone())))
    }),
    ("date_trunc(text, timestamptz) timestamptz; date_trunc(text, timestamp) timestamp", |batch| {
        truncate_all(batch, batch.first.zone_of(1))
    }),
    ("date_trunc(text, timestamptz, text) timestamptz", |batch| {
        truncate_all(batch, Zone::of_text(batch.constant(2)?.text(2))?)
    }),
];

/// A numerator and a denominator.
type Ratio = (i128, i64);

/// What `extract` returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Of(Unit),
    Epoch,
    Julian,
    IsoYear,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    Timezone,
    TimezoneHour,
    TimezoneMinute,
}

impl Field {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "epoch" => Self::Epoch,
            "julian" => Self::Julian,
            "isoyear" => Self::IsoYear,
            "dow" => Self::DayOfWeek,
            "isodow" => Self::IsoDayOfWeek,
            "doy" => Self::DayOfYear,
            "timezone" => Self::Timezone,
            "timezone_hour" => Self::TimezoneHour,
            "timezone_minute" => Self::TimezoneMinute,
            _ => Self::Of(Unit::named(name)?),
        })
    }

    /// Whether this field of an infinity is infinite. Fields that repeat are NULL.
    fn grows(self) -> bool {
        matches!(self, Self::Epoch | Self::Julian | Self::IsoYear | Self::Of(Months(12..)))
    }
}

fn name<'a>(row: &Row<'a>) -> Cow<'a, str> {
    let name = row.text(0);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}

fn refusal(row: &Row<'_>) -> SqlError {
    let name = name(row);
    if Field::named(&name).is_some() {
        SqlError::unsupported(format!("unit \"{name}\" is not supported for this type"))
    } else {
        SqlError::invalid_parameter(format!("unit \"{name:.80}\" is not recognized"))
    }
}

fn date_part(row: &Row<'_>) -> Answer {
    let wanted = Field::named(&name(row)).ok_or_else(|| refusal(row))?;
    let ratio = field(row, wanted).ok_or_else(|| refusal(row))?;
    if is_infinite(row) {
        return Ok(wanted.grows().then(|| f64::INFINITY * row.int(1) as f64).into());
    }
    Ok(double(ratio, wanted, row.cell(1).0).into())
}

/// PostgreSQL adds the fraction to the whole seconds, except in the epoch of a time. The last digit can differ.
fn double((count, per): Ratio, wanted: Field, cells: &Cells) -> f64 {
    let is_sum = per > 1 && (wanted != Field::Epoch || matches!(cells, Cells::Interval(_)));
    // Arithmetic in 128 bits is much slower.
    match (i64::try_from(count), per.max(SECOND_MICROS)) {
        (Ok(count), _) if !is_sum => count as f64 / per as f64,
        (Ok(count), whole) => ((count - count % whole) / per) as f64 + (count % whole) as f64 / per as f64,
        (Err(_), whole) => {
            let fraction = if is_sum { count % i128::from(whole) } else { count };
            ((count - fraction) / i128::from(per)) as f64 + fraction as f64 / per as f64
        }
    }
}

fn extract(row: &Row<'_>) -> Answer {
    let wanted = extracted(row).ok_or_else(|| refusal(row))?;
    let (count, per) = field(row, wanted).ok_or_else(|| refusal(row))?;
    if per == DAY_MICROS || is_infinite(row) && wanted.grows() {
        let message = format!("extract cannot return the {} of this value as a decimal", name(row));
        return Err(SqlError::unsupported(message).with_hint("use date_part"));
    }
    Ok(if is_infinite(row) { Datum::Null } else { count.into() })
}

/// The field that a call of `extract` names. Unlike `date_part`, it refuses the time of a date.
fn extracted(row: &Row<'_>) -> Option<Field> {
    let is_date = matches!(row.cell(1).0, Cells::Date(_));
    Field::named(&name(row)).filter(|wanted| !(is_date && matches!(wanted, Field::Of(Micros(_)))))
}

fn is_infinite(row: &Row<'_>) -> bool {
    !matches!(row.cell(1).0, Cells::Interval(_)) && finite(row.int(1)).is_none()
}

/// `None` if the type does not have the field.
fn field(row: &Row<'_>, wanted: Field) -> Option<Ratio> {
    match row.cell(1).0 {
        Cells::Interval(_) => interval_field(Span::of(row, 1), wanted),
        cells => time_field(cells, finite(row.int(1)).unwrap_or(0), row.zone_of(1), wanted),
    }
}

/// The field in each row, if all values are finite.
fn all_fields<T: ArrowPrimitiveType>(
    batch: &Batch<'_>,
    wanted: Field,
    convert: impl Fn(Ratio) -> Option<T::Native>,
) -> Option<PrimitiveArray<T>> {
    let zone = batch.first.zone_of(1);
    match batch.first.cell(1).0 {
        Cells::Interval(_) => {
            map_values(batch.intervals(1)?, |value| convert(interval_field(Span::of_value(value), wanted)?))
        }
        cells => map_values(&batch.ints(1)?, |time| convert(time_field(cells, finite(time)?, zone, wanted)?)),
    }
}

/// `time` is a finite value of `cells`.
#[inline]
fn time_field(cells: &Cells, time: i64, zone: Zone, wanted: Field) -> Option<Ratio> {
    let whole = match (cells, wanted) {
        (Cells::Date(_), Field::Epoch) => time * 86_400,
        (Cells::Date(_), Field::Julian) => time + JULIAN_1970,
        (Cells::Date(_), Field::Of(Micros(_))) => 0,
        (Cells::Date(_), _) => date_field(time, wanted)?,
        (_, Field::Epoch) => return Some((time.into(), SECOND_MICROS)),
        (Cells::Time(_), Field::Of(Micros(size))) => return Some(clock_field(time, size)),
        (Cells::Time(_), _) => return None,
        (_, Field::Of(Micros(size))) => return Some(clock_field(zone.local(time).rem_euclid(DAY_MICROS), size)),
        (_, Field::Julian) => {
            return Some((i128::from(zone.local(time)) + i128::from(midnight(JULIAN_1970)), DAY_MICROS));
        }
        (Cells::TimestampTz(_), Field::Timezone) => zone.offset_seconds(time),
        (Cells::TimestampTz(_), Field::TimezoneHour) => zone.offset_seconds(time) / 3600,
        (Cells::TimestampTz(_), Field::TimezoneMinute) => zone.offset_seconds(time) / 60 % 60,
        _ => date_field(zone.local(time).div_euclid(DAY_MICROS), wanted)?,
    };
    Some((whole.into(), 1))
}

fn clock_field(micros: i64, size: i64) -> Ratio {
    match size {
        HOUR_MICROS => ((micros / size).into(), 1),
        MINUTE_MICROS => ((micros / size % 60).into(), 1),
        _ => ((micros % MINUTE_MICROS).into(), size),
    }
}

fn date_field(days: i64, wanted: Field) -> Option<i64> {
    Some(match wanted {
        Field::Of(Days(1)) => civil(days).2,
        Field::Of(Days(_)) => iso_week(days).1,
        Field::Of(Months(size @ ..12)) => (civil(days).1 - 1) / size + 1,
        Field::Of(Months(12)) => ordinal_period(civil(days).0, 1),
        Field::Of(Months(120)) => civil(days).0.div_euclid(10),
        Field::Of(Months(size)) => ordinal_period(civil(days).0, size / 12),
        Field::IsoYear => ordinal_period(iso_week(days).0, 1),
        Field::DayOfWeek => iso_weekday(days) % 7,
        Field::IsoDayOfWeek => iso_weekday(days),
        Field::DayOfYear => days - days_since_1970(civil(days).0, 1, 1) + 1,
        _ => return None,
    })
}

fn interval_field(span: Span, wanted: Field) -> Option<Ratio> {
    if wanted == Field::Epoch {
        // A year has 5.25 days more than its months.
        return Some((span.length() + i128::from(span.months / 12) * i128::from(DAY_MICROS * 21 / 4), SECOND_MICROS));
    }
    let Field::Of(unit) = wanted else { return None };
    let whole = match unit {
        Micros(size) => return Some(clock_field(span.micros, size)),
        Days(1) => span.days,
        Days(_) => return None,
        Months(1) => span.months % 12,
        Months(3) => span.months % 12 / 3 + 1,
        Months(size) => span.months / size,
    };
    Some((whole.into(), 1))
}

fn truncate(row: &Row<'_>, zone: Zone) -> Answer {
    let unit = Unit::named(&name(row)).ok_or_else(|| refusal(row))?;
    moved(row.int(1), |time| truncated(time, unit, zone))
}

fn truncate_all(batch: &Batch<'_>, zone: Zone) -> Option<ArrayRef> {
    let unit = Unit::named(&name(batch.constant(0)?))?;
    all_moved(batch, 1, |time| truncated(time, unit, zone))
}

#[inline]
fn truncated(time: i64, unit: Unit, zone: Zone) -> i64 {
    let local = zone.local(time);
    let days = local.div_euclid(DAY_MICROS);
    zone.instant(midnight(match unit {
        Micros(size) => return time.saturating_sub(local.rem_euclid(size)),
        Days(1) => days,
        Days(_) => days - iso_weekday(days) + 1,
        Months(size) => {
            // Centuries and millennia begin with the year 1.
            let origin = if size >= 1200 { 12 } else { 0 };
            let (year, month, _) = civil(days);
            let months = (year * 12 + month - 1 - origin).div_euclid(size) * size + origin;
            days_since_1970(months.div_euclid(12), months.rem_euclid(12) + 1, 1)
        }
    }))
}
