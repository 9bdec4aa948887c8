//! Checks that an operand may be copied, for rewrites such as that of `x BETWEEN a AND b` into `x >= a AND x <= b`. If
//! `x` calls `random()`, the copies would have different values. And nested copies could make the plan exponentially
//! large. Both cases are refused.

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::Expr;
use daybook_function::{external, failure};
use daybook_text::sqlstate;

use crate::rewrite::repeated_random_value;
use crate::walk::plan::{subquery, visit_plan_expressions};

/// The maximum number of subexpressions in all copies of an operand. Nested copies grow exponentially.
const COPIED_PARTS_MAX: usize = 10_000;

/// Fails if the copies of `value` could have different results, or would be too large.
pub(super) fn check_repeatable(value: &Expr, copies: usize) -> Result<()> {
    let mut parts = 0;
    let mut count = |part: &Expr| {
        parts += 1;
        if part.is_volatile_node() { Err(external(repeated_random_value())) } else { Ok(TreeNodeRecursion::Continue) }
    };
    value.apply(|part| {
        if let Some(inner) = subquery(part) {
            visit_plan_expressions(&inner.subquery, &mut |_, part| count(part))?;
        }
        count(part)
    })?;
    // Any number of copies of a column is no larger than the query.
    if (parts - 1) * copies > COPIED_PARTS_MAX {
        return Err(failure(
            sqlstate::STATEMENT_TOO_COMPLEX,
            "an operand has too many subexpressions; compute it in a subquery in FROM",
        ));
    }
    Ok(())
}
