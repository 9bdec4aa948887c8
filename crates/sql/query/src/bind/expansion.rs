//! Limits the size of a query with nested views. A view is planned once for each reference to it. If each of 20 views
//! reads the previous one twice, the plan would have a million scans, and planning alone would exhaust the process.
//! Such a query is refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::Query;
use daybook_function::external;
use daybook_text::sqlstate;

use crate::{SqlError, relation_names};

/// Bounds the time for planning the views of a query. A query with repeated names can be planned several times, and
/// each attempt counts.
const LOOKUPS_MAX: usize = 1000;
/// Bounds the later stages. A WITH query that reads a view looks it up once, but is copied for each reference.
const NODES_MAX: usize = 10_000;

/// The number of relations that the views of one query have looked up, at all levels. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lookups(Arc<AtomicUsize>);

impl Lookups {
    /// Counts one more lookup of a relation. Fails with SQLSTATE 54001 at the limit.
    pub fn count(&self) -> Result<(), SqlError> {
        if self.0.fetch_add(1, Ordering::Relaxed) < LOOKUPS_MAX {
            return Ok(());
        }
        Err(too_complex(&format!("its views read more than {LOOKUPS_MAX} relations")))
    }
}

/// Fails if planning `query` would reach the limit of `Lookups`, but plans nothing. `view_of` returns the query of a plain view.
pub fn check_expansion(query: Query, view_of: &dyn Fn(&str) -> Option<Query>) -> Result<(), SqlError> {
    let lookups = Lookups::default();
    let mut inputs = BTreeMap::new();
    let mut ahead = relation_names(query);

    while let Some(name) = ahead.pop() {
        let read = inputs.entry(name).or_insert_with_key(|name| view_of(name).map(relation_names).unwrap_or_default());
        read.iter().try_for_each(|_| lookups.count())?;
        ahead.extend(read.iter().cloned());
    }
    Ok(())
}

/// Fails with SQLSTATE 54001 if `plan` is too large. Each copy of a node counts.
pub(super) fn check_size(plan: &LogicalPlan) -> Result<()> {
    let mut nodes = 0;
    let counted = plan.apply_with_subqueries(|_| {
        nodes += 1;
        if nodes <= NODES_MAX {
            return Ok(TreeNodeRecursion::Continue);
        }
        Err(external(too_complex(&format!("with its views, it needs more than {NODES_MAX} steps"))))
    });
    counted.map(drop)
}

fn too_complex(cause: &str) -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, format!("the statement is too complex: {cause}"))
        .with_hint("a view counts each time it is referred to; make it a materialized view")
}
