//! `->`, `->>`, `#>`, `#>>`, `?`, `?|`, `?&`, `@>`, `<@`, `-` and `||` over JSON texts, and the functions of the same meaning.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringArray, StringBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};
use daybook_value::Json;

use super::Function;
use super::text::text_field;
use crate::types::jsonb_field;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    let variadic = || Signature::variadic_any(Volatility::Immutable);
    let json: super::Returns = |_, _| Ok(Arc::new(jsonb_field("jsonb")));
    let text: super::Returns = |_, _| Ok(text_field());
    let boolean: super::Returns = |_, _| Ok(boolean_field());
    vec![
        Function::new("jsonb_get", any(2), json, |args, _| get(&args, as_json)).build(),
        Function::new("jsonb_get_text", any(2), text, |args, _| get(&args, plain_text)).build(),
        Function::new("jsonb_get_path", any(2), json, |args, _| get_path(&args, as_json)).build(),
        Function::new("jsonb_get_path_text", any(2), text, |args, _| get_path(&args, plain_text)).build(),
        Function::new("jsonb_extract_path", variadic(), json, |args, _| extract(&args, as_json))
            .aliased(&["json_extract_path"])
            .build(),
        Function::new("jsonb_extract_path_text", variadic(), text, |args, _| extract(&args, plain_text))
            .aliased(&["json_extract_path_text"])
            .build(),
        Function::new("jsonb_contains", any(2), boolean, |args, _| contains(&args)).build(),
        Function::new("jsonb_exists", any(2), boolean, |args, _| exists(&args)).build(),
        Function::new("jsonb_exists_any", any(2), boolean, |args, _| exists_of(&args, false)).build(),
        Function::new("jsonb_exists_all", any(2), boolean, |args, _| exists_of(&args, true)).build(),
        Function::new("jsonb_delete", any(2), json, |args, _| delete(&args)).build(),
        Function::new("jsonb_concat", any(2), json, |args, _| concat(&args)).build(),
    ]
}

fn boolean_field() -> FieldRef {
    Arc::new(Field::new("value", DataType::Boolean, true))
}

type Text = fn(&Json<'_>) -> Option<String>;

pub(super) fn plain_text(value: &Json<'_>) -> Option<String> {
    value.as_text()
}

fn as_json(value: &Json<'_>) -> Option<String> {
    Some(value.to_string())
}

pub(super) fn texts_of(args: &ScalarFunctionArgs, at: usize) -> Result<StringArray> {
    Ok(cast(&args.args[at].to_array(args.number_rows)?, &DataType::Utf8)?.as_string::<i32>().clone())
}

/// Applies `find` to every row. Invalid JSON gives NULL.
fn each(documents: &StringArray, find: impl Fn(usize, &Json<'_>) -> Result<Option<String>>) -> Result<ColumnarValue> {
    let mut found = StringBuilder::with_capacity(documents.len(), documents.len() * 8);
    for (row, document) in documents.iter().enumerate() {
        match document.and_then(Json::parse) {
            Some(document) => found.append_option(find(row, &document)?),
            None => found.append_null(),
        }
    }
    Ok(ColumnarValue::Array(Arc::new(found.finish())))
}

/// `->` and `->>`: gets a field by name or an element by index.
fn get(args: &ScalarFunctionArgs, text: Text) -> Result<ColumnarValue> {
    let documents = texts_of(args, 0)?;
    let is_index = args.arg_fields[1].data_type().is_integer();
    let keys = texts_of(args, 1)?;
    each(&documents, |row, document| {
        if keys.is_null(row) {
            return Ok(None);
        }
        let found = if is_index {
            keys.value(row).parse().ok().and_then(|index| document.element(index))
        } else {
            document.field(keys.value(row))
        };
        Ok(found.and_then(text))
    })
}

/// Reads text arrays, or array literals such as `{a,b}`.
fn paths(args: &ScalarFunctionArgs, at: usize) -> Result<Vec<Option<Vec<String>>>> {
    let array = args.args[at].to_array(args.number_rows)?;
    match array.data_type() {
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            let path = |list: ArrayRef| -> Result<Vec<String>> {
                let steps = cast(&list, &DataType::Utf8)?;
                Ok(steps.as_string::<i32>().iter().flatten().map(str::to_owned).collect())
            };
            lists.iter().map(|list| list.map(path).transpose()).collect()
        }
        DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 => {
            let texts = cast(&array, &DataType::Utf8)?;
            let path = |text: &str| {
                let inner = text.trim().trim_start_matches('{').trim_end_matches('}');
                let steps = inner.split(',').filter(|step| !step.is_empty());
                steps.map(|step| step.trim().trim_matches('"').to_owned()).collect()
            };
            Ok(texts.as_string::<i32>().iter().map(|text| text.map(path)).collect())
        }
        other => exec_err!("a text array is expected, not {other}"),
    }
}

fn walk<'a, 'b>(document: &'b Json<'a>, path: &[String]) -> Option<&'b Json<'a>> {
    path.iter().try_fold(document, |value, step| value.step(step))
}

fn get_path(args: &ScalarFunctionArgs, text: Text) -> Result<ColumnarValue> {
    let (documents, paths) = (texts_of(args, 0)?, paths(args, 1)?);
    let steps = args.args[1].to_array(args.number_rows)?;
    let has_null = |row| steps.as_list_opt::<i32>().is_some_and(|steps| steps.value(row).logical_null_count() > 0);
    each(&documents, |row, document| {
        Ok(paths[row].as_ref().filter(|_| !has_null(row)).and_then(|path| walk(document, path)).and_then(text))
    })
}

fn extract(args: &ScalarFunctionArgs, text: Text) -> Result<ColumnarValue> {
    let documents = texts_of(args, 0)?;
    let steps = (1..args.args.len()).map(|at| texts_of(args, at)).collect::<Result<Vec<_>>>()?;
    each(&documents, |row, document| {
        if steps.iter().any(|step| step.is_null(row)) {
            return Ok(None);
        }
        let path: Vec<_> = steps.iter().map(|step| step.value(row).to_owned()).collect();
        Ok(walk(document, &path).and_then(text))
    })
}

fn contains(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let (left, right) = (texts_of(args, 0)?, texts_of(args, 1)?);
    let holds = |left: Option<&str>, right: Option<&str>| Some(Json::parse(left?)?.contains(&Json::parse(right?)?));
    let found: BooleanArray = left.iter().zip(right.iter()).map(|(left, right)| holds(left, right)).collect();
    Ok(ColumnarValue::Array(Arc::new(found)))
}

fn has(document: &Json<'_>, key: &str) -> bool {
    match document {
        Json::Object(_) => document.field(key).is_some(),
        Json::Array(items) => items.iter().any(|item| matches!(item, Json::String(text) if text == key)),
        Json::String(text) => text == key,
        _ => false,
    }
}

fn exists(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let (documents, keys) = (texts_of(args, 0)?, texts_of(args, 1)?);
    let holds = |document: Option<&str>, key: Option<&str>| Some(has(&Json::parse(document?)?, key?));
    let found: BooleanArray = documents.iter().zip(keys.iter()).map(|(document, key)| holds(document, key)).collect();
    Ok(ColumnarValue::Array(Arc::new(found)))
}

fn exists_of(args: &ScalarFunctionArgs, all: bool) -> Result<ColumnarValue> {
    let (documents, keys) = (texts_of(args, 0)?, paths(args, 1)?);
    let holds = |document: Option<&str>, keys: &Option<Vec<String>>| {
        let (document, keys) = (Json::parse(document?)?, keys.as_ref()?);
        let mut keys = keys.iter();
        Some(if all { keys.all(|key| has(&document, key)) } else { keys.any(|key| has(&document, key)) })
    };
    let found: BooleanArray = documents.iter().zip(&keys).map(|(document, keys)| holds(document, keys)).collect();
    Ok(ColumnarValue::Array(Arc::new(found)))
}

fn concat(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let (left, right) = (texts_of(args, 0)?, texts_of(args, 1)?);
    let both =
        |left: Option<&str>, right: Option<&str>| Some(Json::parse(left?)?.and(Json::parse(right?)?).to_string());
    let joined: StringArray = left.iter().zip(right.iter()).map(|(left, right)| both(left, right)).collect();
    Ok(ColumnarValue::Array(Arc::new(joined)))
}

/// `-`: removes a field, or the element at an index.
fn delete(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let documents = texts_of(args, 0)?;
    if let DataType::List(_) = args.arg_fields[1].data_type() {
        let keys = paths(args, 1)?;
        return each(&documents, |row, document| {
            let Some(keys) = &keys[row] else { return Ok(None) };
            let mut document = document.clone();
            match &mut document {
                Json::Object(fields) => fields.retain(|(name, _)| !keys.iter().any(|key| name == key)),
                Json::Array(items) => {
                    items.retain(|item| !matches!(item, Json::String(text) if keys.iter().any(|key| text == key)));
                }
                other => return exec_err!("cannot delete from a {}", other.kind()),
            }
            Ok(Some(document.to_string()))
        });
    }
    let is_index = args.arg_fields[1].data_type().is_integer();
    let keys = texts_of(args, 1)?;
    each(&documents, |row, document| {
        if keys.is_null(row) {
            return Ok(None);
        }
        let key = keys.value(row);
        Ok(Some(match document.clone() {
            Json::Object(mut fields) => {
                fields.retain(|(name, _)| name != key);
                Json::Object(fields).to_string()
            }
            Json::Array(mut items) if is_index => {
                let index: i64 = key.parse().unwrap_or(i64::MAX);
                let index = if index < 0 { index.saturating_add(items.len() as i64) } else { index };
                if let Some(at) = usize::try_from(index).ok().filter(|at| *at < items.len()) {
                    items.remove(at);
                }
                Json::Array(items).to_string()
            }
            Json::Array(mut items) => {
                items.retain(|item| !matches!(item, Json::String(text) if text == key));
                Json::Array(items).to_string()
            }
            other => return exec_err!("cannot delete from a {}", other.kind()),
        }))
    })
}
