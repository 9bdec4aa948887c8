//! Rewrites `ANY` and `ALL` over a written array as separate comparisons: `x < ALL (ARRAY[a, b])` becomes
//! `x < a AND x < b`. That gives PostgreSQL's result for NULL with every operator. `BETWEEN SYMMETRIC`, which
//! DataFusion lacks, is expanded in a similar way.
//!
//! The *typing pass* is the later stage of the planner that gives each expression PostgreSQL's type and function. The
//! comparisons have copies of `x`, so `check_repeatable` refuses an operand that is random or too large. `columns`
//! recognizes a row such as `(a, b)`.

use datafusion::sql::sqlparser::ast::BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
use datafusion::sql::sqlparser::ast::{Expr, Value};
use daybook_function::QUANTIFIED;

use super::literals::{array, string, text};
use super::rows::{binary, check_repeatable, columns, combined};
use crate::SqlError;
use crate::build::call;

/// The parser wraps `BETWEEN SYMMETRIC` in a call.
fn symmetric(expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(function) = expr else { return Ok(()) };
    if function.name.to_string() != "between_symmetric" {
        return Ok(());
    }
    let Some(test) = super::arguments::values(function).pop().cloned() else { return Ok(()) };
    let Expr::Between { expr: value, negated, low, high } = test.clone() else { return Ok(()) };
    let swapped = Expr::Between { expr: value, negated, low: high, high: low };
    check_repeatable(vec![test.clone()])?;
    *expr = Expr::Nested(binary(test, if negated { And } else { Or }, swapped).into());
    Ok(())
}

pub(super) fn by_elements(expr: &mut Expr) -> Result<(), SqlError> {
    symmetric(expr)?;
    let is_all = matches!(expr, Expr::AllOp { .. });
    let (connective, tests): (_, Vec<_>) = match &*expr {
        Expr::AnyOp { left, compare_op, right, .. } | Expr::AllOp { left, compare_op, right } => {
            // A NULL array has the same result as one whose only element is NULL.
            let of_null = is_null(right).then(|| vec![(**right).clone()]);
            let Some(list) = elements(right)?.or(of_null) else { return Ok(()) };
            if matches!(compare_op, Eq | NotEq | Lt | LtEq | Gt | GtEq) && needs_common_type(left, &list) {
                // The typing pass expands this call into the comparisons, when it knows the types of the elements.
                let first = vec![text(&compare_op.to_string()), Expr::value(Value::Boolean(is_all)), (**left).clone()];
                *expr = call(QUANTIFIED, [first, list].concat());
                return Ok(());
            }
            if !list.is_empty() && *compare_op == if is_all { NotEq } else { Eq } {
                *expr = Expr::InList { expr: left.clone(), list, negated: is_all };
                return Ok(());
            }
            check_repeatable(vec![(**left).clone()])?;
            (
                if is_all { And } else { Or },
                list.into_iter().map(|item| binary(Expr::Nested(left.clone()), compare_op.clone(), item)).collect(),
            )
        }
        Expr::Like { any: true, expr: value, pattern, negated, escape_char: None }
        | Expr::ILike { any: true, expr: value, pattern, negated, escape_char: None } => {
            let Some(list) = elements(pattern)? else { return Ok(()) };
            check_repeatable(vec![(**value).clone()])?;
            let test = |pattern: Expr| match (value.clone(), Box::new(pattern), *negated, &*expr) {
                (expr, pattern, negated, Expr::Like { .. }) => {
                    Expr::Like { any: false, expr, pattern, negated, escape_char: None }
                }
                (expr, pattern, negated, _) => Expr::ILike { any: false, expr, pattern, negated, escape_char: None },
            };
            (Or, list.into_iter().map(test).collect())
        }
        _ => return Ok(()),
    };
    *expr = Expr::Nested(combined(tests, &connective).into());
    Ok(())
}

/// Whether the typing pass must give the elements one type. Strings take the type of `value` instead, and the planner
/// infers the type of a parameter only from a comparison.
fn needs_common_type(value: &Expr, list: &[Expr]) -> bool {
    let is_parameter = |item: &Expr| matches!(item, Expr::Value(own) if matches!(own.value, Value::Placeholder(_)));
    list.len() > 1
        && !list.iter().all(|item| string(item).is_some() || is_null(item))
        && !list.iter().chain([value]).any(|item| is_parameter(item) || columns(item).is_some())
}

fn is_null(value: &Expr) -> bool {
    matches!(value, Expr::Value(own) if own.value == Value::Null)
}

/// The elements of `ARRAY[…]` with one dimension, or of a text such as `'{1,2}'`. `None` for any other expression.
pub(super) fn elements(value: &Expr) -> Result<Option<Vec<Expr>>, SqlError> {
    match value {
        Expr::Nested(inner) => elements(inner),
        Expr::Array(own) if !own.elem.iter().any(|item| matches!(item, Expr::Array(_))) => Ok(Some(own.elem.clone())),
        _ => string(value).map(array).transpose(),
    }
}
