//! Gives a branch of a union the column names of the union when the optimizer removes the empty branches before it.
//!
//! ```sql
//! SELECT 1 AS d WHERE false UNION SELECT DISTINCT 2 AS c UNION SELECT b FROM (VALUES (2), (3)) v(b) ORDER BY 1
//! -- 2; 3
//! ```

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{LogicalPlan, Projection};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use crate::walk::plan::{columns, transform_plan};

/// A physical union takes its names from its first branch.
pub(crate) fn restore(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    transform_plan(plan, &mut |node| {
        let LogicalPlan::Union(mut union) = node else { return Ok(Transformed::no(node)) };
        let is_renamed = union.inputs.first_mut().map_or(Ok(false), |first| rename(first, &union.schema))?;
        Ok(Transformed::new_transformed(LogicalPlan::Union(union), is_renamed))
    })
}

/// Wraps the rule that removes empty branches. This and later rules look for the columns of the union by name in the first
/// branch that remains.
#[derive(Debug)]
pub(crate) struct ByPosition(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for ByPosition {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, mut plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let is_empty = |branch: &LogicalPlan| matches!(branch, LogicalPlan::EmptyRelation(own) if !own.produce_one_row);
        if let LogicalPlan::Union(union) = &mut plan
            && union.inputs.iter().any(|branch| is_empty(branch))
            && let Some(first) = union.inputs.iter_mut().find(|branch| !is_empty(branch))
        {
            rename(first, &union.schema)?;
        }
        self.0.rewrite(plan, config)
    }
}

/// Returns whether `branch` had other names than `schema`.
fn rename(branch: &mut Arc<LogicalPlan>, schema: &DFSchema) -> Result<bool> {
    if branch.schema().fields().iter().zip(schema.fields()).all(|(own, wanted)| own.name() == wanted.name()) {
        return Ok(false);
    }
    let values = columns(branch).into_iter().zip(schema.iter());
    let values = values.map(|(value, (table, field))| value.alias_qualified(table.cloned(), field.name()));
    *branch = Arc::new(LogicalPlan::Projection(Projection::try_new(values.collect(), Arc::clone(branch))?));
    Ok(true)
}
