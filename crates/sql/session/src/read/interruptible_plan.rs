//! Checks for an interruption whenever a batch passes from one operator to the next.
//!
//! A task of DataFusion can process many batches before it returns to the runtime, and can be dropped only then.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use daybook_query::{SqlError, check_interruption, to_sql_error};
use futures::StreamExt;

const NAME: &str = "InterruptibleExec";

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
struct InterruptibleExec(Plan);

/// Adds a check above each operator of an optimized plan.
pub(crate) fn interruptible(plan: Plan) -> Result<Plan, SqlError> {
    let checked = plan.transform_up(|node| Ok(Transformed::yes(Arc::new(InterruptibleExec(node)) as Plan)));
    Ok(checked.map_err(to_sql_error)?.data)
}

/// Removes the checks, which are every second level, from the indented text of such a plan.
pub(crate) fn without_checks(text: &str) -> String {
    let operators = text.lines().filter(|line| !line.trim_start().starts_with(NAME)).map(|line| {
        let operator = line.trim_start_matches(' ');
        "  ".repeat((line.len() - operator.len()) / 4) + operator + "\n"
    });
    operators.collect()
}

impl DisplayAs for InterruptibleExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAME)
    }
}

impl ExecutionPlan for InterruptibleExec {
    fn name(&self) -> &str {
        NAME
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.0]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(Self(children.swap_remove(0))))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.0.execute(partition, context)?;
        let check = |batch| check_interruption().map_err(|error| DataFusionError::External(Box::new(error))).and(batch);
        Ok(Box::pin(RecordBatchStreamAdapter::new(rows.schema(), rows.map(check))))
    }
}
