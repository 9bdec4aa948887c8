//! Refuses a call of `random()` or `gen_random_uuid()` that would run more often or less often than in PostgreSQL.
//! Several rewrites copy an expression, for example to compare it with each element of an array. Each copy would get
//! its own random value, and the result would silently be wrong.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Select, SelectItem, TableFactor, VisitMut};

use super::arguments::unnested;
use super::result_names::last;
use super::set_returning_functions::row_function;
use crate::SqlError;
use crate::walk::ast::{EachExpr, visit_own_expressions, walk};

pub(super) fn is_random_call(expr: &Expr) -> bool {
    let Expr::Function(call) = expr else { return false };
    matches!(last(&call.name).as_deref(), Some("random" | "gen_random_uuid" | "uuid")) && call.args.to_string() == "()"
}

pub(crate) fn repeated_random_value() -> SqlError {
    SqlError::unsupported("a random value is not supported in this operand, which is computed more than once")
        .with_hint("compute the value in a subquery in FROM")
}

/// Fails if `node`, which will be copied, has a random value.
pub(crate) fn check_copied(node: &mut impl VisitMut) -> Result<(), SqlError> {
    let mut is_random = false;
    let _ = walk(node, &mut EachExpr(&mut |part| is_random |= is_random_call(part)));
    if is_random { Err(repeated_random_value()) } else { Ok(()) }
}

/// Checks `ANY`, `ALL` and `IN (SELECT …)`.
pub(super) fn check_quantified(expr: &mut Expr) -> Result<(), SqlError> {
    match expr {
        Expr::InSubquery { expr: value, .. } => check_copied(&mut **value),
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } if matches!(**right, Expr::Subquery(_)) => {
            check_copied(&mut **left)
        }
        Expr::AnyOp { compare_op: BinaryOperator::Eq, .. } => Ok(()),
        Expr::AnyOp { .. } | Expr::AllOp { .. } => check_copied(expr),
        _ => Ok(()),
    }
}

/// `WITH ORDINALITY` computes a set a second time to number its rows.
pub(super) fn check_numbered(factor: &mut TableFactor) -> Result<(), SqlError> {
    match factor {
        TableFactor::Table { with_ordinality: true, .. }
        | TableFactor::Function { with_ordinality: true, .. }
        | TableFactor::UNNEST { with_ordinality: true, .. } => check_copied(factor),
        _ => Ok(()),
    }
}

/// The planner computes the other items of a select list before it expands a set, so the rows would share their values.
pub(super) fn check_beside_sets(select: &mut Select) -> Result<(), SqlError> {
    let mut has_set = false;
    let mut has_random = false;
    for item in &mut select.projection {
        let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { continue };
        let mut is_set = false;
        let mut is_random = false;
        visit_own_expressions(expr, &mut |part| {
            is_set |= row_function(part).is_some() || unnested(part).is_some();
            is_random |= is_random_call(part);
            Ok(())
        })?;
        has_set |= is_set;
        has_random |= is_random && !is_set;
    }
    if has_set && has_random {
        return Err(SqlError::unsupported(
            "a select list cannot have both a random value and a set-returning function",
        )
        .with_hint("call the set-returning function in FROM"));
    }
    Ok(())
}
