//! Parameters whose type the planner could not infer. PostgreSQL gives them the type of the other operands.
//!
//! [`infer`] does that for a parameter without a type. [`read_texts`] converts one that the client has declared as
//! text: if it is combined with an integer column, it is cast to an integer. An `Operand` is an expression with the
//! schema of its input.

use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, ExprSchemable};
use daybook_function::uuid_input;
use daybook_value::{NUMERIC, PG_TYPE_KEY};

use super::numbers::{Operand, common, convert, element, is_untyped, number_types, operands, type_of};
use super::uuids::holds_uuids;

/// The type of a `numeric` parameter that must not be rounded. A value that is bound to it keeps its own scale.
pub const DECIMAL_PARAMETER: DataType = DataType::Decimal128(38, 10);

/// Gives a type to the operands of `expr` that are parameters without one.
pub(super) fn infer(expr: &mut Expr, schema: &DFSchema) -> Result<()> {
    match expr {
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
            infer_alternatives(results.chain(case.else_expr.as_deref_mut()).collect(), schema)?;
        }
        Expr::BinaryExpr(own) if own.op.is_numerical_operators() => {
            infer_alternatives(vec![&mut own.left, &mut own.right], schema)?;
        }
        Expr::InList(own) if is_open(&own.expr) => {
            infer_alternatives(own.list.iter_mut().chain([&mut *own.expr]).collect(), schema)?;
        }
        Expr::WindowFunction(call) if matches!(call.fun.name(), "lag" | "lead") => {
            infer_alternatives(call.params.args.iter_mut().step_by(2).collect(), schema)?;
        }
        Expr::ScalarFunction(call) => match (call.func.name(), &mut call.args[..]) {
            ("coalesce" | "greatest" | "least" | "nullif", values) => {
                infer_alternatives(values.iter_mut().collect(), schema)?;
            }
            ("array_element" | "array_slice", [_, positions @ ..]) => {
                positions.iter_mut().for_each(|position| give(position, &Field::new("", DataType::Int32, true)));
            }
            // This is `value = ANY ($1)`.
            ("array_has", [array, value]) if is_open(array) => {
                give(array, &array_like(&value.to_field(schema)?.1));
            }
            (
                "array_append" | "array_has" | "array_position" | "array_positions" | "array_remove_all",
                [array, value, ..],
            )
            | ("array_prepend", [value, array])
                if is_open(value) =>
            {
                if let DataType::List(item) = type_of(array, schema) {
                    give(value, &like(&item));
                }
            }
            _ => {}
        },
        _ => {}
    }
    Ok(())
}

fn infer_alternatives(values: Vec<&mut Expr>, schema: &DFSchema) -> Result<()> {
    let (open, mut others): (Vec<_>, Vec<_>) = values.into_iter().partition(|value| is_open(value));
    others.retain(|value| !is_untyped(value));
    let Some(first) = others.first().filter(|_| !open.is_empty()) else { return Ok(()) };

    let mut field = first.to_field(schema)?.1.as_ref().clone();
    if !field.data_type().is_nested()
        && let Some(kinds) = number_types(&mut operands(others, schema))?
    {
        field.set_data_type(common(&kinds, true));
    }
    let field = like(&field);
    open.into_iter().for_each(|value| give(value, &field));
    Ok(())
}

/// The type of a parameter beside a value of `field`. Of the types that are stored as text,
/// only `uuid`, `json` and `jsonb` are kept: the others convert a text where they meet it.
fn like(field: &Field) -> Field {
    let data_type = match field.data_type() {
        DataType::List(item) => return array_like(item),
        DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        kind if is_exact(kind) => DECIMAL_PARAMETER,
        kind if kind.is_string() || kind.is_null() => DataType::Utf8,
        kind => kind.clone(),
    };
    let field_of_type = Field::new_list_field(data_type, true);
    match field.metadata().get(PG_TYPE_KEY).map(String::as_str) {
        Some(name @ ("uuid" | "json" | "jsonb")) => field_of_type.with_metadata([(PG_TYPE_KEY, name)]),
        _ => field_of_type,
    }
}

fn array_like(item: &Field) -> Field {
    let item = if is_exact(item.data_type()) { Field::new_list_field(NUMERIC, true) } else { like(item) };
    Field::new_list("", item, true)
}

fn is_exact(kind: &DataType) -> bool {
    kind.is_decimal() || *kind == NUMERIC
}

fn is_open(value: &Expr) -> bool {
    matches!(value, Expr::Placeholder(Placeholder { field: None, .. }))
}

fn give(value: &mut Expr, field: &Field) {
    if let Expr::Placeholder(Placeholder { field: open @ None, .. }) = value {
        *open = Some(Arc::new(field.clone()));
    }
}

/// Converts the text parameters among `operands` if the others are UUIDs or numbers.
pub(super) fn read_texts(operands: &mut [Operand<'_>]) -> Result<()> {
    let has_arrays = operands.iter().any(|(value, schema)| type_of(value, schema).is_nested());
    let (texts, mut others): (Vec<_>, Vec<_>) = operands
        .iter_mut()
        .map(|(value, schema)| (&mut **value, *schema))
        .partition(|(value, schema)| is_text(value, schema));
    for (value, schema) in texts {
        if others.iter().any(|(other, schema)| holds_uuids(other, schema)) {
            *value = uuid_input().call(vec![take(value)]);
        } else if !has_arrays
            && let Some(kind) = number_types(&mut others)?.map(|kinds| common(&kinds, true))
            // Beside a decimal, any text is read as `numeric`.
            && (kind.is_integer() || kind.is_floating())
        {
            *value = convert(take(value), &kind, schema)?;
        }
    }
    Ok(())
}

pub(super) fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    matches!(value, Expr::Placeholder(_)) && element(&type_of(value, schema)).is_string() && !holds_uuids(value, schema)
}
