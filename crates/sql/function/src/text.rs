//! The cast of any value to text, and string functions that DataFusion lacks, such as `quote_ident`, `quote_literal`
//! and `parse_ident`.
//!
//! Arrow prints times, floats and arrays differently from PostgreSQL. So the planner replaces `x::text` by
//! `daybook_text(x)`, which uses PostgreSQL's output format.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringArray, StringBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, exec_datafusion_err, exec_err};
use datafusion::logical_expr::simplify::ExprSimplifyResult;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};
use daybook_types::is_space;
use daybook_value::{Cells, Zone, write_text};

use crate::Function;
use crate::builder::Call;
use crate::fields::time_zone;

/// The key words that cannot be used as every kind of name (appendix C of PostgreSQL's documentation).
const KEY_WORDS: &str = "\
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean both case \
    cast char character check coalesce collate collation column concurrently constraint create cross current_catalog \
    current_date current_role current_schema current_time current_timestamp current_user dec decimal default \
    deferrable desc distinct do else end except exists extract false fetch float for foreign freeze from full grant \
    greatest group grouping having ilike in initially inner inout int integer intersect interval into is isnull join \
    lateral leading least left like limit localtime localtimestamp national natural nchar none normalize not notnull \
    null nullif numeric offset on only or order out outer overlaps overlay placing position precision primary real \
    references returning right row select session_user setof similar smallint some substring symmetric table \
    tablesample then time timestamp to trailing treat trim true union unique user using values varchar variadic \
    verbose when where window with xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse \
    xmlpi xmlroot xmlserialize xmltable";

/// Marks the operand of a cast to `varchar` for the typing pass. It computes the same as `daybook_text`.
pub const AS_VARCHAR: &str = "daybook_as_varchar";

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        to_text(),
        cast_to_text(AS_VARCHAR),
        Function::new(
            "like_escape",
            Signature::string(2, Volatility::Immutable),
            |_, _| Ok(text_field()),
            |args, _| like_escape(&args),
        )
        .build(),
        Function::new(
            "parse_ident",
            Signature::string(1, Volatility::Immutable),
            |_, _| Ok(Arc::new(Field::new_list("parts", Field::new_list_field(DataType::Utf8, true), true))),
            |args, _| parse_idents(&args),
        )
        .build(),
        over_text("quote_ident", |args, _| each_text(&args, quote_ident)),
        over_text("quote_literal", |args, _| each_text(&args, quote_literal)),
    ]
}

/// `daybook_text`. Its result has no annotations, and the optimizer removes it if its argument is a text.
pub fn to_text() -> Arc<ScalarUDF> {
    cast_to_text("daybook_text")
}

fn cast_to_text(name: &'static str) -> Arc<ScalarUDF> {
    let call: Call = |args, _| {
        let array = args.args[0].to_array(args.number_rows)?;
        Ok(ColumnarValue::Array(Arc::new(texts(&array)?)))
    };
    let function = Function::new(name, Signature::any(1, Volatility::Immutable), |_, _| Ok(text_field()), call);
    let function = function.simplified(|mut arguments, info| {
        let is_text = info.get_data_type(&arguments[0])? == DataType::Utf8;
        Ok(match arguments.pop() {
            Some(argument) if is_text => ExprSimplifyResult::Simplified(argument),
            argument => ExprSimplifyResult::Original(argument.into_iter().collect()),
        })
    });
    function.build()
}

pub(super) fn text_field() -> FieldRef {
    Arc::new(Field::new("text", DataType::Utf8, true))
}

pub(super) fn texts_of(args: &ScalarFunctionArgs, at: usize) -> Result<StringArray> {
    Ok(cast(&args.args[at].to_array(args.number_rows)?, &DataType::Utf8)?.as_string::<i32>().clone())
}

fn over_text(name: &'static str, call: Call) -> Arc<ScalarUDF> {
    Function::new(name, Signature::string(1, Volatility::Immutable), |_, _| Ok(text_field()), call).build()
}

pub(super) fn quote_ident(text: &str) -> String {
    let plain = |(at, c): (usize, char)| c == '_' || c.is_ascii_lowercase() || (at > 0 && c.is_ascii_digit());
    if !text.is_empty() && text.chars().enumerate().all(plain) && !KEY_WORDS.split(' ').any(|word| word == text) {
        text.to_owned()
    } else {
        format!("\"{}\"", text.replace('"', "\"\""))
    }
}

/// Splits a qualified name such as `public."My Table"` into its parts.
fn parse_idents(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let mut parts = ListBuilder::new(StringBuilder::new());
    for text in &texts_of(args, 0)? {
        let Some(text) = text else {
            parts.append(false);
            continue;
        };
        let mut part = String::new();
        let mut is_quoted = false;
        let mut characters = text.trim_matches(is_space).chars().peekable();
        while let Some(character) = characters.next() {
            match character {
                '"' if is_quoted && characters.next_if_eq(&'"').is_some() => part.push('"'),
                '"' => is_quoted = !is_quoted,
                '.' if !is_quoted => parts.values().append_value(std::mem::take(&mut part)),
                other if is_quoted => part.push(other),
                other => part.extend(other.to_lowercase()),
            }
        }
        if is_quoted || part.is_empty() {
            return exec_err!("string is not a valid identifier: \"{text}\"");
        }
        parts.values().append_value(part);
        parts.append(true);
    }
    Ok(ColumnarValue::Array(Arc::new(parts.finish())))
}

/// Converts a LIKE pattern with a custom escape character to one that uses a backslash.
fn like_escape(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let patterns = texts_of(args, 0)?;
    let escapes = texts_of(args, 1)?;
    let rewrite = |(pattern, escape): (Option<&str>, Option<&str>)| {
        let mut out = String::new();
        let escape = escape?.chars().next();
        let mut characters = pattern?.chars();
        while let Some(character) = characters.next() {
            match character {
                _ if Some(character) == escape => out.extend(std::iter::once('\\').chain(characters.next())),
                '\\' => out.push_str("\\\\"),
                other => out.push(other),
            }
        }
        Some(out)
    };
    let rewritten: StringArray = patterns.iter().zip(escapes.iter()).map(rewrite).collect();
    Ok(ColumnarValue::Array(Arc::new(rewritten)))
}

pub(super) fn quote_literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\'', "''").replace('\\', "\\\\"))
}

fn each_text(args: &ScalarFunctionArgs, change: fn(&str) -> String) -> Result<ColumnarValue> {
    let array = cast(&args.args[0].to_array(args.number_rows)?, &DataType::Utf8)?;
    let changed: StringArray = array.as_string::<i32>().iter().map(|text| text.map(change)).collect();
    Ok(ColumnarValue::Array(Arc::new(changed)))
}

/// Each value cast to text. This differs from `outputs` for booleans, which are written in full.
pub fn texts(array: &ArrayRef) -> Result<StringArray> {
    match array.data_type() {
        DataType::Boolean => Ok(cast(array, &DataType::Utf8)?.as_string::<i32>().clone()),
        _ => outputs(array),
    }
}

/// Each value as a client receives it.
pub(super) fn outputs(array: &ArrayRef) -> Result<StringArray> {
    let kind = array.data_type();
    if kind.is_string() || kind.is_integer() || matches!(kind, DataType::Null | DataType::Map(..)) {
        return Ok(cast(array, &DataType::Utf8)?.as_string::<i32>().clone());
    }
    let cells =
        Cells::of(&Field::new("value", kind.clone(), true), array).map_err(|error| exec_datafusion_err!("{error}"))?;
    let zone = Zone::named(time_zone(kind).unwrap_or("UTC"));
    let mut builder = StringBuilder::with_capacity(array.len(), array.len() * 8);
    let mut text = BytesMut::new();
    for row in 0..array.len() {
        if cells.is_null(row) {
            builder.append_null();
        } else {
            text.clear();
            write_text(&mut text, &cells, row, zone).map_err(|error| exec_datafusion_err!("{error}"))?;
            builder.append_value(String::from_utf8_lossy(&text));
        }
    }
    Ok(builder.finish())
}
