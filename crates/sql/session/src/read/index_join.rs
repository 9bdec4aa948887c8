//! Lets a join with few rows on one side look up the other side by its key or an index, instead of scanning it.
//!
//! DataFusion's joins read both inputs completely. For five orders joined with a million customers, that is a scan of
//! all customers. So before the physical plan is built, this file runs the small (*outer*) side, and puts its rows into
//! the plan as a table in memory. The scan of the other (*inner*) side gets their keys as a condition, such as
//! `id IN (3, 17, 42)`, for which `scan/index_scan.rs` uses an index.
//!
//! The join itself stays in the plan, so this never changes an answer. If the outer side has too many rows or fails,
//! the plan remains as it was.
//!
//! `stored_rows` returns the rows on disk that a scan reads, if it reads a materialized view or a table with a key. A
//! `RangeScan` is a way to read them by a key or an index, whose *parts* are its columns or expressions. `with_lookup`
//! pushes conditions down to the first scan of a plan, which uses them only to narrow its search. For a left and a
//! right value, `Sides::order` returns the outer one first. `needs_only_partners` is true if an inner row without a
//! partner has no effect on the result.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchemaRef, Result, ScalarValue};
use datafusion::datasource::{MemTable, TableType, provider_as_source, source_as_provider};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, TableScan, lit};
use datafusion::physical_plan::execute_stream;
use daybook_query::{QueryContext, SqlError, on_plan, to_sql_error, with_lookup};
use futures::TryStreamExt;

use crate::read::interruptible_plan::interruptible;
use crate::scan::computed::{Computed, is_subquery};
use crate::scan::index_scan::{RangeScan, stored_rows};
use crate::scan::join_sides::Sides;

pub(super) const OUTER_ROWS_MAX: usize = 1024;
/// A scan of fewer rows takes about as long as the second physical plan.
const INNER_ROWS_MIN: usize = 1000;
/// A lookup takes about as long as a scan of this many rows.
const ROWS_PER_LOOKUP: usize = 4;
const OUTER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most joins of a query that are tried. Each attempt plans the joins below it again.
pub(super) const JOINS_MAX: usize = 32;

/// The index of the input to follow at each node.
type Path = Vec<usize>;

/// The scans read at the position of the statement, so that must be set.
pub(crate) async fn with_index_joins(mut plan: LogicalPlan, context: &QueryContext) -> Result<LogicalPlan, SqlError> {
    let mut paths = Vec::new();
    find_joins(&plan, &mut Vec::new(), &mut paths);

    // Changing a join invalidates only the paths of the joins below it, and those come earlier in the list.
    for path in paths.into_iter().take(JOINS_MAX) {
        let LogicalPlan::Join(join) = path.iter().fold(&plan, |node, at| node.inputs()[*at]) else { continue };
        for sides in [Sides::OuterIsLeft, Sides::OuterIsRight] {
            if let Some(new) = with_lookups(join, sides, context).await {
                plan = replaced(plan, &path, &LogicalPlan::Join(new)).map_err(to_sql_error)?;
                break;
            }
        }
    }
    Ok(plan)
}

/// Lists the joins with equalities, inner ones first. An extension node, such as a subplan that is computed once for
/// several readers, can occur several times. Its copies must stay equal, so the joins within it are omitted.
fn find_joins(plan: &LogicalPlan, path: &mut Path, found: &mut Vec<Path>) {
    if matches!(plan, LogicalPlan::Extension(_) | LogicalPlan::RecursiveQuery(_)) {
        return;
    }

    for (at, input) in plan.inputs().into_iter().enumerate() {
        path.push(at);
        find_joins(input, path, found);
        path.pop();
    }
    found.extend(matches!(plan, LogicalPlan::Join(join) if !join.on.is_empty()).then(|| path.clone()));
}

fn replaced(plan: LogicalPlan, path: &[usize], new: &LogicalPlan) -> Result<LogicalPlan> {
    let Some((wanted, rest)) = path.split_first() else { return Ok(new.clone()) };
    let mut numbers = 0..;
    let changed = plan.map_children(on_plan(&mut |input| match numbers.next() == Some(*wanted) {
        true => replaced(input, rest, new).map(Transformed::yes),
        false => Ok(Transformed::no(input)),
    }));
    Ok(changed?.data)
}

/// `None` if lookups are not possible or not worthwhile. After a failure, the unchanged plan reports it.
async fn with_lookups(join: &Join, sides: Sides, context: &QueryContext) -> Option<Join> {
    let (outer, inner) = sides.order(&join.left, &join.right);
    let (outer_keys, inner_keys): (Vec<_>, Vec<_>) =
        join.on.iter().map(|(left, right)| sides.order(left, right)).unzip();
    let restricted = |lists: Vec<Vec<Expr>>| {
        let terms = inner_keys.iter().zip(lists).map(|(key, list)| Expr::clone(key).in_list(list, false));
        with_lookup(LogicalPlan::clone(inner), terms.collect()).ok()
    };

    let scan = first_scan(inner).filter(|_| sides.needs_only_partners(join))?;
    let inner_rows = usize::try_from(stored_rows(scan)?.row_count()).ok().filter(|rows| *rows >= INNER_ROWS_MIN)?;
    // Before the outer side is run, a trial with NULL as the keys shows whether the scan could use more parts of a key
    // or an index than it does now.
    let trial = restricted(vec![vec![lit(ScalarValue::Null)]; inner_keys.len()])?;
    if equal_parts(first_scan(&trial)?, context) <= equal_parts(scan, context)
        || !is_cheap(outer, context)
        || !context.is_immutable(outer)
    {
        return None;
    }

    let rows = few_rows(outer, OUTER_ROWS_MAX.min(inner_rows / ROWS_PER_LOOKUP), context).await?;
    let list = |key: &&Expr| {
        let values = Computed::compile(key, outer.schema(), context.state())?.evaluate(&rows, &[])?;
        let values = (0..values.len()).map(|row| ScalarValue::try_from_array(&values, row).ok());
        let values = values.collect::<Option<HashSet<_>>>()?.into_iter().filter(|value| !value.is_null());
        let list = Vec::from_iter(values.map(lit));
        Some(if list.is_empty() { vec![lit(ScalarValue::Null)] } else { list })
    };
    let inner = restricted(outer_keys.iter().map(list).collect::<Option<_>>()?)?;

    let outer = in_memory(rows, outer.schema(), scan)?;
    let (left, right) = sides.order(Arc::new(outer), Arc::new(inner));
    Some(Join { left, right, ..join.clone() })
}

/// A scan of `rows`, which has these `columns` and the name of `scan`.
pub(super) fn in_memory(rows: RecordBatch, columns: &DFSchemaRef, scan: &TableScan) -> Option<LogicalPlan> {
    Some(LogicalPlan::TableScan(TableScan {
        source: provider_as_source(Arc::new(MemTable::try_new(rows.schema(), vec![vec![rows]]).ok()?)),
        projection: None,
        projected_schema: Arc::clone(columns),
        filters: Vec::new(),
        fetch: None,
        skip: None,
        ..scan.clone()
    }))
}

/// The scan that [`with_lookup`] can reach.
fn first_scan(mut plan: &LogicalPlan) -> Option<&TableScan> {
    loop {
        if let LogicalPlan::TableScan(scan) = plan {
            return Some(scan);
        }
        plan = *plan.inputs().first()?;
    }
}

/// The parts of all keys and indexes for which the scan has values.
fn equal_parts(scan: &TableScan, context: &QueryContext) -> usize {
    let Some(view) = stored_rows(scan) else { return 0 };
    RangeScan::all(&view, &scan.filters, &[], context.state()).iter().map(RangeScan::equal_parts).sum()
}

/// Whether `plan` probably reads few rows, and returns its first rows early if it does not.
fn is_cheap(plan: &LogicalPlan, context: &QueryContext) -> bool {
    let is_cheap_scan = |scan: &TableScan| match stored_rows(scan) {
        Some(view) => {
            view.row_count() <= OUTER_ROWS_MAX as u64
                || scan.fetch.is_some_and(|fetch| fetch <= OUTER_ROWS_MAX)
                || !RangeScan::all(&view, &scan.filters, &[], context.state()).is_empty()
        }
        // These are in memory: the rows of a write, and those of an earlier join.
        None => {
            let provider = source_as_provider(&scan.source);
            provider.is_ok_and(|rows| {
                rows.table_type() == TableType::Temporary || rows.downcast_ref::<MemTable>().is_some()
            })
        }
    };

    let is_expensive = |node: &LogicalPlan| {
        use LogicalPlan::{EmptyRelation, Filter, Join, Limit, Projection, SubqueryAlias, Union, Unnest, Values};
        let is_cheap = match node {
            LogicalPlan::TableScan(scan) => is_cheap_scan(scan),
            LogicalPlan::Sort(sort) => sort.fetch.is_some_and(|fetch| fetch <= OUTER_ROWS_MAX),
            EmptyRelation(_) | Filter(_) | Join(_) | Limit(_) | Projection(_) => true,
            SubqueryAlias(_) | Union(_) | Unnest(_) | Values(_) => true,
            _ => false,
        };
        let has_subquery = |expr: &Expr| expr.exists(|part| Ok(is_subquery(part))).unwrap_or(true);
        Ok(!is_cheap || node.expressions().iter().any(has_subquery))
    };
    !plan.exists(is_expensive).unwrap_or(true)
}

/// The result of `plan`, unless it has more than `rows_max` rows.
pub(super) async fn few_rows(plan: &LogicalPlan, rows_max: usize, context: &QueryContext) -> Option<RecordBatch> {
    let physical = interruptible(Box::pin(context.physical(plan)).await.ok()?).ok()?;
    let schema = physical.schema();
    let mut stream = execute_stream(physical, context.task()).ok()?;

    let mut batches = Vec::new();
    let mut rows = 0;
    let mut bytes = 0;
    while let Some(batch) = stream.try_next().await.ok()? {
        rows += batch.num_rows();
        bytes += batch.get_array_memory_size();
        if rows > rows_max || bytes > OUTER_BYTES_MAX {
            return None;
        }
        batches.push(batch);
    }
    concat_batches(&schema, &batches).ok()
}
