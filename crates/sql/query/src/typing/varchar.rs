//! `varchar`, which differs from `text` only when it is compared with a `char(n)`.
//!
//! PostgreSQL then converts the `varchar` to `char(n)`, but the `char(n)` to `text`:
//!
//! ```text
//! 'a '::varchar = 'a'::char(4)   -- true: trailing spaces count on neither side
//! 'a '::text = 'a'::char(4)      -- false
//! ```
//!
//! The planner has one type for both. So the field of a column has an annotation, and a cast has a marker.
//!
//! The *annotation* is the entry `VARCHAR_KEY` in the metadata of the field, and the *marker* is a call of
//! [`AS_VARCHAR`]. A `char(n)` has one of two forms: it is padded with spaces (`is_padded`), or its field has
//! `Comparison::Char`, which makes comparisons ignore trailing spaces.

use std::iter::once;
use std::mem::take;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions::string::rtrim;
use datafusion::logical_expr::{Expr, ExprSchemable, cast};
use daybook_function::{AS_VARCHAR, COLLATE, ComparedText, to_text};
use daybook_value::{Comparison, VARCHAR_KEY};

use super::compared_text::of;
use super::constants::is_comparison;
use super::json::is_open;
use super::numbers::{Operand, operands};
use super::padded_char::is_padded;
use crate::rewrite::OPTIONAL;
use crate::walk::plan::on_expr;

/// The name of the type, and of its field, in a cast like that of `code = $1::varchar`, which ORMs write for every string.
/// Any other cast to `varchar` has a call of [`AS_VARCHAR`] as its operand.
pub(crate) const COMPARED_VARCHAR: &str = "daybook_varchar";

/// If `expr` compares a `varchar` with a `char(n)`, converts the former.
pub(super) fn resolve(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let mut expr = resolve_constants(expr, schema)?;
    match &mut expr {
        Expr::BinaryExpr(test) if is_comparison(test.op) => {
            read_as_chars(&mut [(&mut test.left, schema), (&mut test.right, schema)]);
        }
        Expr::Between(test) => {
            read_as_chars(&mut [(&mut test.expr, schema), (&mut test.low, schema), (&mut test.high, schema)]);
        }
        Expr::InList(test) => {
            // Several constants become an array of the type of the tested value.
            let is_array = test.list.iter().filter(|item| !item.any_column_refs()).count() > 1;
            if !is_array || is_char(&test.expr, schema) {
                read_as_chars(&mut operands(once(&mut *test.expr).chain(&mut test.list), schema));
            }
        }
        Expr::Case(case) => {
            if let Some(value) = case.expr.as_deref_mut() {
                let tests = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                read_as_chars(&mut operands(once(value).chain(tests), schema));
            }
        }
        Expr::AggregateFunction(call) => of_extreme(call.func.name(), &mut call.params.args, schema),
        Expr::WindowFunction(call) => {
            let call = &mut **call;
            of_extreme(call.fun.name(), &mut call.params.args, schema);
        }
        _ => {}
    }
    Ok(expr)
}

/// `min` and `max` of a `varchar` return a `text`, but DataFusion gives them the annotations of their argument.
fn of_extreme(function: &str, arguments: &mut [Expr], schema: &DFSchema) {
    if let ("min" | "max", [value]) = (function, arguments)
        && has_annotation(value, schema)
    {
        *value = to_text().call(vec![take(value)]);
    }
}

/// The first of `values` is compared with each of the others. Converts each `varchar` that meets only `char(n)` values.
pub(super) fn read_as_chars(values: &mut [Operand<'_>]) {
    let is_own_char = |(value, schema): &Operand<'_>| is_char(value, schema);
    let has_comparison = values.iter().any(|(value, schema)| of(value, schema) == Some(Comparison::Char));
    let converted = match values {
        [first, others @ ..] if is_own_char(first) => others,
        [first, others @ ..] if others.iter().all(is_own_char) => std::slice::from_mut(first),
        _ => return,
    };

    for (value, _) in converted.iter_mut().filter(|(value, schema)| is_varchar(value, schema)) {
        let text = take(*value);
        **value =
            if has_comparison { ComparedText::Mark.call(&Comparison::Char, text) } else { rtrim().call(vec![text]) };
    }
}

/// Gives the column `name` of a projection the annotation of a `varchar`, if `value` computes one.
pub(super) fn annotated(value: Expr, name: &Column, schema: &DFSchema) -> Expr {
    if !is_varchar(&value, schema) || has_annotation(&value, schema) {
        return value;
    }
    let field = Field::new("", DataType::Utf8, true).with_metadata([(VARCHAR_KEY, "")]);
    value.unalias().alias_qualified_with_metadata(name.relation.clone(), &name.name, Some(field.metadata().into()))
}

/// Removes the casts to [`COMPARED_VARCHAR`] from the operands of `expr`. Beside a `char(n)`, such an operand takes that type
/// as any constant does. Elsewhere it becomes a `text`.
fn resolve_constants(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let is_marked = |operand: &Expr| matches!(operand, Expr::Cast(own) if own.field.name() == COMPARED_VARCHAR);
    let has_operand = |test: &dyn Fn(&Expr) -> bool| {
        let stop_if =
            |operand: &Expr| if test(operand) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue };
        expr.apply_children(|operand| Ok(stop_if(operand))).map(|end| end == TreeNodeRecursion::Stop)
    };
    if !has_operand(&is_marked)? {
        return Ok(expr);
    }

    let has_char = has_operand(&|operand| is_char(operand, schema))?;
    let resolved = expr.map_children(on_expr(&mut |operand| {
        Ok(Transformed::yes(match operand {
            Expr::Cast(own) if own.field.name() == COMPARED_VARCHAR && has_char => *own.expr,
            Expr::Cast(own) if own.field.name() == COMPARED_VARCHAR => cast(*own.expr, DataType::Utf8),
            other => other,
        }))
    }))?;
    Ok(resolved.data)
}

fn is_char(value: &Expr, schema: &DFSchema) -> bool {
    is_padded(value, schema) || of(value, schema) == Some(Comparison::Char)
}

fn is_varchar(value: &Expr, schema: &DFSchema) -> bool {
    match value {
        Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_) => has_annotation(value, schema),
        Expr::Alias(alias) => is_varchar(&alias.expr, schema),
        Expr::Cast(own) => matches!(&*own.expr, Expr::ScalarFunction(call) if call.name() == AS_VARCHAR),
        Expr::ScalarFunction(call) if [OPTIONAL, COLLATE, "coalesce", "greatest", "least"].contains(&call.name()) => {
            is_first_varchar(&call.args, schema)
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| &**then);
            is_first_varchar(case.else_expr.as_deref().into_iter().chain(results), schema)
        }
        _ => false,
    }
}

/// Of several `text` and `varchar` alternatives, the first one that has a type decides.
fn is_first_varchar<'e>(alternatives: impl IntoIterator<Item = &'e Expr>, schema: &DFSchema) -> bool {
    alternatives.into_iter().find(|value| !is_open(value)).is_some_and(|first| is_varchar(first, schema))
}

fn has_annotation(value: &Expr, schema: &DFSchema) -> bool {
    value.to_field(schema).is_ok_and(|(_, field)| field.metadata().contains_key(VARCHAR_KEY))
}
