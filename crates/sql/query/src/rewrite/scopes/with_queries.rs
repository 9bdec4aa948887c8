//! Tracks which `WITH` queries are visible while the names of a query are resolved.
//!
//! PostgreSQL lets an inner `WITH` query hide an outer one with the same name, but DataFusion's planner refuses that.
//! So the inner one gets a *marked* name, with an invisible suffix, and the references to it are rewritten.
//!
//! The `Resolver` walks a syntax tree before it is planned. Its list `with` has the visible `WITH` queries, innermost
//! last. Its method `query` resolves a query and returns the names of its columns, or `None` if only the planner can
//! determine them. `renamed` applies the column list of an alias to those names, and `output_name` removes a mark.

use datafusion::sql::sqlparser::ast::{SetExpr, With};

use super::{ColumnNames, Resolver, folded, item_name, quoted, renamed};
use crate::SqlError;
use crate::rewrite::output_name;
use crate::rewrite::result_names::marked;

pub(super) struct WithQuery {
    /// Marked if it hides another WITH query, which the planner does not allow, or if it could hide a table in a schema.
    pub name: String,
    pub columns: ColumnNames,
}

impl Resolver<'_> {
    pub(super) fn define(&mut self, with: &mut With) -> Result<(), SqlError> {
        let outer = self.with.len();
        for named in &mut with.cte_tables {
            let mut name = folded(&named.alias.name);
            // The planner would take a query with the name "sales.orders" for the table `orders` in the schema `sales`.
            if name.contains('.') || self.with[..outer].iter().any(|query| query.name == name) {
                name = marked(&name, outer);
                named.alias.name = quoted(&name);
            }
            // A recursive query is visible in its own body, with the columns of its first term.
            if with.recursive
                && let SetExpr::SetOperation { left, .. } = &*named.query.body
            {
                let columns = match &**left {
                    SetExpr::Select(first) => first.projection.iter().map(item_name).collect(),
                    _ => None,
                };
                self.with.push(WithQuery { name: name.clone(), columns: renamed(columns, &mut named.alias) });
            }
            let columns = renamed(self.query(&mut named.query)?, &mut named.alias);
            self.with.push(WithQuery { name, columns });
        }
        Ok(())
    }

    pub(super) fn with_query(&self, name: &str) -> Option<&WithQuery> {
        self.with.iter().rfind(|query| output_name(&query.name) == name)
    }
}
