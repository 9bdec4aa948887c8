//! Functions over whole JSON texts: their type, their elements and keys, and building them.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListBuilder, StringArray, StringBuilder};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{DFSchema, Result, exec_datafusion_err, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility,
};
use daybook_value::{Cells, Json, Zone, write_json};

use super::json_operators::{plain_text, texts_of};
use super::text::{text_field, texts};
use super::{Function, failure};
use crate::types::{PG_TYPE_KEY, jsonb_field, marked};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    let variadic = || Signature::variadic_any(Volatility::Immutable);
    let json: super::Returns = |_, _| Ok(Arc::new(jsonb_field("jsonb")));
    let text: super::Returns = |_, _| Ok(text_field());
    let integer: super::Returns = |_, _| Ok(Arc::new(Field::new("value", DataType::Int32, true)));
    vec![
        json_in(),
        Function::new("jsonb_in", any(1), json, |args, _| jsonb_in(&args)).build(),
        Function::new("jsonb_typeof", any(1), text, |args, _| type_of(&args)).aliased(&["json_typeof"]).build(),
        Function::new("jsonb_array_length", any(1), integer, |args, _| array_length(&args))
            .aliased(&["json_array_length"])
            .build(),
        list("jsonb_array_elements", &["json_array_elements"]),
        list("jsonb_array_elements_text", &["json_array_elements_text"]),
        list("jsonb_object_keys", &["json_object_keys"]),
        // The value columns of `jsonb_each` and `jsonb_each_text`.
        list("jsonb_object_values", &[]),
        list("jsonb_object_values_text", &[]),
        Function::new("jsonb_build_object", variadic(), object_field, |args, _| build_object(&args))
            .aliased(&["json_build_object"])
            .build(),
        Function::new("jsonb_build_array", variadic(), json, |args, _| build_array(&args))
            .aliased(&["json_build_array"])
            .build(),
        Function::new("to_jsonb", any(1), json, |args, _| to_jsonb(&args)).aliased(&["to_json"]).build(),
        // These convert the result of `array_agg` for `jsonb_agg` and `jsonb_object_agg`.
        Function::new("jsonb_of_items", any(1), json, |args, _| gathered(&args, |items| Ok(Json::Array(items))))
            .build(),
        Function::new("jsonb_of_entries", any(1), json, |args, _| gathered(&args, object_of_entries)).build(),
    ]
}

/// `x::json`: checks the text and keeps it.
fn json_in() -> Arc<ScalarUDF> {
    let returns: super::Returns = |_, _| Ok(Arc::new(marked("json", DataType::Utf8, "json")));
    Function::new("json_in", Signature::any(1, Volatility::Immutable), returns, |args, _| {
        let texts = texts_of(&args, 0)?;
        if let Some(text) = texts.iter().flatten().find(|text| Json::parse(text).is_none()) {
            return exec_err!("invalid input syntax for type json: {text:.80}");
        }
        Ok(ColumnarValue::Array(Arc::new(texts)))
    })
    .build()
}

fn is_json(field: &Field) -> bool {
    field.metadata().get(PG_TYPE_KEY).is_some_and(|kind| kind.starts_with("json"))
}

/// Corrects the annotation that distinguishes JSON from text: `CASE`, `coalesce` and subqueries lose it, and a cast to
/// text would keep it. Returns `None` if it is correct.
pub(super) fn marked_again(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    let is_marked = |value: &Expr| value.to_field(schema).is_ok_and(|(_, field)| is_json(&field));
    let mut open = vec![value];
    while let Some(branch) = open.pop() {
        match branch {
            Expr::Case(case) => {
                open.extend(case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()));
            }
            Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nullif" | "daybook_optional") => {
                open.extend(&call.args)
            }
            _ if branch != value && is_marked(branch) => return Some(json_in().call(vec![value.clone()])),
            _ => {}
        }
    }
    let Expr::Cast(cast) = value else { return None };
    let Expr::ScalarFunction(call) = &*cast.expr else { return None };
    let is_text_of_json = call.name() == "daybook_text" && call.args.iter().any(is_marked);
    super::conversions::converted(value, &DataType::Utf8).filter(|_| is_text_of_json)
}

fn object_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    if args.arg_fields.iter().step_by(2).any(|key| key.data_type().is_nested() || is_json(key)) {
        return Err(failure("22023", "a key of a JSON object cannot be an array, a row or JSON; cast it to text"));
    }
    Ok(Arc::new(jsonb_field("jsonb")))
}

/// `x::jsonb`: normalizes the text to jsonb's output form.
fn jsonb_in(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let read = |text: &str| match Json::parse(text) {
        Some(value) => Ok(value.to_string()),
        None => exec_err!("invalid input syntax for type json: {}", text.chars().take(80).collect::<String>()),
    };
    let texts = texts_of(args, 0)?;
    let read: StringArray = texts.iter().map(|text| text.map(read).transpose()).collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(read)))
}

fn type_of(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let texts = texts_of(args, 0)?;
    let types: StringArray = texts.iter().map(|text| Some(Json::parse(text?)?.kind())).collect();
    Ok(ColumnarValue::Array(Arc::new(types)))
}

fn array_length(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let texts = texts_of(args, 0)?;
    let lengths = texts.iter().map(|text| match text.and_then(Json::parse) {
        Some(Json::Array(items)) => Ok(i32::try_from(items.len()).ok()),
        Some(_) => exec_err!("cannot get array length of a non-array"),
        None => Ok(None),
    });
    let lengths: Int32Array = lengths.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(lengths)))
}

/// A function that returns parts of a JSON text as a list.
fn list(name: &'static str, aliases: &[&str]) -> Arc<ScalarUDF> {
    let json_items: super::Returns = |_, _| {
        let item = Arc::new(marked("item", DataType::Utf8, "jsonb"));
        Ok(Arc::new(Field::new("value", DataType::List(item), true)))
    };
    let text_items: super::Returns =
        |_, _| Ok(Arc::new(Field::new_list("value", Field::new_list_field(DataType::Utf8, true), true)));
    let (call, returns): (super::Call, super::Returns) = match name {
        "jsonb_array_elements" => {
            (|args, _| parts(&args, |value| elements(value, |item| Some(item.to_string()))), json_items)
        }
        "jsonb_array_elements_text" => (|args, _| parts(&args, |value| elements(value, plain_text)), text_items),
        "jsonb_object_values" => {
            (|args, _| parts(&args, |value| values(value, |item| Some(item.to_string()))), json_items)
        }
        "jsonb_object_values_text" => (|args, _| parts(&args, |value| values(value, plain_text)), text_items),
        _ => (|args, _| parts(&args, keys), text_items),
    };
    Function::new(name, Signature::any(1, Volatility::Immutable), returns, call).aliased(aliases).build()
}

type Parts = Vec<Option<String>>;

fn elements(value: &Json<'_>, text: fn(&Json<'_>) -> Option<String>) -> Result<Parts> {
    match value {
        Json::Array(items) => Ok(items.iter().map(text).collect()),
        _ => exec_err!("cannot extract elements from a {}", value.kind()),
    }
}

fn values(value: &Json<'_>, text: fn(&Json<'_>) -> Option<String>) -> Result<Parts> {
    match value {
        Json::Object(fields) => Ok(fields.iter().map(|(_, value)| text(value)).collect()),
        _ => exec_err!("cannot get the values of a {}", value.kind()),
    }
}

fn keys(value: &Json<'_>) -> Result<Parts> {
    match value {
        Json::Object(fields) => Ok(fields.iter().map(|(key, _)| Some(key.to_string())).collect()),
        _ => exec_err!("cannot get the keys of a {}", value.kind()),
    }
}

fn parts(args: &ScalarFunctionArgs, take: fn(&Json<'_>) -> Result<Parts>) -> Result<ColumnarValue> {
    let DataType::List(item) = args.return_field.data_type() else { return exec_err!("a list is expected") };
    let mut builder = ListBuilder::new(StringBuilder::new()).with_field(Arc::clone(item));
    for text in &texts_of(args, 0)? {
        match text.and_then(Json::parse) {
            Some(value) => {
                take(&value)?.into_iter().for_each(|part| builder.values().append_option(part));
                builder.append(true);
            }
            None => builder.append(false),
        }
    }
    Ok(ColumnarValue::Array(Arc::new(builder.finish())))
}

/// A column whose values are converted to JSON.
struct JsonColumn {
    cells: Cells,
    zone: Zone,
}

impl JsonColumn {
    fn argument(args: &ScalarFunctionArgs, at: usize) -> Result<Self> {
        Self::new(&args.arg_fields[at], &args.args[at].to_array(args.number_rows)?)
    }

    /// The metadata of `field` says whether strings are already JSON.
    fn new(field: &Field, array: &ArrayRef) -> Result<Self> {
        let field = field.clone().with_data_type(array.data_type().clone());
        let cells = Cells::of(&field, array).map_err(|error| exec_datafusion_err!("{error}"))?;
        Ok(Self { cells, zone: Zone::named(time_zone(array.data_type()).unwrap_or("UTC")) })
    }

    fn value(&self, row: usize) -> Result<Json<'static>> {
        let mut text = BytesMut::new();
        write_json(&mut text, &self.cells, row, self.zone).map_err(|error| exec_datafusion_err!("{error}"))?;
        let value = std::str::from_utf8(&text).ok().and_then(Json::parse).map(Json::into_owned);
        value.ok_or_else(|| exec_datafusion_err!("invalid input syntax for type json"))
    }
}

/// The time zone of the timestamps in a value of this type.
pub(super) fn time_zone(data_type: &DataType) -> Option<&str> {
    match data_type {
        DataType::Timestamp(_, zone) => zone.as_deref(),
        DataType::List(item) => time_zone(item.data_type()),
        DataType::Struct(fields) => fields.iter().find_map(|field| time_zone(field.data_type())),
        _ => None,
    }
}

fn to_jsonb(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let array = args.args[0].to_array(args.number_rows)?;
    let column = JsonColumn::new(&args.arg_fields[0], &array)?;
    let mut builder = StringBuilder::new();
    for row in 0..array.len() {
        if array.is_null(row) {
            builder.append_null();
        } else {
            builder.append_value(column.value(row)?.to_string());
        }
    }
    Ok(ColumnarValue::Array(Arc::new(builder.finish())))
}

fn gathered(
    args: &ScalarFunctionArgs,
    whole: impl Fn(Vec<Json<'static>>) -> Result<Json<'static>>,
) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let mut builder = StringBuilder::new();
    for items in lists.as_list::<i32>().iter() {
        let Some(items) = items else {
            builder.append_null();
            continue;
        };
        let column = JsonColumn::new(&jsonb_field("item"), &items)?;
        let items = (0..items.len()).map(|at| column.value(at)).collect::<Result<_>>()?;
        builder.append_value(whole(items)?.to_string());
    }
    Ok(ColumnarValue::Array(Arc::new(builder.finish())))
}

/// Each entry is an array of a key and a value.
fn object_of_entries(entries: Vec<Json<'static>>) -> Result<Json<'static>> {
    let mut fields = Vec::with_capacity(entries.len());
    for entry in &entries {
        match (entry.element(0).and_then(Json::as_text), entry.element(1)) {
            (Some(key), Some(value)) => fields.push((key.into(), value.clone().into_owned())),
            _ => return exec_err!("a key of a JSON object can't be null"),
        }
    }
    Ok(Json::object(fields))
}

fn build_object(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    if !args.args.len().is_multiple_of(2) {
        return exec_err!("jsonb_build_object takes keys and values in pairs");
    }
    let pair =
        |at: usize| Ok((texts(&args.args[at].to_array(args.number_rows)?)?, JsonColumn::argument(args, at + 1)?));
    let pairs = (0..args.args.len()).step_by(2).map(pair).collect::<Result<Vec<_>>>()?;
    let mut builder = StringBuilder::new();
    for row in 0..args.number_rows {
        let mut fields = Vec::with_capacity(pairs.len());
        for (keys, values) in &pairs {
            if keys.is_null(row) {
                return exec_err!("a key of a JSON object can't be null");
            }
            fields.push((keys.value(row).into(), values.value(row)?));
        }
        builder.append_value(Json::object(fields).to_string());
    }
    Ok(ColumnarValue::Array(Arc::new(builder.finish())))
}

fn build_array(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let columns = (0..args.args.len()).map(|at| JsonColumn::argument(args, at)).collect::<Result<Vec<_>>>()?;
    let mut builder = StringBuilder::new();
    for row in 0..args.number_rows {
        let items = columns.iter().map(|column| column.value(row)).collect::<Result<Vec<_>>>()?;
        builder.append_value(Json::Array(items).to_string());
    }
    Ok(ColumnarValue::Array(Arc::new(builder.finish())))
}
