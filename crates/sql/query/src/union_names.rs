//! Gives the first branch of a union the column names of the union.
//!
//! A physical union takes its names from its first branch. They differ from the logical ones if the optimizer has removed
//! an empty branch before it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{LogicalPlan, Projection};

use crate::subquery_order::columns;
use crate::walk_plan::transform_plan;

pub(crate) fn restore(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    transform_plan(plan, &mut |node| {
        let LogicalPlan::Union(mut union) = node else { return Ok(Transformed::no(node)) };
        let fields = union.schema.fields();
        let is_renamed = |branch: &&mut Arc<LogicalPlan>| {
            branch.schema().fields().iter().zip(fields).any(|(own, wanted)| own.name() != wanted.name())
        };
        let Some(first) = union.inputs.first_mut().filter(is_renamed) else {
            return Ok(Transformed::no(LogicalPlan::Union(union)));
        };
        let values = columns(first).into_iter().zip(union.schema.iter());
        let values = values.map(|(value, (table, field))| value.alias_qualified(table.cloned(), field.name()));
        *first = Arc::new(LogicalPlan::Projection(Projection::try_new(values.collect(), Arc::clone(first))?));
        Ok(Transformed::yes(LogicalPlan::Union(union)))
    })
}
