//! PostgreSQL's functions that build JSON from SQL values, such as `json_build_object` and `json_build_array`. Each is
//! a row in a table of signatures (`overloads.rs`), with a closure that computes one result. In a signature, `asjson`
//! accepts any value and passes its JSON text, `?` lets an argument be NULL, and `...` repeats it.
//!
//! A `json` result keeps its text, so each function must put spaces exactly where PostgreSQL's does. The `jsonb` form
//! of a function normalizes that text.

use daybook_text::{SqlError, sqlstate};
use daybook_value::{Json, write_json_string};

use super::parse;
use crate::overloads::{Answer, FunctionTable, Row, Type};

pub(super) const TABLE: FunctionTable = &[
    ("to_json(asjson) json; to_jsonb(asjson) jsonb", |row| built(row, row.text(0).to_owned())),
    ("array_to_json(value asjson, pretty bool = false) json", |row| in_lines(row, '[')),
    ("row_to_json(value asjson, pretty bool = false) json", |row| in_lines(row, '{')),
    ("json_build_array(asjson?...) json; jsonb_build_array(asjson?...) jsonb", array),
    ("variadic_json_build_array(asjson[]) json; variadic_jsonb_build_array(asjson[]) jsonb", array),
    ("json_build_object(asjson?...) json; jsonb_build_object(asjson?...) jsonb", object),
    ("variadic_json_build_object(asjson[]) json; variadic_jsonb_build_object(asjson[]) jsonb", object),
    ("json_object(text[]) json; jsonb_object(text[]) jsonb", |row| of_strings(row, row.texts(0))),
    ("json_object(text[], text[]) json; jsonb_object(text[], text[]) jsonb", |row| {
        let keys = row.texts(0);
        let values = row.texts(1);
        if keys.len() != values.len() {
            return Err(SqlError::new(
                sqlstate::ARRAY_SUBSCRIPT_ERROR,
                format!("there are {} keys but {} values", keys.len(), values.len()),
            ));
        }
        of_strings(row, keys.into_iter().zip(values).flat_map(<[_; 2]>::from).collect())
    }),
    ("json_items(json[]) json[]; jsonb_items(jsonb[]) jsonb[]", |row| {
        let checked = |text: &str| {
            parse(text).map(|value| if row.name == "json_items" { text.to_owned() } else { value.to_string() })
        };
        row.texts(0).into_iter().map(|item| item.map(checked).transpose()).collect()
    }),
    // The planner inserts these for `to_json(t)`. The first builds a row from the names and values of its columns. The
    // second makes it NULL if its flag is NULL, as it is where an outer join has no row of `t`.
    ("json_of_row(asjson?...) json", |row| Ok(format!("{{{}}}", entries(&row.texts(0), ":")?.join(",")).into())),
    ("json_if_present(json, bool) json", |row| Ok(row.text(0).into())),
    // The aggregates collect these with `array_agg`. In `json_agg`, an array or a row begins a new line.
    ("json_item(asjson) text; json_row_item(json) text", |row| {
        Ok(format!("{}{}", if row.text(0).starts_with(['[', '{']) { "\n " } else { "" }, row.text(0)).into())
    }),
    ("json_item(json) text; json_item(jsonb) text", |row| Ok(row.text(0).into())),
    ("json_of_items(text[]) json; jsonb_of_items(jsonb[]) jsonb", array),
    ("json_entry(asjson?, asjson?) text", |row| Ok(entries(&row.texts(0), " : ")?.concat().into())),
    ("json_of_entries(text[]) json; jsonb_of_entries(text[]) jsonb", |row| {
        built(row, format!("{{ {} }}", listed(row)))
    }),
];

/// A key must not be JSON, even if that is a scalar.
pub(crate) fn check_keys(function: &str, given: &[Type]) -> Answer<()> {
    let has_keys = matches!(function, "json_build_object" | "jsonb_build_object" | "json_entry");
    if has_keys && given.iter().step_by(2).any(Type::is_json) { Err(invalid_key()) } else { Ok(()) }
}

fn invalid_key() -> SqlError {
    SqlError::invalid_parameter("a key of a JSON object cannot be NULL, an array, a row or JSON")
        .with_hint("cast it to text")
}

fn built(row: &Row<'_>, text: String) -> Answer {
    Ok(if row.name.contains("jsonb") { parse(&text)?.into() } else { text.into() })
}

fn quoted(text: &str) -> String {
    let mut quoted = String::new();
    write_json_string(&mut quoted, text);
    quoted
}

fn listed(row: &Row<'_>) -> String {
    row.texts(0).iter().map(|item| item.unwrap_or("null")).collect::<Vec<_>>().join(", ")
}

fn array(row: &Row<'_>) -> Answer {
    built(row, format!("[{}]", listed(row).trim_start_matches("\n ")))
}

fn object(row: &Row<'_>) -> Answer {
    of_values(row, &row.texts(0))
}

fn of_strings(row: &Row<'_>, strings: Vec<Option<&str>>) -> Answer {
    let values: Vec<_> = strings.into_iter().map(|text| text.map(quoted)).collect();
    of_values(row, &values.iter().map(Option::as_deref).collect::<Vec<_>>())
}

fn of_values(row: &Row<'_>, values: &[Option<&str>]) -> Answer {
    built(row, format!("{{{}}}", entries(values, " : ")?.join(", ")))
}

/// `values` are the JSON texts of keys and values in turn.
fn entries(values: &[Option<&str>], colon: &str) -> Answer<Vec<String>> {
    let entry = |pair: &[Option<&str>]| match pair {
        [Some(key), value] if !key.starts_with(['[', '{']) => {
            let quote = if key.starts_with('"') { "" } else { "\"" };
            Ok(format!("{quote}{key}{quote}{colon}{}", value.unwrap_or("null")))
        }
        [_, _] => Err(invalid_key()),
        _ => Err(SqlError::invalid_parameter("a JSON object needs keys and values in pairs")),
    };
    values.chunks(2).map(entry).collect()
}

fn in_lines(row: &Row<'_>, bracket: char) -> Answer {
    let has_bracket = row.text(0).trim_ascii_start().starts_with(bracket);
    let Some(members) = Json::members(row.text(0)).filter(|_| has_bracket) else {
        let kind = Json::parse(row.text(0)).map_or("text", |value| value.kind());
        return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("{} does not accept a {kind}", row.name))
            .with_hint("use to_json"));
    };
    let members = members.into_iter().map(|(key, value)| (key, value.to_owned()));
    Ok(joined(bracket, members, if row.flag(1) { ",\n " } else { "," }).into())
}

/// An array or an object from the texts of its members, without spaces.
pub(super) fn joined(bracket: char, members: impl Iterator<Item = (impl AsRef<str>, String)>, comma: &str) -> String {
    let members =
        members.map(|(key, value)| if bracket == '{' { format!("{}:{value}", quoted(key.as_ref())) } else { value });
    format!("{bracket}{}{}", members.collect::<Vec<_>>().join(comma), if bracket == '{' { '}' } else { ']' })
}
