//! Parses the text of an interval, in all formats that PostgreSQL accepts: `1.5 weeks ago`, `1-2 3 04:05:06` and ISO
//! 8601's `P1Y2M3DT4H`.
//!
//! The text is first read into pairs of a number and a [`Unit`]. These are then added up to the three parts of an
//! interval: months, days and a time.

use arrow::datatypes::IntervalMonthDayNano;
use daybook_types::is_space;

use crate::TimeError;
use crate::calendar::{DAY_MICROS, HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS};
use crate::time_tokens::{Token, take, tokens};

/// Numbers are fixed-point with this many decimal places. Any `i64` of hours then fits in an `i128` of microseconds.
const DECIMAL_PLACES: usize = 15;
const ONE: i128 = 10_i128.pow(DECIMAL_PLACES as u32);
const CALENDAR: [Unit; 3] = [Unit::Months(12), Unit::Months(1), Unit::Days(1)];
const CLOCK: [Unit; 3] = [Unit::Micros(HOUR_MICROS), Unit::Micros(MINUTE_MICROS), Unit::Micros(SECOND_MICROS)];
/// A unit may occur only once. So adding these empty parts after a fraction of a second makes further milliseconds or
/// microseconds an error, as in PostgreSQL.
const FRACTIONS: [(i128, Unit); 2] = [(0, Unit::Micros(1000)), (0, Unit::Micros(1))];

/// A unit of time, as a multiple of one of the three parts of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Months(i64),
    Days(i64),
    Micros(i64),
}

impl Unit {
    /// The unit with this lowercase name, plural or abbreviation.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "millennium" | "millenniums" | "millennia" | "mil" | "mils" => Self::Months(12_000),
            "century" | "centuries" | "cent" | "c" => Self::Months(1200),
            "decade" | "decades" | "dec" | "decs" => Self::Months(120),
            "year" | "years" | "yr" | "yrs" | "y" => Self::Months(12),
            "quarter" | "qtr" => Self::Months(3),
            "month" | "months" | "mon" | "mons" => Self::Months(1),
            "week" | "weeks" | "w" => Self::Days(7),
            "day" | "days" | "d" => Self::Days(1),
            "hour" | "hours" | "hr" | "hrs" | "h" => Self::Micros(HOUR_MICROS),
            "minute" | "minutes" | "min" | "mins" | "m" => Self::Micros(MINUTE_MICROS),
            "second" | "seconds" | "sec" | "secs" | "s" => Self::Micros(SECOND_MICROS),
            "millisecond" | "milliseconds" | "msecond" | "mseconds" | "msec" | "msecs" | "ms" => Self::Micros(1000),
            "microsecond" | "microseconds" | "usecond" | "useconds" | "usec" | "usecs" | "us" => Self::Micros(1),
            _ => return None,
        })
    }

    /// The interval without its parts that are smaller than this unit. A week counts as a day.
    pub fn truncate(self, value: IntervalMonthDayNano) -> IntervalMonthDayNano {
        match self {
            Self::Months(size) => IntervalMonthDayNano::new(value.months - value.months % size as i32, 0, 0),
            Self::Days(_) => IntervalMonthDayNano { nanoseconds: 0, ..value },
            Self::Micros(size) => {
                IntervalMonthDayNano { nanoseconds: value.nanoseconds - value.nanoseconds % (size * 1000), ..value }
            }
        }
    }
}

/// Parses an interval. `fields` is the lowercase qualifier, as in `INTERVAL '…' day to hour`; the default is `second`.
/// Its last word is the unit of a bare number, and the smallest unit that is kept.
pub fn interval_of_text(text: &str, fields: &str) -> Result<IntervalMonthDayNano, TimeError> {
    let last = fields.rsplit(' ').next().and_then(Unit::named).ok_or(TimeError::Syntax)?;
    let parts = match text.strip_prefix('P') {
        Some(designated) => iso_parts(designated),
        None => parts(&text.to_ascii_lowercase(), last, fields == "minute to second"),
    };
    let parts = parts.filter(|parts| !parts.is_empty()).ok_or(TimeError::Syntax)?;
    if parts.iter().enumerate().any(|(at, part)| parts[..at].iter().any(|earlier| earlier.1 == part.1)) {
        return Err(TimeError::Syntax);
    }
    let value = sum(&parts).ok_or(TimeError::Interval)?;
    Ok(if last == Unit::Micros(SECOND_MICROS) { value } else { last.truncate(value) })
}

/// Fractions of years become months. Fractions of months and weeks become days and time.
fn sum(parts: &[(i128, Unit)]) -> Option<IntervalMonthDayNano> {
    let rounded = |fraction: i128| (fraction as f64 / ONE as f64).round_ties_even() as i128;
    let mut months = 0;
    let mut days = 0;
    let mut micros = 0;
    for &(number, unit) in parts {
        let whole = number / ONE;
        let fraction = number % ONE;
        let times = |size: i64| whole * i128::from(size) + rounded(fraction * i128::from(size));
        let (more_months, more_days, more_micros) = match unit {
            Unit::Months(1) => (whole, fraction * 30, 0),
            Unit::Months(size) => (times(size), 0, 0),
            Unit::Days(size) => (0, number * i128::from(size), 0),
            Unit::Micros(size) => (0, 0, times(size)),
        };
        months += more_months;
        days += more_days / ONE;
        micros += more_micros + rounded(more_days % ONE * i128::from(DAY_MICROS));
    }
    Some(IntervalMonthDayNano::new(months.try_into().ok()?, days.try_into().ok()?, (micros * 1000).try_into().ok()?))
}

/// Reads from the end, because a unit follows its number. A bare number before hours is days.
fn parts(text: &str, mut unit: Unit, lacks_hours: bool) -> Option<Vec<(i128, Unit)>> {
    let (text, direction) = text.trim_end_matches(is_space).strip_suffix(" ago").map_or((text, 1), |text| (text, -1));
    let mut parts = Vec::new();
    for token in tokens(text)?.into_iter().rev() {
        let (sign, digits) = match token {
            Token::Word(name) => {
                unit = Unit::named(name).filter(|unit| *unit != Unit::Months(3))?;
                continue;
            }
            Token::Signed('-', digits) => (-direction, digits),
            Token::Signed(_, digits) | Token::Number(digits) | Token::Clock(digits) | Token::Joined(digits) => {
                (direction, digits)
            }
        };
        if digits.contains(':') {
            // PostgreSQL would discard the hours in a later fraction such as `0.5 days`.
            (sum(&parts)?.nanoseconds == 0).then_some(())?;
            parts.extend(
                clock(digits, lacks_hours)?.map(|number| sign * number).into_iter().zip(CLOCK).chain(FRACTIONS),
            );
            unit = Unit::Days(1);
        } else if let Some((years, months)) = digits.split_once('-').filter(|_| !digits.contains('.')) {
            unit = Unit::Months(1);
            parts.push((sign * (number(years)? * 12 + number(months).filter(|months| *months < 12 * ONE)?), unit));
        } else {
            let number = number(digits)?;
            parts.push((sign * number, unit));
            match unit {
                Unit::Micros(HOUR_MICROS) => unit = Unit::Days(1),
                Unit::Micros(SECOND_MICROS) if number % ONE != 0 => parts.extend(FRACTIONS),
                _ => {}
            }
        }
    }
    Some(parts)
}

fn clock(text: &str, lacks_hours: bool) -> Option<[i128; 3]> {
    let [hours, minutes, seconds] = match text.split(':').map(number).collect::<Option<Vec<_>>>()?[..] {
        [minutes, seconds] if lacks_hours || text.contains('.') => [0, minutes, seconds],
        [hours, minutes] => [hours, minutes, 0],
        [hours, minutes, seconds] => [hours, minutes, seconds],
        _ => return None,
    };
    (hours % ONE == 0 && minutes % ONE == 0 && minutes < 60 * ONE && seconds < 61 * ONE)
        .then_some([hours, minutes, seconds])
}

/// ISO 8601 after the `P`: `1Y2M3DT4H`, `0001-02-03T04:00:00` or `00010203T040000`.
fn iso_parts(text: &str) -> Option<Vec<(i128, Unit)>> {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut parts = Vec::new();
    for (mut rest, units, joint, packed) in [(date, CALENDAR, '-', 8), (time, CLOCK, ':', 6)] {
        if rest.ends_with(|c: char| c.is_ascii_digit()) {
            let numbers = match rest.bytes().take_while(u8::is_ascii_digit).count() {
                digits if digits != packed => rest.splitn(3, joint).collect(),
                _ if rest.len() != packed => return None,
                _ => vec![&rest[..packed - 4], &rest[packed - 4..packed - 2], &rest[packed - 2..]],
            };
            parts.extend(numbers.into_iter().map(number).collect::<Option<Vec<_>>>()?.into_iter().zip(units));
            continue;
        }
        while !rest.is_empty() {
            let digits = take(&mut rest, |c| !c.is_ascii_alphabetic());
            let unit = match (take(&mut rest, |c| c.is_ascii_alphabetic()), units == CALENDAR) {
                ("M", _) => units[1],
                (name @ ("Y" | "W" | "D"), true) | (name @ ("H" | "S"), false) => Unit::named(&name.to_lowercase())?,
                _ => return None,
            };
            let (sign, digits) = digits.strip_prefix('-').map_or((1, digits), |digits| (-1, digits));
            parts.push((sign * number(digits)?, unit));
        }
    }
    Some(parts)
}

fn number(digits: &str) -> Option<i128> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.len() + fraction.len() == 0 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let whole: i64 = format!("0{whole}").parse().ok()?;
    Some(i128::from(whole) * ONE + format!("{fraction:0<DECIMAL_PLACES$.DECIMAL_PLACES$}").parse::<i128>().ok()?)
}
