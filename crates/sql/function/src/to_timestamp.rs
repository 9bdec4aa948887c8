//! PostgreSQL's `to_timestamp` and `to_date`, which parse a text by a pattern: `to_date('31.01.2026', 'DD.MM.YYYY')`.
//! The patterns are those in "Data Type Formatting Functions" of its documentation.
//!
//! The text is first read into parts, such as the year and the day. A second step checks them and assembles the time.

use std::collections::BTreeMap;

use daybook_text::{SqlError, sqlstate};
use daybook_value::calendar::{
    JULIAN_1970, MONTHS, SECOND_MICROS, WEEKDAYS, civil, clock_micros, days_of_date, days_since_1970, iso_weekday,
    ordinal_period,
};
use daybook_value::{Zone, take};

use crate::overloads::{Answer, FunctionTable, Row};
use crate::patterns::{Piece, Recent, TIME_KEYWORDS, cached, pieces};
use crate::time::{date, midnight, timestamp};

const ROMAN_MONTHS: [&str; 12] = ["i", "ii", "iii", "iv", "v", "vi", "vii", "viii", "ix", "x", "xi", "xii"];

/// Each row has a signature, and a closure that computes one result from the arguments in `row`.
pub(super) const TABLE: FunctionTable = &[
    ("to_date_by_pattern(text, text) date", |row| date(parsed(row)?.0)),
    ("to_timestamp_by_pattern(text, text) timestamptz", |row| {
        let (days, micros, zone) = parsed(row)?;
        timestamp(zone.unwrap_or(row.zone).instant(midnight(days).saturating_add(micros)))
    }),
];

thread_local! {
    static PATTERN: Recent<Vec<Item>> = Recent::default();
}

/// The day, the time of day, and the zone if the text has one.
type Parsed = (i64, i64, Option<Zone>);

fn parsed(row: &Row<'_>) -> Answer<Parsed> {
    let text = row.text(0);
    let pattern = row.text(1);
    let mismatch = || {
        SqlError::new(
            sqlstate::INVALID_DATETIME_FORMAT,
            format!("\"{text:.80}\" does not match the pattern \"{pattern:.80}\""),
        )
    };
    let parts = read(text, &cached(&PATTERN, pattern, items)?).ok_or_else(mismatch)?;
    assemble(&parts).ok_or_else(|| {
        SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, format!("date/time field value out of range: \"{text:.80}\""))
    })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Era,
    Year,
    Quarter,
    Month,
    Day,
    DayOfYear,
    Weekday,
    IsoYear,
    IsoWeek,
    IsoWeekday,
    IsoDayOfYear,
    Julian,
    Meridiem,
    Hour,
    Minute,
    Second,
    SecondOfDay,
    Micros,
    ZoneSign,
    ZoneHour,
    ZoneMinute,
}

#[derive(Clone, Copy)]
enum Item {
    /// The keyword, and the number of digits if another number follows directly.
    Number(Part, &'static str, usize),
    /// One of these words, cut to this length. The first has the value 1.
    Word(Part, &'static [&'static str], usize),
    /// `FM`: the next number has any width.
    AnyWidth,
    /// `FX`: spaces are not skipped.
    Exact,
    Separator,
    Other(char),
}

fn items(pattern: &str) -> Answer<Vec<Item>> {
    let unsupported =
        |keyword| SqlError::unsupported(format!("to_timestamp and to_date do not support the pattern {keyword}"));
    let mut items = Vec::new();
    for piece in pieces(pattern, TIME_KEYWORDS) {
        match piece {
            Piece::Keyword("TH", _) => items.extend([Item::Other('t'), Item::Other('h')]),
            Piece::Keyword(keyword, _) => items.push(item(keyword).ok_or_else(|| unsupported(keyword))?),
            Piece::Plain(character) if is_separator(character) => items.push(Item::Separator),
            Piece::Plain(character) | Piece::Quoted(character) => items.push(Item::Other(character)),
        }
    }
    Ok(items)
}

fn item(keyword: &'static str) -> Option<Item> {
    let number = |part, digits| Item::Number(part, keyword, digits);
    Some(match keyword {
        "FM" => Item::AnyWidth,
        "FX" => Item::Exact,
        "AD" | "BC" => Item::Word(Part::Era, &["ad", "bc"], 2),
        "A.D." | "B.C." => Item::Word(Part::Era, &["a.d.", "b.c."], 4),
        "AM" | "PM" => Item::Word(Part::Meridiem, &["am", "pm"], 2),
        "A.M." | "P.M." => Item::Word(Part::Meridiem, &["a.m.", "p.m."], 4),
        "MONTH" => Item::Word(Part::Month, &MONTHS, usize::MAX),
        "MON" => Item::Word(Part::Month, &MONTHS, 3),
        "DAY" => Item::Word(Part::Weekday, &WEEKDAYS, usize::MAX),
        "DY" => Item::Word(Part::Weekday, &WEEKDAYS, 3),
        "YYYY" | "YYY" | "YY" | "Y" => number(Part::Year, keyword.len()),
        "RM" => Item::Word(Part::Month, &ROMAN_MONTHS, usize::MAX),
        "IYYY" | "IYY" | "IY" | "I" => number(Part::IsoYear, keyword.len()),
        "IW" => number(Part::IsoWeek, 2),
        "ID" => number(Part::IsoWeekday, 1),
        "IDDD" => number(Part::IsoDayOfYear, 3),
        "J" => number(Part::Julian, 1),
        "Q" => number(Part::Quarter, 1),
        "MM" => number(Part::Month, 2),
        "DDD" => number(Part::DayOfYear, 3),
        "DD" => number(Part::Day, 2),
        "D" => number(Part::Weekday, 1),
        "HH24" | "HH12" | "HH" => number(Part::Hour, 2),
        "MI" => number(Part::Minute, 2),
        "SS" => number(Part::Second, 2),
        "SSSS" | "SSSSS" => number(Part::SecondOfDay, keyword.len()),
        "MS" => number(Part::Micros, 3),
        "US" => number(Part::Micros, 6),
        "TZH" => number(Part::ZoneHour, 2),
        "TZM" => number(Part::ZoneMinute, 2),
        _ => number(Part::Micros, keyword.strip_prefix("FF")?.parse().ok()?),
    })
}

fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || character.is_ascii_punctuation()
}

/// The parts that the text contains. It can end before or after the pattern.
fn read(text: &str, items: &[Item]) -> Option<BTreeMap<Part, i64>> {
    let mut parts = BTreeMap::new();
    let mut rest = text;
    let is_exact = matches!(items.first(), Some(Item::Exact));
    let spaces = |rest: &mut &str| if is_exact { 0 } else { take(rest, |c| c.is_ascii_whitespace()).len() as i64 };
    // How many more characters were skipped since the last value than the pattern has.
    let mut surplus = spaces(&mut rest);
    let mut is_12_hours = false;
    for (at, item) in items.iter().enumerate() {
        let Some(next) = rest.chars().next() else { break };
        let (part, value) = match *item {
            Item::AnyWidth | Item::Exact => continue,
            Item::Separator | Item::Other(_) => {
                let skips = if let Item::Separator = item { is_exact || is_separator(next) } else { surplus <= 0 };
                if skips {
                    rest = &rest[next.len_utf8()..];
                } else {
                    surplus -= 1;
                }
                continue;
            }
            Item::Word(part, words, length) => {
                spaces(&mut rest);
                let words = words.iter().map(|word| word.get(..length).unwrap_or(word)).zip(1..);
                let (word, value) = words
                    .filter(|(word, _)| rest.get(..word.len()).is_some_and(|here| here.eq_ignore_ascii_case(word)))
                    .max_by_key(|(word, _)| word.len())?;
                rest = &rest[word.len()..];
                (part, value)
            }
            Item::Number(part, keyword, width) => {
                surplus += spaces(&mut rest);
                if part == Part::ZoneHour {
                    let skipped_minus = surplus > 0 && text[..text.len() - rest.len()].ends_with('-');
                    let is_west = rest.starts_with('-') || skipped_minus && !rest.starts_with('+');
                    parts.insert(Part::ZoneSign, if is_west { -1 } else { 1 });
                    rest = rest.strip_prefix(['+', '-']).unwrap_or(rest);
                }
                is_12_hours |= matches!(keyword, "HH" | "HH12");
                let is_fixed = match items[at + 1..].iter().find(|item| !matches!(item, Item::AnyWidth)) {
                    Some(Item::Number(part, ..)) => *part != Part::ZoneHour,
                    next => matches!(next, Some(Item::Other('0'..='9'))),
                };
                let is_fixed = is_fixed && !matches!(items[..at].last(), Some(Item::AnyWidth));
                let sign = usize::from(rest.starts_with(['+', '-']));
                let length =
                    if is_fixed { width } else { sign + take(&mut &rest[sign..], |c| c.is_ascii_digit()).len() };
                let value = number(rest.get(..length)?, part, keyword, width)?;
                rest = &rest[length..];
                (part, value)
            }
        };
        if parts.insert(part, value).is_some_and(|earlier| earlier != value || part == Part::Micros) {
            return None;
        }
        surplus = spaces(&mut rest);
    }
    if is_12_hours || parts.contains_key(&Part::Meridiem) {
        let hour = parts.get(&Part::Hour).filter(|hour| (1..=12).contains(*hour))? % 12;
        parts.insert(Part::Hour, if parts.get(&Part::Meridiem) == Some(&2) { hour + 12 } else { hour });
    }
    // A date is given in only one calendar.
    let calendars = [Part::Era..=Part::Weekday, Part::IsoYear..=Part::IsoDayOfYear, Part::Julian..=Part::Julian];
    let count = calendars.into_iter().filter_map(|calendar| parts.range(calendar).next()).count();
    (count <= 1).then_some(parts)
}

fn number(digits: &str, part: Part, keyword: &str, width: usize) -> Option<i64> {
    let value = i64::from(digits.parse::<i32>().ok()?);
    let unit = |decimal_places: usize| 10_i64.pow(6 - decimal_places.min(6) as u32);
    Some(match part {
        // A short year is the nearest to 2020.
        Part::Year | Part::IsoYear if width < 4 && digits.len() < 4 => match value {
            70..100 => value + 1900,
            520.. => value + 1000,
            _ => value + 2000,
        },
        Part::Micros if keyword == "MS" => value * unit(digits.len().min(3)),
        Part::Micros => (value * unit(digits.len()) + unit(width) / 2) / unit(width) * unit(width),
        _ => value,
    })
}

/// `None` if a part is out of range. A part that is 0 counts as missing.
fn assemble(parts: &BTreeMap<Part, i64>) -> Option<Parsed> {
    let get = |part| parts.get(&part).copied().filter(|value| *value != 0);
    let below = |part, limit, default| Some(get(part).unwrap_or(default)).filter(|value| (0..limit).contains(value));
    let year = get(Part::Year).or(get(Part::IsoYear)).unwrap_or(0) * if get(Part::Era) == Some(2) { -1 } else { 1 };
    // 1 BC is the year 0.
    let year = year + i64::from(year < 0);
    let first = days_since_1970(year, 1, 1);
    let before_first_week = first + 3 - iso_weekday(first + 3);
    let days = if let Some(julian) = get(Part::Julian) {
        julian - JULIAN_1970
    } else if let Some(week) = get(Part::IsoWeek) {
        before_first_week
            + (week - 1) * 7
            + below(Part::IsoWeekday, 8, 1).filter(|_| parts.get(&Part::IsoWeekday) != Some(&0))?
    } else if let Some(day) = get(Part::IsoDayOfYear) {
        get(Part::IsoYear).map(|_| before_first_week + day)?
    } else {
        let (_, month, day) = Some(civil(first + below(Part::DayOfYear, 367, 1)? - 1)).filter(|date| date.0 == year)?;
        days_of_date(ordinal_period(year, 1), below(Part::Month, 13, month)?, below(Part::Day, 32, day)?)?
    };
    let seconds = below(Part::SecondOfDay, 86_400, 0)?;
    let micros = below(Part::Second, 60, seconds % 60)? * SECOND_MICROS + below(Part::Micros, SECOND_MICROS, 0)?;
    let micros =
        clock_micros(below(Part::Hour, 24, seconds / 3600)?, below(Part::Minute, 60, seconds / 60 % 60)?, micros)?;
    let minutes = below(Part::ZoneHour, 16, 0)? * 60 + below(Part::ZoneMinute, 60, 0)?;
    let sign = get(Part::ZoneSign).or(parts.get(&Part::ZoneMinute).map(|_| 1));
    Some((days, micros, sign.map(|sign| Zone::fixed(sign * minutes * 60))))
}
