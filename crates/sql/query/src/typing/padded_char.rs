//! Gives `char(n)` PostgreSQL's behaviour, as a part of the typing pass.
//!
//! Such a value is stored as text that is padded with spaces to its length. PostgreSQL ignores the padding in
//! comparisons and in most functions, so `'a'::char(3) = 'a'` is true. This file removes it from those operands, and
//! refuses the expressions whose result would wrongly keep it.
//!
//! The *typing pass* (`typing.rs`) rebuilds DataFusion's plan with PostgreSQL's types. It recognizes a `char(n)` by the
//! entry `PADDED_KEY` in the metadata of its field, which has the length. For example, if `code` is a `char(3)`, then
//! `code = 'a'` becomes `rtrim(code) = rtrim('a')`.

use datafusion::arrow::datatypes::Field;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::string::rtrim;
use datafusion::logical_expr::{Expr, ExprSchemable};
use daybook_function::{PADDED_KEY, failure, overloaded};
use daybook_text::sqlstate;
use daybook_value::Comparison;

use super::numbers::{is_untyped, type_of};
use crate::typing::constants::is_comparison;
use crate::walk::plan::on_expr;

/// The functions that get a `char(n)` with its trailing spaces.
const UNTRIMMED: [&str; 9] = [
    "concat",
    "concat_ws",
    "daybook_labeled",
    "daybook_optional",
    "daybook_matches",
    "format",
    "octet_length",
    "pg_typeof",
    "struct",
];
/// The functions that return one of their arguments, and so would return a padded value without its type.
const CHOOSING: [&str; 5] = ["coalesce", "greatest", "least", "make_array", "nullif"];

/// Whether a column of a result is a `char(n)`.
pub fn is_char_field(field: &Field) -> bool {
    let has_padding =
        field.metadata().contains_key(PADDED_KEY) || Comparison::of_field(field) == Some(Comparison::Char);
    has_padding && field.data_type().is_string()
}

/// Removes the padding from those operands of `expr` from which PostgreSQL removes it.
pub(super) fn operands(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let mut has_padding = match &expr {
        Expr::InSubquery(test) => is_any_padded(test.subquery.subquery.schema()),
        Expr::SetComparison(test) => is_any_padded(test.subquery.subquery.schema()),
        _ => false,
    };
    expr.apply_children(|operand| {
        has_padding |= is_padded(operand, schema);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let compares = match &expr {
        _ if !has_padding => return Ok(expr),
        Expr::Alias(_) | Expr::Like(_) | Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::GroupingSet(_) => {
            return Ok(expr);
        }
        Expr::ScalarFunction(call) if sees_padding(call.name()) => {
            return Ok(expr);
        }
        Expr::ScalarFunction(call) if !CHOOSING.contains(&call.name()) => false,
        Expr::AggregateFunction(call) if matches!(call.func.name(), "count" | "string_agg") => false,
        Expr::WindowFunction(call) if !call.params.args.iter().any(|value| is_padded(value, schema)) => false,
        Expr::Cast(_) => false,
        Expr::BinaryExpr(own) => is_comparison(own.op),
        Expr::InList(_) | Expr::Between(_) => true,
        _ => return refuse(),
    };
    let trimmed = expr.map_children(on_expr(&mut |operand| {
        let is_parameter = matches!(operand, Expr::Placeholder(_));
        Ok(Transformed::yes(if is_parameter && type_of(&operand, schema).is_nested() {
            overloaded("rtrim_items", "UTC").call(vec![operand])
        } else if is_padded(&operand, schema) || compares && (is_parameter || is_untyped(&operand)) {
            rtrim().call(vec![operand])
        } else {
            operand
        }))
    }))?;
    Ok(trimmed.data)
}

/// The columns that a set operation or `USING` combines must have the same padding.
pub(super) fn check_alike<'a>(values: impl IntoIterator<Item = (&'a Expr, &'a DFSchema)>) -> Result<()> {
    let lengths: Vec<_> = values.into_iter().map(|(value, schema)| length(value, schema)).collect();
    if lengths.iter().all(|length| *length == lengths[0]) { Ok(()) } else { refuse() }
}

pub(super) fn sees_padding(function: &str) -> bool {
    UNTRIMMED.contains(&function) || function.contains("json")
}

fn refuse<T>() -> Result<T> {
    Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "char(n) is not supported in this expression; cast the value to text"))
}

fn is_any_padded(schema: &DFSchema) -> bool {
    schema.fields().iter().any(|field| field.metadata().contains_key(PADDED_KEY))
}

pub(super) fn is_padded(value: &Expr, schema: &DFSchema) -> bool {
    length(value, schema).is_some()
}

fn length(value: &Expr, schema: &DFSchema) -> Option<String> {
    match value {
        Expr::ScalarFunction(call) if !call.name().starts_with("daybook_") => None,
        Expr::ScalarFunction(_) | Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::Literal(..) => {
            value.to_field(schema).ok()?.1.metadata().get(PADDED_KEY).cloned()
        }
        _ => None,
    }
}
