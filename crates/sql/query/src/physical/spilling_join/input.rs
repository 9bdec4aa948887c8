//! Feeds rows to one of DataFusion's join operators.
//!
//! A join that may continue on disk first reads its input itself, and then runs a copy of DataFusion's operator over
//! rows from memory or from a temporary file. That operator accepts only plans as inputs. `InputExec` is a plan that
//! returns a given stream of rows.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::{Plan, Rows};

pub(super) struct InputExec {
    properties: Arc<PlanProperties>,
    source: Source,
}

enum Source {
    Once(Mutex<Option<Rows>>),
    Plan { plan: Plan, context: Arc<TaskContext>, rows_max: usize },
}

impl InputExec {
    /// Returns `rows` for the one partition that is executed.
    pub fn once(properties: Arc<PlanProperties>, rows: Rows) -> Plan {
        Arc::new(Self { properties, source: Source::Once(Mutex::new(Some(rows))) })
    }

    /// A plan that returns `rows` as its only partition.
    pub fn single(schema: SchemaRef, rows: Rows) -> Plan {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self::once(Arc::new(properties), rows)
    }

    /// Executes `plan` in `context`, and not in that of the join, which has no memory limit. See [`in_slices`] for
    /// `rows_max`.
    pub fn in_context(plan: Plan, context: Arc<TaskContext>, rows_max: usize) -> Plan {
        Arc::new(Self { properties: Arc::clone(plan.properties()), source: Source::Plan { plan, context, rows_max } })
    }
}

/// Divides the batches with more than `rows_max` rows. A join without keys repeats one row of its other input for a
/// whole batch.
pub(super) fn in_slices(rows: Rows, rows_max: usize) -> Rows {
    let slices = rows.map_ok(move |batch| {
        let count = batch.num_rows();
        let slice = move |start: usize| match count <= rows_max {
            true => Ok(batch.clone()),
            false => Ok(batch.slice(start, rows_max.min(count - start))),
        };
        stream::iter((0..count).step_by(rows_max).map(slice))
    });
    slices.try_flatten().boxed()
}

impl fmt::Debug for InputExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for InputExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for InputExec {
    fn name(&self) -> &str {
        "InputExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = match &self.source {
            Source::Plan { plan, context, rows_max } => {
                in_slices(plan.execute(partition, Arc::clone(context))?.boxed(), *rows_max)
            }
            Source::Once(rows) => {
                rows.lock().take().ok_or_else(|| internal_datafusion_err!("a join reads its input twice"))?
            }
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
