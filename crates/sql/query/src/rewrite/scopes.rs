//! Resolves the column names that the planner would resolve differently from PostgreSQL: columns merged by `USING`,
//! wildcards over them, names in `ORDER BY` that are both an input and an output column, and names that an enclosing query
//! also has.
//!
//! All other names are left to the planner, which also reports unknown and ambiguous ones.

mod joins;
mod sort_keys;
mod with_queries;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderByExpr, OrderByKind, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, TableAlias, VisitMut, WildcardAdditionalOptions,
};

use super::named_windows;
use super::result_names::{folded, last};
use crate::SqlError;
use crate::provider::Provider;
use crate::walk_ast::{Pass, walk};
use with_queries::WithQuery;

/// Expects that every computed column has an alias. `is_retry` is set if the planner has reported an ambiguous name.
pub(crate) fn resolve_names(
    query: &mut Query,
    provider: &Provider<'_>,
    is_retry: bool,
    widened: &[String],
) -> Result<(), SqlError> {
    Resolver { provider, is_retry, widened, with: vec![], scopes: vec![], outermost_used: 0, merges: 0 }
        .query(query, false)
        .map(drop)
}

/// The names of a relation's columns, or `None` if only the planner can determine them.
type ColumnNames = Option<Vec<String>>;

struct Resolver<'a> {
    provider: &'a Provider<'a>,
    is_retry: bool,
    /// The names of the merged columns that must be converted to the common type of both sides.
    widened: &'a [String],
    /// The visible WITH queries, innermost last.
    with: Vec<WithQuery>,
    /// The visible FROM clauses, innermost last.
    scopes: Vec<Scope>,
    /// The lowest index in `scopes` that the current WITH query has referred to.
    outermost_used: usize,
    /// The number of joins with merged columns so far.
    merges: usize,
}

/// The columns of a FROM clause, or of a part of it.
#[derive(Clone, Default)]
struct Scope {
    /// In the order of `*`.
    columns: Vec<InputColumn>,
    relations: Vec<(String, ColumnNames)>,
    /// Some columns are missing from `columns`.
    is_partial: bool,
    /// The planner would expand `*` to other columns.
    needs_expansion: bool,
    /// These are the relations before a LATERAL one. The planner does not prefer them to those of enclosing queries.
    is_before_lateral: bool,
    /// The aliases of the select list. In HAVING and ORDER BY, the planner prefers them to the columns of enclosing queries.
    aliases: Vec<String>,
}

#[derive(Clone)]
struct InputColumn {
    name: String,
    value: Expr,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Relation,
    /// Merged, and equal to the leftmost column of this name, which the planner also chooses for a further `USING`.
    Leftmost,
    /// Merged by a right or full join.
    Either,
}

impl Scope {
    fn has(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name)
    }

    /// The position of the only column with this name.
    fn position(&self, name: &str) -> Option<usize> {
        let mut found = (0..self.columns.len()).filter(|at| self.columns[*at].name == name);
        found.next().filter(|_| found.next().is_none())
    }

    fn names(&self) -> ColumnNames {
        (!self.is_partial).then(|| self.columns.iter().map(|column| column.name.clone()).collect())
    }

    fn relation(&self, name: &str) -> Option<&ColumnNames> {
        self.relations.iter().find(|(own, _)| own == name).map(|(_, columns)| columns)
    }

    fn append(&mut self, other: Self) {
        self.columns.extend(other.columns);
        self.relations.extend(other.relations);
        self.is_partial |= other.is_partial;
        self.needs_expansion |= other.needs_expansion;
    }

    /// Whether `expr` is a column of an enclosing query.
    fn is_outer(&self, expr: &Expr) -> bool {
        match expr {
            _ if self.is_partial => false,
            Expr::Identifier(name) => !self.has(&folded(name)),
            Expr::CompoundIdentifier(parts) => {
                matches!(&parts[..], [table, _] if self.relation(&folded(table)).is_none())
            }
            _ => false,
        }
    }

    fn output_names(&self, projection: &[SelectItem]) -> ColumnNames {
        let names = projection.iter().map(|item| match item {
            SelectItem::Wildcard(options) if is_plain(options) => self.names(),
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options)
                if is_plain(options) =>
            {
                self.relation(&last(name)?)?.clone()
            }
            _ => Some(vec![item_name(item)?]),
        });
        Some(names.collect::<Option<Vec<_>>>()?.concat())
    }
}

impl Resolver<'_> {
    /// `is_lateral` is set if the query's column names are those of a LATERAL relation.
    fn query(&mut self, query: &mut Query, is_lateral: bool) -> Result<ColumnNames, SqlError> {
        let outer = self.with.len();
        if let Some(with) = &mut query.with {
            self.define(with)?;
        }
        let names = if let SetExpr::Select(select) = &mut *query.body {
            let order = match query.order_by.as_mut().map(|order| &mut order.kind) {
                Some(OrderByKind::Expressions(keys)) => &mut keys[..],
                _ => &mut [],
            };
            let scope = self.select(select, order, is_lateral)?;
            let names = scope.output_names(&select.projection);
            if sort_keys::hide_aliases(select, order, &scope, self.is_retry) {
                sort_keys::restore_names(query, names.as_deref().ok_or_else(unknown_columns)?)?;
            }
            names
        } else {
            self.body(&mut query.body, is_lateral)?
        };
        self.with.truncate(outer);
        Ok(names)
    }

    fn body(&mut self, body: &mut SetExpr, is_lateral: bool) -> Result<ColumnNames, SqlError> {
        // A chain of set operations is deep on the left.
        let mut first = body;
        while let SetExpr::SetOperation { left, right, .. } = first {
            self.body(right, false)?;
            first = left;
        }
        match first {
            SetExpr::Select(select) => Ok(self.select(select, &mut [], is_lateral)?.output_names(&select.projection)),
            SetExpr::Query(query) => self.query(query, is_lateral),
            SetExpr::Values(values) => {
                self.expressions(values)?;
                Ok(values.rows.first().map(|row| (1..=row.len()).map(|at| format!("column{at}")).collect()))
            }
            _ => Ok(None),
        }
    }

    fn select(&mut self, select: &mut Select, order: &mut [OrderByExpr], is_lateral: bool) -> Result<Scope, SqlError> {
        named_windows::inline(select, order)?;
        let mut scope = self.tables(select, order)?;
        scope.aliases = select.projection.iter().filter_map(item_name).collect();
        let is_outer =
            |item: &SelectItem| is_lateral && matches!(item, SelectItem::UnnamedExpr(expr) if scope.is_outer(expr));
        let items: Vec<_> = select.projection.iter().map(|item| (item_name(item), is_outer(item))).collect();
        let is_output =
            |key: &Expr| bare_name(key).is_some_and(|key| items.iter().any(|(name, _)| name.as_ref() == Some(&key)));
        self.within(&mut scope, &mut |this| {
            this.expressions(&mut select.projection)?;
            this.expressions(&mut select.selection)?;
            this.expressions(&mut select.having)?;
            if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
                for key in keys {
                    let is_input = bare_name(key).zip(this.scopes.last()).is_some_and(|(name, own)| own.has(&name));
                    if is_input || !is_output(key) {
                        this.expressions(key)?;
                    }
                }
            }
            keys(&mut select.distinct, order).filter(|key| !is_output(key)).try_for_each(|key| this.expressions(key))
        })?;
        for (item, (name, is_outer)) in select.projection.iter_mut().zip(items) {
            if let (SelectItem::UnnamedExpr(expr), Some(name)) = (&*item, name)
                && (is_outer || column_name(expr).is_none())
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) };
            }
        }
        // The planner also omits the columns that a subquery has merged.
        if scope.needs_expansion || self.merges > 0 && !scope.is_partial {
            expand_wildcards(&mut select.projection, &scope)?;
        }
        Ok(scope)
    }

    /// Runs `resolve` with `scope` as the innermost scope.
    fn within<T>(
        &mut self,
        scope: &mut Scope,
        resolve: &mut dyn FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        self.scopes.push(std::mem::take(scope));
        let result = resolve(self);
        *scope = self.scopes.pop().unwrap_or_default();
        result
    }

    fn expressions(&mut self, node: &mut impl VisitMut) -> Result<(), SqlError> {
        walk(node, &mut References { resolver: self, depth: 0 }).break_value().map_or(Ok(()), Err)
    }

    /// The value of the column that `name` refers to, if the planner would not find it.
    fn resolved(&self, name: &str) -> Result<Option<Expr>, SqlError> {
        let Some(level) = self.scopes.iter().rposition(|scope| scope.is_partial || scope.has(name)) else {
            return Ok(None);
        };
        let scope = &self.scopes[level];
        let hides_another = self.scopes[..level].iter().any(|outer| outer.has(name));
        let is_hidden = self.scopes[level + 1..].iter().flat_map(|inner| &inner.aliases).any(|alias| alias == name);
        match scope.position(name).map(|at| &scope.columns[at]) {
            Some(column) if column.origin != Origin::Relation || scope.is_before_lateral || is_hidden => {
                Ok(Some(column.value.clone()))
            }
            // The planner would take the column of the enclosing query.
            None if scope.has(name) && hides_another => {
                Err(SqlError::new("42702", format!("column reference \"{name}\" is ambiguous"))
                    .with_hint("qualify it with the name of its table"))
            }
            _ => Ok(None),
        }
    }
}

/// Replaces the names that the planner would resolve differently, and resolves subqueries.
struct References<'r, 'a> {
    resolver: &'r mut Resolver<'a>,
    depth: usize,
}

impl Pass for References<'_, '_> {
    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        self.depth -= 1;
        if self.depth == 0
            && let Err(error) = self.resolver.query(query, false)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if self.depth > 0 {
            return ControlFlow::Continue(());
        }
        self.resolver.note_level(expr);
        if let Expr::Identifier(name) = expr {
            match self.resolver.resolved(&folded(name)) {
                Ok(Some(value)) => *expr = value,
                Ok(None) => {}
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    }
}

fn expand_wildcards(projection: &mut Vec<SelectItem>, scope: &Scope) -> Result<(), SqlError> {
    for item in std::mem::take(projection) {
        match &item {
            SelectItem::Wildcard(options) if scope.is_partial || !is_plain(options) => return Err(unknown_columns()),
            SelectItem::Wildcard(_) => {
                projection.extend(scope.columns.iter().map(|column| match column.value.clone() {
                    expr @ Expr::CompoundIdentifier(_) => SelectItem::UnnamedExpr(expr),
                    expr => SelectItem::ExprWithAlias { expr, alias: quoted(&column.name) },
                }))
            }
            _ => projection.push(item),
        }
    }
    Ok(())
}

/// The expressions of DISTINCT ON and ORDER BY, in which a name on its own refers to an output column.
fn keys<'a>(distinct: &'a mut Option<Distinct>, order: &'a mut [OrderByExpr]) -> impl Iterator<Item = &'a mut Expr> {
    let on = if let Some(Distinct::On(on)) = distinct { &mut on[..] } else { &mut [] };
    on.iter_mut().chain(order.iter_mut().map(|key| &mut key.expr))
}

/// The planner requires an alias to name all columns or none.
fn renamed(columns: ColumnNames, alias: Option<&TableAlias>) -> ColumnNames {
    let alias = alias.filter(|alias| !alias.columns.is_empty());
    alias.map(|alias| alias.columns.iter().map(|column| folded(&column.name)).collect()).or(columns)
}

fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::UnnamedExpr(expr) => column_name(expr),
        SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
        _ => None,
    }
}

fn column_name(expr: &Expr) -> Option<String> {
    if let Expr::CompoundIdentifier(parts) = expr { parts.last().map(folded) } else { bare_name(expr) }
}

fn bare_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(folded(name)),
        Expr::Nested(inner) => bare_name(inner),
        _ => None,
    }
}

fn is_plain(options: &WildcardAdditionalOptions) -> bool {
    *options == WildcardAdditionalOptions::default()
}

fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

fn unknown_columns() -> SqlError {
    SqlError::unsupported("this query is not supported over a relation with unnamed or duplicate columns")
        .with_hint("name each relation in FROM and its columns: AS t (a, b)")
}
