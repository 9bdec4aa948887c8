//! An operator that passes its rows on unchanged, and records their keys in a *hint* for a scan.
//!
//! Below `ORDER BY at DESC LIMIT 50`, it keeps the 50 newest times so far. Below a join, it collects the keys of the
//! side that is read first. A scan of the same query reads the hint while it runs, and skips data that cannot affect
//! the result (`scan_hints.rs`).

use std::fmt;
use std::sync::Arc;
use std::task::{Poll, ready};

use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, stream};

use super::Plan;
use super::values::{KeyCollector, NeededValues};

#[derive(Debug)]
pub(super) struct ObserverExec {
    input: Plan,
    key: Arc<dyn PhysicalExpr>,
    needed: NeededValues,
}

impl ObserverExec {
    /// For the keys of a join, `input` must have one partition.
    pub fn above(input: Plan, key: &Arc<dyn PhysicalExpr>, needed: NeededValues) -> Plan {
        Arc::new(Self { input, key: Arc::clone(key), needed })
    }
}

impl DisplayAs for ObserverExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name(), self.key)
    }
}

impl ExecutionPlan for ObserverExec {
    fn name(&self) -> &str {
        "ObserverExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Self::above(children.swap_remove(0), &self.key, self.needed.clone()))
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        visit(&self.key)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut rows = self.input.execute(partition, context)?;
        let key = Arc::clone(&self.key);
        let keys_of = move |batch: &RecordBatch| key.evaluate(batch)?.into_array(batch.num_rows());
        let needed = self.needed.clone();

        let mut collector = KeyCollector::default();
        let observed = stream::poll_fn(move |task| {
            let next = ready!(rows.poll_next_unpin(task)).transpose()?;
            match (&needed, &next) {
                (NeededValues::First(first), Some(batch)) => first.add(&keys_of(batch)?)?,
                (NeededValues::First(_), None) => {}
                (NeededValues::Keys(_), Some(batch)) => collector.add(|| keys_of(batch)),
                (NeededValues::Keys(keys), None) => std::mem::take(&mut collector).finish(keys),
            }
            Poll::Ready(next.map(Ok))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), observed.fuse())))
    }
}
