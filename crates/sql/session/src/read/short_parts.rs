//! Runs the `ORDER BY … LIMIT` parts of a large query as short plans, and puts their rows into the plan.
//!
//! A scan of a physical plan cannot end an ordered read early. So for `(SELECT * FROM orders ORDER BY at DESC LIMIT 5)`
//! in a query that also reads much else, the short plan finds the five rows through an index. If it gives up, the plan
//! remains as it was.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_query::{QueryContext, SqlError, to_sql_error, transform_plan};

use crate::read::index_join::in_memory;
use crate::scan::short_plan::{Reading, Refusal, ShortPlan};

/// `plan` must have the values of its parameters. Its own short plan has ended with `refusal`.
pub(crate) async fn with_short_parts(
    plan: LogicalPlan,
    refusal: &Refusal,
    context: &QueryContext,
    reading: Reading<'_>,
) -> Result<LogicalPlan, SqlError> {
    let mut parts = Vec::new();
    let found = plan.apply_with_subqueries(|node| {
        parts.extend(sorted_scan(node).map(|_| node.clone()));
        Ok(TreeNodeRecursion::Continue)
    });
    found.map_err(to_sql_error)?;

    // A part that is the whole query has had too many rows already.
    let mut whole = &plan;
    while let LogicalPlan::Projection(projection) = whole {
        whole = &projection.input;
    }
    let mut done = Vec::from_iter(sorted_scan(whole).filter(|_| matches!(refusal, Refusal::TooManyRows)).cloned());

    // A larger part comes first, and the parts within it are then not needed.
    let mut plan = plan;
    for part in parts {
        let Some(scan) = sorted_scan(&part) else { continue };
        let is_same_mention = |other: &TableScan| Arc::ptr_eq(&other.source, &scan.source);
        if done.iter().any(is_same_mention) {
            continue;
        }
        let Some(rows) = short_rows(&part, context, reading).await else { continue };
        let Some(rows) = in_memory(rows, part.schema(), scan) else { continue };

        let changed = transform_plan(plan, &mut |node| {
            let is_part = sorted_scan(&node).is_some_and(is_same_mention) && node == part;
            Ok(if is_part { Transformed::yes(rows.clone()) } else { Transformed::no(node) })
        });
        plan = changed.map_err(to_sql_error)?.data;
        done.push(scan.clone());
    }
    Ok(plan)
}

async fn short_rows(part: &LogicalPlan, context: &QueryContext, reading: Reading<'_>) -> Option<RecordBatch> {
    let short =
        ShortPlan::compile(part, &|_| None, (Vec::new(), None), context).ok().filter(|short| short.uses_keys)?;
    let rows = short.rows(reading, &[]).await.ok()?;
    let rows = rows.without_effects()?;

    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(part.schema().inner()), rows.columns().to_vec(), &options).ok()
}

/// The scan below `plan`, if that limits its sorted rows, and otherwise only filters and projects them.
fn sorted_scan(mut plan: &LogicalPlan) -> Option<&TableScan> {
    use LogicalPlan::{Filter, Limit, Projection, Sort, SubqueryAlias};
    let has_limit =
        matches!(plan, Limit(own) if own.fetch.is_some()) || matches!(plan, Sort(own) if own.fetch.is_some());
    let mut has_sort = false;
    while has_limit && matches!(plan, Filter(_) | Limit(_) | Projection(_) | Sort(_) | SubqueryAlias(_)) {
        has_sort |= matches!(plan, Sort(_));
        plan = plan.inputs()[0];
    }
    if let (LogicalPlan::TableScan(scan), true) = (plan, has_sort) { Some(scan) } else { None }
}
