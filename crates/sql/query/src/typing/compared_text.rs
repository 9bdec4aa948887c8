//! Types the expressions over text that is `COMPARED AS` another type, such as an enum, `citext` or `money`.
//!
//! Daybook stores these values as text, but they do not compare like text. An enum is sorted by the order of its
//! labels, and `citext` ignores case. The *comparison* of a column is an annotation in the metadata of its field.
//!
//! Each expression over such a value does one of four things. It compares the value by a *key* whose bytes have the
//! right order, passes the annotation on to its result, takes the value as plain text where PostgreSQL does, or is
//! refused.
//!
//! The calls that do this are `Key`, `Mark` (which gives a value the annotation), `Plain` (the cast to text), `Digits`
//! (the amount of `money`) and `Like` (an operand of `LIKE`). A *collation* here is one of MySQL, which can ignore
//! case. An `Opaque` type cannot be compared at all, and an `Unordered` one only for equality.

use std::mem::take;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{AggregateFunction, ScalarFunction};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator};
use daybook_function::ComparedText::{Digits, Key, Like, Mark, Plain};
use daybook_function::comparison_refused;
use daybook_value::Comparison;

use super::constants::is_comparison;
use super::json::is_open;
use super::numbers::{Operand, operands, type_of};
use super::padded_char::sees_padding;

/// The aggregate and window functions that return values of their first argument, without comparing them.
pub(super) const CHOOSING_ROWS: [&str; 7] =
    ["any_value", "array_agg", "first_value", "lag", "last_value", "lead", "nth_value"];
/// Parts of the names of functions that search in a text, which depends on its type.
const SEARCHING: [&str; 7] = ["like", "matches", "regexp", "replace", "split_part", "strpos", "translate"];
/// The functions whose result has the collation of their arguments. They compare no texts, or compare them exactly.
const KEEPING_COLLATION: [&str; 20] = [
    "btrim",
    "concat",
    "concat_ws",
    "daybook_either",
    "daybook_widened",
    "initcap",
    "left",
    "lower",
    "lpad",
    "ltrim",
    "repeat",
    "replace",
    "reverse",
    "right",
    "rpad",
    "rtrim",
    "split_part",
    "substr",
    "substring",
    "upper",
];

/// The comparison of a value or of its elements.
pub(super) fn of(value: &Expr, schema: &DFSchema) -> Option<Comparison> {
    match value {
        Expr::Alias(alias) => of(&alias.expr, schema),
        Expr::ScalarFunction(call) if !call.name().starts_with("daybook_") => None,
        Expr::ScalarFunction(_) | Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_) => {
            Comparison::of_field(&value.to_field(schema).ok()?.1)
        }
        _ => None,
    }
}

/// Converts the operands of `expr`, except those that [`equatable`] will. Returns the comparison of the result.
pub(super) fn prepare(expr: &mut Expr, schema: &DFSchema) -> Result<Option<Comparison>> {
    let mut found = match &*expr {
        Expr::SetComparison(test) => {
            test.subquery.subquery.schema().fields().iter().find_map(|field| Comparison::of_field(field))
        }
        _ => None,
    };
    expr.apply_children(|operand| {
        found = found.take().or_else(|| of(operand, schema));
        Ok(TreeNodeRecursion::Continue)
    })?;
    let Some(found) = found else { return Ok(None) };

    match expr {
        Expr::BinaryExpr(test) if is_ordering(test.op) => {
            by_keys(&mut operands([&mut *test.left, &mut *test.right], schema))?
        }
        Expr::BinaryExpr(test) if is_comparison(test.op) => {}
        Expr::BinaryExpr(other) => {
            let mut sides = operands([&mut *other.left, &mut *other.right], schema);
            let kept = collated(&sides).filter(|_| other.op == Operator::StringConcat);
            sides.iter_mut().for_each(|(side, _)| plain(side, schema));
            return Ok(kept);
        }
        Expr::Between(test) => by_keys(&mut operands([&mut *test.expr, &mut *test.low, &mut *test.high], schema))?,
        Expr::SetComparison(test) if is_ordering(test.op) => return Err(comparison_refused(&found)),
        Expr::Like(_) if matches!(found, Comparison::Opaque(_)) => return Err(comparison_refused(&found)),
        Expr::Like(test) if found.collation().is_some() && !test.case_insensitive => {
            let mut sides = operands([&mut *test.expr, &mut *test.pattern], schema);
            let common = collated(&sides).ok_or_else(|| comparison_refused(&found))?;
            sides.iter_mut().for_each(|(side, _)| **side = Like.call(&common, take(*side)));
        }
        Expr::Like(test) => {
            test.case_insensitive |= of(&test.expr, schema) == Some(Comparison::Citext);
            plain(&mut test.pattern, schema);
        }
        Expr::Cast(cast) if found == Comparison::Money && cast.field.data_type().is_numeric() => {
            *cast.expr = Digits.call(&found, take(&mut cast.expr));
        }
        Expr::Cast(cast) => plain(&mut cast.expr, schema),
        Expr::Case(case) => {
            let results =
                case.when_then_expr.iter_mut().map(|(_, then)| &mut **then).chain(case.else_expr.as_deref_mut());
            return combined(&operands(results, schema));
        }
        Expr::ScalarFunction(call) => return function(call, found, schema),
        Expr::AggregateFunction(call) if collects_in_order(call, &found, schema) => {}
        // With DISTINCT, an aggregate sorts by the bytes of its argument.
        Expr::AggregateFunction(call)
            if call.params.distinct
                && !matches!(call.func.name(), "count" | "min" | "max")
                && !(found.is_equal_as_text() && call.params.order_by.is_empty()) =>
        {
            return Err(comparison_refused(&found));
        }
        Expr::AggregateFunction(call) => aggregate(call.func.name(), &mut call.params.args, schema),
        Expr::WindowFunction(call) => aggregate(call.fun.name(), &mut call.params.args, schema),
        _ => {}
    }
    Ok(None)
}

/// Whether `call` is an `array_agg(DISTINCT …)` that can collect each value with its key as a prefix, so that sorting
/// the bytes gives the right order. Equal values must have equal bytes.
pub(super) fn collects_in_order(call: &AggregateFunction, comparison: &Comparison, schema: &DFSchema) -> bool {
    call.func.name() == "array_agg"
        && call.params.distinct
        && call.params.args.iter().all(|value| !type_of(value, schema).is_nested())
        && !comparison.is_unordered()
        && (comparison.is_equal_as_text() || *comparison == Comparison::Char)
}

pub(super) fn marked(value: Expr, comparison: Option<Comparison>) -> Expr {
    comparison.iter().fold(value, |value, comparison| Mark.call(comparison, value))
}

/// Replaces the operands of a test for equality by texts that are equal if they are.
pub(super) fn equatable(values: &mut [Operand<'_>]) -> Result<()> {
    if values.iter().any(|(value, schema)| needs_key(value, schema)) { by_keys(values) } else { Ok(()) }
}

pub(super) fn needs_key(value: &Expr, schema: &DFSchema) -> bool {
    of(value, schema).is_some_and(|comparison| !comparison.is_equal_as_text())
}

/// Replaces a value that has a comparison by the text with which it is grouped.
pub(super) fn key(value: &mut Expr, schema: &DFSchema) {
    if let Some(comparison) = of(value, schema) {
        *value = Key.call(&comparison.collation().map_or(comparison, Comparison::Collated), take(value));
    }
}

/// Replaces a value that has a comparison by the text with which it is sorted.
pub(super) fn order_key(value: &mut Expr, schema: &DFSchema) {
    if let Some(comparison) = of(value, schema) {
        *value = Key.call(&comparison.for_sorting(), take(value));
    }
}

/// A column of a set operation keeps its annotation only if all inputs have it.
pub(super) fn unify(column: &mut [Operand<'_>]) -> Result<()> {
    if let Some(common) = combined(column)? {
        for (value, _) in column.iter_mut().filter(|(value, schema)| of(value, schema).as_ref() != Some(&common)) {
            **value = Mark.call(&common, take(*value));
        }
    }
    Ok(())
}

/// [`prepare`] for a call, one of whose arguments has the comparison `found`. A type `is_equal_as_text` if equal values
/// always have equal bytes. A function `sees_padding` if it must get a `char(n)` with its trailing spaces.
fn function(call: &mut ScalarFunction, found: Comparison, schema: &DFSchema) -> Result<Option<Comparison>> {
    let name = call.func.name();
    let values = &mut operands(&mut call.args, schema)[..];
    let ignores_case = found.collation().is_some_and(|collation| !collation.is_binary());
    let is_special_search = (ignores_case || matches!(found, Comparison::Citext | Comparison::Opaque(_)))
        && (SEARCHING.iter().any(|part| name.contains(part)) || (ignores_case && name == "starts_with"));

    if KEEPING_COLLATION.contains(&name)
        && let Some(kept) = collated(values)
    {
        values.iter_mut().for_each(|(value, _)| plain(value, schema));
        return Ok(Some(kept));
    }

    match name {
        "coalesce" | "make_array" | "array_append" | "array_prepend" | "array_concat" => return combined(values),
        "nullif" | "array_remove_all" if found.is_equal_as_text() => return combined(values),
        // The array of an ordered-set aggregate is already sorted.
        "array_element" | "array_slice" | "percentile_disc_of" => return Ok(Some(found)),
        "mode_of" if found.is_equal_as_text() => return Ok(Some(found)),
        "array_has" | "array_has_all" | "array_has_any" | "array_position" | "array_positions" => equatable(values)?,
        // The text of an array has the printed form of each element, which can differ from its cast to text.
        "daybook_text" if values.iter().any(|(value, schema)| type_of(value, schema).is_nested()) => {}
        "array_length" | "array_lower" | "array_ndims" | "array_to_string" | "array_upper" | "named_struct" => {}
        "greatest" | "least" | "mode_of" | "nullif" | "struct" => return Err(comparison_refused(&found)),
        _ if is_special_search => return Err(comparison_refused(&found)),
        _ if sees_padding(name) => {}
        _ if name.starts_with("array_") => return Err(comparison_refused(&found)),
        _ => values.iter_mut().for_each(|(value, _)| plain(value, schema)),
    }
    Ok(None)
}

fn aggregate(name: &str, arguments: &mut [Expr], schema: &DFSchema) {
    if !matches!(name, "count" | "grouping" | "min" | "max") && !CHOOSING_ROWS.contains(&name) && !sees_padding(name) {
        arguments.iter_mut().for_each(|value| plain(value, schema));
    }
}

/// Replaces values that are compared with each other by their keys. If they have no common comparison, a `char(n)` or a
/// `citext` is compared as plain text, and any other is refused.
fn by_keys(values: &mut [Operand<'_>]) -> Result<()> {
    let Some(common) = common(values) else {
        // PostgreSQL converts only these two to text implicitly.
        let mut all = values.iter().filter_map(|(value, schema)| of(value, schema));
        if let Some(other) = all.find(|comparison| !matches!(comparison, Comparison::Char | Comparison::Citext)) {
            return Err(comparison_refused(&other));
        }
        // In a list, it chooses a type for each pair.
        if let Some(first) = values.iter().find_map(|(value, schema)| of(value, schema)).filter(|_| values.len() > 2) {
            return Err(comparison_refused(&first));
        }
        values.iter_mut().for_each(|(value, schema)| plain(value, schema));
        return Ok(());
    };

    for (value, schema) in values {
        **value = Key.call(&common, take(*value));
        // Fails if the type has no key.
        value.get_type(*schema)?;
    }
    Ok(())
}

/// The comparison of a value that is one of `values`.
fn combined(values: &[Operand<'_>]) -> Result<Option<Comparison>> {
    let all = Vec::from_iter(values.iter().filter_map(|(value, schema)| of(value, schema)));
    match (common(values), all.first()) {
        // Such as the enums of two sources.
        (None, Some(first)) if all.iter().all(Comparison::is_equal_as_text) => {
            Ok(Some(Comparison::Unordered(first.name().to_owned())))
        }
        (None, Some(first)) => Err(comparison_refused(first)),
        (common, _) => Ok(common),
    }
}

/// The comparison that all values have, apart from those that take their type from the others.
pub(super) fn common(values: &[Operand<'_>]) -> Option<Comparison> {
    if let Some(collated) = collated(values) {
        return Some(collated);
    }

    let typed = values.iter().filter(|(value, schema)| !is_constant(value) && !type_of(value, schema).is_null());
    let mut all = typed.map(|(value, schema)| of(value, schema));
    let first = all.next()??;
    all.all(|other| other.is_some_and(|other| other.is_like(&first))).then_some(first)
}

/// The collation that applies to all values, if some have one and the others are plain.
fn collated(values: &[Operand<'_>]) -> Option<Comparison> {
    let mut all = values.iter().filter_map(|(value, schema)| of(value, schema)).map(|found| found.collation());
    let first = all.next()??;
    all.try_fold(first, |common, other| common.with(other?)).map(Comparison::Collated)
}

pub(super) fn is_constant(value: &Expr) -> bool {
    match value {
        Expr::Cast(cast) if cast.field.data_type().is_nested() => is_open(&cast.expr),
        Expr::ScalarFunction(call) if call.name() == "make_array" => call.args.iter().all(is_constant),
        Expr::ScalarFunction(call) if super::collation::is_clause(value) => call.args.iter().all(is_constant),
        _ => is_open(value),
    }
}

pub(super) fn plain(value: &mut Expr, schema: &DFSchema) {
    if let Some(comparison) = of(value, schema) {
        *value = Plain.call(&comparison, take(value));
    }
}

fn is_ordering(operator: Operator) -> bool {
    matches!(operator, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
}
