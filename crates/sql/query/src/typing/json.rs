//! Gives `json` and `jsonb` their own operators and comparisons, as a part of the typing pass.
//!
//! Both are stored as text. They differ from it only in an *annotation* in the metadata of the field, which DataFusion
//! often loses. But `a || b` merges two `jsonb` objects, and concatenates two texts. So this file chooses operators by
//! the annotation, and restores it on results such as that of a `CASE` or a `UNION`.
//!
//! The *typing pass* (`typing.rs`) rebuilds DataFusion's plan with PostgreSQL's rules for types. A *key* is a value
//! whose bytes compare as PostgreSQL compares the `jsonb`. An `Operand` is an expression with the schema of its input.

use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, lit, when};
use daybook_function::{Type, bind, failure, overloaded, uuid_input};
use daybook_text::sqlstate;
use daybook_value::{Comparison, NUMERIC};

use super::numbers::{Operand, convert};
use super::projection::project;
use super::repeated::check_repeatable;
use super::{compared_text, uuids};
use crate::walk::plan::columns;

/// The functions behind `->`, `->>`, `#>` and `#>>` for `json`. These operators arrive here as calls of the `jsonb`
/// variants.
const GETTERS: [&str; 4] = ["json_get", "json_get_text", "json_get_path", "json_get_path_text"];

/// Chooses the operators and casts whose meaning depends on the annotation.
pub(super) fn operators(mut expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let kind = |value: &Expr| Type::of_expr(value, schema);
    match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            let typed: Vec<_> = [&**left, &**right].into_iter().filter(|side| !is_open(side)).map(kind).collect();
            if !typed.is_empty() && typed.iter().all(|kind| *kind == Type::Jsonb) {
                return Ok(call("jsonb_concat", vec![take(left), take(right)]));
            }
        }
        Expr::Cast(cast) if kind(&cast.expr) == Type::Jsonb => match cast.field.data_type() {
            DataType::Boolean => *cast.expr = call("jsonb_scalar", vec![take(&mut cast.expr), lit("boolean")]),
            to if to.is_numeric() => {
                *cast.expr = convert(call("jsonb_scalar", vec![take(&mut cast.expr), lit("number")]), &NUMERIC, schema)?
            }
            _ => {}
        },
        Expr::ScalarFunction(own) => match (own.func.name(), &own.args[..]) {
            (name, [value, _]) if name.starts_with("jsonb_get") && kind(value) == Type::Json => {
                let getter = GETTERS.into_iter().find(|getter| getter["json".len()..] == name["jsonb".len()..]);
                own.func = Arc::new(overloaded(getter.unwrap_or_default(), "UTC"));
            }
            ("jsonb_delete" | "jsonb_subscript" | "jsonb_path_match", [value, ..])
                if !is_open(value) && kind(value) != Type::Jsonb =>
            {
                return Err(failure(
                    sqlstate::UNDEFINED_FUNCTION,
                    format!("-, @@ and subscripts do not accept {}; add a cast", kind(value)),
                ));
            }
            ("nullif", [value, other]) if kind(value) == Type::Jsonb => {
                check_repeatable(value, 2)?;
                let is_equal = key(value.clone()).eq(key(other.clone()));
                return when(is_equal.is_not_true(), value.clone()).end();
            }
            ("array_has" | "array_position" | "array_positions", [_, value, ..]) if kind(value).is_json() => {
                return Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "an array cannot be searched for JSON; use IN"));
            }
            ("greatest" | "least", values) if values.iter().any(|value| kind(value).is_json()) => {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "greatest and least do not accept JSON; use CASE",
                ));
            }
            _ => {}
        },
        Expr::AggregateFunction(own)
            if matches!(own.func.name(), "min" | "max")
                && own.params.args.iter().any(|value| kind(value).is_json()) =>
        {
            return Err(failure(
                sqlstate::UNDEFINED_FUNCTION,
                "min and max do not accept JSON; cast the result of ->>",
            ));
        }
        _ => {}
    }
    Ok(expr)
}

/// Annotates a choice among JSON values, and fixes the signature of a call.
pub(super) fn annotated(mut expr: Expr, schema: &DFSchema) -> Result<Expr> {
    if let Expr::ScalarFunction(call) = &mut expr {
        bind(call, schema)?;
    }
    let kind = |value: &Expr| Type::of_expr(value, schema);
    let kinds: Vec<_> = match &expr {
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr).map(|value| kind(value)).collect()
        }
        Expr::ScalarFunction(call) if call.name() == "make_array" => {
            call.args.iter().map(|item| Type::Array(kind(item).into())).collect()
        }
        Expr::ScalarFunction(call) if call.name() == "coalesce" => call.args.iter().map(kind).collect(),
        // If an operand is a constant, nothing else would check and normalize its text as JSON.
        Expr::ScalarFunction(call)
            if matches!(call.name(), "array_append" | "array_prepend" | "array_concat")
                && !call.args.iter().all(Expr::any_column_refs) =>
        {
            call.args.iter().map(kind).filter(|kind| matches!(kind, Type::Array(_))).collect()
        }
        Expr::ScalarFunction(call) if call.name() == "array_element" => match call.args.first().map(kind) {
            Some(Type::Array(item)) => vec![*item],
            _ => vec![],
        },
        _ => vec![],
    };
    Ok(
        match kinds
            .into_iter()
            .find(|kind: &Type| if let Type::Array(item) = kind { item.is_json() } else { kind.is_json() })
        {
            Some(kind) => with_type(expr, &kind),
            None => expr,
        },
    )
}

/// Gives a text, or an array of texts, the annotation of `kind` if that has one.
pub(super) fn with_type(value: Expr, kind: &Type) -> Expr {
    match kind {
        Type::Json => call("json_in", vec![value]),
        Type::Jsonb => call("jsonb_in", vec![value]),
        Type::Array(item) if **item == Type::Json => call("json_items", vec![value]),
        Type::Array(item) if **item == Type::Jsonb => call("jsonb_items", vec![value]),
        _ => value,
    }
}

/// A column of a UNION keeps its annotation only if all branches have it.
pub(super) fn unify(operands: &mut [Operand<'_>]) {
    let Some(kind) = operands.iter().map(|(value, schema)| Type::of_expr(value, schema)).find(Type::is_json) else {
        return;
    };
    for (value, _) in operands.iter_mut().filter(|(value, schema)| Type::of_expr(value, schema) != kind) {
        **value = with_type(take(*value), &kind);
    }
}

/// Annotates the elements that an unnest takes from annotated arrays.
pub(super) fn unnested(plan: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Unnest(unnest) = &plan else { return Ok(plan) };
    let mut values = columns(&plan);
    let names = Arc::clone(plan.schema());
    for (at, list) in &unnest.list_type_columns {
        let array = unnest.input.schema().field(*at);
        let value = &mut values[names.index_of_column(&list.output_column)?];
        match Type::of_field(array) {
            Type::Array(item) if item.is_json() => *value = with_type(take(value), &item),
            _ if uuids::is_annotated(array) => *value = uuid_input().call(vec![take(value)]),
            _ => *value = compared_text::marked(take(value), Comparison::of_field(array)),
        }
    }
    if values == columns(&plan) { Ok(plan) } else { project(Arc::new(plan), values, names.columns()) }
}

pub(super) fn is_jsonb(value: &Expr, schema: &DFSchema) -> bool {
    Type::of_expr(value, schema) == Type::Jsonb
}

/// Replaces the operands of a comparison with `jsonb` by their keys.
pub(super) fn comparable(operands: &mut [Operand<'_>]) -> Result<()> {
    match operands.iter().map(|(value, schema)| Type::of_expr(value, schema)).filter(Type::is_json).min() {
        Some(Type::Json) => {
            return Err(failure(sqlstate::UNDEFINED_FUNCTION, "json values cannot be compared; cast them to jsonb"));
        }
        Some(_) => operands.iter_mut().for_each(|(value, _)| **value = key(take(*value))),
        None => {}
    }
    Ok(())
}

pub(super) fn key(value: Expr) -> Expr {
    call("jsonb_order", vec![value])
}

/// Whether the value takes its type from its context.
pub(super) fn is_open(value: &Expr) -> bool {
    matches!(value, Expr::Literal(ScalarValue::Utf8(_) | ScalarValue::Null, _) | Expr::Placeholder(_))
}

/// Builds a call of the function `name`, which must not depend on the time zone.
fn call(name: &'static str, arguments: Vec<Expr>) -> Expr {
    overloaded(name, "UTC").call(arguments)
}
