//! PostgreSQL's functions and operators that read JSON, such as `->`, `->>` and `@>`. Each is a row in a table of
//! signatures (see `overloads.rs`). Both JSON types are stored as text: a `json` value keeps its text, and a `jsonb`
//! value has a normalized one.
//!
//! The functions here find a part of the text without parsing the rest. Those in `edit` and `path` work on a tree.
//!
//! A *kernel* computes a function for a whole batch, in the usual case. If it returns `None`, the function's *body*,
//! the closure in its row of the table, computes each row instead.

mod build;
mod edit;
mod key_path;
mod order;
mod path;

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, StringBuilder};
use daybook_text::{SqlError, sqlstate};
use daybook_value::{JSON_NESTING_MAX, Json, JsonKey, JsonText};

use crate::overloads::{Answer, Batch, Datum, FunctionTable, Kernels, RESULT_BYTES_MAX, Row, Type};
use crate::patterns::{Recent, cached};
use crate::work_limit::check_interruption;
pub(super) use build::check_keys;
pub use key_path::KeyPath;
pub(super) use order::key as order_key;

/// A kernel cannot be interrupted, so it leaves a longer path to the body of its function.
const KERNEL_STEPS_MAX: usize = 8;

pub(super) const TABLES: [FunctionTable; 4] = [TABLE, build::TABLE, edit::TABLE, path::TABLE];

const FIELD: &str = "jsonb_get(jsonb, text) jsonb; jsonb_get_text(jsonb, text) text; \
    json_get(json, text) json; json_get_text(json, text) text";
const AT_PATH: &str = "jsonb_get_path(jsonb, text[]) jsonb; jsonb_get_path_text(jsonb, text[]) text; \
    json_get_path(json, text[]) json; json_get_path_text(json, text[]) text; \
    jsonb_extract_path(jsonb, text...) jsonb; jsonb_extract_path_text(jsonb, text...) text; \
    json_extract_path(json, text...) json; json_extract_path_text(json, text...) text; \
    jsonb_subscript(jsonb, text) jsonb";

const TABLE: FunctionTable = &[
    ("jsonb_in(text) jsonb", |row| stored(&parse(row.text(0))?)),
    ("json_in(text) json", |row| parse(row.text(0)).map(|_| row.text(0).into())),
    (FIELD, |row| get(row, |value| value.field(&JsonKey::new(row.text(1))))),
    ("jsonb_get(jsonb, int) jsonb; jsonb_get_text(jsonb, int) text", |row| {
        // PostgreSQL treats a `jsonb` scalar as an array of one element here.
        get(row, |value| match value.kind() {
            "array" | "object" => value.element(row.int(1)),
            _ => matches!(row.int(1), -1 | 0).then_some(value),
        })
    }),
    ("json_get(json, int) json; json_get_text(json, int) text", |row| get(row, |value| value.element(row.int(1)))),
    (AT_PATH, |row| get(row, |value| at_path(value, &steps(row)?))),
    ("jsonb_subscript(jsonb, int) jsonb", |row| get(row, |value| value.step(&JsonKey::new(&row.int(1).to_string())))),
    ("jsonb_contains(jsonb, jsonb) bool", |row| contains(row, 0, 1)),
    ("jsonb_contained(jsonb, jsonb) bool", |row| contains(row, 1, 0)),
    ("jsonb_exists(jsonb, text) bool; jsonb_exists_any(jsonb, text[]) bool", |row| has_keys(row, false)),
    ("jsonb_exists_all(jsonb, text[]) bool", |row| has_keys(row, true)),
    ("jsonb_typeof(jsonb) text; json_typeof(json) text", |row| Ok(document(row).map(JsonText::kind).into())),
    ("jsonb_array_length(jsonb) int; json_array_length(json) int", |row| {
        of_kind(row, "array", |array| (array.members().count() as i64).into())
    }),
    ("jsonb_array_elements(jsonb) jsonb[]; jsonb_array_elements_text(jsonb) text[]", |row| values(row, "array")),
    ("json_array_elements(json) json[]; json_array_elements_text(json) text[]", |row| values(row, "array")),
    ("jsonb_object_keys(jsonb) text[]; json_object_keys(json) text[]", |row| {
        of_kind(row, "object", |object| object.members().map(|(key, _)| key?.string()).collect())
    }),
    // The value columns of `jsonb_each` and its relatives.
    ("jsonb_object_values(jsonb) jsonb[]; jsonb_object_values_text(jsonb) text[]", |row| values(row, "object")),
    ("json_object_values(json) json[]; json_object_values_text(json) text[]", |row| values(row, "object")),
    // The argument of `json_to_record`.
    ("json_record(jsonb) jsonb; json_record(json) json", |row| match document(row) {
        Some(value) if value.kind() == "object" => Ok(row.text(0).into()),
        Some(other) => mismatch(row, other.kind()),
        None => Ok(Datum::Null),
    }),
    // The operand of a cast to a number or a boolean.
    ("jsonb_scalar(jsonb, text) text", |row| match document(row) {
        Some(value) if value.kind() != row.text(1) => {
            Err(SqlError::invalid_parameter(format!("cannot cast jsonb {} to a {}", value.kind(), row.text(1)))
                .with_hint("cast the result of ->> instead"))
        }
        value => Ok(value.and_then(JsonText::normalized).into()),
    }),
    ("jsonb_order(jsonb) bytea", |row| Ok(order::key(&parse(row.text(0))?).into())),
];

pub(super) const KERNELS: Kernels = &[
    (FIELD, |batch| {
        let key = JsonKey::new(batch.constant(1)?.text(1));
        get_all(batch, |value| value.field(&key))
    }),
    (AT_PATH, |batch| {
        (1..batch.first.given.len()).try_for_each(|at| batch.constant(at).map(drop))?;
        let steps = steps(&batch.first).filter(|steps| steps.len() <= KERNEL_STEPS_MAX)?;
        get_all(batch, |value| at_path(value, &steps))
    }),
    ("jsonb_exists(jsonb, text) bool", |batch| {
        let key = JsonKey::new(batch.constant(1)?.text(1));
        let results = documents(batch)?.map(|value| Some(has(value?, &key)));
        Some(Arc::new(results.collect::<BooleanArray>()))
    }),
    ("jsonb_scalar(jsonb, text) text", |batch| {
        let kind = batch.constant(1)?.text(1);
        let is_unchanged =
            batch.first.given[0] == Type::Jsonb && documents(batch)?.flatten().all(|own| own.kind() == kind);
        Some(Arc::new(batch.texts(0).filter(|_| is_unchanged)?.clone()))
    }),
];

thread_local! {
    /// The second operand of `@>`, which is usually a constant. `None` if it is invalid.
    static CONTAINED: Recent<Option<Json<'static>>> = Recent::default();
}

impl From<Cow<'_, str>> for Datum {
    fn from(text: Cow<'_, str>) -> Self {
        Self::Text(text.into_owned())
    }
}

impl From<Json<'_>> for Datum {
    fn from(value: Json<'_>) -> Self {
        Self::Text(value.to_string())
    }
}

pub(super) fn parse(text: &str) -> Answer<Json<'_>> {
    Json::parse(text).ok_or_else(|| {
        let message = format!("invalid input syntax for type json: {text:.80}");
        let error = SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message);
        match text.matches(['[', '{']).count() > JSON_NESTING_MAX {
            true => error.with_hint(format!("check its syntax, and that it has at most {JSON_NESTING_MAX} levels")),
            false => error,
        }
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

/// How a function returns a part of a document.
#[derive(Clone, Copy)]
struct Output {
    is_jsonb: bool,
    /// The functions whose names end in `_text` return a string without quotes, and null as NULL.
    is_text: bool,
}

impl Output {
    fn of(row: &Row<'_>) -> Self {
        Self { is_jsonb: row.name.starts_with("jsonb"), is_text: row.name.ends_with("_text") }
    }

    fn text(self, value: JsonText<'_>) -> Option<Cow<'_, str>> {
        match value.as_str().as_bytes().first() {
            Some(b'"') if self.is_text => value.string(),
            Some(b'n') if self.is_text => None,
            _ if self.is_jsonb => value.normalized(),
            _ => Some(value.as_str().into()),
        }
    }
}

/// The first argument.
fn document<'a>(row: &Row<'a>) -> Option<JsonText<'a>> {
    read(row.text(0), row.given[0] == Type::Jsonb)
}

/// The first argument in each row.
fn documents<'a>(batch: &Batch<'a>) -> Option<impl Iterator<Item = Option<JsonText<'a>>>> {
    let is_jsonb = batch.first.given[0] == Type::Jsonb;
    Some(batch.texts(0)?.iter().map(move |text| read(text?, is_jsonb)))
}

/// A text column can take the place of JSON, and its invalid values count as NULL.
fn read(text: &str, is_jsonb: bool) -> Option<JsonText<'_>> {
    if is_jsonb { Some(JsonText::of_jsonb(text)) } else { JsonText::checked(text) }
}

fn mismatch(row: &Row<'_>, kind: &str) -> Answer {
    Err(SqlError::invalid_parameter(format!("cannot call {} on a JSON {kind}", row.name))
        .with_hint("exclude such values with jsonb_typeof"))
}

fn is_scalar(value: &Json<'_>) -> bool {
    !matches!(value, Json::Array(_) | Json::Object(_))
}

fn get<'a>(row: &Row<'a>, find: impl Fn(JsonText<'a>) -> Option<JsonText<'a>>) -> Answer {
    Ok(document(row).and_then(find).and_then(|found| Output::of(row).text(found)).into())
}

fn get_all<'a>(batch: &Batch<'a>, find: impl Fn(JsonText<'a>) -> Option<JsonText<'a>>) -> Option<ArrayRef> {
    collect_parts(documents(batch)?.map(|document| document.and_then(&find)), Output::of(&batch.first))
}

fn collect_parts<'a>(parts: impl Iterator<Item = Option<JsonText<'a>>>, output: Output) -> Option<ArrayRef> {
    let mut results = StringBuilder::with_capacity(parts.size_hint().0, 0);
    for part in parts {
        let result = part.and_then(|found| output.text(found));
        // A number can become longer when it is normalized. The body reports results that are too large.
        if results.values_slice().len() + result.as_ref().map_or(0, |text| text.len()) > RESULT_BYTES_MAX {
            return None;
        }
        results.append_option(result);
    }
    Some(Arc::new(results.finish()))
}

/// The path in the second and further arguments. `None` if a step is NULL.
fn steps<'a>(row: &Row<'a>) -> Option<Vec<JsonKey<'a>>> {
    row.texts(1).into_iter().map(|step| step.map(JsonKey::new)).collect()
}

/// Each step can read the rest of the document, so their number is limited. No valid document is nested more deeply.
fn at_path<'a>(value: JsonText<'a>, steps: &[JsonKey<'_>]) -> Option<JsonText<'a>> {
    if steps.len() > JSON_NESTING_MAX {
        return None;
    }
    steps.iter().try_fold(value, |value, step| value.step(step))
}

/// Computes a result from the document, which must be of this kind. A `jsonb` function sees its normalized text.
fn of_kind(row: &Row<'_>, kind: &str, compute: impl Fn(JsonText<'_>) -> Datum) -> Answer {
    match document(row) {
        None => Ok(Datum::Null),
        Some(value) if value.kind() != kind => mismatch(row, value.kind()),
        Some(value) if Output::of(row).is_jsonb => {
            Ok(value.normalized().map(|text| compute(JsonText::of_jsonb(&text))).into())
        }
        Some(value) => Ok(compute(value)),
    }
}

fn values(row: &Row<'_>, kind: &str) -> Answer {
    let output = Output::of(row);
    of_kind(row, kind, |whole| whole.members().map(|(_, value)| output.text(value)).collect())
}

/// `whole` and `part` are the positions of the arguments.
fn contains(row: &Row<'_>, whole: usize, part: usize) -> Answer {
    let part = cached(&CONTAINED, row.text(part), |text| Ok(Json::parse(text).map(Json::into_owned)))?;
    let (Some(whole), Some(part)) = (read(row.text(whole), row.given[whole] == Type::Jsonb), &*part) else {
        return Ok(Datum::Null);
    };
    Ok(whole.contains(part, &check_interruption)?.into())
}

fn has_keys(row: &Row<'_>, needs_all: bool) -> Answer {
    let Some(value) = document(row) else { return Ok(Datum::Null) };
    for key in row.texts(1).into_iter().flatten() {
        if has(value, &JsonKey::new(key)) != needs_all {
            return Ok((!needs_all).into());
        }
        check_interruption()?;
    }
    Ok(needs_all.into())
}

fn has(value: JsonText<'_>, key: &JsonKey<'_>) -> bool {
    let is_key = |value: JsonText<'_>| value.string().is_some_and(|text| text == key.name());
    match value.kind() {
        "object" => value.field(key).is_some(),
        "array" => value.members().any(|(_, item)| is_key(item)),
        _ => is_key(value),
    }
}
