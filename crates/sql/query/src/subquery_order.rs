//! Keeps the effect of `ORDER BY` in a subquery, a `WITH` query or a view. Users rely on it in queries such as
//! `SELECT array_agg(x) FROM (SELECT x FROM t ORDER BY x) s`, although SQL does not promise it.
//!
//! In PostgreSQL, rows keep their order through projections and filters. Parallel and maintained plans have no such
//! order. The sort keys are therefore passed up as additional columns to each node that depends on the order, and that
//! node sorts by them.
//!
//! The elements of `unnest`, the rows of `VALUES` and the branches of `UNION ALL` have an order without any sort. Their
//! positions can become sort keys too, and the argument `elements` says where that is needed. A query reads such rows
//! in their order, so `OfOneRow` covers only a function in `FROM` and `VALUES`. `Numbered` covers all rows of a query
//! that then pass through a join or a sort, and numbers those without a position. A materialized view keeps no order,
//! and needs `All`.

mod append;
mod branches;
mod elements;
mod row_identity;

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Projection, Sort, SortExpr,
    Subquery, Window, WindowFrameUnits,
};
use daybook_function::ORDERED_AGGREGATES;

pub(crate) use append::AppendBranches;
use branches::with_branch_keys;
use elements::{Elements, with_positions, without_ties};
pub(crate) use row_identity::{PastPlaceholders, is_placeholder, replace_placeholders};

use crate::correlated_subqueries::is_correlated;
use crate::shared_rows::depends_on_order;
use crate::walk::plan::{columns, has_node, on_plan, transform_expr, transform_plan};

pub(crate) const POSITIONAL_FUNCTIONS: [&str; 7] =
    ["row_number", "ntile", "lag", "lead", "first_value", "last_value", "nth_value"];
/// Window functions that must not get the order of their subquery. Without `ORDER BY`, they treat all rows as peers.
const RANKING_FUNCTIONS: [&str; 4] = ["rank", "dense_rank", "percent_rank", "cume_dist"];

/// The receiver of a plan's rows.
#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// Sees the order of the rows.
    Client,
    /// Stores the rows without an order.
    MaterializedView,
    /// Decides later whether the order is needed.
    OuterQuery,
}

/// Gives each node that depends on the order of its input a sort by that order. For a client, that includes the result.
pub(crate) fn preserve(plan: LogicalPlan, destination: Destination) -> Result<LogicalPlan> {
    let plan = transform_plan(plan, &mut |node| {
        if !reads_in_order(&node) {
            return Ok(Transformed::no(node));
        }
        let elements = match destination {
            Destination::MaterializedView => Elements::All,
            _ if is_correlated(&node) => Elements::Numbered,
            _ => Elements::OfOneRow,
        };
        Ok(with_order(&node, elements)?.map_or_else(|| Transformed::no(node), Transformed::yes))
    })?
    .data;
    match destination {
        // DISTINCT ON sorts its own result.
        Destination::Client if matches!(plan, LogicalPlan::Distinct(_)) => without_unused_sorts(plan),
        Destination::Client => without_unused_sorts(sorted_again(&plan, Elements::None)?.unwrap_or(plan)),
        Destination::MaterializedView => without_unused_sorts(plan),
        Destination::OuterQuery => Ok(plan),
    }
}

/// Whether the optimized `plan` reads rows that are in order without a sort. Their batches must not be spread over several threads.
pub(crate) fn has_implicit_order(plan: &LogicalPlan) -> bool {
    has_node(plan, elements::is_in_order)
        || returns_branches(plan)
        || has_node(plan, |node| {
            let is_reader = matches!(node, LogicalPlan::Limit(_)) || node.expressions().iter().any(depends_on_order);
            is_reader && node.inputs().into_iter().any(returns_branches)
        })
}

/// Whether the rows of `plan` are in the order of a `UNION ALL`.
fn returns_branches(mut plan: &LogicalPlan) -> bool {
    loop {
        match (plan, &plan.inputs()[..]) {
            (LogicalPlan::Union(_), _) => return true,
            (LogicalPlan::Sort(_) | LogicalPlan::Aggregate(_), _) | (_, [] | [_, _, ..]) => return false,
            (_, [input]) => plan = input,
        }
    }
}

/// Whether the result of `node` depends on the order in which its input arrives.
fn reads_in_order(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Limit(_) => true,
        LogicalPlan::Aggregate(aggregate) => aggregate.aggr_expr.iter().any(needs_order),
        LogicalPlan::Window(window) => window.window_expr.iter().any(needs_order),
        LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.sort_expr.is_none(),
        _ => false,
    }
}

/// Returns a replacement for `node`, which [`reads_in_order`], if its input is sorted.
fn with_order(node: &LogicalPlan, elements: Elements) -> Result<Option<LogicalPlan>> {
    match node {
        LogicalPlan::Limit(limit) => sorted_again(&limit.input, elements)?
            .map(|input| node.with_new_exprs(node.expressions(), vec![input]))
            .transpose(),
        LogicalPlan::Aggregate(aggregate) => {
            let (input, keys) =
                with_keys(&aggregate.input, elements)?.unwrap_or_else(|| ((*aggregate.input).clone(), vec![]));
            let calls = aggregate.aggr_expr.iter().map(|call| ordered(call, &keys)).collect();
            Ok(Some(LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), aggregate.group_expr.clone(), calls)?)))
        }
        LogicalPlan::Window(window) => {
            let Some((mut input, keys)) = with_keys(&window.input, elements)? else { return Ok(None) };
            // The calls of one node must have the same order.
            for call in &window.window_expr {
                input = LogicalPlan::Window(Window::try_new(vec![ordered(call, &keys)], Arc::new(input))?);
            }
            sort(input, keys, node).map(Some)
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let Some((input, keys)) = with_keys(&distinct.input, elements)? else { return Ok(None) };
            let order = distinct.on_expr.iter().map(|key| key.clone().sort(true, false)).chain(keys).collect();
            let distinct = DistinctOn::try_new(
                distinct.on_expr.clone(),
                distinct.select_expr.clone(),
                Some(order),
                Arc::new(input),
            )?;
            Ok(Some(LogicalPlan::Distinct(Distinct::On(distinct))))
        }
        _ => Ok(None),
    }
}

/// Whether the result of an aggregate or window call depends on the order of its rows, although it has no `ORDER BY`.
fn needs_order(call: &Expr) -> bool {
    match call {
        Expr::AggregateFunction(call) => {
            ORDERED_AGGREGATES.contains(&call.func.name()) && call.params.order_by.is_empty()
        }
        Expr::WindowFunction(call) => {
            let name = call.fun.name();
            let frame = &call.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            call.params.order_by.is_empty()
                && frame.units == WindowFrameUnits::Rows
                && !RANKING_FUNCTIONS.contains(&name)
                && (!is_whole || POSITIONAL_FUNCTIONS.contains(&name) || ORDERED_AGGREGATES.contains(&name))
        }
        _ => false,
    }
}

/// Gives `call` the order `keys` if it needs one. It keeps its column name.
fn ordered(call: &Expr, keys: &[SortExpr]) -> Expr {
    let mut ordered = call.clone();
    match &mut ordered {
        // PostgreSQL removes duplicates by sorting.
        Expr::AggregateFunction(own) if needs_order(call) && own.params.distinct => {
            own.params.order_by = own.params.args.iter().take(1).map(|value| value.clone().sort(true, false)).collect();
        }
        Expr::AggregateFunction(own) if needs_order(call) && !keys.is_empty() => own.params.order_by = keys.to_vec(),
        Expr::WindowFunction(own) if needs_order(call) => own.params.order_by = keys.to_vec(),
        _ => return ordered,
    }
    ordered.alias(call.schema_name().to_string())
}

/// Sorts `plan` by the order of its subquery or of its DISTINCT ON, unless it already ends with a sort.
fn sorted_again(plan: &LogicalPlan, elements: Elements) -> Result<Option<LogicalPlan>> {
    let mut node = plan;
    while let LogicalPlan::Projection(Projection { input, .. }) = node {
        node = input;
    }
    // A limit at the top has sorted its own input.
    if matches!(node, LogicalPlan::Sort(own) if !elements::follow_sort(own)) || matches!(plan, LogicalPlan::Limit(_)) {
        return Ok(None);
    }
    with_keys(plan, elements)?.map(|(input, keys)| sort(input, keys, plan)).transpose()
}

/// Sorts `input` and keeps the columns of `original`.
fn sort(input: LogicalPlan, keys: Vec<SortExpr>, original: &LogicalPlan) -> Result<LogicalPlan> {
    project(LogicalPlan::Sort(Sort { expr: keys, input: Arc::new(input), fetch: None }), columns(original))
}

/// If the rows of `plan` are sorted, returns it with the sort keys as additional last columns, and the order by those.
///
/// It first finds the order in or below `plan`, and then rebuilds `plan` so that it passes the keys on. `follow_sort`
/// recognizes a sort after which PostgreSQL expands the set-returning functions of the select list. The positions of
/// their elements then become further keys.
fn with_keys(plan: &LogicalPlan, elements: Elements) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    let (input, keys) = match plan {
        LogicalPlan::Sort(sort) if elements::follow_sort(sort) => {
            let extended = with_keys(&sort.input, elements.max(Elements::Numbered))?;
            let (input, of_elements) = extended.unwrap_or_else(|| ((*sort.input).clone(), vec![]));
            let keys = [sort.expr.clone(), of_elements].concat();
            (LogicalPlan::Sort(Sort { expr: keys.clone(), input: Arc::new(input), fetch: sort.fetch }), keys)
        }
        LogicalPlan::Sort(sort) => (plan.clone(), sort.expr.clone()),
        LogicalPlan::Distinct(Distinct::On(DistinctOn { input, sort_expr: Some(keys), .. })) => {
            (LogicalPlan::clone(input), keys.clone())
        }
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => {
            let Some(sorted) = with_keys(plan.inputs()[0], elements)? else { return Ok(None) };
            sorted
        }
        LogicalPlan::Window(own) if !own.window_expr.iter().any(sorts_rows) => {
            let Some((input, keys)) = with_keys(&own.input, elements)? else { return Ok(None) };
            (LogicalPlan::Window(Window::try_new(own.window_expr.clone(), Arc::new(input))?), keys)
        }
        LogicalPlan::Subquery(lateral) if elements != Elements::None => {
            let Some(sorted) = with_keys(&lateral.subquery, elements)? else { return Ok(None) };
            sorted
        }
        LogicalPlan::Join(join) => return lateral_keys(plan, join, elements),
        LogicalPlan::Union(_) => return with_branch_keys(plan, elements),
        _ => return with_positions(plan, elements),
    };
    let added = keys.iter().zip(unused_names("daybook_sort", plan)).map(|(key, name)| key.expr.clone().alias(name));
    let extended = match plan {
        LogicalPlan::Sort(sort) => match &*sort.input {
            // A subquery in a key refers to the input of the projection.
            LogicalPlan::Projection(own) if keys.iter().any(has_subquery) => {
                let added = added.map(|key| before_projection(key, own)).collect::<Result<Vec<_>>>()?;
                let input = project((*own.input).clone(), [own.expr.clone(), added].concat())?;
                LogicalPlan::Sort(Sort {
                    expr: by_last_columns(&input, &keys),
                    input: Arc::new(input),
                    fetch: sort.fetch,
                })
            }
            _ => project(input, columns(plan).into_iter().chain(added).collect())?,
        },
        LogicalPlan::Window(_) => project(input, columns(plan).into_iter().chain(added).collect())?,
        LogicalPlan::Projection(own) => project(input, own.expr.iter().cloned().chain(added).collect())?,
        LogicalPlan::Distinct(Distinct::On(own)) => {
            let columns = own.select_expr.iter().cloned().chain(added).collect();
            LogicalPlanBuilder::from(input).distinct_on(own.on_expr.clone(), columns, own.sort_expr.clone())?.build()?
        }
        LogicalPlan::SubqueryAlias(own) => LogicalPlanBuilder::from(input).alias(own.alias.clone())?.build()?,
        LogicalPlan::Subquery(own) => LogicalPlan::Subquery(Subquery { subquery: Arc::new(input), ..own.clone() }),
        _ => plan.with_new_exprs(plan.expressions(), vec![input])?,
    };
    let keys = by_last_columns(&extended, &keys);
    Ok(Some((extended, keys)))
}

fn sorts_rows(call: &Expr) -> bool {
    !matches!(call.clone().unalias(), Expr::WindowFunction(own) if own.params.partition_by.is_empty() && own.params.order_by.is_empty())
}

/// The rows of a LATERAL relation follow each other in their own order, for one left row after the other.
fn lateral_keys(plan: &LogicalPlan, join: &Join, elements: Elements) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    if !matches!(join.join_type, JoinType::Inner | JoinType::Left) || !is_correlated(&join.right) {
        return Ok(None);
    }
    let side = |side: &LogicalPlan, elements| {
        with_keys(side, elements).map(|own| own.unwrap_or_else(|| (side.clone(), vec![])))
    };
    let (left, of_left) = side(&join.left, elements)?;
    if of_left.is_empty() && elements == Elements::None {
        return Ok(None);
    }
    let (right, of_right) = side(&join.right, elements.max(Elements::OfOneRow))?;
    // A query keeps the elements of each left row together without a sort.
    let is_implicit = elements < Elements::Numbered
        && !has_node(&right, |node| matches!(node, LogicalPlan::Sort(_) | LogicalPlan::Union(_)));
    if of_left.is_empty() && (of_right.is_empty() || is_implicit) {
        return Ok(None);
    }
    // If two left rows tie, their right rows would be mixed, so `without_ties` numbers the left rows. But row numbers
    // keep conditions from reaching a scan, so unsorted left rows get them only if `elements` requires it.
    let is_numbered = !of_right.is_empty() && (!of_left.is_empty() || elements >= Elements::Numbered);
    let (left, of_left) = if is_numbered { without_ties(left, of_left, elements)? } else { (left, of_left) };
    let keys = [of_left, of_right].concat();
    let added = keys.iter().enumerate().map(|(at, key)| key.expr.clone().alias(format!("daybook_joined{at}")));
    let joined = plan.with_new_exprs(plan.expressions(), vec![left, right])?;
    let extended = project(joined, columns(plan).into_iter().chain(added).collect())?;
    let keys = by_last_columns(&extended, &keys);
    Ok(Some((extended, keys)))
}

/// Expresses `value`, which reads the result of `projection`, in terms of its input.
fn before_projection(value: Expr, projection: &Projection) -> Result<Expr> {
    let replaced = transform_expr(value, &mut |part| {
        let at = part.try_as_col().and_then(|column| projection.schema.maybe_index_of_column(column));
        Ok(at.map_or(Transformed::no(part), |at| Transformed::yes(projection.expr[at].clone().unalias())))
    })?;
    Ok(replaced.data)
}

/// The order by the last columns of `plan`, in the directions of `keys`.
fn by_last_columns(plan: &LogicalPlan, keys: &[SortExpr]) -> Vec<SortExpr> {
    let last = columns(plan).into_iter().skip(plan.schema().fields().len() - keys.len());
    keys.iter().zip(last).map(|(key, column)| key.with_expr(column)).collect()
}

/// Numbered names that no column of `plan` has.
fn unused_names<'a>(prefix: &'a str, plan: &'a LogicalPlan) -> impl Iterator<Item = String> + 'a {
    (0_usize..)
        .map(move |at| format!("{prefix}{at}"))
        .filter(|name| !plan.schema().has_column_with_unqualified_name(name))
}

pub(crate) fn has_subquery(key: &SortExpr) -> bool {
    key.expr.exists(|part| Ok(matches!(part, Expr::ScalarSubquery(_)))).unwrap_or(false)
}

/// Removes the sorts of subqueries, except those that a limit may depend on.
fn without_unused_sorts(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |node| {
        if !matches!(node, LogicalPlan::SubqueryAlias(_)) {
            return Ok(Transformed::no(node));
        }
        let mut has_limit = false;
        node.transform_down(on_plan(&mut |mut node| {
            let is_changed = !has_limit && matches!(node, LogicalPlan::Sort(_));
            if !has_limit && let LogicalPlan::Sort(Sort { input, fetch: None, .. }) = &node {
                node = LogicalPlan::clone(input);
            }
            has_limit |= matches!(node, LogicalPlan::Limit(_));
            Ok(Transformed::new_transformed(node, is_changed))
        }))
    })?;
    Ok(rewritten.data)
}

fn project(input: LogicalPlan, columns: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)
}
