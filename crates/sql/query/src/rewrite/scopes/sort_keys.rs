//! Corrects how DataFusion's planner resolves the names in `ORDER BY` and `DISTINCT ON`.
//!
//! In PostgreSQL, a name inside a sort expression refers to an input column: `SELECT -a AS a FROM t ORDER BY a + 1`
//! sorts by `t.a + 1`. The planner prefers the output column of that name. So the output column gets a *marked* name,
//! with an invisible suffix, and an enclosing query restores its name after the sort.
//!
//! The `Scope` has the columns of the `FROM` clause. It is *partial* if some of them are unknown.
//!
//! `keys` lists the expressions of both clauses. `bare_name` returns the name of a column without a qualifier,
//! `column_name` also that of one with a qualifier, and `item_name` that of an item of the select list.

use std::collections::{HashMap, HashSet};

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, OrderByExpr, Query, Select, SelectItem, SetExpr, TableAliasColumnDef, TableFactor, UnaryOperator,
};

use super::{Scope, bare_name, column_name, folded, item_name, keys, quoted};
use crate::SqlError;
use crate::parse::parse_query;
use crate::rewrite::result_names::marked;
use crate::walk::ast::{EachExpr, walk};

/// Replaces a key that names the output column `t.a` by `t.a`. If another input column is named `a` too, the planner would
/// prefer a column of an enclosing query.
pub(super) fn qualify(select: &mut Select, order: &mut [OrderByExpr], scope: &Scope) {
    let items = select.projection.iter().flat_map(|item| scope.expanded(item).unwrap_or_else(|| vec![item.clone()]));
    let columns = items.filter_map(|item| {
        let name = item_name(&item)?;
        let value = unrenamed_column(&item).filter(|value| !scope.is_outer(value))?;
        Some((name, value.clone()))
    });
    let columns: HashMap<_, _> = columns.collect();
    for key in keys(&mut select.distinct, order) {
        if let Some(value) = bare_name(key).and_then(|name| columns.get(&name)) {
            key.clone_from(value);
        }
    }
}

/// Puts the keys of `DISTINCT ON` in the order of `ORDER BY`, as the planner requires. Their own order has no meaning.
pub(super) fn align_distinct_keys(select: &mut Select, order: &[OrderByExpr]) {
    let Some(Distinct::On(on)) = &mut select.distinct else { return };
    let leading = &order[..on.len().min(order.len())];
    let position = |key: &Expr| leading.iter().position(|sorted| sorted.expr == *key);

    // The clauses can spell one key differently. Only the planner can match those.
    let positions: HashSet<_> = on.iter().filter_map(position).collect();
    if positions.len() == on.len() {
        on.sort_by_cached_key(position);
    }
}

/// The column that `item` returns under its own name. The planner drops the alias of such an item, and any parentheses and `+`.
fn unrenamed_column(item: &SelectItem) -> Option<&Expr> {
    let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item else { return None };
    let mut value = value;
    while let Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Plus, expr: inner } = value {
        value = inner;
    }
    (column_name(value)? == item_name(item)?).then_some(value)
}

/// Renames the output columns that hide an input column from a sort key. Returns whether there are any. `is_retry` is
/// set if the planner has reported an ambiguous name in a first attempt. Qualified names then count too.
pub(super) fn hide_aliases(select: &mut Select, order: &mut [OrderByExpr], scope: &Scope, is_retry: bool) -> bool {
    if matches!(select.distinct, Some(Distinct::Distinct)) {
        // Every sort key must be an output column, so no input column is hidden.
        for key in order.iter_mut().filter(|key| bare_name(&key.expr).is_none()) {
            let alias = select.projection.iter().find_map(|item| match item {
                SelectItem::ExprWithAlias { expr, alias } if *expr == key.expr && unrenamed_column(item).is_none() => {
                    Some(alias)
                }
                _ => None,
            });
            if let Some(alias) = alias {
                key.expr = Expr::Identifier(alias.clone());
            }
        }
    }
    let mut used = HashSet::new();
    for key in keys(&mut select.distinct, order).filter(|key| bare_name(key).is_none()) {
        // The planner either resolves a qualified name correctly or reports it as ambiguous.
        let _ = walk(
            key,
            &mut EachExpr(&mut |part| used.extend(if is_retry { column_name(part) } else { bare_name(part) })),
        );
    }
    let mut is_changed = false;
    for (at, item) in select.projection.iter_mut().enumerate() {
        let SelectItem::ExprWithAlias { expr, alias } = item else { continue };
        let name = folded(alias);
        let is_same = !is_retry && column_name(expr).as_ref() == Some(&name);
        if is_same || !used.contains(&name) || !(scope.has(&name) || scope.is_partial) {
            continue;
        }
        *alias = quoted(&marked(&name, at));
        for key in keys(&mut select.distinct, order).filter(|key| bare_name(key).as_ref() == Some(&name)) {
            *key = Expr::Identifier(alias.clone());
        }
        is_changed = true;
    }
    is_changed
}

/// Encloses `query` in one whose columns have `names`.
pub(super) fn restore_names(query: &mut Query, names: &[String]) -> Result<(), SqlError> {
    let inner = std::mem::replace(query, parse_query("SELECT * FROM (SELECT 1) AS daybook_sorted")?);
    if let SetExpr::Select(select) = &mut *query.body
        && let TableFactor::Derived { subquery, alias: Some(alias), .. } = &mut select.from[0].relation
    {
        **subquery = inner;
        alias.columns = names.iter().map(|name| TableAliasColumnDef { name: quoted(name), data_type: None }).collect();
    }
    Ok(())
}
