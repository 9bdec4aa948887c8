//! Checks that an operand may be copied, for rewrites such as that of `x BETWEEN a AND b` into `x >= a AND x <= b`. If
//! `x` calls `random()`, the copies would have different values. And nested copies could make the plan exponentially
//! large. Both cases are refused.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::Expr;
use daybook_function::{external, failure};
use daybook_text::sqlstate;

use crate::rewrite::repeated_random_value;
use crate::walk::plan::{subquery, visit_plan_expressions};

/// The maximum number of subexpressions in all copies of an operand. Nested copies grow exponentially.
const COPIED_PARTS_MAX: usize = 10_000;
/// The same for nested calls of `coalesce`, which a chain of full joins with `USING` makes. It allows 15 levels.
const CHOSEN_PARTS_MAX: usize = 200_000;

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
        return Err(too_complex(COPIED_PARTS_MAX));
    }
    Ok(())
}

/// Fails if `value` is a call that would become too large. DataFusion turns `coalesce(a, b)` into a `CASE` that has `a`
/// twice, and so doubles the size with each level.
pub(super) fn check_nested_choices(value: &Expr) -> Result<()> {
    if is_choice(value) && simplified_parts(value)? > CHOSEN_PARTS_MAX {
        Err(too_complex(CHOSEN_PARTS_MAX))
    } else {
        Ok(())
    }
}

fn is_choice(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nvl"))
}

fn simplified_parts(value: &Expr) -> Result<usize> {
    let mut parts = 0;
    let mut last = 0;
    value.apply_children(|operand| {
        last = simplified_parts(operand)?;
        parts += last;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(1 + if is_choice(value) { 2 * parts - last } else { parts })
}

fn too_complex(parts_max: usize) -> DataFusionError {
    let message =
        format!("the copies of an operand exceed {parts_max} subexpressions; compute it in a subquery in FROM");
    failure(sqlstate::STATEMENT_TOO_COMPLEX, message)
}
