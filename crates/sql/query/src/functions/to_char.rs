//! `to_char` with PostgreSQL's patterns for times; those for numbers are in `to_char_number`.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use chrono::{DateTime, Datelike, NaiveDateTime, Offset, TimeZone, Timelike};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{Array, AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use super::text::text_field;
use super::to_char_number::Numerals;
use super::{Function, failure};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let to_char = Function::new(
        "to_char",
        Signature::any(2, Volatility::Immutable),
        |args, _| match args.arg_fields[0].data_type() {
            DataType::Timestamp(..) | DataType::Date32 | DataType::Null => Ok(text_field()),
            number if number.is_numeric() || *number == daybook_value::NUMERIC => Ok(text_field()),
            other => plan_err!("to_char accepts timestamps, dates and numbers, not {other}"),
        },
        |args, _| if args.arg_fields[0].data_type().is_temporal() { times(&args) } else { numbers(&args) },
    );
    vec![to_char.build()]
}

fn numbers(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let mut numbers = args.args[0].to_array(args.number_rows)?;
    if *numbers.data_type() == daybook_value::NUMERIC {
        numbers = Arc::new(super::text::outputs(&numbers)?);
    }
    let patterns = cast(&args.args[1].to_array(args.number_rows)?, &DataType::Utf8)?;
    // Parsed patterns, each with the numbers cast to its scale. NULL marks an overflow.
    let mut known = HashMap::new();
    let mut texts = Vec::with_capacity(numbers.len());
    for (row, pattern) in patterns.as_string::<i32>().iter().enumerate() {
        let Some(pattern) = pattern.filter(|_| !numbers.is_null(row)) else {
            texts.push(None);
            continue;
        };
        if !known.contains_key(pattern) {
            refuse_escapes(pattern)?;
            let numerals = Numerals::parse(pattern)?;
            let scale = i8::try_from(numerals.scale).unwrap_or(i8::MAX);
            let digits = cast(&numbers, &DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale))?;
            known.insert(pattern, (numerals, digits));
        }
        let (numerals, digits) = &known[pattern];
        let digits = digits.as_primitive::<Decimal128Type>();
        texts.push(Some(numerals.write((!digits.is_null(row)).then(|| digits.value(row)))));
    }
    Ok(ColumnarValue::Array(Arc::new(StringArray::from(texts))))
}

fn times(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let times = args.args[0].to_array(args.number_rows)?;
    let zone = match times.data_type() {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    let times = cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
    let is_utc = matches!(zone.as_deref(), Some("UTC" | "Etc/UTC" | "+00:00"));
    let zone = zone.as_deref().map(str::parse::<Tz>).transpose()?;
    let patterns = cast(&args.args[1].to_array(args.number_rows)?, &DataType::Utf8)?;
    let pairs = times.as_primitive::<TimestampMicrosecondType>().iter().zip(patterns.as_string::<i32>().iter());
    let texts = pairs.map(|pair| match pair {
        (Some(micros), Some(pattern)) => {
            refuse_escapes(pattern)?;
            let has = |keyword| pattern.split('"').step_by(2).any(|unquoted| unquoted.contains(keyword));
            if ["TZH", "TZM", "tzh", "tzm"].into_iter().any(has)
                || zone.is_some() && !is_utc && (has("TZ") || has("tz"))
            {
                return Err(failure("0A000", "to_char does not support TZH and TZM, or TZ outside UTC; use OF"));
            }
            let utc = DateTime::from_timestamp_micros(micros)
                .ok_or_else(|| exec_datafusion_err!("the timestamp {micros} is out of range"))?
                .naive_utc();
            Ok(Some(match zone {
                Some(zone) => {
                    let local = zone.from_utc_datetime(&utc);
                    let seconds = local.offset().fix().local_minus_utc();
                    written(local.naive_local(), seconds, "UTC", pattern)
                }
                None => written(utc, 0, "", pattern),
            }))
        }
        _ => Ok(None),
    });
    let texts: StringArray = texts.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(texts)))
}

fn refuse_escapes(pattern: &str) -> Result<()> {
    if pattern.contains('\\') && pattern.contains('"') {
        return Err(failure(
            "0A000",
            "to_char does not support backslashes in a pattern with quotes; add the text with ||",
        ));
    }
    Ok(())
}

/// All patterns. A pattern is listed before its prefixes.
const PATTERNS: [&str; 45] = [
    "HH24", "HH12", "HH", "MI", "SSSSS", "SSSS", "SS", "MS", "US", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6", "AM",
    "PM", "am", "pm", "A.M.", "P.M.", "Y,YYY", "YYYY", "YYY", "YY", "IYYY", "Month", "MONTH", "month", "Mon", "MON",
    "mon", "MM", "DDD", "DD", "Day", "DAY", "day", "Dy", "DY", "dy", "ID", "IW", "WW", "TZ",
];
const SHORT_PATTERNS: [&str; 6] = ["OF", "tz", "Q", "D", "W", "J"];

/// Patterns whose output follows the letter case of the pattern.
const NAMES: [&str; 21] = [
    "AM", "PM", "am", "pm", "A.M.", "P.M.", "Month", "MONTH", "month", "Mon", "MON", "mon", "Day", "DAY", "day", "Dy",
    "DY", "dy", "TZ", "tz", "OF",
];

fn written(time: NaiveDateTime, offset_seconds: i32, zone: &str, pattern: &str) -> String {
    let mut text = String::new();
    let mut rest = pattern;
    let mut fills = true;
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix("FM") {
            (fills, rest) = (false, after);
            continue;
        }
        if let Some(after) = rest.strip_prefix('"') {
            let end = after.find('"').unwrap_or(after.len());
            text.push_str(&after[..end]);
            rest = after.get(end + 1..).unwrap_or_default();
            continue;
        }
        let matches_here = |known: &&&str| match rest.get(..known.len()) {
            Some(here) => here == **known || !NAMES.contains(*known) && here.eq_ignore_ascii_case(known),
            None => false,
        };
        match PATTERNS.iter().chain(&SHORT_PATTERNS).find(matches_here) {
            Some(known) => {
                let mut part = String::new();
                write_part(known, time, offset_seconds, zone, &mut part);
                rest = &rest[known.len()..];
                let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
                if fills {
                    text.push_str(&part);
                } else if is_number {
                    let bare = part.trim_start_matches('0');
                    text.push_str(if bare.is_empty() { "0" } else { bare });
                } else {
                    text.push_str(part.trim_end());
                }
                let ordinal = ["TH", "th"].into_iter().find(|suffix| is_number && rest.starts_with(suffix));
                if let Some(suffix) = ordinal {
                    rest = &rest[suffix.len()..];
                    text.push_str(ordinal_suffix(&part));
                }
                fills = true;
            }
            None => {
                let character = rest.chars().next().unwrap_or_default();
                text.push(character);
                rest = &rest[character.len_utf8()..];
            }
        }
    }
    text
}

fn ordinal_suffix(number: &str) -> &'static str {
    match number.as_bytes() {
        [.., b'1', _] => "th",
        [.., b'1'] => "st",
        [.., b'2'] => "nd",
        [.., b'3'] => "rd",
        _ => "th",
    }
}

fn write_part(pattern: &str, time: NaiveDateTime, offset_seconds: i32, zone: &str, out: &mut String) {
    let hour12 = time.hour12().1;
    let is_pm = time.hour12().0;
    let micros = time.nanosecond() % 1_000_000_000 / 1000;
    let weekday = time.weekday();
    let name = |long: bool, upper: Option<bool>, months: bool| {
        let format = match (months, long) {
            (true, true) => "%B",
            (true, false) => "%b",
            (false, true) => "%A",
            (false, false) => "%a",
        };
        let name = time.format(format).to_string();
        let name = match upper {
            Some(true) => name.to_uppercase(),
            Some(false) => name.to_lowercase(),
            None => name,
        };
        if long { format!("{name:<9}") } else { name }
    };
    let year = time.year();
    let written = match pattern {
        "HH24" => write!(out, "{:02}", time.hour()),
        "HH12" | "HH" => write!(out, "{hour12:02}"),
        "MI" => write!(out, "{:02}", time.minute()),
        "SSSSS" | "SSSS" => write!(out, "{}", time.num_seconds_from_midnight()),
        "SS" => write!(out, "{:02}", time.second()),
        "MS" | "FF3" => write!(out, "{:03}", micros / 1000),
        "US" | "FF6" => write!(out, "{micros:06}"),
        "FF1" => write!(out, "{}", micros / 100_000),
        "FF2" => write!(out, "{:02}", micros / 10_000),
        "FF4" => write!(out, "{:04}", micros / 100),
        "FF5" => write!(out, "{:05}", micros / 10),
        "AM" | "PM" => write!(out, "{}", if is_pm { "PM" } else { "AM" }),
        "am" | "pm" => write!(out, "{}", if is_pm { "pm" } else { "am" }),
        "A.M." | "P.M." => write!(out, "{}", if is_pm { "P.M." } else { "A.M." }),
        "Y,YYY" => write!(out, "{},{:03}", year / 1000, year % 1000),
        "YYYY" => write!(out, "{year:04}"),
        "YYY" => write!(out, "{:03}", year % 1000),
        "YY" => write!(out, "{:02}", year % 100),
        "IYYY" => write!(out, "{:04}", time.iso_week().year()),
        "Month" => write!(out, "{}", name(true, None, true)),
        "MONTH" => write!(out, "{}", name(true, Some(true), true)),
        "month" => write!(out, "{}", name(true, Some(false), true)),
        "Mon" => write!(out, "{}", name(false, None, true)),
        "MON" => write!(out, "{}", name(false, Some(true), true)),
        "mon" => write!(out, "{}", name(false, Some(false), true)),
        "MM" => write!(out, "{:02}", time.month()),
        "DDD" => write!(out, "{:03}", time.ordinal()),
        "DD" => write!(out, "{:02}", time.day()),
        "Day" => write!(out, "{}", name(true, None, false)),
        "DAY" => write!(out, "{}", name(true, Some(true), false)),
        "day" => write!(out, "{}", name(true, Some(false), false)),
        "Dy" => write!(out, "{}", name(false, None, false)),
        "DY" => write!(out, "{}", name(false, Some(true), false)),
        "dy" => write!(out, "{}", name(false, Some(false), false)),
        "ID" => write!(out, "{}", weekday.number_from_monday()),
        "D" => write!(out, "{}", weekday.number_from_sunday()),
        "IW" => write!(out, "{:02}", time.iso_week().week()),
        "WW" => write!(out, "{:02}", time.ordinal0() / 7 + 1),
        "W" => write!(out, "{}", time.day0() / 7 + 1),
        "Q" => write!(out, "{}", time.month0() / 3 + 1),
        // The Julian day: the day of the common era plus a fixed offset.
        "J" => write!(out, "{}", time.num_days_from_ce() + 1_721_425),
        "TZ" => write!(out, "{}", zone.to_uppercase()),
        "tz" => write!(out, "{}", zone.to_lowercase()),
        "OF" => {
            let (sign, seconds) = if offset_seconds < 0 { ('-', -offset_seconds) } else { ('+', offset_seconds) };
            let minutes = seconds % 3600 / 60;
            if minutes == 0 {
                write!(out, "{sign}{:02}", seconds / 3600)
            } else {
                write!(out, "{sign}{:02}:{minutes:02}", seconds / 3600)
            }
        }
        other => write!(out, "{other}"),
    };
    written.expect("a text takes what is written to it");
}
