//! Guesses the SQL types of the columns in a CSV or JSON file, which declares none.
//!
//! [`type_of_text`] gives the type that one value appears to have, and [`common_type`] combines the types of all values
//! of a column. The rules are careful not to change a value. For example, `007` stays text, because a leading zero
//! indicates a code, and only dates in ISO 8601 are recognized.

use chrono::NaiveDate;

/// Longer sequences of digits are not quantities.
const NUMBER_BYTES_MAX: usize = 80;

const TEXT: &str = "TEXT";
const JSONB: &str = "JSONB";
const INTEGERS: [&str; 3] = ["SMALLINT", "INTEGER", "BIGINT"];

/// How a file has written a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// The text of a value of any SQL type.
    Sql,
    /// The contents of a JSON string.
    JsonString,
    /// Any other JSON value.
    Json,
}

/// The SQL type that has the values of both types.
pub fn common_type<'a>(left: &'a str, right: &'a str) -> &'a str {
    let is_number = |name: &str| {
        INTEGERS.contains(&name)
            || name.starts_with("NUMERIC") && !name.ends_with(']')
            || matches!(name, "REAL" | "DOUBLE PRECISION")
    };
    match (left, right) {
        _ if left == right => left,
        (JSONB, _) | (_, JSONB) => JSONB,
        ("DATE", "TIMESTAMP") | ("TIMESTAMP", "DATE") => "TIMESTAMP",
        _ if INTEGERS.contains(&left) && INTEGERS.contains(&right) => "BIGINT",
        _ if is_number(left) && is_number(right) => "NUMERIC",
        _ => TEXT,
    }
}

/// The SQL type that a value appears to have.
pub fn type_of_text((notation, value): (Notation, &[u8])) -> &'static str {
    let is_boolean = value.eq_ignore_ascii_case(b"true") || value.eq_ignore_ascii_case(b"false");
    let found = match notation {
        Notation::JsonString => time_type(value),
        Notation::Json if matches!(value, [b'{' | b'[', ..]) => Some(JSONB),
        _ if is_boolean => Some("BOOLEAN"),
        _ => number_type(value).or_else(|| time_type(value)),
    };
    found.unwrap_or_else(|| if is_uuid(value) { "UUID" } else { TEXT })
}

/// A leading zero or plus sign indicates a code or a telephone number.
fn number_type(value: &[u8]) -> Option<&'static str> {
    let unsigned = value.strip_prefix(b"-").unwrap_or(value);
    if matches!(unsigned, [b'0', b'0'..=b'9', ..]) || value.len() > NUMBER_BYTES_MAX {
        return None;
    }

    let rest = after_digits(unsigned)?;
    if rest.is_empty() && (unsigned.len() < 19 || str::from_utf8(value).ok()?.parse::<i64>().is_ok()) {
        return Some("BIGINT");
    }
    match after_fraction(rest)? {
        [] => Some("NUMERIC"),
        [b'e' | b'E', b'+' | b'-', exponent @ ..] | [b'e' | b'E', exponent @ ..] => {
            (exponent.len() <= 3 && after_digits(exponent)?.is_empty()).then_some("NUMERIC")
        }
        _ => None,
    }
}

/// Only ISO 8601, because other orders of day and month are ambiguous.
fn time_type(value: &[u8]) -> Option<&'static str> {
    let [_, _, _, _, b'-', _, _, b'-', _, _, time @ ..] = value else { return None };
    let year = number(&value[..4]).filter(|year| *year > 0)?;
    NaiveDate::from_ymd_opt(year.cast_signed(), number(&value[5..7])?, number(&value[8..10])?)?;

    let zone = match time {
        [] => return Some("DATE"),
        [b'T' | b' ', _, _, b':', _, _, b':', b'0'..=b'5', b'0'..=b'9', rest @ ..] => after_fraction(rest)?,
        [b'T' | b' ', _, _, b':', _, _, zone @ ..] => zone,
        _ => return None,
    };
    if number(&time[1..3])? > 23 || number(&time[4..6])? > 59 {
        return None;
    }

    match zone {
        [] => Some("TIMESTAMP"),
        b"Z" => Some("TIMESTAMPTZ"),
        [b'+' | b'-', _, _]
        | [b'+' | b'-', _, _, b'0'..=b'5', b'0'..=b'9']
        | [b'+' | b'-', _, _, b':', b'0'..=b'5', b'0'..=b'9'] => (number(&zone[1..3])? <= 15).then_some("TIMESTAMPTZ"),
        _ => None,
    }
}

fn is_uuid(value: &[u8]) -> bool {
    value.len() == 36 && uuid::Uuid::try_parse_ascii(value).is_ok()
}

/// `None` unless the text begins with a digit.
fn after_digits(text: &[u8]) -> Option<&[u8]> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    (count > 0).then(|| &text[count..])
}

fn after_fraction(text: &[u8]) -> Option<&[u8]> {
    text.strip_prefix(b".").map_or(Some(text), after_digits)
}

fn number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number * 10 + char::from(*digit).to_digit(10)?))
}
