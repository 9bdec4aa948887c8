//! Prepares a select list for DataFusion's planner. A `Scope` has the columns of the `FROM` clause, and is *partial* if
//! some of them are unknown.
//!
//! It replaces `*` by the columns where the planner would expand it differently, for example after `USING`. And
//! PostgreSQL allows `SELECT a.id, b.id`, whereas the planner needs different names. So a repeated name gets a *mark*,
//! an invisible suffix that is removed from the result.
//!
//! This file extends `Scope` (in `scopes.rs`). Its `columns` are in the order of `*`. The `value` of each is a
//! qualified name, or an expression if `USING` has merged it. `relation` finds an item of `FROM` by its name, and
//! `position` finds the only column with a name. `marked` adds a mark, and `output_name` removes it.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{
    Expr, SelectItem, SelectItemQualifiedWildcardKind as Wildcard, WildcardAdditionalOptions,
};

use super::references::ambiguous;
use super::{ColumnNames, Scope, column_name, folded, item_name, last, quoted, unknown_columns};
use crate::SqlError;
use crate::rewrite::output_name;
use crate::rewrite::result_names::marked;
use crate::time::WINDOW_MARK;
use crate::walk::ast::{EachExpr, walk};

impl Scope {
    /// The names of the result columns. `None` if one is unknown, as it is for `*` over a partial scope.
    pub(super) fn output_names(&self, projection: &[SelectItem]) -> ColumnNames {
        let names = projection.iter().map(|item| match self.expanded(item) {
            Some(items) => items.iter().map(item_name).collect(),
            None => Some(vec![item_name(item)?]),
        });
        Some(names.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Replaces the wildcards by their columns.
    pub(super) fn expand(&self, projection: &mut Vec<SelectItem>) -> Result<(), SqlError> {
        for item in std::mem::take(projection) {
            match self.expanded(&item) {
                Some(items) => projection.extend(items),
                None if matches!(item, SelectItem::Wildcard(_)) => return Err(unknown_columns()),
                None => projection.push(item),
            }
        }
        Ok(())
    }

    /// The columns of `item`, if it is a wildcard and they are known.
    pub(super) fn expanded(&self, item: &SelectItem) -> Option<Vec<SelectItem>> {
        match item {
            SelectItem::Wildcard(options) if is_plain(options) && !self.is_partial => {
                let items = self.columns.iter().map(|column| match column.value.clone() {
                    expr @ Expr::CompoundIdentifier(_) => SelectItem::UnnamedExpr(expr),
                    expr => SelectItem::ExprWithAlias { expr, alias: quoted(&column.name) },
                });
                Some(items.collect())
            }
            SelectItem::QualifiedWildcard(Wildcard::ObjectName(table), options) if is_plain(options) => {
                let relation = self.relation(output_name(&last(table)?))?;
                let columns = relation.columns.as_ref()?.iter();
                Some(columns.map(|name| SelectItem::UnnamedExpr(relation.column(name))).collect())
            }
            _ => None,
        }
    }

    /// Names the columns `window_start` and `window_end`, which a time window such as `TUMBLE` adds with the prefix
    /// `WINDOW_MARK`. They replace input columns of the same names, so windows can be nested.
    pub(super) fn replace_window_bounds(&self, projection: &mut Vec<SelectItem>) -> Result<(), SqlError> {
        let added_name = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, .. } => alias.value.strip_prefix(WINDOW_MARK).map(str::to_owned),
            _ => None,
        };
        let added = Vec::from_iter(projection.iter().filter_map(added_name));
        if added.iter().any(|name| self.has(name)) {
            self.expand(projection)?;
            let is_replaced = |name: String| added.iter().any(|new| new == output_name(&name));
            projection.retain(|item| !item_name(item).is_some_and(is_replaced));
        }

        for item in projection {
            if let Some(name) = added_name(item)
                && let SelectItem::ExprWithAlias { alias, .. } = item
            {
                alias.value = name;
            }
        }
        Ok(())
    }

    /// Gives the columns different names for the planner. Fails if one of `keys` names columns with different values.
    ///
    /// `keys` are the names by which `ORDER BY`, `GROUP BY` and `DISTINCT ON` refer to result columns. So `SELECT a,
    /// t.a … ORDER BY a` is valid, but `SELECT x AS a, y AS a … ORDER BY a` is ambiguous.
    pub(super) fn distinguish(&self, projection: &mut Vec<SelectItem>, keys: &[String]) -> Result<(), SqlError> {
        let Some(mut names) = self.output_names(projection).filter(|names| has_repeats(names)) else { return Ok(()) };
        self.expand(projection)?;
        make_unique(&mut names);
        let mut sorted = Vec::new();
        for (item, name) in projection.iter_mut().zip(&names) {
            let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = &*item else { continue };
            if let Some(key) = keys.iter().find(|key| *key == output_name(name)) {
                let value = self.qualified_text(expr.clone());
                if sorted.iter().any(|(own, other)| *own == key && *other != value) {
                    return Err(ambiguous(key).with_hint("several result columns have this name; use a position"));
                }
                sorted.push((key, value));
            }
            if item_name(item).as_ref() != Some(name) {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(name) };
            }
        }
        Ok(())
    }

    /// The same text for `a` and `t.a`.
    fn qualified_text(&self, mut expr: Expr) -> String {
        let mut qualify = |part: &mut Expr| {
            if let Expr::Identifier(name) = part
                && let Some(at) = self.position(&folded(name))
            {
                *part = self.columns[at].value.clone();
            }
            if let Some(column) = column_name(part)
                && let Expr::CompoundIdentifier(parts) = part
                && let [.., table, _] = &parts[..]
            {
                *parts = vec![quoted(&folded(table)), quoted(&column)];
            }
        };
        let _ = walk(&mut expr, &mut EachExpr(&mut qualify));
        expr.to_string()
    }
}

fn has_repeats(names: &[String]) -> bool {
    let mut seen = HashSet::new();
    !names.iter().all(|name| seen.insert(output_name(name)))
}

/// Marks each name that an earlier column has.
pub(super) fn make_unique(names: &mut [String]) {
    let mut seen = HashSet::new();
    for (mut number, name) in names.iter_mut().enumerate() {
        while !seen.insert(name.clone()) {
            *name = marked(output_name(name), number);
            number += 1;
        }
    }
}

fn is_plain(options: &WildcardAdditionalOptions) -> bool {
    *options == WildcardAdditionalOptions::default()
}
