//! Makes a running query stop soon after it is cancelled, times out or exceeds its memory. For that, a check for such
//! an interruption is inserted above each operator of DataFusion's physical plan, and runs for each batch.
//!
//! Dropping the query would not be enough. A task of DataFusion can process many batches before it returns to the
//! runtime, and can be dropped only then.
//!
//! An operator can copy its constants for each row. If they are large, it gets smaller batches, so that it reaches a check
//! before it has used too much memory. So does `unnest`, which copies a row for each element.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use daybook_query::{SqlError, check_interruption, large_constant_bytes, piece_rows, to_sql_error};
use futures::{StreamExt, TryStreamExt, stream};

use super::unnest_pieces::UnnestedLists;

const NAME: &str = "InterruptibleExec";

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
struct InterruptibleExec {
    operator: Plan,
    /// Set if the operator has large constants. It limits the batches that the operator makes itself, as a join does.
    own_rows_max: Option<usize>,
    /// Set if the next operator needs smaller batches.
    pieces: Option<Pieces>,
}

#[derive(Clone, Debug)]
enum Pieces {
    /// The next operator has large constants.
    Rows(usize),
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
    let mut constant_bytes = 0;
    plan.apply_expressions(&mut |expression| {
        constant_bytes += large_constant_bytes(expression);
        Ok(TreeNodeRecursion::Continue)
    })?;

    let own_rows_max = piece_rows(constant_bytes);
    let of_input = UnnestedLists::of(&plan).map(Pieces::Unnested).or(own_rows_max.map(Pieces::Rows));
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

fn in_pieces<P: Iterator<Item = Result<RecordBatch>> + Send + 'static>(
    rows: SendableRecordBatchStream,
    divide: impl Fn(RecordBatch) -> P + Send + 'static,
) -> SendableRecordBatchStream {
    let schema = rows.schema();
    let pieces = rows.map_ok(move |batch| stream::iter(divide(batch)));
    Box::pin(RecordBatchStreamAdapter::new(schema, pieces.try_flatten()))
}

fn slices(batch: RecordBatch, rows_max: usize) -> impl Iterator<Item = Result<RecordBatch>> {
    let count = batch.num_rows();
    (0..count).step_by(rows_max).map(move |start| Ok(batch.slice(start, rows_max.min(count - start))))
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
        rows = match self.pieces.clone() {
            Some(Pieces::Rows(rows_max)) => in_pieces(rows, move |batch| slices(batch, rows_max)),
            Some(Pieces::Unnested(lists)) => in_pieces(rows, move |batch| lists.clone().pieces(batch)),
            None => rows,
        };

        let check = |batch| check_interruption().map_err(|error| DataFusionError::External(Box::new(error))).and(batch);
        Ok(Box::pin(RecordBatchStreamAdapter::new(rows.schema(), rows.map(check))))
    }
}
