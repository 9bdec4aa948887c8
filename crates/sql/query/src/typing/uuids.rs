//! Gives `uuid` and `uuid[]` their own behaviour, as a part of the typing pass. They are stored as text, and differ
//! from it only in an *annotation* in the metadata of the field. DataFusion often loses that, so it is restored on
//! results here.
//!
//! A UUID is stored in lower case with hyphens, so a constant must get that form before it is compared with one.
//!
//! The *typing pass* (`typing.rs`) rebuilds DataFusion's plan with PostgreSQL's rules for types. `uuid_input` is the
//! function that converts a text to this form, and its result has the annotation.

use std::mem::take;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};
use daybook_function::{failure, uuid_input};
use daybook_text::sqlstate;
use daybook_types::uuid_of_text;
use daybook_value::PG_TYPE_KEY;

use super::json;
use super::numbers::{Operand, is_untyped, type_of};

/// The result of these consists of their arguments, or of the elements of their arguments.
const COMBINING: &[&str] = &[
    "array_append",
    "array_concat",
    "array_prepend",
    "array_remove_all",
    "array_replace_all",
    "coalesce",
    "greatest",
    "least",
    "make_array",
    "nullif",
];

/// Reads the constants among `operands` as UUIDs if another operand holds UUIDs.
pub(super) fn read_constants(operands: &mut [Operand<'_>]) -> Result<()> {
    if !operands.iter().any(|(value, _)| is_constant(value)) {
        return Ok(());
    }
    let other = operands.iter().find(|(value, _)| !is_constant(value));
    let Some((other, schema)) = other.filter(|(other, schema)| holds_uuids(other, schema)) else { return Ok(()) };
    let is_array = type_of(other, schema).is_nested();
    for (value, _) in operands.iter_mut().filter(|(value, _)| is_constant(value)) {
        **value = match &**value {
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) if is_array && text.trim_ascii_start().starts_with('{') => {
                uuid_input().call(vec![cast(take(*value), DataType::new_list(DataType::Utf8, true))])
            }
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) => {
                let invalid = || {
                    failure(
                        sqlstate::INVALID_TEXT_REPRESENTATION,
                        format!("invalid input syntax for type uuid: \"{text:.80}\""),
                    )
                };
                lit(uuid_of_text(text).ok_or_else(invalid)?.to_string())
            }
            Expr::Literal(..) => continue,
            _ => uuid_input().call(vec![take(*value)]),
        };
    }
    Ok(())
}

/// Fails if a set operation would treat UUIDs as texts.
pub(super) fn check_alike(column: &[Operand<'_>]) -> Result<()> {
    let is_text = |(value, schema): &Operand<'_>| {
        type_of(value, schema).is_string() && !json::is_open(value) && !holds_uuids(value, schema)
    };
    if column.iter().any(|(value, schema)| holds_uuids(value, schema)) && column.iter().any(is_text) {
        return Err(failure(sqlstate::DATATYPE_MISMATCH, "types text and uuid cannot be matched; add a cast"));
    }
    Ok(())
}

/// A column of a set operation keeps its annotation only if all inputs have it.
pub(super) fn annotate_constants(column: &mut [Operand<'_>]) {
    if column.iter().any(|(value, schema)| holds_uuids(value, schema)) {
        for (value, _) in column.iter_mut().filter(|(value, _)| matches!(value, Expr::Literal(ScalarValue::Utf8(_), _)))
        {
            **value = uuid_input().call(vec![take(*value)]);
        }
    }
}

/// Annotates a random UUID, and a value that is chosen or built from UUIDs.
pub(super) fn annotated(expr: Expr, schema: &DFSchema) -> Expr {
    let mut sources: Vec<&Expr> = match &expr {
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()).collect()
        }
        Expr::ScalarFunction(call) if call.name() == "uuid" => return uuid_input().call(vec![expr]),
        Expr::ScalarFunction(call) if COMBINING.contains(&call.name()) => call.args.iter().collect(),
        Expr::ScalarFunction(call) if matches!(call.name(), "array_element" | "array_slice") => {
            call.args.iter().take(1).collect()
        }
        _ => return expr,
    };
    sources.retain(|value| !is_untyped(value));
    if !sources.is_empty() && sources.iter().all(|value| holds_uuids(value, schema)) {
        uuid_input().call(vec![expr])
    } else {
        expr
    }
}

/// Whether the value is a UUID or an array of them.
pub(super) fn holds_uuids(value: &Expr, schema: &DFSchema) -> bool {
    value.to_field(schema).is_ok_and(|(_, field)| is_annotated(&field))
}

pub(super) fn is_annotated(field: &Field) -> bool {
    match field.data_type() {
        DataType::List(item) => is_annotated(item),
        _ => field.metadata().get(PG_TYPE_KEY).is_some_and(|kind| kind == "uuid"),
    }
}

/// A string, an array of strings, or a string to which an operator has given the type of an array.
fn is_constant(value: &Expr) -> bool {
    match value {
        Expr::Cast(own) if own.field.data_type().is_nested() => is_untyped(&own.expr),
        Expr::ScalarFunction(call) if call.name() == "make_array" => call.args.iter().all(is_constant),
        _ => is_untyped(value),
    }
}
