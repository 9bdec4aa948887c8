//! Protects the `OFFSET` of a subquery from the physical optimizer.
//!
//! DataFusion moves any outer sort below an offset that has no limit. If there is a limit, it moves only a compatible sort,
//! but lets it keep too few rows. So the real limit is applied first, and the offset gets one that no result reaches.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::logical_plan::{FetchType, SkipType};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};

use crate::walk_plan::transform_plan;

const UNREACHED_ROWS: usize = usize::MAX >> 12;

pub(crate) fn protect(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    // Nothing sorts the rows of the outermost query again.
    if matches!(plan, LogicalPlan::Limit(_)) {
        return plan.map_children(protect);
    }
    transform_plan(plan, &mut |node| {
        if let LogicalPlan::Limit(limit) = &node
            && let (SkipType::Literal(skip @ 1..), FetchType::Literal(fetch)) =
                (limit.get_skip_type()?, limit.get_fetch_type()?)
        {
            let mut rows = LogicalPlanBuilder::from((*limit.input).clone());
            if let Some(fetch) = fetch {
                rows = rows.limit(0, Some(skip.saturating_add(fetch).min(UNREACHED_ROWS)))?;
            }
            return rows.limit(skip, Some(UNREACHED_ROWS))?.build().map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    })
}
