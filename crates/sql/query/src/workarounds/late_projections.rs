//! Keeps the physical optimizer from computing an expression for rows that a filter or a limit removes afterwards. The
//! expression can fail for such a row, and the failure would reveal a row that a view hides.
//!
//! ```sql
//! SELECT a, c / b FROM (VALUES (1, 0, 6), (2, 3, 6)) v(a, b, c) WHERE a > 1
//! -- 2|2
//! ```

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;

use crate::physical::PhysicalRule;

/// Wraps the rule that moves projections.
#[derive(Debug)]
pub(crate) struct LateProjections(pub PhysicalRule);

impl PhysicalOptimizerRule for LateProjections {
    /// The rule moves only projections that reduce the number of columns, so the widths show whether one has moved.
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let moved = self.0.optimize(Arc::clone(&plan), config)?;
        Ok(if filtered_widths(&moved)? == filtered_widths(&plan)? { moved } else { plan })
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

/// The numbers of input columns of all filters and limits.
fn filtered_widths(plan: &Arc<dyn ExecutionPlan>) -> Result<Vec<usize>> {
    let mut widths = Vec::new();
    plan.apply(|node| {
        if node.is::<FilterExec>() || node.fetch().is_some() {
            widths.extend(node.children().iter().map(|input| input.schema().fields().len()));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(widths)
}
