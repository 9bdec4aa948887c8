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
/// The same for [`check_doubling`]. It allows 15 levels of `coalesce`, which a chain of full joins with `USING` makes.
const DOUBLED_PARTS_MAX: usize = 200_000;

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
        let message = format!(
            "the copies of an operand exceed {COPIED_PARTS_MAX} subexpressions; compute it in a subquery in FROM"
        );
        return Err(failure(sqlstate::STATEMENT_TOO_COMPLEX, message));
    }
    Ok(())
}

/// Fails if `value` would become too large. DataFusion's optimizer replaces `coalesce(a, b)` and `a BETWEEN b AND c` by
/// expressions that have `a` twice, and so doubles the size with each level.
pub(super) fn check_doubling(value: &Expr) -> Result<()> {
    if doubled_operands(value) == 0 || simplified_parts(value)? <= DOUBLED_PARTS_MAX {
        return Ok(());
    }
    let message = format!(
        "nested coalesce or BETWEEN expands to more than {DOUBLED_PARTS_MAX} subexpressions; write coalesce(a, b, c), or \
         compute an inner part in a subquery in FROM"
    );
    Err(failure(sqlstate::STATEMENT_TOO_COMPLEX, message))
}

/// How many of its first operands are doubled.
fn doubled_operands(value: &Expr) -> usize {
    match value {
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nvl") => call.args.len().saturating_sub(1),
        Expr::Between(_) => 1,
        _ => 0,
    }
}

fn simplified_parts(value: &Expr) -> Result<usize> {
    let mut copies = std::iter::repeat_n(2, doubled_operands(value));
    let mut parts = 1;
    value.apply_children(|operand| {
        parts += copies.next().unwrap_or(1) * simplified_parts(operand)?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(parts)
}
