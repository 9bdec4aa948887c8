//! Keeps the order of the log for a query that reads the rows of a table as they come, such as `SELECT * FROM t`.
//!
//! SQL promises no such order, but users of PostgreSQL expect the order of their inserts. All other scans use every thread.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{Expr, LogicalPlan};
use daybook_query::{SqlError, on_plan, to_sql_error, transform_plan};

use crate::scan::relations::TopicScan;

/// Marks the scans whose order reaches the client or a window function. A marked `TopicScan`, which reads the records
/// of a topic as rows, uses one thread. A filter, a join, a sort or an aggregate above a scan leaves it unmarked.
pub(crate) fn with_ordered_scans(plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
    let marked = transform_plan(plan, &mut |node| {
        if is_unsorted_window(&node) { in_order(node) } else { Ok(Transformed::no(node)) }
    });
    Ok(marked.and_then(|marked| in_order(marked.data)).map_err(to_sql_error)?.data)
}

fn in_order(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    use LogicalPlan::{Limit, Projection, SubqueryAlias, TableScan, Union};
    plan.transform_down(on_plan(&mut |node| match node {
        Limit(_) | Projection(_) | SubqueryAlias(_) | Union(_) => Ok(Transformed::no(node)),
        _ if is_unsorted_window(&node) => Ok(Transformed::no(node)),
        TableScan(mut scan) => {
            let provider = source_as_provider(&scan.source).ok();
            if let Some(table) = provider.as_ref().and_then(|provider| provider.downcast_ref::<TopicScan>()) {
                scan.source = provider_as_source(Arc::new(TopicScan { is_in_order: true, ..table.clone() }));
            }
            Ok(Transformed::yes(TableScan(scan)))
        }
        _ => Ok(Transformed::new(node, false, TreeNodeRecursion::Jump)),
    }))
}

/// Whether `node` has only windows like that of `row_number() OVER ()`, whose results depend on the order of arrival.
fn is_unsorted_window(node: &LogicalPlan) -> bool {
    let LogicalPlan::Window(window) = node else { return false };
    let sorts = |part: &Expr| {
        let Expr::WindowFunction(call) = part else { return Ok(false) };
        Ok(!call.params.partition_by.is_empty() || !call.params.order_by.is_empty())
    };
    !window.window_expr.iter().any(|call| call.exists(sorts).unwrap_or(true))
}
