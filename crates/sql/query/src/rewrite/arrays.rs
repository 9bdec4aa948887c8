//! Rewrites the array expressions for which DataFusion would give another result than PostgreSQL. For example, its
//! `array_length` returns an unsigned integer, and its `x < ANY (a)` ignores NULL elements, although they must make a
//! false result NULL.

use datafusion::sql::sqlparser::ast::BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
use datafusion::sql::sqlparser::ast::{DataType, Expr, Query, UnaryOperator};

use super::parameters::number;
use super::result_names::last;
use super::synonyms::cast;
use crate::build::call;
use crate::walk::ast::visit_expressions;

/// These return unsigned integers in DataFusion.
const COUNTING: [&str; 4] = ["array_length", "array_ndims", "array_position", "cardinality"];

pub(super) fn rewrite(expr: &mut Expr) {
    *expr = match &*expr {
        Expr::Function(function) if last(&function.name).is_some_and(|name| COUNTING.contains(&name.as_str())) => {
            cast(expr.clone(), DataType::Int(None))
        }
        // A parameter gets its type from `= ANY`.
        Expr::AllOp { left, compare_op: NotEq, right } if number(right).is_some() => {
            let any = Expr::AnyOp { left: left.clone(), compare_op: Eq, right: right.clone(), is_some: false };
            Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(any) }))
        }
        // ALL respects NULL elements, so `x < ANY (a)` becomes `NOT x >= ALL (a)`.
        Expr::AnyOp { left, compare_op, right, .. } if !matches!(**right, Expr::Subquery(_)) => {
            let compare_op = match compare_op {
                NotEq => Eq,
                Lt => GtEq,
                LtEq => Gt,
                Gt => LtEq,
                GtEq => Lt,
                _ => return,
            };
            let all = Expr::AllOp { left: left.clone(), compare_op, right: right.clone() };
            Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(all) }))
        }
        _ => return,
    };
}

/// The planner reads the elements of `ARRAY[…]` without the enclosing queries and their WITH clauses, unlike the arguments of
/// the equivalent call. `= ANY` becomes a call too. This runs last, because the other rewrites look for this syntax.
pub(crate) fn arrays_as_calls(query: &mut Query) {
    visit_expressions(query, &mut |expr| {
        if let Expr::Array(array) = expr
            && !array.elem.iter().all(|element| matches!(element, Expr::Value(_)))
        {
            *expr = call("make_array", std::mem::take(&mut array.elem));
        }
        // The planner would use DataFusion's function, which accepts fewer types.
        if let Expr::AnyOp { left, compare_op: Eq, right, .. } = expr
            && !matches!(**right, Expr::Subquery(_))
        {
            *expr = call("array_has", vec![(**right).clone(), (**left).clone()]);
        }
    });
}
