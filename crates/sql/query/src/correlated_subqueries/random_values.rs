//! Refuses a correlated subquery in which all outer rows would wrongly get the same `random()` value. We turn such a
//! subquery into a join, which computes each part only once unless it depends on the outer row.
//!
//! PostgreSQL usually computes random values again for each outer row. It computes an uncorrelated WITH query or
//! subquery only once.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{Query, TableFactor};
use daybook_function::external;

use super::is_correlated;
use crate::SqlError;
use crate::rewrite::folded;
use crate::shared_rows::is_volatile;
use crate::walk::ast::{Pass, walk};

/// The names of the WITH queries of a statement. A plan shows them only as aliases.
#[derive(Default)]
pub(crate) struct WithNames {
    defined: HashSet<String>,
    /// The aliases in FROM, which can be those of other relations.
    aliases: HashSet<String>,
}

impl WithNames {
    pub fn of(query: &mut Query) -> Self {
        let mut names = Self::default();
        // The pass never fails.
        let _ = walk(query, &mut names);
        names
    }

    fn identifies_a_query(&self, alias: &str) -> bool {
        self.defined.contains(alias) && !self.aliases.contains(alias)
    }
}

impl Pass for WithNames {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        self.defined.extend(query.with.iter().flat_map(|with| &with.cte_tables).map(|named| folded(&named.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        if let TableFactor::Derived { alias: Some(alias), .. } | TableFactor::Table { alias: Some(alias), .. } = factor
        {
            self.aliases.insert(folded(&alias.name));
        }
        ControlFlow::Continue(())
    }
}

/// Fails with SQLSTATE 0A000 if a correlated subquery has a volatile step that does not depend on the outer row.
pub(crate) fn refuse_shared_random_values(plan: LogicalPlan, with: &WithNames) -> Result<LogicalPlan> {
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Subquery(own) = node
            && has_shared_values(&own.subquery, with)?
            && is_correlated(&own.subquery)
        {
            let message = "a correlated subquery has random values in a part that does not refer to the outer row";
            let hint =
                "move that part to its own WITH query to compute it once, or refer to the outer row in its WHERE clause";
            return Err(external(SqlError::unsupported(message).with_hint(hint)));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(plan)
}

fn has_shared_values(subquery: &LogicalPlan, with: &WithNames) -> Result<bool> {
    let end = subquery.apply(|node| {
        Ok(match node {
            LogicalPlan::SubqueryAlias(own) if with.identifies_a_query(own.alias.table()) && !is_correlated(node) => {
                TreeNodeRecursion::Jump
            }
            _ if is_volatile(node) && !is_correlated(node) => TreeNodeRecursion::Stop,
            _ => TreeNodeRecursion::Continue,
        })
    })?;
    Ok(end == TreeNodeRecursion::Stop)
}
