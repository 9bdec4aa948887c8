//! Refuses a plan that has become too large while its correlated subqueries were turned into joins. Each of them gets a
//! copy of the plan of its outer rows, so a short query with deep nesting could use all memory during planning.

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use daybook_function::external;
use daybook_text::sqlstate;

use crate::{SqlError, check_interruption};

const NODES_MAX: usize = 4000;

/// Fails with SQLSTATE 54001 if `plan` is too large. Each copy of a node counts. It also notices an interruption.
pub(super) fn check(plan: &LogicalPlan) -> Result<()> {
    check_interruption().map_err(external)?;
    let mut nodes = 0;
    let counted = plan.apply_with_subqueries(|_| {
        nodes += 1;
        if nodes <= NODES_MAX {
            return Ok(TreeNodeRecursion::Continue);
        }
        let message =
            format!("the statement is too complex: its correlated subqueries need more than {NODES_MAX} steps");
        let hint = "write an inner subquery as a join, or make it a materialized view";
        Err(external(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message).with_hint(hint)))
    });
    counted.map(drop)
}
