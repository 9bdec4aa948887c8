//! Computes a `RANGE` frame that ends with `n PRECEDING` only after all rows have arrived.
//!
//! DataFusion assumes that such a frame has no later rows than the current one. If the sort key is NULL, however, the frame
//! includes all other rows with NULL, and these can be in later batches. With batches of 500 rows:
//!
//! ```sql
//! SELECT DISTINCT count(*) OVER (ORDER BY nullif(g, g) RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
//! FROM generate_series(1, 2000) g
//! -- 2000
//! ```

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};

/// Must run after sorts are placed, because that rule chooses the operator of each window again.
#[derive(Debug)]
pub(crate) struct WaitForNullPeers;

impl PhysicalOptimizerRule for WaitForNullPeers {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let replaced = plan.transform_up(|node| match node.downcast_ref::<BoundedWindowAggExec>() {
            Some(window) if window.window_expr().iter().any(|call| ends_early(call.get_window_frame())) => {
                let calls = window.window_expr().to_vec();
                let is_partitioned = !window.partition_keys().is_empty();
                let whole = WindowAggExec::try_new(calls, Arc::clone(window.input()), is_partitioned)?;
                Ok(Transformed::yes(Arc::new(whole) as Arc<dyn ExecutionPlan>))
            }
            _ => Ok(Transformed::no(node)),
        });
        Ok(replaced?.data)
    }

    fn name(&self) -> &str {
        "wait_for_null_peers"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn ends_early(frame: &WindowFrame) -> bool {
    frame.units == WindowFrameUnits::Range && matches!(frame.end_bound, WindowFrameBound::Preceding(_))
}
