//! Reads intervals in PostgreSQL's formats: `1.5 weeks ago`, `1-2 3 04:05:06` and `P1Y2M3DT4H`.

use datafusion::arrow::datatypes::IntervalMonthDayNano;

use crate::SqlError;

const SECOND_MICROS: i128 = 1_000_000;
const DAY_MICROS: i128 = 86_400 * SECOND_MICROS;
/// Numbers are fixed-point with this many decimal places. Any `i64` of hours then fits in an `i128` of microseconds.
const PLACES: usize = 15;
const ONE: i128 = 10_i128.pow(PLACES as u32);

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Months(i128),
    Days(i128),
    Micros(i128),
}

/// `last_field` is the qualifier in `INTERVAL '…' HOUR`: the unit of a bare number, and the smallest unit that is kept.
/// Fails with 22007 for invalid text and with 22015 for a value out of range.
pub(crate) fn interval_of_text(text: &str, last_field: &str) -> Result<IntervalMonthDayNano, SqlError> {
    let invalid = || SqlError::new("22007", format!("invalid input syntax for type interval: \"{text:.80}\""));
    let last = unit(&last_field.to_lowercase()).ok_or_else(invalid)?;
    let parts = match text.strip_prefix('P') {
        Some(designated) => iso_parts(designated),
        None => parts(&text.to_lowercase(), last),
    };
    let parts = parts.filter(|parts| !parts.is_empty()).ok_or_else(invalid)?;
    if parts.iter().enumerate().any(|(at, part)| parts[..at].iter().any(|earlier| earlier.1 == part.1)) {
        return Err(invalid());
    }
    sum(&parts, last)
        .ok_or_else(|| SqlError::new("22015", format!("interval field value out of range: \"{text:.80}\"")))
}

/// Fractions of years become months. Fractions of months and weeks become days and time.
fn sum(parts: &[(i128, Unit)], last: Unit) -> Option<IntervalMonthDayNano> {
    let rounded = |fraction: i128| (fraction as f64 / ONE as f64).round_ties_even() as i128;
    let (mut months, mut days, mut micros) = (0, 0, 0);
    for &(number, unit) in parts {
        let (whole, fraction) = (number / ONE, number % ONE);
        let (more_months, more_days, more_micros) = match unit {
            Unit::Months(1) => (whole, fraction * 30, 0),
            Unit::Months(size) => (whole * size + rounded(fraction * size), 0, 0),
            Unit::Days(size) => (0, number * size, 0),
            Unit::Micros(size) => (0, 0, whole * size + rounded(fraction * size)),
        };
        months += more_months;
        days += more_days / ONE;
        micros += more_micros + rounded(more_days % ONE * DAY_MICROS);
    }
    match last {
        Unit::Months(size) => (months, days, micros) = (months / size * size, 0, 0),
        Unit::Days(_) => micros = 0,
        Unit::Micros(SECOND_MICROS) => {}
        Unit::Micros(size) => micros = micros / size * size,
    }
    Some(IntervalMonthDayNano::new(months.try_into().ok()?, days.try_into().ok()?, (micros * 1000).try_into().ok()?))
}

fn parts(text: &str, last: Unit) -> Option<Vec<(i128, Unit)>> {
    let text = text.trim().trim_start_matches('@').trim_start();
    let (mut rest, direction) = text.strip_suffix(" ago").map_or((text, 1), |text| (text, -1));
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let sign = if rest.starts_with('-') { -direction } else { direction };
        rest = rest.strip_prefix(['+', '-']).unwrap_or(rest).trim_start();
        let digits = take(&mut rest, |c| c.is_ascii_digit() || ".:-".contains(c));
        rest = rest.trim_start();
        let name = take(&mut rest, |c| c.is_ascii_alphabetic());
        take(&mut rest, |c| c.is_whitespace() || c == ',');
        let fields = if !name.is_empty() {
            vec![(digits, unit(name)?)]
        } else if digits.contains(':') {
            let names: &[&str] = match digits.matches(':').count() {
                1 if digits.contains('.') => &["m", "s"],
                _ => &["h", "m", "s"],
            };
            digits.splitn(3, ':').zip(names.iter().filter_map(|name| unit(name))).collect()
        } else if let Some((years, months)) = digits.split_once('-') {
            vec![(years, Unit::Months(12)), (months, Unit::Months(1))]
        } else if rest.is_empty() {
            vec![(digits, last)]
        } else {
            // Only the days before a time can omit their unit.
            rest.split(' ').next().filter(|next| next.contains(':'))?;
            vec![(digits, Unit::Days(1))]
        };
        for (at, (digits, unit)) in fields.into_iter().enumerate() {
            let limit = if unit == Unit::Months(1) { 12 } else { 60 };
            parts.push((sign * number(digits).filter(|number| at == 0 || *number < limit * ONE)?, unit));
        }
    }
    Some(parts)
}

/// ISO 8601 with designators, after the `P`.
fn iso_parts(text: &str) -> Option<Vec<(i128, Unit)>> {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut parts = Vec::new();
    for (mut rest, is_date) in [(date, true), (time, false)] {
        while !rest.is_empty() {
            let digits = take(&mut rest, |c| !c.is_ascii_alphabetic());
            let unit = match (take(&mut rest, |c| c.is_ascii_alphabetic()), is_date) {
                ("M", true) => Unit::Months(1),
                (name @ ("Y" | "W" | "D"), true) | (name @ ("H" | "M" | "S"), false) => unit(&name.to_lowercase())?,
                _ => return None,
            };
            let (sign, digits) = digits.strip_prefix('-').map_or((1, digits), |digits| (-1, digits));
            parts.push((sign * number(digits)?, unit));
        }
    }
    Some(parts)
}

/// Removes and returns the leading characters that pass the test.
pub(super) fn take<'a>(rest: &mut &'a str, test: fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(|c| !test(c)).unwrap_or(rest.len()));
    *rest = after;
    taken
}

fn number(digits: &str) -> Option<i128> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.len() + fraction.len() == 0 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let whole: i64 = format!("0{whole}").parse().ok()?;
    Some(i128::from(whole) * ONE + format!("{fraction:0<PLACES$.PLACES$}").parse::<i128>().ok()?)
}

fn unit(name: &str) -> Option<Unit> {
    Some(match name.strip_suffix('s').filter(|singular| singular.len() > 1).unwrap_or(name) {
        "millennium" | "millennia" | "mil" => Unit::Months(12_000),
        "century" | "centurie" | "cent" | "c" => Unit::Months(1200),
        "decade" | "dec" => Unit::Months(120),
        "year" | "yr" | "y" => Unit::Months(12),
        "month" | "mon" => Unit::Months(1),
        "week" | "w" => Unit::Days(7),
        "day" | "d" => Unit::Days(1),
        "hour" | "hr" | "h" => Unit::Micros(3600 * SECOND_MICROS),
        "minute" | "min" | "m" => Unit::Micros(60 * SECOND_MICROS),
        "second" | "sec" | "s" => Unit::Micros(SECOND_MICROS),
        "millisecond" | "msecond" | "msec" | "ms" => Unit::Micros(1000),
        "microsecond" | "usecond" | "usec" | "us" => Unit::Micros(1),
        _ => return None,
    })
}
