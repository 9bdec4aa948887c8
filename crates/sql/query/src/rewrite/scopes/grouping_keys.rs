//! `GROUP BY` the primary key of a table, which lets the query read the other columns of that table.
//!
//! All rows of a group then have the same values in these columns, so adding the columns to `GROUP BY` changes no group.
//!
//! ```sql
//! SELECT c.name, count(*) FROM customers c JOIN orders o ON o.customer = c.id GROUP BY c.id
//! SELECT c.name, count(*) FROM customers c JOIN orders o ON o.customer = c.id GROUP BY c.id, c.name
//! ```
//!
//! Only the columns that the planner would refuse are added. A stored query always gets the same ones, because the key
//! is stored with it. If the table gets another key, the query therefore still means the second form.
//!
//! A `Scope` has the relations and columns that one `FROM` clause makes visible. It is *partial* if some of its columns
//! are unknown. A *marked* name has an invisible suffix that makes it unique, which `output_name` removes.
//!
//! This file extends `Scope` and `Resolver`, the pass that resolves names (both in `scopes.rs`). Each `Relation` of a
//! scope has its `columns`, and a `source` if its rows are those of one table. `expanded` lists the columns of a
//! wildcard, and `named_by_subqueries` has the columns that subqueries use without a qualifier. `with_query` finds a
//! visible `WITH` query. The `Provider` knows the primary key of a table (`grouping_key`), and records that the query
//! relies on it. A *stored name* is `name` in the schema `public`, and otherwise `schema.name`.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::logical_expr::planner::ContextProvider;
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, OrderByExpr, Query, Select, SelectItem, SetExpr, TableFactor, TableWithJoins, Value,
};
use daybook_text::stored_name;

use super::joins::parts;
use super::positions::{position, without_parentheses};
use super::{Relation, Resolver, Scope, bare_name, folded, item_name, keys, last};
use crate::SqlError;
use crate::bind::provider::Provider;
use crate::rewrite::output_name;
use crate::walk::ast::{Pass, walk};
use crate::workarounds::dependencies::append_dependent_keys;

/// The index of a relation in its scope, and the planner's name of one of its columns.
type ScopeColumn = (usize, String);

/// The table whose rows a relation has.
#[derive(Clone)]
pub(super) struct TableColumns {
    /// The stored name.
    table: String,
    /// For each column of the relation, its name in the table. `None` for a constant.
    names: Vec<Option<String>>,
}

impl TableColumns {
    /// A relation without a select list has all `columns` of the table.
    pub fn or_all(mut self, columns: Option<&[String]>) -> Self {
        if self.names.is_empty() {
            self.names = columns.into_iter().flatten().cloned().map(Some).collect();
        }
        self
    }
}

impl Resolver<'_> {
    /// The table that `factor` names, or whose columns it only lists.
    ///
    /// PostgreSQL finds no key in a subquery. But after a column was renamed, a dump has `(SELECT id, new AS old FROM t)`
    /// in the place of the table, and that dump must be valid.
    pub(super) fn source_of(&self, factor: &TableFactor) -> Option<TableColumns> {
        let TableFactor::Derived { lateral: false, subquery, .. } = factor else {
            return Some(TableColumns { table: self.table_name(factor)?, names: Vec::new() });
        };

        let SetExpr::Select(select) = &*subquery.body else { return None };
        let [TableWithJoins { relation, joins }] = &select.from[..] else { return None };
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        let has_alias = !matches!(relation, TableFactor::Table { alias: None, .. });
        if subquery.with.is_some() || !joins.is_empty() || select.selection.is_some() || is_grouped || has_alias {
            return None;
        }

        let names = select.projection.iter().map(|item| match value_of(item)? {
            Expr::Identifier(name) => Some(Some(folded(name))),
            Expr::Value(constant) if constant.value == Value::Null => Some(None),
            _ => None,
        });
        Some(TableColumns { table: self.table_name(relation)?, names: names.collect::<Option<_>>()? })
    }

    fn table_name(&self, factor: &TableFactor) -> Option<String> {
        let TableFactor::Table { name, args: None, .. } = factor else { return None };
        match &parts(name)[..] {
            [own] => self.with_query(own).is_none().then(|| stored_name(None, own)),
            [.., schema, own] => Some(stored_name(Some(schema), own)),
            [] => None,
        }
    }
}

/// Appends to `GROUP BY` each column that the query reads after grouping, if the primary key of its table is grouped.
/// The names in `select` and `order` must already be resolved.
pub(super) fn add_dependent_columns(
    select: &mut Select,
    order: &mut [OrderByExpr],
    scope: &Scope,
    provider: &Provider<'_>,
) {
    let GroupByExpr::Expressions(written, _) = &select.group_by else { return };
    if written.is_empty() {
        return;
    }

    let expanded = |item: &SelectItem| scope.expanded(item).unwrap_or_else(|| vec![item.clone()]);
    let mut items = Vec::from_iter(select.projection.iter().flat_map(expanded));
    let grouped = Vec::from_iter(written.iter().map(|key| grouped_value(key, &items, scope)));
    let grouped_columns = BTreeSet::from_iter(grouped.iter().filter_map(|value| scope.column_of(value)));
    let tables = scope.relations.iter().enumerate().map(|(at, relation)| {
        let is_grouped = |name: &String| grouped_columns.contains(&(at, name.clone()));
        table_with_grouped_key(relation, &is_grouped, provider)
    });
    let tables = Vec::from_iter(tables);
    if tables.iter().all(Option::is_none) {
        return;
    }

    let mut read =
        UngroupedColumns { scope, provider, grouped: &grouped, path: Vec::new(), depth: 0, found: BTreeSet::new() };
    let _ = walk(&mut items, &mut read);
    let _ = walk(&mut select.having, &mut read);
    let _ = walk(&mut select.qualify, &mut read);
    let results = Vec::from_iter(items.iter().filter_map(item_name));
    for key in keys(&mut select.distinct, order) {
        let is_result =
            bare_name(key).is_some_and(|name| results.iter().any(|own| output_name(own) == output_name(&name)));
        if !is_result {
            let _ = walk(key, &mut read);
        }
    }

    let mut dependent = Vec::new();
    for (at, name) in read.found.difference(&grouped_columns) {
        if let Some(table) = tables[*at] {
            provider.note_grouping_key(table);
            dependent.push(scope.relations[*at].column(name));
        }
    }
    if let GroupByExpr::Expressions(written, _) = &mut select.group_by
        && !dependent.is_empty()
    {
        append_dependent_keys(written, dependent);
    }
}

/// The stored name of the table of `relation`, if it has a primary key and all columns of that key are grouped.
fn table_with_grouped_key<'r>(
    relation: &'r Relation,
    is_grouped: &dyn Fn(&String) -> bool,
    provider: &Provider<'_>,
) -> Option<&'r str> {
    let source = relation.source.as_ref()?;
    let columns = relation.columns.as_ref()?.iter().zip(&source.names);
    let grouped = Vec::from_iter(columns.filter(|(own, _)| is_grouped(own)).filter_map(|(_, name)| name.as_ref()));
    if grouped.is_empty() {
        return None;
    }

    let key = provider.grouping_key(&source.table);
    (!key.is_empty() && key.iter().all(|name| grouped.contains(&name))).then_some(source.table.as_str())
}

/// The value of a key of `GROUP BY`, which can be the position or the name of one of the result columns `items`.
fn grouped_value(key: &Expr, items: &[SelectItem], scope: &Scope) -> Expr {
    let mut key = key.clone();
    let item = match (position(&mut key), bare_name(&key)) {
        // The columns of a wildcard can be unknown, and then so are the later positions.
        (Some(position), _) => {
            position.checked_sub(1).and_then(|at| items.iter().take_while(|item| value_of(item).is_some()).nth(at))
        }
        (None, Some(name)) if !scope.is_partial && !scope.has(&name) => {
            items.iter().find(|item| item_name(item).as_ref() == Some(&name))
        }
        _ => None,
    };

    let mut value = item.and_then(value_of).cloned().unwrap_or(key);
    without_parentheses(&mut value);
    value
}

fn value_of(item: &SelectItem) -> Option<&Expr> {
    let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item else { return None };
    Some(value)
}

impl Scope {
    /// The column of this scope that the resolved expression `value` is.
    fn column_of(&self, value: &Expr) -> Option<ScopeColumn> {
        let value = match value {
            Expr::Identifier(name) => &self.columns[self.position(&folded(name))?].value,
            other => other,
        };
        let Expr::CompoundIdentifier(parts) = value else { return None };
        let names = Vec::from_iter(parts.iter().map(folded));
        let [before @ .., table, column] = &names[..] else { return None };

        // A relation of a subquery has a marked name if this scope has one of the same name.
        let schema = before.last().map(String::as_str);
        let is_meant = |own: &Relation| own.name == *table && own.is_named(schema, output_name(table));
        Some((self.relations.iter().position(is_meant)?, column.clone()))
    }
}

/// Finds the columns of `scope` that are read after grouping, and not as a part of a grouped expression.
struct UngroupedColumns<'s, 'a> {
    scope: &'s Scope,
    provider: &'s Provider<'a>,
    grouped: &'s [Expr],
    /// For each expression around the current node, whether it is computed before grouping, or is in one that is.
    path: Vec<bool>,
    /// The number of subqueries around the current node.
    depth: usize,
    found: BTreeSet<ScopeColumn>,
}

impl UngroupedColumns<'_, '_> {
    fn is_aggregate(&self, expr: &Expr) -> bool {
        let Expr::Function(call) = expr else { return false };
        call.over.is_none() && last(&call.name).is_some_and(|name| self.provider.get_aggregate_meta(&name).is_some())
    }
}

impl Pass for UngroupedColumns<'_, '_> {
    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        let is_before_grouping = self.path.last() == Some(&true)
            || self.depth == 0 && (self.is_aggregate(expr) || self.grouped.contains(expr));
        self.path.push(is_before_grouping);

        let belongs_to_subquery = self.depth > 0
            && matches!(&*expr, Expr::Identifier(name) if !self.scope.named_by_subqueries.contains(&folded(name)));
        if !is_before_grouping && !belongs_to_subquery {
            self.found.extend(self.scope.column_of(expr));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<SqlError> {
        self.path.pop();
        ControlFlow::Continue(())
    }
}
