//! Makes a running query stop soon after it is cancelled, times out or exceeds its memory. For that, a check for such
//! an interruption is inserted above each operator of DataFusion's physical plan, and runs for each batch.
//!
//! Dropping the query would not be enough. A task of DataFusion can process many batches before it returns to the
//! runtime, and can be dropped only then.
//!
//! An operator that could copy many bytes gets its input in smaller pieces, so that it reaches a check before it has used
//! too much memory. `copied_values.rs` decides that for expressions, and `unnest_pieces.rs` for `unnest`.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use daybook_query::{SqlError, check_interruption, to_sql_error};
use futures::{StreamExt, TryStreamExt, stream};

use super::copied_values::CopiedValues;
use super::unnest_pieces::UnnestedLists;

const NAME: &str = "InterruptibleExec";

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
struct InterruptibleExec {
    operator: Plan,
    /// See [`CopiedValues::own_rows_max`].
    own_rows_max: Option<usize>,
    /// Set if the next operator can need smaller batches.
    pieces: Option<Pieces>,
}

#[derive(Clone, Debug)]
enum Pieces {
    Copied(Arc<CopiedValues>),
    Unnested(UnnestedLists),
}

/// Adds a check above each operator of an optimized plan.
pub(crate) fn interruptible(plan: Plan) -> Result<Plan, SqlError> {
    with_checks(plan, None).map_err(to_sql_error)
}

/// Removes the checks, which are every second level, from the indented text of such a plan.
pub(crate) fn without_checks(text: &str) -> String {
    let operators = text.lines().filter(|line| !line.trim_start().starts_with(NAME)).map(|line| {
        let operator = line.trim_start_matches(' ');
        "  ".repeat((line.len() - operator.len()) / 4) + operator + "\n"
    });
    operators.collect()
}

fn with_checks(plan: Plan, pieces: Option<Pieces>) -> Result<Plan> {
    let copied = CopiedValues::of(&plan)?;
    let own_rows_max = copied.own_rows_max();
    let copied = (!copied.is_empty()).then(|| Pieces::Copied(Arc::new(copied)));
    let of_input = UnnestedLists::of(&plan).map(Pieces::Unnested).or(copied);
    let operator = plan.map_children(|input| with_checks(input, of_input.clone()).map(Transformed::yes))?.data;
    Ok(Arc::new(InterruptibleExec { operator, own_rows_max, pieces }))
}

fn with_batch_rows(context: &TaskContext, rows: usize) -> Arc<TaskContext> {
    Arc::new(TaskContext::new(
        context.task_id(),
        context.session_id(),
        context.session_config().clone().with_batch_size(rows),
        context.scalar_functions().clone(),
        context.higher_order_functions().clone(),
        context.aggregate_functions().clone(),
        context.window_functions().clone(),
        context.runtime_env(),
    ))
}

impl Pieces {
    /// Batches that together give the same rows as `rows`, in the same order.
    fn of(self, rows: RecordBatch) -> impl Iterator<Item = Result<RecordBatch>> {
        let mut ahead = vec![rows];
        std::iter::from_fn(move || {
            loop {
                let rows = ahead.pop()?;
                let halves = match &self {
                    Self::Copied(values) => values.halves(&rows),
                    Self::Unnested(lists) => lists.halves(&rows),
                };
                match halves {
                    Ok(Some([first, second])) => ahead.extend([second, first]),
                    other => return Some(other.map(|_| rows)),
                }
            }
        })
    }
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
        self.operator.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.operator]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(Self { operator: children.swap_remove(0), pieces: self.pieces.clone(), ..*self }))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let smaller = self.own_rows_max.filter(|rows| *rows < context.session_config().batch_size());
        let context = smaller.map(|rows| with_batch_rows(&context, rows)).unwrap_or(context);
        let mut rows = self.operator.execute(partition, context)?;
        if let Some(pieces) = self.pieces.clone() {
            let schema = rows.schema();
            let divided = rows.map_ok(move |batch| stream::iter(pieces.clone().of(batch)));
            rows = Box::pin(RecordBatchStreamAdapter::new(schema, divided.try_flatten()));
        }

        let check = |batch| check_interruption().map_err(|error| DataFusionError::External(Box::new(error))).and(batch);
        Ok(Box::pin(RecordBatchStreamAdapter::new(rows.schema(), rows.map(check))))
    }
}
