//! Rewrites subqueries into forms that DataFusion's planner accepts, with the same result as in PostgreSQL.
//!
//! For example, it cannot compare a row with a subquery, so `(a, b) IN (SELECT x, y …)` becomes an `EXISTS`. It accepts
//! `IN` and `EXISTS` only in some places, so elsewhere they become scalar subqueries. `ARRAY(SELECT …)` becomes an
//! aggregate.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, LimitClause, Query,
    SelectItem, SetExpr, TableFactor, UnaryOperator, VisitMut,
};

use super::rows;
use crate::build::call;
use crate::parse::parse_query;
use crate::parse::print::printed;
use crate::walk::ast::visit_own_expressions;

/// The function that wraps each scalar subquery. It returns its argument, but declares that it can be NULL, as it is if
/// the subquery has no row.
pub(crate) const OPTIONAL: &str = "daybook_optional";
/// The name of the subquery of `IN`, `ANY` or `ALL` inside the one that compares its rows with the left operand.
pub(crate) const IN_RELATION: &str = "daybook_in";

/// The subquery of ANY or ALL is not scalar, so it must not be wrapped.
pub(super) fn unwrap_set_subquery(expr: &mut Expr) {
    if let Expr::Function(function) = expr
        && function.name.to_string() == OPTIONAL
        && let FunctionArguments::List(list) = &mut function.args
        && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(subquery))) = list.args.pop()
    {
        *expr = subquery;
    }
}

/// Rewrites `(a, b) = ANY (SELECT …)` with IN, and `<> ALL` with NOT IN.
pub(super) fn quantified_row(expr: &mut Expr) {
    let negated = matches!(expr, Expr::AllOp { .. });
    if let Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. }
    | Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } = expr
        && let Expr::Subquery(subquery) = &**right
        && rows::columns(left).is_some()
    {
        *expr = Expr::InSubquery { expr: left.clone(), subquery: subquery.clone(), negated };
    }
}

/// Rewrites `(a, b) > (SELECT x, y …)` as `(SELECT (a, b) > (x, y) FROM …)`, because a subquery can have only one value.
pub(super) fn compared_row(expr: &mut Expr) {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};

    if let Expr::BinaryOp { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right } = &*expr
        && let Expr::Subquery(subquery) = &**right
        && let Some(items) = rows::columns(left)
        && let (names, _) = row_equality(&items)
        && let test = format!("{} {op} ROW({names})", printed(&**left))
        && let Ok(query) =
            parse_query(&format!("SELECT {test} FROM ({}) AS {IN_RELATION} ({names})", printed(&**subquery)))
    {
        *expr = Expr::Subquery(Box::new(query));
    }
}

/// Rewrites `(a, b) IN (SELECT x, y …)` as `EXISTS (SELECT 1 … WHERE x = a AND y = b)`. This is not valid for NOT IN,
/// because of NULLs.
pub(super) fn row_in(expr: &mut Expr) {
    let Expr::InSubquery { expr: row, subquery, negated: false } = &*expr else { return };
    let Some(items) = rows::columns(row) else { return };
    let (names, equal) = row_equality(&items);
    let select = format!("SELECT 1 FROM ({}) AS {IN_RELATION} ({names}) WHERE {equal}", printed(subquery));
    // Parse the generated text. If that fails, the planner reports the unsupported expression.
    if let Ok(query) = parse_query(&select) {
        *expr = Expr::Exists { subquery: Box::new(query), negated: false };
    }
}

/// The column list of [`IN_RELATION`], and the condition that its row equals `items`.
fn row_equality(items: &[Expr]) -> (String, String) {
    let names = (0..items.len()).map(|at| format!("daybook_item{at}")).collect::<Vec<_>>();
    let equal = names.iter().zip(items).map(|(name, item)| format!("{IN_RELATION}.{name} = {}", printed(item)));
    (names.join(", "), equal.collect::<Vec<_>>().join(" AND "))
}

/// Converts `(a, b) IN (SELECT …)` to a scalar subquery in the parts of a condition that distinguish NULL from false.
pub(super) fn rows_in_condition(condition: &mut Expr) {
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
            rows_in_condition(left);
            rows_in_condition(right);
        }
        Expr::Nested(inner) => rows_in_condition(inner),
        Expr::InSubquery { negated: false, .. } => {}
        _ => {
            let _ = visit_own_expressions(condition, &mut |part| {
                if matches!(&*part, Expr::InSubquery { expr, .. } if rows::columns(expr).is_some()) {
                    as_value(part);
                }
                Ok(())
            });
        }
    }
}

/// Converts each `x IN (SELECT …)` and `EXISTS (…)` of `node` to a scalar subquery, which is allowed anywhere.
pub(super) fn as_values(node: &mut impl VisitMut) {
    let _ = visit_own_expressions(node, &mut |expr| {
        as_value(expr);
        Ok(())
    });
}

/// Converts one test with a subquery to a scalar subquery. `ALL` becomes `NOT` of `ANY` with the opposite test.
fn as_value(expr: &mut Expr) {
    let is_all = matches!(expr, Expr::AllOp { .. });
    let (query, negated) = match expr {
        Expr::InSubquery { expr, subquery, negated } => {
            // The column name cannot conflict with a name in `expr`.
            let (names, equal) = match rows::columns(expr) {
                Some(items) => row_equality(&items),
                None => ("daybook_item".to_owned(), format!("{IN_RELATION}.daybook_item = ({})", printed(&**expr))),
            };
            let Some(query) = any_row(subquery, &names, &equal) else { return };
            (query, *negated)
        }
        Expr::AnyOp { left, compare_op, right, .. } | Expr::AllOp { left, compare_op, right } => {
            let Expr::Subquery(subquery) = &**right else { return };
            let left = printed(&**left);
            let test =
                format!("{}(({left}) {compare_op} {IN_RELATION}.daybook_item)", if is_all { "NOT " } else { "" });
            let Some(query) = any_row(subquery, "daybook_item", &test) else { return };
            (query, is_all)
        }
        Expr::Exists { subquery, negated } => {
            let whole =
                || parse_query(&format!("SELECT count(*) > 0 FROM ({}) AS daybook_exists", printed(&**subquery))).ok();
            let Some(query) = counted(subquery).or_else(whole) else { return };
            (query, *negated)
        }
        _ => return,
    };
    let value = Expr::Subquery(Box::new(query));
    *expr = if negated { Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(value) } } else { value };
}

/// A query for the OR of `test` over all rows. If its text cannot be parsed, the planner reports the original expression.
///
/// As for `IN` and `ANY`, the result is NULL if no row passes and the test is NULL for at least one.
fn any_row(subquery: &Query, names: &str, test: &str) -> Option<Query> {
    let value = format!("CASE WHEN bool_or({test}) THEN true WHEN count({test}) < count(*) THEN NULL ELSE false END");
    parse_query(&format!("SELECT {value} FROM ({}) AS {IN_RELATION} ({names})", printed(subquery))).ok()
}

/// Rewrites `EXISTS (… OFFSET n)` as a count, because the join for EXISTS ignores the offset.
pub(super) fn exists_with_offset(expr: &mut Expr) {
    if let Expr::Exists { subquery, negated } = &*expr
        && let Some(LimitClause::LimitOffset { offset: Some(offset), .. }) = &subquery.limit_clause
        && offset.value.to_string() != "0"
        && let op = if *negated { "=" } else { ">" }
        && let Ok(query) =
            parse_query(&format!("SELECT count(*) {op} 0 FROM ({}) AS daybook_exists", printed(subquery)))
    {
        *expr = Expr::Subquery(Box::new(query));
    }
}

/// Builds a query that tests whether `query` has rows. Returns `None` if its input does not determine that, as for an
/// aggregate that always returns a row.
fn counted(query: &Query) -> Option<Query> {
    let mut query = query.clone();
    let SetExpr::Select(select) = &mut *query.body else { return None };
    let is_plain = |item: &SelectItem| {
        matches!(
            item,
            SelectItem::Wildcard(_)
                | SelectItem::UnnamedExpr(Expr::Value(_) | Expr::Identifier(_) | Expr::CompoundIdentifier(_))
        )
    };
    let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(by, _) if by.is_empty());
    let is_cut = query.limit_clause.is_some() || query.fetch.is_some();
    // An aggregate in HAVING or ORDER BY also makes one group of all rows.
    if is_grouped
        || is_cut
        || query.order_by.is_some()
        || select.having.is_some()
        || !select.projection.iter().all(is_plain)
    {
        return None;
    }
    let count = parse_query("SELECT count(*) > 0").ok()?;
    let SetExpr::Select(count) = *count.body else { return None };
    select.distinct = None;
    select.projection = count.projection;
    Some(query)
}

/// `ARRAY(SELECT …)` as an `array_agg` over that subquery, which keeps its order.
pub(super) fn as_array(function: &Function) -> Option<Expr> {
    let FunctionArguments::Subquery(rows) = &function.args else { return None };
    if !function.name.to_string().eq_ignore_ascii_case("array") {
        return None;
    }
    let mut query = parse_query(
        "SELECT array_agg(daybook_element) AS daybook_elements FROM (SELECT 1) AS daybook_array (daybook_element)",
    )
    .ok()?;
    let SetExpr::Select(select) = &mut *query.body else { return None };
    let TableFactor::Derived { subquery, .. } = &mut select.from.first_mut()?.relation else { return None };
    subquery.clone_from(rows);
    Some(call("daybook_or_empty", vec![Expr::Subquery(Box::new(query))]))
}
