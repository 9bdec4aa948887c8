//! PostgreSQL's `to_char` for times and intervals: `to_char(at, 'YYYY-MM-DD')` gives `2026-01-31`. `patterns.rs` splits
//! the pattern into keywords and text, and this file computes and pads the value of each keyword. The patterns for
//! numbers are in `to_char_number.rs`.
//!
//! Each row of `TABLE` has a signature, and a closure that computes one result from the arguments in `row`. Timestamps
//! are microseconds since 1970, and a `Span` has the months, days and microseconds of an interval.

use daybook_text::{SqlError, sqlstate};
use daybook_value::Zone;
use daybook_value::calendar::{
    DAY_MICROS, HOUR_MICROS, JULIAN_1970, MINUTE_MICROS, MONTHS, SECOND_MICROS, WEEKDAYS, civil, days_since_1970,
    iso_week, iso_weekday, ordinal_period,
};

use crate::overloads::{Answer, Datum, FunctionTable, Row};
use crate::patterns::{Piece, Recent, TIME_KEYWORDS, cached, ordinal_suffix, pieces, roman};
use crate::time::{Span, finite};

pub(super) const TABLE: FunctionTable = &[
    ("to_char(timestamptz, text) text", |row| of_timestamp(row, Some(row.zone))),
    ("to_char(timestamp, text) text", |row| of_timestamp(row, None)),
    ("to_char(interval, text) text", |row| write(row.text(1), &|keyword| interval_part(keyword, Span::of(row, 0)))),
];

thread_local! {
    static PATTERN: Recent<Vec<Piece>> = Recent::default();
}

/// The value of a keyword. `FM` removes the padding to the given width.
enum Part {
    Number(i64, usize),
    Name(String, usize),
    /// Digits that `FM` does not change.
    Digits(String),
    /// Seconds east of UTC.
    Offset(i64),
}

fn of_timestamp(row: &Row<'_>, zone: Option<Zone>) -> Answer {
    let Some(time) = finite(row.int(0)) else { return Ok(Datum::Null) };
    let local = row.zone_of(0).local(time);
    let offset = (local - time) / SECOND_MICROS;
    write(row.text(1), &|keyword| match keyword {
        "TZ" => Some(Part::Name(zone.map(|zone| zone.abbreviation(time)).unwrap_or_default(), 0)),
        "TZH" => Some(Part::Name(format!("{}{:02}", sign(offset), offset.abs() / 3600), 0)),
        "TZM" => Some(Part::Name(format!("{:02}", offset.abs() / 60 % 60), 0)),
        "OF" => Some(Part::Offset(offset)),
        _ => clock_part(keyword, local.rem_euclid(DAY_MICROS))
            .or_else(|| date_part(keyword, local.div_euclid(DAY_MICROS))),
    })
}

fn sign(offset: i64) -> char {
    if offset < 0 { '-' } else { '+' }
}

fn write(pattern: &str, part: &dyn Fn(&str) -> Option<Part>) -> Answer {
    let pieces = cached(&PATTERN, pattern, |pattern| Ok(pieces(pattern, TIME_KEYWORDS)))?;
    let mut text = String::new();
    for (at, piece) in pieces.iter().enumerate() {
        let (keyword, case) = match *piece {
            Piece::Keyword("FM" | "TM" | "FX" | "TH", _) => continue,
            Piece::Keyword(keyword, case) => (keyword, case),
            Piece::Plain(character) | Piece::Quoted(character) => {
                text.push(character);
                continue;
            }
        };
        let padded = |width| match pieces[..at].last() {
            Some(Piece::Keyword("FM", _)) => 0,
            Some(Piece::Keyword("TM", _)) if matches!(keyword, "MONTH" | "DAY") => 0,
            _ => width,
        };
        let counted = |digits: String| match pieces.get(at + 1) {
            Some(Piece::Keyword("TH", case)) => format!("{digits}{}", case.apply(ordinal_suffix(&digits))),
            _ => digits,
        };
        let invalid = || {
            SqlError::new(
                sqlstate::INVALID_DATETIME_FORMAT,
                format!("the pattern {keyword} cannot be used for an interval"),
            )
        };
        text += &match part(keyword).ok_or_else(invalid)? {
            Part::Number(number, width) => counted(format!("{number:00$}", padded(width))),
            Part::Digits(digits) => counted(digits),
            Part::Name(name, width) => format!("{:1$}", case.apply(&name), padded(width)),
            Part::Offset(offset) => {
                let hours = format!("{}{:02$}", sign(offset), offset.abs() / 3600, padded(2));
                if offset % 3600 == 0 { hours } else { format!("{hours}:{:02}", offset.abs() / 60 % 60) }
            }
        };
    }
    Ok((!pattern.is_empty()).then_some(text).into())
}

/// A minus sign does not count as a digit.
fn signed(number: i64, digits: usize) -> Part {
    Part::Number(number, digits + usize::from(number < 0))
}

fn clock_part(keyword: &str, micros: i64) -> Option<Part> {
    let hour = micros / HOUR_MICROS;
    let fraction = |decimal_places: usize| {
        Part::Digits(format!("{:0decimal_places$}", micros % SECOND_MICROS / 10_i64.pow(6 - decimal_places as u32)))
    };
    Some(match keyword {
        "HH24" => signed(hour, 2),
        "HH12" | "HH" => Part::Number(if hour % 12 == 0 { 12 } else { hour % 12 }, 2 + usize::from(hour < 0)),
        "MI" => signed(micros / MINUTE_MICROS % 60, 2),
        "SS" => signed(micros / SECOND_MICROS % 60, 2),
        "SSSS" | "SSSSS" => Part::Number(micros / SECOND_MICROS, 0),
        "AM" | "PM" => Part::Name(if hour % 24 >= 12 { "PM" } else { "AM" }.to_owned(), 0),
        "A.M." | "P.M." => Part::Name(if hour % 24 >= 12 { "P.M." } else { "A.M." }.to_owned(), 0),
        "MS" => fraction(3),
        "US" => fraction(6),
        _ => fraction(keyword.strip_prefix("FF")?.parse().ok()?),
    })
}

fn year_part(year: i64, digits: usize) -> Part {
    Part::Number(
        if digits == 4 { year } else { year % 10_i64.pow(digits as u32) },
        digits + usize::from(year < 0 && digits > 1),
    )
}

fn date_part(keyword: &str, days: i64) -> Option<Part> {
    let (year, month, day) = civil(days);
    let weekday = iso_weekday(days);
    let of_era = ordinal_period(year, 1).abs();
    let of_year = days - days_since_1970(year, 1, 1);
    let name = |name: &str, width| Part::Name(name.to_owned(), width);
    Some(match keyword {
        "YYYY" | "YYY" | "YY" | "Y" => year_part(of_era, keyword.len()),
        "IYYY" | "IYY" | "IY" | "I" => year_part(ordinal_period(iso_week(days).0, 1).abs(), keyword.len()),
        "Y,YYY" => Part::Digits(format!("{},{:03}", of_era / 1000, of_era % 1000)),
        "CC" => signed(ordinal_period(year, 100), 2),
        "AD" | "BC" => name(if year > 0 { "AD" } else { "BC" }, 0),
        "A.D." | "B.C." => name(if year > 0 { "A.D." } else { "B.C." }, 0),
        "Q" => Part::Number((month + 2) / 3, 1),
        "MM" => Part::Number(month, 2),
        "MONTH" => name(MONTHS[month as usize - 1], 9),
        "MON" => name(&MONTHS[month as usize - 1][..3], 0),
        "RM" => Part::Name(roman(month), 4),
        "WW" => Part::Number(of_year / 7 + 1, 2),
        "IW" => Part::Number(iso_week(days).1, 2),
        "W" => Part::Number((day + 6) / 7, 1),
        "DDD" => Part::Number(of_year + 1, 3),
        "IDDD" => Part::Number((iso_week(days).1 - 1) * 7 + weekday, 3),
        "DD" => Part::Number(day, 2),
        "D" => Part::Number(weekday % 7 + 1, 1),
        "ID" => Part::Number(weekday, 1),
        "DAY" => name(WEEKDAYS[weekday as usize % 7], 9),
        "DY" => name(&WEEKDAYS[weekday as usize % 7][..3], 0),
        "J" => Part::Number(days + JULIAN_1970, 0),
        _ => return None,
    })
}

fn interval_part(keyword: &str, span: Span) -> Option<Part> {
    Some(match keyword {
        "YYYY" | "YYY" | "YY" | "Y" => year_part(span.months / 12, keyword.len()),
        "MM" => signed(span.months % 12, 2),
        "DDD" => Part::Number(span.months * 30 + span.days, 3),
        "DD" => Part::Number(span.days, 2),
        _ => return clock_part(keyword, span.micros),
    })
}
