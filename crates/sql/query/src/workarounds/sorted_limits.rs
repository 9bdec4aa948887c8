//! Places each limit directly above its sort in a physical plan.
//!
//! DataFusion removes a sort if a projection above it omits the sort keys, even if an `OFFSET` above that projection depends
//! on the order.
//!
//! ```sql
//! SELECT sum(a) FROM (SELECT * FROM (VALUES (1, 30), (2, 10), (4, 20)) v(a, b) ORDER BY b OFFSET 1) s
//! -- 5
//! ```

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;

/// Must run before sorts are placed.
#[derive(Debug)]
pub(crate) struct LimitsBelowProjections;

impl PhysicalOptimizerRule for LimitsBelowProjections {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let moved = plan.transform_down(|node| {
            let Some(limit) = node.downcast_ref::<GlobalLimitExec>() else { return Ok(Transformed::no(node)) };
            let Some(projection) = limit.input().downcast_ref::<ProjectionExec>() else {
                return Ok(Transformed::no(node));
            };
            let moved = Arc::new(GlobalLimitExec::new(Arc::clone(projection.input()), limit.skip(), limit.fetch()));
            let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
            Arc::clone(limit.input()).replace_children(vec![moved], options).map(Transformed::yes)
        });
        Ok(moved?.data)
    }

    fn name(&self) -> &str {
        "limits_below_projections"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
