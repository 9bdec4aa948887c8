//! Follows a column down a plan, to the node that computes or reads it.

use datafusion::common::JoinType;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// The lowest node that has the column `at` of `plan` unchanged, and its position there. It stops at a join that can
/// replace the column by NULL.
pub(crate) fn origin(mut plan: &LogicalPlan, mut at: usize) -> (&LogicalPlan, usize) {
    loop {
        let below = match plan {
            LogicalPlan::Projection(projection) => {
                let column = unaliased(&projection.expr[at]).try_as_col();
                column.and_then(|column| Some((0, projection.input.schema().maybe_index_of_column(column)?)))
            }
            LogicalPlan::Join(join) => passed_column(plan, at).filter(|(side, _)| {
                !matches!((join.join_type, side), (JoinType::Full, _) | (JoinType::Left, 1) | (JoinType::Right, 0))
            }),
            _ => passed_column(plan, at),
        };
        let Some((side, column)) = below else { return (plan, at) };
        plan = plan.inputs()[side];
        at = column;
    }
}

/// The input and the position there of the column `at`, if `plan` passes on all columns of that input by their names.
pub(crate) fn passed_column(plan: &LogicalPlan, at: usize) -> Option<(usize, usize)> {
    match plan {
        LogicalPlan::Filter(_) | LogicalPlan::Limit(_) | LogicalPlan::Sort(_) => Some((0, at)),
        LogicalPlan::SubqueryAlias(_) => Some((0, at)),
        LogicalPlan::Window(window) => (at < window.input.schema().fields().len()).then_some((0, at)),
        LogicalPlan::Join(join) => {
            let (relation, field) = join.schema.qualified_field(at);
            let position = |input: &LogicalPlan| {
                input.schema().iter().position(|(own, other)| own == relation && other.name() == field.name())
            };
            let sides = [&join.left, &join.right].into_iter().enumerate();
            let is_right = matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark);
            sides.skip(usize::from(is_right)).find_map(|(side, input)| Some((side, position(input)?)))
        }
        _ => None,
    }
}

pub(crate) fn unaliased(mut value: &Expr) -> &Expr {
    while let Expr::Alias(alias) = value {
        value = &alias.expr;
    }
    value
}
