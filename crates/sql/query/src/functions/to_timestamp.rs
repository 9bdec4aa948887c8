//! `to_timestamp` and `to_date`, with the patterns in "Data Type Formatting Functions" of PostgreSQL's documentation.

use std::collections::BTreeMap;
use std::sync::Arc;

use chrono::{Datelike, NaiveDate, NaiveDateTime, TimeDelta};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{AsArray, Date32Array, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::{DataType, Date32Type, Field, Float64Type, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use super::interval_input::take;
use super::json_operators::texts_of;
use super::time::instant;
use super::{Function, Returns, failure};

/// From 4714-11-24 BC, PostgreSQL's first day, to about the last time that fits in 64 bits of microseconds.
const EPOCH_SECONDS: std::ops::Range<f64> = -210_866_803_200.0..9.223e12;
/// Leaves room for an offset within the range of chrono.
const YEARS: std::ops::Range<i64> = -4712..262_000;
const MONTHS: &str = "january february march april may june july august september october november december";
const WEEKDAYS: &str = "sunday monday tuesday wednesday thursday friday saturday";
/// A keyword is listed before its prefixes.
const KEYWORDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FM FX HH24 HH12 HH IDDD ID IW IYYY \
                        IYY IY I J MI MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TM TZH TZM TZ US WW W Y,YYY YYYY YYY YY Y";

pub(super) fn functions(session_zone: &str) -> Vec<Arc<ScalarUDF>> {
    let texts = || Signature::string(2, Volatility::Immutable);
    let double = Signature::exact(vec![DataType::Float64], Volatility::Immutable);
    let time: Returns =
        |_, zone| Ok(Arc::new(Field::new("time", DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into())), true)));
    let date: Returns = |_, _| Ok(Arc::new(Field::new("date", DataType::Date32, true)));
    vec![
        Function::new("to_timestamp_by_epoch", double, time, by_epoch).with_setting(session_zone).build(),
        Function::new("to_timestamp_by_pattern", texts(), time, timestamps).with_setting(session_zone).build(),
        Function::new("to_date_by_pattern", texts(), date, dates).build(),
    ]
}

fn by_epoch(args: ScalarFunctionArgs, zone: &str) -> Result<ColumnarValue> {
    // PostgreSQL rounds the distance from 2000-01-01.
    const ORIGIN_SECONDS: i64 = 946_684_800;
    let seconds = args.args[0].to_array(args.number_rows)?;
    let times: TimestampMicrosecondArray = seconds.as_primitive::<Float64Type>().try_unary(|seconds| {
        if seconds.is_infinite() {
            Ok(seconds as i64)
        } else if EPOCH_SECONDS.contains(&seconds) {
            Ok(((seconds - ORIGIN_SECONDS as f64) * 1e6).round_ties_even() as i64 + ORIGIN_SECONDS * 1_000_000)
        } else {
            Err(failure("22008", format!("timestamp out of range: {seconds:e} seconds")))
        }
    })?;
    Ok(ColumnarValue::Array(Arc::new(times.with_timezone(zone))))
}

fn timestamps(args: ScalarFunctionArgs, session_zone: &str) -> Result<ColumnarValue> {
    let zone: Tz = session_zone.parse()?;
    let micros = each(&args, |local, offset| {
        offset.map_or_else(|| instant(zone, local), |offset| local - offset).and_utc().timestamp_micros()
    })?;
    Ok(ColumnarValue::Array(Arc::new(TimestampMicrosecondArray::from(micros).with_timezone(session_zone))))
}

fn dates(args: ScalarFunctionArgs, _: &str) -> Result<ColumnarValue> {
    let days = each(&args, |local, _| Date32Type::from_naive_date(local.date()))?;
    Ok(ColumnarValue::Array(Arc::new(Date32Array::from(days))))
}

fn each<T>(args: &ScalarFunctionArgs, value: impl Fn(NaiveDateTime, Option<TimeDelta>) -> T) -> Result<Vec<Option<T>>> {
    let (texts, patterns) = (texts_of(args, 0)?, texts_of(args, 1)?);
    let (mut values, mut parsed) = (Vec::new(), ("", Vec::new()));
    for pair in texts.iter().zip(&patterns) {
        let (Some(text), Some(pattern)) = pair else {
            values.push(None);
            continue;
        };
        if parsed.0 != pattern {
            parsed = (pattern, items(pattern)?);
        }
        let mismatch = || failure("22007", format!("\"{text:.80}\" does not match the pattern \"{pattern:.80}\""));
        let out_of_range = || failure("22008", format!("date/time field value out of range: \"{text:.80}\""));
        let (local, offset) = assemble(&read(text, &parsed.1).ok_or_else(mismatch)?).ok_or_else(out_of_range)?;
        values.push(Some(value(local, offset)));
    }
    Ok(values)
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
    Word(Part, &'static str, usize),
    /// `FM`: the next number has any width.
    AnyWidth,
    /// `FX`: spaces are not skipped.
    Exact,
    Separator,
    Other(char),
}

fn items(pattern: &str) -> Result<Vec<Item>> {
    let (mut items, mut rest, mut is_quoted) = (Vec::new(), pattern, false);
    loop {
        let begins = |keyword: &&str| {
            rest.get(..keyword.len()).filter(|here| here.eq_ignore_ascii_case(keyword)).is_some_and(|here| {
                here == *keyword || here == keyword.to_lowercase() || ["Month", "Mon", "Day", "Dy"].contains(&here)
            })
        };
        if !is_quoted && let Some(keyword) = KEYWORDS.split(' ').find(begins) {
            let unsupported =
                || failure("0A000", format!("to_timestamp and to_date do not support the pattern {keyword}"));
            items.push(item(keyword).ok_or_else(unsupported)?);
            rest = &rest[keyword.len()..];
            if let Some(after) = rest.strip_prefix("TH").or(rest.strip_prefix("th")) {
                items.extend([Item::Other('t'), Item::Other('h')]);
                rest = after;
            }
            continue;
        }
        let mut characters = rest.chars();
        match characters.next() {
            None => return Ok(items),
            Some('"') => is_quoted = !is_quoted,
            Some('\\') if is_quoted || rest.starts_with("\\\"") => items.extend(characters.next().map(Item::Other)),
            Some(other) => {
                items.push(if !is_quoted && is_separator(other) { Item::Separator } else { Item::Other(other) })
            }
        }
        rest = characters.as_str();
    }
}

fn item(keyword: &'static str) -> Option<Item> {
    let number = |part, digits| Item::Number(part, keyword, digits);
    Some(match keyword {
        "FM" => Item::AnyWidth,
        "FX" => Item::Exact,
        "AD" | "BC" => Item::Word(Part::Era, "ad bc", 2),
        "A.D." | "B.C." => Item::Word(Part::Era, "a.d. b.c.", 4),
        "AM" | "PM" => Item::Word(Part::Meridiem, "am pm", 2),
        "A.M." | "P.M." => Item::Word(Part::Meridiem, "a.m. p.m.", 4),
        "MONTH" => Item::Word(Part::Month, MONTHS, usize::MAX),
        "MON" => Item::Word(Part::Month, MONTHS, 3),
        "DAY" => Item::Word(Part::Weekday, WEEKDAYS, usize::MAX),
        "DY" => Item::Word(Part::Weekday, WEEKDAYS, 3),
        "YYYY" | "YYY" | "YY" | "Y" => number(Part::Year, keyword.len()),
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
    let (mut parts, mut rest) = (BTreeMap::new(), text);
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
                let mut words = words.split(' ').map(|word| word.get(..length).unwrap_or(word)).zip(1..);
                let (word, value) = words
                    .find(|(word, _)| rest.get(..word.len()).is_some_and(|here| here.eq_ignore_ascii_case(word)))?;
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
    Some(parts)
}

fn number(digits: &str, part: Part, keyword: &str, width: usize) -> Option<i64> {
    let value = i64::from(digits.parse::<i32>().ok()?);
    let unit = |places: usize| 10_i64.pow(6 - places.min(6) as u32);
    Some(match part {
        // A short year is the nearest to 2020.
        Part::Year if width < 4 && digits.len() < 4 => match value {
            70..100 => value + 1900,
            520.. => value + 1000,
            _ => value + 2000,
        },
        Part::Micros if keyword == "MS" => value * unit(digits.len().min(3)),
        Part::Micros => (value * unit(digits.len()) + unit(width) / 2) / unit(width) * unit(width),
        _ => value,
    })
}

/// The local time, and its offset from UTC if the text has one. `None` if a part is out of range.
fn assemble(parts: &BTreeMap<Part, i64>) -> Option<(NaiveDateTime, Option<TimeDelta>)> {
    let get = |part| parts.get(&part).copied().unwrap_or(0);
    let below = |part, limit| u32::try_from(get(part)).ok().filter(|value| *value < limit);
    let or = |value: u32, default| if value == 0 { default } else { value };
    let year = if get(Part::Era) == 2 { -get(Part::Year) } else { get(Part::Year) };
    // 1 BC is the year 0.
    let year = Some(year + i64::from(year < 0)).filter(|year| YEARS.contains(year))? as i32;
    let day = NaiveDate::from_yo_opt(year, or(below(Part::DayOfYear, 367)?, 1))?;
    let day =
        NaiveDate::from_ymd_opt(year, or(below(Part::Month, 13)?, day.month()), or(below(Part::Day, 32)?, day.day()))?;
    let seconds = below(Part::SecondOfDay, 86_400)?;
    let local = day.and_hms_micro_opt(
        or(below(Part::Hour, 24)?, seconds / 3600),
        or(below(Part::Minute, 60)?, seconds / 60 % 60),
        or(below(Part::Second, 60)?, seconds % 60),
        below(Part::Micros, 1_000_000)?,
    )?;
    let minutes = i64::from(below(Part::ZoneHour, 16)? * 60 + below(Part::ZoneMinute, 60)?);
    let sign = parts.get(&Part::ZoneSign).copied().or(parts.get(&Part::ZoneMinute).map(|_| 1));
    Some((local, sign.map(|sign| TimeDelta::minutes(sign * minutes))))
}
