//! Resolves the column names in an expression by PostgreSQL's rules: the innermost `FROM` clause that has the name
//! wins.
//!
//! `Resolver` (in `scopes.rs`) walks a query before DataFusion plans it, and calls `expressions` for its clauses. Its
//! `scopes` have the columns of each `FROM` clause around the expression, innermost last. If some columns of a scope
//! are unknown, it is *partial*, and the search for a name ends there.
//!
//! A name is rewritten only if the planner would find another column or none. In `SELECT id FROM a FULL JOIN b USING
//! (id)`, `id` becomes `coalesce(a.id, b.id)`, the `value` that the scope has for this merged column. In `SELECT
//! (SELECT t.x FROM t) FROM t`, the inner `t` has been renamed with an invisible suffix, which `output_name` removes.
//! So `t.x` gets that suffix too.

use std::ops::ControlFlow;

use datafusion::common::{Column, SchemaError, TableReference, schema_datafusion_err};
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, Query, SelectItem, VisitMut,
};
use daybook_text::sqlstate;

use super::joins::PRESENT;
use super::{Origin, Relation, Resolver, Scope, column_name, folded, last, quoted};
use crate::rewrite::output_name;
use crate::walk::ast::{Pass, walk};
use crate::{SqlError, to_sql_error};

impl Resolver<'_> {
    /// Replaces the names that the planner would resolve differently, and resolves subqueries.
    pub(super) fn expressions(&mut self, node: &mut impl VisitMut) -> Result<(), SqlError> {
        walk(node, &mut References { resolver: self, depth: 0 }).break_value().map_or(Ok(()), Err)
    }

    /// Resolves the `table` of `table.*`.
    pub(super) fn wildcard(&self, table: &mut ObjectName) {
        if let Some(relation) = last(table).and_then(|name| self.relation(None, &name)).filter(|own| own.is_renamed()) {
            *table = vec![quoted(&relation.name)].into();
        }
    }

    /// Replaces `table.*` by its columns if `table` belongs to an enclosing query, where the planner would not look for it.
    pub(super) fn expand_outer_wildcards(&self, projection: &mut Vec<SelectItem>, own: &Scope) {
        for item in std::mem::take(projection) {
            let is_own = own.is_partial || own.expanded(&item).is_some();
            let is_outer = !is_own && matches!(item, SelectItem::QualifiedWildcard(..));
            match self.scopes.iter().rev().filter(|_| is_outer).find_map(|scope| scope.expanded(&item)) {
                Some(columns) => projection.extend(columns),
                None => projection.push(item),
            }
        }
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> Option<&Relation> {
        self.scopes.iter().rev().flat_map(|scope| &scope.relations).find(|own| own.is_named(schema, name))
    }

    /// The value of the column that `name` refers to, if the planner would not find it.
    fn unqualified(&self, name: &str) -> Result<Option<Expr>, SqlError> {
        let Some(level) = self.scopes.iter().rposition(|scope| scope.is_partial || scope.has(name)) else {
            return Ok(None);
        };
        let scope = &self.scopes[level];
        // The planner would prefer an alias in the select list of an inner query to this column.
        let is_hidden = self.scopes[level + 1..].iter().flat_map(|inner| &inner.aliases).any(|alias| alias == name);
        match scope.position(name).map(|at| &scope.columns[at]) {
            Some(column) => {
                // The planner finds a column that is not merged and has kept its name. But from a lateral relation, it
                // does not prefer the preceding relations (`is_before_lateral`) to those of enclosing queries.
                let is_found = column.origin == Origin::Relation && column_name(&column.value).as_deref() == Some(name);
                Ok((!is_found || scope.is_before_lateral || is_hidden).then(|| column.value.clone()))
            }
            None if scope.has(name) => Err(ambiguous(name).with_hint("qualify it with the name of its table")),
            None => Ok(None),
        }
    }

    /// Resolves a name such as `t.x`, and gives its table and its column the names that they have for the planner. A
    /// database and a schema can precede the table, and the fields of a composite value can follow the column.
    fn qualified(&self, parts: &mut Vec<Ident>) -> Result<(), SqlError> {
        let names: Vec<_> = parts.iter().map(folded).collect();
        let schema = |at: usize| names[..at].last().map(String::as_str);
        let mut tables = 0..names.len().saturating_sub(1);
        let Some((at, relation)) = tables.find_map(|at| Some((at, self.relation(schema(at), &names[at])?))) else {
            return Ok(());
        };
        let mut columns = relation.columns.iter().flatten().filter(|own| output_name(own) == names[at + 1]);
        match (columns.next(), columns.next()) {
            (Some(_), Some(_)) => {
                return Err(ambiguous(&names[at + 1]).with_hint("give one of the columns another name with AS"));
            }
            (Some(own), None) if *own != names[at + 1] => parts[at + 1] = quoted(own),
            // An unknown column is reported here, because the planner does not check the parts of a query that it does
            // not need. `PRESENT` is a column that `joins.rs` adds for `count(t.*)`.
            (None, _) if relation.columns.is_some() && names[at + 1] != PRESENT => {
                let valid_fields = relation.columns.iter().flatten().map(Column::from_name).collect();
                let field = Box::new(Column::new(Some(TableReference::bare(&*names[at])), &names[at + 1]));
                return Err(to_sql_error(schema_datafusion_err!(SchemaError::FieldNotFound { field, valid_fields })));
            }
            _ => {}
        }
        // The planner would read a field of an inner column with the name of the relation. A retry marks that column.
        let mut inner = self.scopes.iter().rev().take_while(|scope| scope.relation(&names[0]).is_none());
        let is_hidden = inner.any(|scope| scope.has(&names[0]));
        if is_hidden && at == 0 && !relation.is_renamed() && !self.is_retry {
            return Err(ambiguous(&names[0]).with_hint("give the outer table an alias"));
        }
        if relation.is_renamed() {
            parts.splice(..=at, [quoted(&relation.name)]);
        }
        Ok(())
    }

    /// If `name` is a column of an enclosing query, records that in the scope of that query. `grouping_keys.rs` needs
    /// that to add the column to `GROUP BY`.
    fn note_outer_column(&mut self, name: String) {
        let Some(level) = self.scopes.iter().rposition(|scope| scope.has(&name)) else { return };
        if level + 1 < self.scopes.len() {
            self.scopes[level].named_by_subqueries.push(name);
        }
    }

    fn reference(&mut self, expr: &mut Expr) -> Result<(), SqlError> {
        match expr {
            Expr::Identifier(name) => {
                self.note_outer_column(folded(name));
                if let Some(value) = self.unqualified(&folded(name))? {
                    *expr = value;
                }
            }
            Expr::CompoundIdentifier(parts) => self.qualified(parts)?,
            Expr::QualifiedWildcard(table, _) => self.wildcard(table),
            Expr::Function(function) => {
                let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
                for argument in &mut list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) = argument {
                        self.wildcard(table);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn ambiguous(name: &str) -> SqlError {
    SqlError::new(sqlstate::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
}

/// Visits the names outside of subqueries. Each outermost subquery is passed to the resolver as a whole, because its
/// names need its own scope.
struct References<'r, 'a> {
    resolver: &'r mut Resolver<'a>,
    /// The number of subqueries around the current node.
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
            && let Err(error) = self.resolver.query(query)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if self.depth == 0
            && let Err(error) = self.resolver.reference(expr)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }
}
