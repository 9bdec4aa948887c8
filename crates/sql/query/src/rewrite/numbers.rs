//! Keeps DataFusion's planner from changing the digits of numbers before the typing pass sees them.
//!
//! A constant such as `1e40` is exact in PostgreSQL, but does not fit an Arrow decimal, so it is read as our `numeric`.
//! And the typing pass removes the casts that the planner adds to `VALUES`, so the casts that the user has written
//! there are marked.
//!
//! The *typing pass* is the later stage of the planner that gives each expression PostgreSQL's type and function.

use datafusion::sql::sqlparser::ast::{
    DataType, ExactNumberInfo, Expr, Query, SelectItem, SetExpr, Value, ValueWithSpan,
};

use super::{OPTIONAL, synonyms};
use crate::build::call;

/// The digits of a 128-bit decimal.
const DIGITS_MAX: usize = 38;

/// A constant with an exponent or with many digits is read as a `numeric`.
pub(super) fn literal(expr: &mut Expr) {
    if let Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. }) = expr
        && (number.contains(['e', 'E', '_']) || number.len() > DIGITS_MAX)
    {
        let text = Expr::value(Value::SingleQuotedString(std::mem::take(number)));
        *expr = synonyms::cast(text, DataType::Numeric(ExactNumberInfo::None));
    }
}

/// The planner adds casts to the rows of VALUES and to a recursive term. The query's own casts are wrapped in a call of
/// `OPTIONAL`, which returns its argument, so that the typing pass can tell them apart.
pub(super) fn protect_casts(query: &mut Query) {
    in_body(&mut query.body, false);
    for named in query.with.iter_mut().filter(|with| with.recursive).flat_map(|with| &mut with.cte_tables) {
        if let SetExpr::SetOperation { right, .. } = &mut *named.query.body {
            in_body(right, true);
        }
    }
}

fn in_body(body: &mut SetExpr, is_recursive: bool) {
    match body {
        SetExpr::Values(values) => values.rows.iter_mut().flat_map(|row| &mut row.content).for_each(protect),
        SetExpr::SetOperation { left, right, .. } => [left, right].into_iter().for_each(|side| in_body(side, false)),
        SetExpr::Query(query) if is_recursive => in_body(&mut query.body, true),
        SetExpr::Select(select) if is_recursive => {
            for item in &mut select.projection {
                if let SelectItem::ExprWithAlias { expr, .. } = item {
                    protect(expr);
                }
            }
        }
        _ => {}
    }
}

fn protect(expr: &mut Expr) {
    match expr {
        Expr::Nested(inner) => protect(inner),
        Expr::Cast { .. } | Expr::TypedString(_) => *expr = call(OPTIONAL, vec![expr.clone()]),
        _ => {}
    }
}
