//! Hides `IN` lists from an unsound optimization.
//!
//! The optimizer turns `x IN (a, b) AND x IN (c, d)` into false, and treats `x = a OR x = b` as such a list. That is
//! correct only if the items are constants other than NULL, and a NULL result has the same effect as false.
//!
//! So the typing pass wraps each list in a call of `daybook_optional`, which returns its argument, but which the
//! optimizer cannot look into: `x IN (1, NULL)` becomes `daybook_optional(x IN (1, NULL))`. In `WHERE`, the call is
//! removed again where that is safe.

use std::mem::take;

use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use daybook_function::optional;

use crate::rewrite::OPTIONAL;

pub(super) fn hidden(expr: Expr) -> Expr {
    let is_equality = |side: &Expr| matches!(side, Expr::BinaryExpr(own) if own.op == Operator::Eq);
    match expr {
        Expr::InList(mut own) if matches!(own.list[..], [Expr::Placeholder(_)]) && !own.negated => {
            (*own.expr).eq(own.list.remove(0))
        }
        // The optimizer also turns `x # x` into 0, even for NULL.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::BitwiseXor, right }) => {
            optional().call(vec![optional().call(vec![*left]) ^ *right])
        }
        Expr::InList(_) => optional().call(vec![expr]),
        Expr::BinaryExpr(ref own) if own.op == Operator::Or && is_equality(&own.left) && is_equality(&own.right) => {
            optional().call(vec![expr])
        }
        _ => expr,
    }
}

/// Undoes [`hidden`] in a WHERE clause, where scans and other optimizations make use of lists.
pub(super) fn reveal(condition: &mut Expr) {
    let is_constant = |item: &Expr| item.as_literal().is_some_and(|value| !value.is_null());
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And | Operator::Or, right }) => {
            reveal(left);
            reveal(right);
        }
        Expr::ScalarFunction(call) if call.name() == OPTIONAL => {
            let is_safe = match &call.args[..] {
                [Expr::InList(own)] => !own.negated && own.list.iter().all(is_constant),
                other => matches!(other, [Expr::BinaryExpr(_)]),
            };
            if is_safe {
                *condition = take(&mut call.args[0]);
            }
        }
        _ => {}
    }
}
