//! The visible WITH queries.
//!
//! The planner copies a WITH query to each place that reads it. A reference in it to an outer table would then mean any table
//! of that name around the copy, so such a query is refused.

use std::ops::Range;

use datafusion::sql::sqlparser::ast::{Expr, SetExpr, With};

use super::{ColumnNames, Resolver, Scope, folded, item_name, renamed};
use crate::SqlError;

pub(super) struct WithQuery {
    name: String,
    columns: ColumnNames,
    /// The levels from the outermost one that it refers to, up to its own. Empty if it is not correlated.
    outer_levels: Range<usize>,
}

impl Resolver<'_> {
    pub(super) fn define(&mut self, with: &mut With) -> Result<(), SqlError> {
        let level = self.scopes.len();
        for named in &mut with.cte_tables {
            let name = folded(&named.alias.name);
            if with.recursive
                && let SetExpr::SetOperation { left, .. } = &*named.query.body
            {
                let columns = match &**left {
                    SetExpr::Select(first) => first.projection.iter().map(item_name).collect(),
                    _ => None,
                };
                let columns = renamed(columns, Some(&named.alias));
                self.with.push(WithQuery { name: name.clone(), columns, outer_levels: level..level });
            }
            let earlier = std::mem::replace(&mut self.outermost_used, level);
            let columns = renamed(self.query(&mut named.query, false)?, Some(&named.alias));
            self.with.push(WithQuery { name, columns, outer_levels: self.outermost_used..level });
            self.outermost_used = self.outermost_used.min(earlier);
        }
        Ok(())
    }

    /// The columns of the WITH query `name`, if there is one.
    pub(super) fn read_with_query(&mut self, name: &str) -> Result<Option<ColumnNames>, SqlError> {
        let Some(query) = self.with.iter().rfind(|query| query.name == name) else { return Ok(None) };
        let (outer, inner) = (&self.scopes[query.outer_levels.clone()], &self.scopes[query.outer_levels.end..]);
        let mut tables = inner.iter().flat_map(|scope| &scope.relations).map(|(table, _)| table);
        if let Some(table) = tables.find(|table| outer.iter().any(|scope| scope.relation(table).is_some())) {
            return Err(SqlError::unsupported(format!(
                "the correlated WITH query \"{name}\" cannot be read where \"{table}\" names another table"
            ))
            .with_hint("give one of the two tables another alias"));
        }
        if !outer.is_empty() {
            self.outermost_used = self.outermost_used.min(query.outer_levels.start);
        }
        Ok(Some(query.columns.clone()))
    }

    /// Records the level of `expr` if it is a column.
    pub(super) fn note_level(&mut self, expr: &Expr) {
        let has_it = |scope: &Scope| match expr {
            Expr::Identifier(name) => scope.has(&folded(name)),
            Expr::CompoundIdentifier(parts) => {
                matches!(&parts[..], [.., table, _] if scope.relation(&folded(table)).is_some())
            }
            _ => false,
        };
        if let Some(level) = self.scopes.iter().rposition(has_it) {
            self.outermost_used = self.outermost_used.min(level);
        }
    }
}
