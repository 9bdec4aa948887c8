//! Finds the columns of the inputs. A column gets a type only if all its values have it.

use anyhow::ensure;
use chrono::NaiveDate;
use daybook_client::progress::{ProgressDisplay, Unit};

use super::input::{Input, InputFormat};
use super::row::{Notation, Row};

pub const ROWS_PER_PROGRESS: u64 = 4096;
/// Longer sequences of digits are not quantities.
const NUMBER_BYTES_MAX: usize = 80;

const TEXT: &str = "TEXT";
const JSONB: &str = "JSONB";
const INTEGERS: [&str; 3] = ["SMALLINT", "INTEGER", "BIGINT"];

#[derive(Clone, Debug)]
pub struct FileColumn {
    pub name: String,
    /// `None` if all values are NULL, or if the type was not needed.
    pub sql_type: Option<String>,
}

pub fn columns(input: &Input, needs_types: bool) -> anyhow::Result<Vec<FileColumn>> {
    let (mut pass, mut row) = (input.read()?, Row::default());
    let mut bar = ProgressDisplay::new(Unit::Bytes, Some(input.bytes));
    let mut types: Vec<Option<&str>> = Vec::new();

    let reads_rows = input.format == InputFormat::Json || needs_types && pass.rows.types().is_none();
    let mut rows = 0;
    while reads_rows && pass.rows.read(&mut row)? {
        types.resize(types.len().max(row.fields.len()), None);
        for (column, known) in types.iter_mut().enumerate() {
            *known = match (row.value(column), *known) {
                (None, _) | (Some((Notation::Sql | Notation::JsonString, _)), Some(TEXT)) => continue,
                (Some(value), None) => Some(type_of(value)),
                (Some(value), Some(known)) => Some(common_type(known, type_of(value))),
            };
        }

        rows += 1;
        if rows % ROWS_PER_PROGRESS == 0 {
            bar.advance_to(pass.read_bytes());
        }
    }
    bar.finish();

    let sql_type = |at: usize| match pass.rows.types() {
        Some(declared) => declared.get(at).cloned(),
        None => types.get(at).copied().flatten().map(str::to_owned),
    };
    Ok(pass
        .rows
        .names()
        .iter()
        .enumerate()
        .map(|(at, name)| FileColumn { name: name.clone(), sql_type: sql_type(at) })
        .collect())
}

/// The columns of a table for all inputs. Names are in lower case, unless that makes two columns equal.
pub fn merge(inputs: &[Vec<FileColumn>]) -> anyhow::Result<Vec<FileColumn>> {
    let mut merged: Vec<FileColumn> = Vec::new();
    for column in inputs.iter().flatten() {
        match merged.iter_mut().find(|known| known.name.eq_ignore_ascii_case(&column.name)) {
            Some(known) => {
                let types = known.sql_type.as_deref().into_iter().chain(column.sql_type.as_deref());
                known.sql_type = types.reduce(common_type).map(str::to_owned);
            }
            None => merged.push(column.clone()),
        }
    }
    ensure!(!merged.is_empty(), "the input is empty, so the columns are unknown; create the table first");

    let lower: Vec<_> = merged.iter().map(|column| column.name.to_lowercase()).collect();
    for (column, name) in merged.iter_mut().zip(&lower) {
        if lower.iter().filter(|other| *other == name).count() == 1 {
            column.name.clone_from(name);
        }
    }
    Ok(merged)
}

fn common_type<'a>(left: &'a str, right: &'a str) -> &'a str {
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

fn type_of((notation, value): (Notation, &[u8])) -> &'static str {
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
