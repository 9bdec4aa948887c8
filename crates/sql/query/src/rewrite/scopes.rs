//! Resolves the names in a query that DataFusion's planner would resolve differently from PostgreSQL.
//!
//! A *scope* is the set of columns that one `FROM` clause makes visible. This pass walks the syntax tree with a stack
//! of scopes, and rewrites a name only where the two differ: columns merged by `USING`, wildcards over them, names in
//! `ORDER BY` that are both an input and an output column, and names that occur more than once. All other names are
//! left to the planner, which also reports unknown ones.
//!
//! DataFusion identifies a column by its name and that of its relation, and moves conditions from one level of a query
//! to another. In `SELECT * FROM t WHERE a >= ALL (SELECT a FROM t)`, both sides would then be the inner `t.a`. So a
//! relation gets a *marked* name, with an invisible suffix, if an enclosing query has one of the same name.
//!
//! `grouping_keys` uses the resolved names to complete a `GROUP BY` that has a primary key.

mod grouping_keys;
mod joins;
mod positions;
mod references;
mod select_list;
mod sort_keys;
mod with_queries;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderByExpr, OrderByKind, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableAliasColumnDef,
};
use daybook_text::sqlstate;

use super::result_names::{folded, last};
use super::{named_windows, output_name};
use crate::SqlError;
use crate::bind::provider::Provider;
use grouping_keys::TableColumns;
use with_queries::WithQuery;

/// Rewrites the names in `query`, in which every computed column must already have an alias. `provider` knows the
/// columns of tables. `is_retry` is set if the planner has reported an ambiguous name in an earlier attempt.
pub(crate) fn resolve_names(
    query: &mut Query,
    provider: &Provider<'_>,
    is_retry: bool,
    widened: &[String],
) -> Result<(), SqlError> {
    Resolver { provider, is_retry, widened, with: vec![], scopes: vec![], merges: 0, unnamed: 0 }.query(query).map(drop)
}

/// The planner's names of a relation's columns, or `None` if only the planner can determine them.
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
    /// The number of joins with merged columns so far.
    merges: usize,
    /// The number of subqueries in FROM without an alias so far.
    unnamed: usize,
}

/// The columns of a FROM clause, or of a part of it.
#[derive(Clone, Default)]
struct Scope {
    /// The visible columns, in the order in which `*` lists them.
    columns: Vec<InputColumn>,
    relations: Vec<Relation>,
    /// Some columns are missing from `columns`.
    is_partial: bool,
    /// The planner would expand `*` to other columns.
    needs_expansion: bool,
    /// These are the relations before a LATERAL one. The planner does not prefer them to those of enclosing queries.
    is_before_lateral: bool,
    /// The aliases of the select list. In HAVING and ORDER BY, the planner prefers them to the columns of enclosing queries.
    aliases: Vec<String>,
    /// The columns that subqueries have named without a relation so far.
    named_by_subqueries: Vec<String>,
}

#[derive(Clone)]
struct Relation {
    /// The planner's name, without a schema.
    name: String,
    /// The planner's name, with its schema if it has one.
    qualifier: Vec<Ident>,
    /// The name of a table without an alias, as written. Only such a relation can be referred to with a schema.
    table: Option<Vec<String>>,
    columns: ColumnNames,
    /// Set if each of its rows is one row of a table or a view.
    source: Option<TableColumns>,
}

impl Relation {
    fn is_named(&self, schema: Option<&str>, name: &str) -> bool {
        let is_in =
            |schema| self.table.as_ref().is_some_and(|own| own.iter().nth_back(1).is_none_or(|own| own == schema));
        output_name(&self.name) == name && schema.is_none_or(is_in)
    }

    fn is_renamed(&self) -> bool {
        output_name(&self.name) != self.name
    }

    fn column(&self, name: &str) -> Expr {
        Expr::CompoundIdentifier(self.qualifier.iter().cloned().chain([quoted(name)]).collect())
    }
}

#[derive(Clone)]
struct InputColumn {
    /// The name as the query writes it, without the mark that makes it unique.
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

    fn relation(&self, name: &str) -> Option<&Relation> {
        self.relations.iter().find(|own| own.is_named(None, name))
    }

    fn append(&mut self, other: Self) {
        self.columns.extend(other.columns);
        self.relations.extend(other.relations);
        self.is_partial |= other.is_partial;
        self.needs_expansion |= other.needs_expansion;
    }

    /// Whether `expr` is a column of an enclosing query. Its relation can already have a marked name.
    fn is_outer(&self, expr: &Expr) -> bool {
        match expr {
            _ if self.is_partial => false,
            Expr::Identifier(name) => !self.has(&folded(name)),
            Expr::CompoundIdentifier(parts) => {
                let [table, _] = &parts[..] else { return false };
                let table = folded(table);
                !self.relations.iter().any(|own| own.name == table || own.is_named(None, &table))
            }
            _ => false,
        }
    }
}

impl Resolver<'_> {
    /// Resolves a query, and returns the names of its result columns. `define` makes its `WITH` queries visible.
    fn query(&mut self, query: &mut Query) -> Result<ColumnNames, SqlError> {
        let outer = self.with.len();
        if let Some(with) = &mut query.with {
            self.define(with)?;
        }
        self.expressions(&mut query.limit_clause)?;
        let order = match query.order_by.as_mut().map(|order| &mut order.kind) {
            Some(OrderByKind::Expressions(keys)) => &mut keys[..],
            _ => &mut [],
        };
        order.iter_mut().for_each(|key| positions::without_parentheses(&mut key.expr));
        let names = if let SetExpr::Select(select) = &mut *query.body {
            let scope = self.select(select, order)?;
            let names = scope.output_names(&select.projection);
            // Output columns that would hide an input column from a sort key get other names. An enclosing query then
            // gives them their names back.
            if sort_keys::hide_aliases(select, order, &scope, self.is_retry) {
                sort_keys::restore_names(query, names.as_deref().ok_or_else(unknown_columns)?)?;
            }
            names
        } else {
            let names = self.body(&mut query.body)?;
            let is_repeated = |key: &String| names.iter().flatten().filter(|own| output_name(own) == key).count() > 1;
            if let Some(key) = order.iter().filter_map(|key| bare_name(&key.expr)).find(is_repeated) {
                return Err(references::ambiguous(&key));
            }
            // The planner would accept a column of an enclosing query.
            let is_outer = |key: &String| {
                names.as_ref().is_some_and(|names| !names.iter().any(|own| output_name(own) == key))
                    && self.scopes.iter().any(|scope| scope.has(key))
            };
            if matches!(*query.body, SetExpr::SetOperation { .. })
                && let Some(key) = order.iter().filter_map(|key| bare_name(&key.expr)).find(is_outer)
            {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    format!("\"{key}\" is not a result column of the set operation"),
                ));
            }
            names
        };
        self.with.truncate(outer);
        Ok(names)
    }

    fn body(&mut self, body: &mut SetExpr) -> Result<ColumnNames, SqlError> {
        // A chain of set operations is deep on the left.
        let mut first = body;
        while let SetExpr::SetOperation { left, right, .. } = first {
            self.body(right)?;
            first = left;
        }
        match first {
            SetExpr::Select(select) => Ok(self.select(select, &mut [])?.output_names(&select.projection)),
            SetExpr::Query(query) => self.query(query),
            SetExpr::Values(values) => {
                self.expressions(values)?;
                Ok(values.rows.first().map(|row| (1..=row.len()).map(|at| format!("column{at}")).collect()))
            }
            _ => Ok(None),
        }
    }

    /// Resolves one `SELECT` with the keys of its `ORDER BY`, and returns the scope of its `FROM` clause, which
    /// `tables` computes. A name on its own means an input column in `GROUP BY` if there is one, but a result column in
    /// `ORDER BY` and `DISTINCT ON`. Afterwards, the select list gets its final columns and names, which the steps for
    /// positions and sort keys need.
    fn select(&mut self, select: &mut Select, order: &mut [OrderByExpr]) -> Result<Scope, SqlError> {
        named_windows::inline(select, order)?;
        positions::flatten_groups(select);
        let mut scope = self.tables(select, order)?;
        self.expand_outer_wildcards(&mut select.projection, &scope);
        scope.aliases = select.projection.iter().filter_map(item_name).collect();
        let is_outer = |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(expr) if scope.is_outer(expr));
        let items: Vec<_> = select.projection.iter().map(|item| (item_name(item), is_outer(item))).collect();
        // The names that refer to result columns.
        let mut outputs = Vec::new();
        let names = scope.output_names(&select.projection);
        let names = names.unwrap_or_else(|| scope.aliases.clone());
        positions::number_set_members(select, &scope, &names);
        let output = |key: &Expr| bare_name(key).filter(|key| names.iter().any(|name| output_name(name) == key));
        self.within(&mut scope, &mut |this| {
            for item in &mut select.projection {
                match item {
                    SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _) => {
                        this.wildcard(table)
                    }
                    _ => this.expressions(item)?,
                }
            }
            for condition in [&mut select.selection, &mut select.having, &mut select.qualify] {
                this.expressions(condition)?;
            }
            if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
                for key in keys {
                    match output(key).filter(|name| !this.scopes.last().is_some_and(|own| own.has(name))) {
                        Some(name) => outputs.push(name),
                        None => this.expressions(key)?,
                    }
                }
            }
            for key in keys(&mut select.distinct, order) {
                match output(key) {
                    Some(name) => outputs.push(name),
                    None => this.expressions(key)?,
                }
            }
            Ok(())
        })?;
        // Resolving can have replaced a column by an expression. An alias keeps the name that the item had before.
        for (item, (name, is_outer)) in select.projection.iter_mut().zip(items) {
            if let (SelectItem::UnnamedExpr(expr), Some(name)) = (&*item, name)
                && (is_outer || column_name(expr).as_ref() != Some(&name))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) };
            }
        }
        // The planner also omits the columns that a subquery has merged.
        if scope.needs_expansion || self.merges > 0 && !scope.is_partial {
            scope.expand(&mut select.projection)?;
        }
        scope.replace_window_bounds(&mut select.projection)?;
        scope.distinguish(&mut select.projection, &outputs)?;
        positions::resolve(select, &scope)?;
        grouping_keys::add_dependent_columns(select, order, &scope, self.provider);
        if !self.scopes.is_empty() {
            sort_keys::qualify(select, order, &scope);
        }
        sort_keys::align_distinct_keys(select, order);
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
}

/// The expressions of DISTINCT ON and ORDER BY, in which a name on its own refers to an output column.
fn keys<'a>(distinct: &'a mut Option<Distinct>, order: &'a mut [OrderByExpr]) -> impl Iterator<Item = &'a mut Expr> {
    let on = if let Some(Distinct::On(on)) = distinct { &mut on[..] } else { &mut [] };
    on.iter_mut().chain(order.iter_mut().map(|key| &mut key.expr))
}

/// The names of `columns` under `alias`. The planner requires it to give all columns different names, or to name none.
fn renamed(columns: ColumnNames, alias: &mut TableAlias) -> ColumnNames {
    if alias.columns.is_empty() {
        return columns;
    }
    let given = alias.columns.iter().map(|column| folded(&column.name));
    // The subquery of IN or ARRAY, which has been given an alias, must not have further columns.
    let columns = columns.filter(|_| !alias.name.value.starts_with("daybook_"));
    let mut names: Vec<_> = given.chain(columns.into_iter().flatten().skip(alias.columns.len())).collect();
    select_list::make_unique(&mut names);
    alias.columns.resize(names.len(), TableAliasColumnDef::from_name(""));
    alias.columns.iter_mut().zip(&names).for_each(|(column, name)| column.name = quoted(name));
    Some(names)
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

fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

fn unknown_columns() -> SqlError {
    SqlError::unsupported("this query is not supported over a relation whose columns are not known")
        .with_hint("name each relation in FROM and its columns: AS t (a, b)")
}
