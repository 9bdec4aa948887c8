//! Handles numbers that refer to result columns, as in `ORDER BY 1`. DataFusion's planner recognizes them only as plain
//! keys of `ORDER BY` and `GROUP BY`. PostgreSQL also accepts them in parentheses, in `DISTINCT ON` and in grouping
//! sets, so there they are replaced by the expressions that they mean.
//!
//! The `Scope` has the columns of the `FROM` clause. It is *partial* if some of them are unknown, so that any name
//! could be an input column.
//!
//! `bare_name` returns the name of a column without a qualifier, and `item_name` that of an item of the select list.

use datafusion::sql::sqlparser::ast::{Distinct, Expr, GroupByExpr, Select, SelectItem, Value};
use daybook_text::sqlstate;

use super::{Scope, bare_name, item_name, quoted};
use crate::SqlError;

/// Parentheses around a key have no meaning.
pub(super) fn without_parentheses(key: &mut Expr) {
    while let Expr::Nested(inner) = key {
        *key = std::mem::replace(inner, Expr::value(Value::Null));
    }
}

/// `GROUP BY (a, b)` is `GROUP BY a, b`.
pub(super) fn flatten_groups(select: &mut Select) {
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return };
    for mut key in std::mem::take(keys) {
        without_parentheses(&mut key);
        match key {
            Expr::Tuple(members) if !members.is_empty() => keys.extend(members),
            key => keys.push(key),
        }
    }
}

/// Replaces the names of result columns in grouping sets by their positions. The planner would look for them in enclosing queries.
pub(super) fn number_set_members(select: &mut Select, scope: &Scope, names: &[String]) {
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return };
    for key in keys {
        let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else { continue };
        for member in sets.iter_mut().flatten() {
            let Some(name) = bare_name(member).filter(|name| !scope.is_partial && !scope.has(name)) else { continue };
            let mut found = names.iter().zip(1_usize..).filter(|(own, _)| **own == name);
            if let (Some((_, at)), None) = (found.next(), found.next()) {
                *member = Expr::value(Value::Number(at.to_string(), false));
            }
        }
    }
}

/// Replaces the positions in `DISTINCT ON` and in grouping sets. Expects that the result columns have different names.
pub(super) fn resolve(select: &mut Select, scope: &Scope) -> Result<(), SqlError> {
    let item = |key: &mut Expr| {
        let Some(position) = position(key) else { return Ok(None) };
        let mut items = select.projection.clone();
        scope.expand(&mut items)?;
        let known = items.into_iter().take_while(|item| item_name(item).is_some());
        let item = known.zip(1..).find(|(_, own)| *own == position).map(|(item, _)| Some(item));
        item.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, format!("position {position} is not in the select list"))
        })
    };
    if let Some(Distinct::On(keys)) = &mut select.distinct {
        for key in keys {
            if let Some(name) = item(key)?.as_ref().and_then(item_name) {
                *key = Expr::Identifier(quoted(&name));
            }
        }
    }
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return Ok(()) };
    for key in keys {
        let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else {
            by_position_if_number(key, &select.projection, scope);
            continue;
        };
        for member in sets.iter_mut().flatten() {
            if let Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item(member)? {
                *member = expr;
            }
        }
    }
    Ok(())
}

/// In `SELECT 2 AS k … GROUP BY k`, the planner would replace `k` by its value and take that for a position.
fn by_position_if_number(key: &mut Expr, projection: &[SelectItem], scope: &Scope) {
    let Some(name) = bare_name(key).filter(|name| !scope.is_partial && !scope.has(name)) else { return };
    let is_number = |item: &SelectItem| {
        matches!(item, SelectItem::ExprWithAlias { expr, .. } if position(&mut expr.clone()).is_some())
            && item_name(item).as_ref() == Some(&name)
    };
    let names = scope.output_names(projection).filter(|_| projection.iter().any(is_number));
    if let Some(at) = names.and_then(|names| names.iter().position(|own| *own == name)) {
        *key = Expr::value(Value::Number((at + 1).to_string(), false));
    }
}

pub(super) fn position(key: &mut Expr) -> Option<usize> {
    without_parentheses(key);
    let Expr::Value(value) = key else { return None };
    if let Value::Number(digits, _) = &value.value { digits.parse().ok() } else { None }
}
