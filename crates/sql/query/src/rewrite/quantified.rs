//! `ANY` and `ALL` over the constant or the constructor of an array, and `BETWEEN SYMMETRIC`, as several comparisons.

use datafusion::sql::sqlparser::ast::BinaryOperator::{And, Eq, NotEq, Or};
use datafusion::sql::sqlparser::ast::{Expr, Value};

use super::literals::{array, string};
use super::rows::{binary, check_repeatable, combined};
use crate::SqlError;
use crate::walk_ast::{EachExpr, walk};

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
            let Some(mut list) = elements(right)? else { return Ok(()) };
            // The array gives its elements one type, which separate comparisons would not. Only they
            // can give a type to a string or a parameter.
            if !is_open(left) && list.len() > 1 && reads_a_column(&mut list) {
                return Ok(());
            }
            // IN would round fractions beside a `real`.
            if !list.is_empty() && !list.iter().any(is_fraction) && *compare_op == if is_all { NotEq } else { Eq } {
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

fn is_open(value: &Expr) -> bool {
    string(value).is_some() || matches!(value, Expr::Value(own) if matches!(own.value, Value::Placeholder(_)))
}

fn reads_a_column(list: &mut Vec<Expr>) -> bool {
    let mut found = false;
    let _ = walk(
        list,
        &mut EachExpr(&mut |part| found |= matches!(part, Expr::Identifier(_) | Expr::CompoundIdentifier(_))),
    );
    found
}

fn is_fraction(value: &Expr) -> bool {
    match value {
        Expr::UnaryOp { expr, .. } => is_fraction(expr),
        Expr::Value(own) => matches!(&own.value, Value::Number(digits, _) if digits.contains('.')),
        _ => false,
    }
}

fn elements(value: &Expr) -> Result<Option<Vec<Expr>>, SqlError> {
    match value {
        Expr::Nested(inner) => elements(inner),
        Expr::Array(own) if !own.elem.iter().any(|item| matches!(item, Expr::Array(_))) => Ok(Some(own.elem.clone())),
        _ => string(value).map(array).transpose(),
    }
}
