//! `extract`, `date_part` and `date_trunc`.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Date32Type, Decimal128Type};
use daybook_text::SqlError;
use daybook_value::Unit::{self, Days, Micros, Months};
use daybook_value::calendar::{
    DAY_MICROS, HOUR_MICROS, JULIAN_1970, MINUTE_MICROS, SECOND_MICROS, civil, days_since_1970, iso_week, iso_weekday,
    ordinal_period,
};
use daybook_value::{Cells, Zone};

use super::{Span, finite, midnight, moved, zone};
use crate::overloads::{Answer, Datum, Row, Table};

pub(super) const TABLE: Table = &[
    ("date_part(text, timestamptz) float8; date_part(text, timestamp) float8; date_part(text, date) float8", date_part),
    ("date_part(text, time) float8; date_part(text, interval) float8", date_part),
    // The planner chooses the name by the scale of the field.
    ("extract(text, timestamptz) decimal0; extract(text, timestamp) decimal0; extract(text, date) decimal0", extract),
    ("extract(text, time) decimal0; extract(text, interval) decimal0", extract),
    (
        "extract3(text, timestamptz) decimal3; extract3(text, timestamp) decimal3; extract3(text, date) decimal0",
        extract,
    ),
    ("extract3(text, time) decimal3; extract3(text, interval) decimal3", extract),
    (
        "extract6(text, timestamptz) decimal6; extract6(text, timestamp) decimal6; extract6(text, date) decimal0",
        extract,
    ),
    ("extract6(text, time) decimal6; extract6(text, interval) decimal6", extract),
    ("date_trunc(text, timestamptz) timestamptz; date_trunc(text, timestamp) timestamp", |row| {
        truncate(row, row.zone_of(1))
    }),
    ("date_trunc(text, timestamptz, text) timestamptz", |row| truncate(row, zone(row.text(2))?)),
    ("date_trunc(text, interval) interval", |row| {
        let unit = Unit::named(&name(row)).filter(|unit| *unit != Days(7));
        Ok(unit.ok_or_else(|| refusal(row))?.truncate(row.interval(1)).into())
    }),
];

const OTHER_FIELDS: [&str; 9] =
    ["epoch", "julian", "isoyear", "dow", "isodow", "doy", "timezone", "timezone_hour", "timezone_minute"];

/// A numerator and a denominator.
type Ratio = (i128, i64);

/// Computes the most frequent calls of `extract` for a whole column: the year or the month of finite dates.
pub(crate) fn extract_from_dates(arguments: &[ArrayRef], rows: usize, result: &DataType) -> Option<ArrayRef> {
    let [names, dates] = arguments else { return None };
    let name = names.as_string_opt::<i32>().filter(|_| names.len() == 1)?.iter().next()??;
    let field: fn(i64) -> i64 = match Unit::named(name)? {
        Months(12) => |days| ordinal_period(civil(days).0, 1),
        Months(1) => |days| civil(days).1,
        _ => return None,
    };

    let dates = dates.as_primitive_opt::<Date32Type>().filter(|_| dates.len() == rows)?;
    if dates.values().iter().any(|days| matches!(*days, i32::MIN | i32::MAX)) {
        return None;
    }
    Some(Arc::new(dates.unary::<_, Decimal128Type>(|days| field(days.into()).into()).with_data_type(result.clone())))
}

fn name<'a>(row: &Row<'a>) -> Cow<'a, str> {
    let name = row.text(0);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}

fn refusal(row: &Row<'_>) -> SqlError {
    let name = name(row);
    if Unit::named(&name).is_some() || OTHER_FIELDS.contains(&&*name) {
        SqlError::unsupported(format!("unit \"{name}\" is not supported for this type"))
    } else {
        SqlError::invalid_parameter(format!("unit \"{name:.80}\" is not recognized"))
    }
}

fn date_part(row: &Row<'_>) -> Answer {
    let name = name(row);
    let (count, per) = field(row, &name).ok_or_else(|| refusal(row))?;
    if is_infinite(row) {
        return Ok(grows(&name).then(|| f64::INFINITY * row.int(1) as f64).into());
    }
    // PostgreSQL adds the fraction to the whole seconds, except in the epoch of a time. The last digit can differ.
    let is_sum = name != "epoch" || matches!(row.cell(1).0, Cells::Interval(_));
    let fraction = if is_sum && per > 1 { count % i128::from(per.max(SECOND_MICROS)) } else { count };
    Ok((((count - fraction) / i128::from(per)) as f64 + fraction as f64 / per as f64).into())
}

fn extract(row: &Row<'_>) -> Answer {
    let name = name(row);
    let lacks_field = matches!(row.cell(1).0, Cells::Date(_)) && matches!(Unit::named(&name), Some(Micros(_)));
    let (count, per) = field(row, &name).filter(|_| !lacks_field).ok_or_else(|| refusal(row))?;
    if per == DAY_MICROS || is_infinite(row) && grows(&name) {
        return Err(SqlError::unsupported(format!("extract cannot return the {name} of this value as a decimal"))
            .with_hint("use date_part"));
    }
    Ok(if is_infinite(row) { Datum::Null } else { count.into() })
}

fn is_infinite(row: &Row<'_>) -> bool {
    !matches!(row.cell(1).0, Cells::Interval(_)) && finite(row.int(1)).is_none()
}

/// Whether the field of an infinity is infinite. Fields that repeat are NULL.
fn grows(name: &str) -> bool {
    matches!(name, "epoch" | "julian" | "isoyear") || matches!(Unit::named(name), Some(Months(12..)))
}

/// `None` if the type does not have the field.
fn field(row: &Row<'_>, name: &str) -> Option<Ratio> {
    let cells = row.cell(1).0;
    let unit = Unit::named(name);
    if let Cells::Interval(_) = cells {
        return interval_field(Span::of(row, 1), name);
    }
    let time = finite(row.int(1)).unwrap_or(0);
    let zone = row.zone_of(1);
    let whole = match (cells, unit, name) {
        (Cells::Date(_), _, "epoch") => time * 86_400,
        (Cells::Date(_), _, "julian") => time + JULIAN_1970,
        (Cells::Date(_), Some(Micros(_)), _) => 0,
        (Cells::Date(_), ..) => date_field(time, name)?,
        (_, _, "epoch") => return Some((time.into(), SECOND_MICROS)),
        (Cells::Time(_), Some(Micros(size)), _) => return Some(clock_field(time, size)),
        (Cells::Time(_), ..) => return None,
        (_, Some(Micros(size)), _) => return Some(clock_field(zone.local(time).rem_euclid(DAY_MICROS), size)),
        (_, _, "julian") => {
            return Some((i128::from(zone.local(time)) + i128::from(midnight(JULIAN_1970)), DAY_MICROS));
        }
        (Cells::TimestampTz(_), _, "timezone") => zone.offset_seconds(time),
        (Cells::TimestampTz(_), _, "timezone_hour") => zone.offset_seconds(time) / 3600,
        (Cells::TimestampTz(_), _, "timezone_minute") => zone.offset_seconds(time) / 60 % 60,
        _ => date_field(zone.local(time).div_euclid(DAY_MICROS), name)?,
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

fn date_field(days: i64, name: &str) -> Option<i64> {
    let (year, month, day) = civil(days);
    Some(match (Unit::named(name), name) {
        (Some(Days(1)), _) => day,
        (Some(Days(_)), _) => iso_week(days).1,
        (Some(Months(size @ ..12)), _) => (month - 1) / size + 1,
        (Some(Months(120)), _) => year.div_euclid(10),
        (Some(Months(size)), _) => ordinal_period(year, size / 12),
        (_, "isoyear") => ordinal_period(iso_week(days).0, 1),
        (_, "dow") => iso_weekday(days) % 7,
        (_, "isodow") => iso_weekday(days),
        (_, "doy") => days - days_since_1970(year, 1, 1) + 1,
        _ => return None,
    })
}

fn interval_field(span: Span, name: &str) -> Option<Ratio> {
    if name == "epoch" {
        // A year has 5.25 days more than its months.
        return Some((span.length() + i128::from(span.months / 12) * i128::from(DAY_MICROS * 21 / 4), SECOND_MICROS));
    }
    let whole = match Unit::named(name)? {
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
    moved(row.int(1), |time| {
        let days = zone.local(time).div_euclid(DAY_MICROS);
        zone.instant(midnight(match unit {
            Micros(size) => return time.saturating_sub(zone.local(time).rem_euclid(size)),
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
    })
}
