//! PostgreSQL's functions and operators that return a changed copy of a JSON value, such as `jsonb_set`,
//! `jsonb_insert`, `jsonb_strip_nulls` and `jsonb_pretty`. Each is a row in a table of signatures (`overloads.rs`).
//! JSON is stored as text, so most of them parse it into a tree, change that, and print it again.
//!
//! The closure after a signature computes one result, and reads the arguments by position, as in `row.text(0)`. A NULL
//! argument gives NULL, unless its type ends in `?`.

use std::collections::HashSet;

use daybook_text::{SqlError, sqlstate};
use daybook_value::Json;

use super::build::joined;
use super::{is_scalar, mismatch, parse};
use crate::overloads::{Answer, FunctionTable, Row};

pub(super) const TABLE: FunctionTable = &[
    ("jsonb_concat(jsonb, jsonb) jsonb", |row| Ok(parse(row.text(0))?.and(parse(row.text(1))?).into())),
    ("jsonb_delete(jsonb, text) jsonb; jsonb_delete(jsonb, text[]) jsonb", |row| {
        let mut value = parse(row.text(0))?;
        let keys = HashSet::<&str>::from_iter(row.texts(1).into_iter().flatten());
        match &mut value {
            Json::Object(fields) => fields.retain(|(name, _)| !keys.contains(&**name)),
            Json::Array(items) => items.retain(|item| !matches!(item, Json::String(text) if keys.contains(&**text))),
            _ => return mismatch(row, value.kind()),
        }
        Ok(value.into())
    }),
    ("jsonb_delete(jsonb, int) jsonb", |row| match parse(row.text(0))? {
        mut value @ Json::Array(_) => {
            edit(&mut value, &[Some(&row.int(1).to_string())], Edit::Delete, Json::Null).map(|()| value.into())
        }
        other => mismatch(row, other.kind()),
    }),
    ("jsonb_delete_path(jsonb, text[]) jsonb", |row| edited(row, Edit::Delete, "null")),
    ("jsonb_set(jsonb_in jsonb, path text[], replacement jsonb, create_if_missing bool = true) jsonb", |row| {
        set(row, row.text(2))
    }),
    (
        "jsonb_set_lax(jsonb_in jsonb, path text[], replacement jsonb?, create_if_missing bool = true, \
      null_value_treatment text? = use_json_null) jsonb",
        |row| match row.texts(4)[0] {
            Some(_) if !row.is_null(2) => set(row, row.text(2)),
            Some("use_json_null") => set(row, "null"),
            Some("delete_key") => edited(row, Edit::Delete, "null"),
            Some("return_target") => Ok(parse(row.text(0))?.into()),
            Some("raise_exception") => {
                Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null"))
            }
            _ => Err(SqlError::invalid_parameter(
                "null_value_treatment must be delete_key, return_target, use_json_null or raise_exception",
            )),
        },
    ),
    ("jsonb_insert(jsonb_in jsonb, path text[], replacement jsonb, insert_after bool = false) jsonb", |row| {
        edited(row, Edit::Insert { after: row.flag(3) }, row.text(2))
    }),
    ("json_strip_nulls(json) json", |row| Ok(without_nulls(row.text(0).trim_ascii())?.into())),
    ("jsonb_strip_nulls(jsonb) jsonb", |row| Ok(parse(&without_nulls(&parse(row.text(0))?.to_string())?)?.into())),
    ("jsonb_pretty(jsonb) text", |row| Ok(pretty(&parse(row.text(0))?, "\n").into())),
];

#[derive(Clone, Copy)]
enum Edit {
    Delete,
    Replace,
    ReplaceOrAdd,
    Insert { after: bool },
}

fn set(row: &Row<'_>, new: &str) -> Answer {
    edited(row, if row.flag(3) { Edit::ReplaceOrAdd } else { Edit::Replace }, new)
}

fn edited(row: &Row<'_>, how: Edit, new: &str) -> Answer {
    let mut value = parse(row.text(0))?;
    if is_scalar(&value) {
        return mismatch(row, value.kind());
    }
    if value != Json::Array(vec![]) || !matches!(how, Edit::Delete | Edit::Replace) {
        edit(&mut value, &row.texts(1), how, parse(new)?)?;
    }
    Ok(value.into())
}

/// Changes nothing if a step before the last one does not exist.
fn edit<'a>(value: &mut Json<'a>, path: &[Option<&str>], how: Edit, new: Json<'a>) -> Answer<()> {
    let Some((step, rest)) = path.split_first() else { return Ok(()) };
    let step = step.ok_or_else(|| SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "a path element is null"))?;
    let adds = rest.is_empty() && matches!(how, Edit::ReplaceOrAdd | Edit::Insert { .. });
    match value {
        Json::Object(fields) => match (fields.iter().position(|(name, _)| name == step), how) {
            (Some(at), _) if !rest.is_empty() => edit(&mut fields[at].1, rest, how, new)?,
            (Some(at), Edit::Delete) => drop(fields.remove(at)),
            (Some(_), Edit::Insert { .. }) => {
                return Err(SqlError::invalid_parameter(format!("cannot replace the existing key \"{step:.80}\""))
                    .with_hint("use jsonb_set"));
            }
            (Some(at), _) => fields[at].1 = new,
            (None, _) if adds => {
                fields.push((step.to_owned().into(), new));
                *value = Json::object(std::mem::take(fields));
            }
            (None, _) => {}
        },
        Json::Array(items) => {
            let invalid = |_| {
                SqlError::new(
                    sqlstate::INVALID_TEXT_REPRESENTATION,
                    format!("the path element \"{step:.80}\" is not an integer"),
                )
            };
            let index: i32 = step.parse().map_err(invalid)?;
            match (position(index.into(), items.len()), how) {
                (Some(at), _) if !rest.is_empty() => edit(&mut items[at], rest, how, new)?,
                (Some(at), Edit::Delete) => drop(items.remove(at)),
                (Some(at), Edit::Insert { after }) => items.insert(at + usize::from(after), new),
                (Some(at), _) => items[at] = new,
                (None, _) if adds => items.insert(if index < 0 { 0 } else { items.len() }, new),
                (None, _) => {}
            }
        }
        _ => {}
    }
    Ok(())
}

/// A negative index counts from the end.
fn position(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok().filter(|at| *at < length)
}

/// Keeps the order of keys, duplicate keys and the notation of numbers.
fn without_nulls(text: &str) -> Answer<String> {
    let Some((bracket, members)) = text.chars().next().zip(Json::members(text)) else {
        return parse(text)
            .map(|value| if let Json::Number(digits) = value { digits.into_owned() } else { value.to_string() });
    };
    let kept = members.into_iter().filter(|(_, value)| bracket == '[' || *value != "null");
    let kept = kept.map(|(key, value)| Ok((key, without_nulls(value)?))).collect::<Answer<Vec<_>>>()?;
    Ok(joined(bracket, kept.into_iter(), ","))
}

/// `line` is a line break with the indentation of the value.
fn pretty(value: &Json<'_>, line: &str) -> String {
    let inner = format!("{line}    ");
    match value {
        Json::Array(items) => {
            let items: Vec<_> = items.iter().map(|item| format!("{inner}{}", pretty(item, &inner))).collect();
            format!("[{}{line}]", items.join(","))
        }
        Json::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(key, value)| format!("{inner}{}: {}", Json::String(key.clone()), pretty(value, &inner)));
            format!("{{{}{line}}}", fields.collect::<Vec<_>>().join(","))
        }
        scalar => scalar.to_string(),
    }
}
