//! Gives different names to the scans of a table function.
//!
//! DataFusion computes equal subqueries only once. It compares their scans by name, so it would take `events('a')` for
//! `events('b')`.
//!
//! ```sql
//! SELECT (SELECT count(*) FROM generate_series(1, 2)) AS a, (SELECT count(*) FROM generate_series(1, 3)) AS b
//! -- 2|3
//! ```

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Result, TableReference};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, TableScan};

use crate::walk::plan::transform_plan;

pub(crate) fn distinguish(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut subqueries = 0_usize;
    plan.apply_with_subqueries(|node| {
        subqueries += usize::from(matches!(node, LogicalPlan::Subquery(_)));
        Ok(TreeNodeRecursion::Continue)
    })?;
    // Only two subqueries can be taken for each other.
    if subqueries < 2 {
        return Ok(plan);
    }
    let mut calls: Vec<TableScan> = Vec::new();
    let renamed = transform_plan(plan, &mut |node| {
        let LogicalPlan::TableScan(scan) = &node else { return Ok(Transformed::no(node)) };
        let function = scan.table_name.table();
        if !function.ends_with("()") && function != "generate_series" {
            return Ok(Transformed::no(node));
        }
        // The copies of a WITH query have the same source, and stay equal.
        let known = calls.iter().position(|call| Arc::ptr_eq(&call.source, &scan.source));
        let number = known.unwrap_or(calls.len());
        calls.extend(known.is_none().then(|| scan.clone()));
        if number == 0 {
            return Ok(Transformed::no(node));
        }
        let name = TableReference::bare(format!("{function} {number}"));
        let renamed = LogicalPlanBuilder::scan(name, Arc::clone(&scan.source), scan.projection.clone())?;
        renamed.alias(scan.table_name.clone())?.build().map(Transformed::yes)
    })?;
    Ok(renamed.data)
}
