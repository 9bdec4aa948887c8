//! Functions and operators that read JSON. A `json` value keeps its text, and a `jsonb` value has a normalized text.

mod build;
mod edit;
mod order;
mod path;

use std::borrow::Cow;

use daybook_text::{SqlError, sqlstate};
use daybook_value::Json;

use crate::overloads::{Answer, Datum, Row, Table};
use crate::work_limit::check_interruption;
pub(super) use build::check_keys;
pub(super) use order::key as order_key;

pub(super) const TABLES: [Table; 5] = [JSONB, JSON, build::TABLE, edit::TABLE, path::TABLE];

const JSONB: Table = &[
    ("jsonb_in(text) jsonb", |row| stored(&parse(row.text(0))?)),
    ("jsonb_get(jsonb, text) jsonb; jsonb_get_text(jsonb, text) text", |row| {
        get(row, |value| value.field(row.text(1)))
    }),
    ("jsonb_get(jsonb, int) jsonb; jsonb_get_text(jsonb, int) text", |row| {
        // A scalar is stored as an array of one element.
        get(row, |value| {
            if is_scalar(value) { matches!(row.int(1), -1 | 0).then_some(value) } else { value.element(row.int(1)) }
        })
    }),
    ("jsonb_get_path(jsonb, text[]) jsonb; jsonb_get_path_text(jsonb, text[]) text", at_path),
    ("jsonb_extract_path(jsonb, text...) jsonb; jsonb_extract_path_text(jsonb, text...) text", at_path),
    ("jsonb_subscript(jsonb, text) jsonb", at_path),
    ("jsonb_subscript(jsonb, int) jsonb", |row| get(row, |value| value.step(&row.int(1).to_string()))),
    ("jsonb_contains(jsonb, jsonb) bool", |row| contains(row.text(0), row.text(1))),
    ("jsonb_contained(jsonb, jsonb) bool", |row| contains(row.text(1), row.text(0))),
    ("jsonb_exists(jsonb, text) bool; jsonb_exists_any(jsonb, text[]) bool", |row| has_keys(row, false)),
    ("jsonb_exists_all(jsonb, text[]) bool", |row| has_keys(row, true)),
    ("jsonb_typeof(jsonb) text; json_typeof(json) text", |row| Ok(document(row).map(|value| value.kind()).into())),
    ("jsonb_array_length(jsonb) int; json_array_length(json) int", |row| match document(row) {
        Some(Json::Array(items)) => Ok((items.len() as i64).into()),
        other => mismatch(row, other),
    }),
    ("jsonb_array_elements(jsonb) jsonb[]; jsonb_array_elements_text(jsonb) text[]", |row| match document(row) {
        Some(Json::Array(items)) => Ok(items.iter().map(|item| output(row, item)).collect()),
        other => mismatch(row, other),
    }),
    ("jsonb_object_keys(jsonb) text[]", |row| match document(row) {
        Some(Json::Object(fields)) => Ok(fields.iter().map(|(key, _)| &**key).collect()),
        other => mismatch(row, other),
    }),
    // The value columns of `jsonb_each` and `jsonb_each_text`.
    ("jsonb_object_values(jsonb) jsonb[]; jsonb_object_values_text(jsonb) text[]", |row| match document(row) {
        Some(Json::Object(fields)) => Ok(fields.iter().map(|(_, value)| output(row, value)).collect()),
        other => mismatch(row, other),
    }),
    // The operand of a cast to a number or a boolean.
    ("jsonb_scalar(jsonb, text) text", |row| match parse(row.text(0))? {
        value if value.kind() == row.text(1) => Ok(value.into()),
        value => Err(SqlError::invalid_parameter(format!("cannot cast jsonb {} to a {}", value.kind(), row.text(1)))
            .with_hint("cast the result of ->> instead")),
    }),
    ("jsonb_order(jsonb) bytea", |row| Ok(order::key(&parse(row.text(0))?).into())),
];

const JSON: Table = &[
    ("json_in(text) json", |row| parse(row.text(0)).map(|_| row.text(0).into())),
    ("json_get(json, text) json; json_get_text(json, text) text", |row| {
        Ok(raw_output(row, raw_field(row.text(0), row.text(1))))
    }),
    ("json_get(json, int) json; json_get_text(json, int) text", |row| {
        Ok(raw_output(row, raw_element(row.text(0), row.int(1))))
    }),
    ("json_get_path(json, text[]) json; json_get_path_text(json, text[]) text", raw_at_path),
    ("json_extract_path(json, text...) json; json_extract_path_text(json, text...) text", raw_at_path),
    ("json_array_elements(json) json[]; json_array_elements_text(json) text[]", |row| raw_values(row, '[')),
    ("json_object_values(json) json[]; json_object_values_text(json) text[]", |row| raw_values(row, '{')),
    ("json_object_keys(json) text[]", |row| match members(row.text(0), '{') {
        Some(fields) => Ok(fields.iter().map(|(key, _)| &**key).collect()),
        None => mismatch(row, document(row)),
    }),
    // The argument of `json_to_record`.
    ("json_record(jsonb) jsonb; json_record(json) json", |row| match document(row) {
        Some(Json::Object(_)) => Ok(row.text(0).into()),
        other => mismatch(row, other),
    }),
];

impl From<Json<'_>> for Datum {
    fn from(value: Json<'_>) -> Self {
        Self::Text(value.to_string())
    }
}

pub(super) fn parse(text: &str) -> Answer<Json<'_>> {
    Json::parse(text).ok_or_else(|| {
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type json: {text:.80}"))
    })
}

fn stored(value: &Json<'_>) -> Answer {
    let text = value.to_string();
    if text.contains("\\u0000") && text.replace("\\\\", "").contains("\\u0000") {
        return Err(SqlError::new(sqlstate::UNTRANSLATABLE_CHARACTER, "jsonb cannot contain \\u0000")
            .with_hint("use the type json"));
    }
    Ok(text.into())
}

/// The first argument. A text column can take the place of JSON, and its invalid values count as NULL.
fn document<'a>(row: &Row<'a>) -> Option<Json<'a>> {
    Json::parse(row.text(0))
}

fn mismatch(row: &Row<'_>, value: Option<Json<'_>>) -> Answer {
    let Some(value) = value else { return Ok(Datum::Null) };
    Err(SqlError::invalid_parameter(format!("cannot call {} on a JSON {}", row.name, value.kind()))
        .with_hint("exclude such values with jsonb_typeof"))
}

fn is_scalar(value: &Json<'_>) -> bool {
    !matches!(value, Json::Array(_) | Json::Object(_))
}

/// The functions whose names end in `_text` return a string without quotes, and null as NULL.
fn output(row: &Row<'_>, value: &Json<'_>) -> Datum {
    if row.name.ends_with("_text") { value.as_text().into() } else { value.to_string().into() }
}

fn get<'a>(row: &Row<'a>, find: impl for<'b> Fn(&'b Json<'a>) -> Option<&'b Json<'a>>) -> Answer {
    Ok(document(row).as_ref().and_then(find).map(|found| output(row, found)).into())
}

fn at_path(row: &Row<'_>) -> Answer {
    get(row, |value| row.texts(1).into_iter().try_fold(value, |value, step| value.step(step?)))
}

fn contains(whole: &str, part: &str) -> Answer {
    let found = Json::parse(whole).zip(Json::parse(part));
    Ok(found.map(|(whole, part)| whole.contains(&part, &check_interruption)).transpose()?.into())
}

fn has_keys(row: &Row<'_>, needs_all: bool) -> Answer {
    let Some(value) = document(row) else { return Ok(Datum::Null) };
    for key in row.texts(1).into_iter().flatten() {
        if has(&value, key) != needs_all {
            return Ok((!needs_all).into());
        }
        check_interruption()?;
    }
    Ok(needs_all.into())
}

fn has(value: &Json<'_>, key: &str) -> bool {
    match value {
        Json::Array(items) => items.iter().any(|item| matches!(item, Json::String(text) if text == key)),
        Json::String(text) => text == key,
        _ => value.field(key).is_some(),
    }
}

fn members(text: &str, bracket: char) -> Option<Vec<(Cow<'_, str>, &str)>> {
    text.trim_ascii_start().starts_with(bracket).then(|| Json::members(text))?
}

fn raw_output(row: &Row<'_>, text: Option<&str>) -> Datum {
    match text {
        Some(text) if row.name.ends_with("_text") && text.starts_with(['"', 'n']) => {
            Json::parse(text).and_then(|value| value.as_text()).into()
        }
        _ => text.into(),
    }
}

fn raw_field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    members(text, '{')?.into_iter().rfind(|(name, _)| name == key).map(|(_, value)| value)
}

fn raw_element(text: &str, index: i64) -> Option<&str> {
    let items = members(text, '[')?;
    Some(items[position(index, items.len())?].1)
}

/// A negative index counts from the end.
fn position(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok().filter(|at| *at < length)
}

fn raw_at_path(row: &Row<'_>) -> Answer {
    let found = row.texts(1).into_iter().try_fold(row.text(0).trim_ascii(), |text, step| {
        raw_field(text, step?).or_else(|| raw_element(text, step?.parse().ok()?))
    });
    Ok(raw_output(row, found))
}

fn raw_values(row: &Row<'_>, bracket: char) -> Answer {
    let Some(members) = members(row.text(0), bracket) else { return mismatch(row, document(row)) };
    Ok(members.iter().map(|(_, value)| raw_output(row, Some(value))).collect())
}
