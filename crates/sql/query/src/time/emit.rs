//! `EMIT ON WINDOW CLOSE`: omits each row of a result until its time window has closed, and no later input can change
//! it. A window closes when the *watermark* reaches its end. That is the time up to which a table assumes that all
//! records have arrived.
//!
//! The clause becomes filters that compare a column with its watermark. These are inserted before the plan is
//! optimized, so a query and a view have the same ones. The search begins at the result, and ends at the first nodes
//! that have such a column. A subquery is treated like a table, so a materialized view gives the same rows whether it
//! is read or computed again.
//!
//! The `Finality` of a node says whether its rows are only added, and has a *bound* for each time column: a watermark
//! plus an offset, below which no row changes any more. A column is *padded* if it can be NULL although the row has a
//! time in another column, as after an outer join. A `TimeCondition` is true when its watermark has reached the least
//! of its columns, each plus an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, JoinType, Result, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::{conjunction, disjunction, split_conjunction};
use datafusion::logical_expr::{Distinct, DistinctOn, Expr, Filter, LogicalPlan, Projection, cast, lit};
use daybook_function::external;
use daybook_text::sqlstate;

use super::calendar_groups::CalendarGroups;
use super::finality::{CLOCK_CAUSE, PlanFinality, TimeColumn, has_subquery};
use super::{EMIT_MARK, TimeCondition, has_zone};
use crate::typing::original;
use crate::walk::node_rule::NodeRule;
use crate::walk::plan::{columns, has_node, on_plan, rewrite, transform_plan, visit_plan_expressions};
use crate::{Finality, Names, SqlError, WatermarkKey};

/// With this offset, every watermark has passed the time. It is used for the matched rows of an outer join.
pub(super) const AT_ONCE_US: i64 = -(1 << 62);

/// When the optimizer reorders inner joins, it adds their conditions to the filter above them. If that is one of these filters,
/// the conditions would stay there, and the joins would keep all rows.
pub(crate) const SEPARATE_FILTERS: NodeRule = NodeRule("separate_emit_filters", |node| {
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    let (own, others): (Vec<_>, Vec<_>) =
        split_conjunction(&filter.predicate).into_iter().partition(|term| TimeCondition::of(term).is_some());
    if own.is_empty() || others.is_empty() {
        return Ok(Transformed::no(node));
    }

    let mut predicates = [others, own].into_iter().filter_map(|terms| conjunction(terms.into_iter().cloned()));
    let filtered = |input: LogicalPlan, predicate| Filter::try_new(predicate, Arc::new(input)).map(LogicalPlan::Filter);
    predicates.try_fold(LogicalPlan::clone(&filter.input), filtered).map(Transformed::yes)
});

/// The parser has left a *mark* for the clause, which is a filter on a special constant. This replaces each mark with
/// the real filters. Fails if a row of the result could still change.
pub(crate) fn insert_filters(plan: LogicalPlan, names: &dyn Names, zone: &str) -> Result<LogicalPlan> {
    let filtered = transform_plan(plan, &mut |node| match node {
        LogicalPlan::Filter(filter) if is_mark(&filter.predicate) => {
            let query = Arc::unwrap_or_clone(filter.input)
                .map_children(on_plan(&mut |query| only_final_rows(query, names, zone)))?;
            match finality(&query.data, names).missing_watermark {
                Some(cause) if !query.transformed => Err(refusal(&cause)),
                _ => Ok(Transformed::yes(query.data)),
            }
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(filtered?.data)
}

/// The finality of a plan that has its filters, but not yet its final types.
pub(crate) fn finality(plan: &LogicalPlan, names: &dyn Names) -> Finality {
    PlanFinality::of_untyped(plan, &|scan| {
        let source = original(&*scan.source).unwrap_or_else(|| Arc::clone(&scan.source));
        names.finality(&*source_as_provider(&source).ok()?)
    })
}

/// Whether `node` is one of these filters. No condition may be moved through it.
pub(crate) fn is_filter(node: &LogicalPlan) -> bool {
    let closes = |term| TimeCondition::of(term).is_some();
    matches!(node, LogicalPlan::Filter(filter) if split_conjunction(&filter.predicate).into_iter().any(closes))
}

/// Returns the watermarks for which `EMIT ON WINDOW CLOSE` waits in `plan`.
pub fn awaited_watermarks(plan: &LogicalPlan) -> Result<BTreeSet<WatermarkKey>> {
    let mut keys = BTreeSet::new();
    visit_plan_expressions(plan, &mut |_, part| {
        if let Some((condition, _)) = TimeCondition::of(part) {
            keys.extend(condition.watermark.keys().cloned());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(keys)
}

/// Replaces the filters of a query by comparisons with the watermarks at its position.
pub(crate) fn with_watermarks(plan: &LogicalPlan, names: &dyn Names) -> Result<LogicalPlan> {
    if !has_node(plan, is_filter) {
        return Ok(plan.clone());
    }

    let mut watermarks_us = BTreeMap::new();
    for key in awaited_watermarks(plan)? {
        watermarks_us.extend(names.watermark_us(&key).map_err(external)?.map(|time_us| (key, time_us)));
    }

    rewrite(plan.clone(), &|expression, _| {
        let Some((condition, times)) = TimeCondition::of(&expression) else { return Ok(Transformed::no(expression)) };
        let reached_us = condition.watermark.at(&watermarks_us);
        let closed = times.iter().zip(&condition.offsets_us).filter_map(|(time, offset_us)| {
            Some(cast(time.clone(), DataType::Int64).lt_eq(lit(reached_us?.saturating_sub(*offset_us))))
        });
        Ok(Transformed::yes(disjunction(closed).unwrap_or_else(|| lit(false))))
    })
}

fn is_mark(predicate: &Expr) -> bool {
    matches!(predicate, Expr::IsNotNull(value) if matches!(&**value, Expr::Literal(ScalarValue::Utf8(Some(text)), _) if text == EMIT_MARK))
}

/// Adds filters to `node` or below it, so that none of its rows changes. A condition on `now()` can still let one expire.
///
/// The search goes down from the result, and puts a filter above the first *candidate* that has a time column with a
/// bound. A node `passes_rows` if it handles each row separately, so that final input gives final output. Any other
/// node is checked after its inputs have got their filters.
fn only_final_rows(node: LogicalPlan, names: &dyn Names, zone: &str) -> Result<Transformed<LogicalPlan>> {
    let node = with_all_columns(node)?;
    let passes_rows = match &node {
        LogicalPlan::Projection(_) | LogicalPlan::Filter(_) => !has_subquery(&node),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) | LogicalPlan::Unnest(_) => true,
        LogicalPlan::Sort(sort) => sort.fetch.is_none(),
        _ => false,
    };

    // The select list and HAVING can fail for an incomplete window, so the filter must be below them, and they are no
    // candidates. Any other condition is one, because it can limit the times in the join or ranking below it.
    let is_candidate = match &node {
        LogicalPlan::Filter(filter) if !matches!(*filter.input, LogicalPlan::Aggregate(_)) => true,
        LogicalPlan::SubqueryAlias(_) => true,
        _ => !passes_rows,
    };
    if is_candidate {
        let rows = finality(&node, names);
        let by_calendar = || CalendarGroups { names, zone }.final_condition(&node);
        if let Some(condition) = final_condition(&node, &rows, names).or_else(by_calendar) {
            return Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(condition, Arc::new(node))?)));
        }
        if rows.is_append_only() {
            return Ok(Transformed::no(node));
        }
    }

    let filtered = node.map_children(on_plan(&mut |input| only_final_rows(input, names, zone)))?;
    if passes_rows {
        return Ok(filtered);
    }

    let rows = finality(&filtered.data, names);
    match rows.change_cause() {
        Some(cause) => Err(refusal(rows.missing_watermark.as_deref().unwrap_or(cause))),
        None => Ok(filtered),
    }
}

/// Moves the select list of `DISTINCT ON` into a projection, because it can omit the time.
fn with_all_columns(node: LogicalPlan) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Distinct(Distinct::On(own)) if own.select_expr != columns(&own.input) => {
            let first = DistinctOn::try_new(own.on_expr, columns(&own.input), own.sort_expr, own.input)?;
            let first = Arc::new(LogicalPlan::Distinct(Distinct::On(first)));
            Projection::try_new(own.select_expr, first).map(LogicalPlan::Projection)
        }
        other => Ok(other),
    }
}

/// The condition under which a row of `node` is emitted. `None` if no column shows that, or if no row needs to wait.
fn final_condition(node: &LogicalPlan, rows: &Finality, names: &dyn Names) -> Option<Expr> {
    let is_time = |column: usize| has_zone(node.schema().field(column).data_type()).is_some();
    let awaited = |is_set: &dyn Fn(usize, &TimeColumn) -> bool| {
        let times =
            rows.times.iter().filter(|(at, time)| is_time(**at) && time.watermark.is_some() && is_set(**at, time));
        let (windows, others): (Vec<_>, Vec<_>) = times.partition(|(_, time)| time.is_window);
        // A row waits for the end of its window, and not only for its own time.
        Some(if windows.is_empty() && !rows.is_append_only() { others } else { windows }).filter(|all| !all.is_empty())
    };

    let times = match node {
        // Each row has the time of at least one side.
        LogicalPlan::Join(join) if join.join_type == JoinType::Full => {
            let of_side = |side: &LogicalPlan, first: usize| {
                let input = finality(side, names);
                awaited(&|at, _| at >= first && input.times.get(&(at - first)).is_some_and(|time| !time.is_padded))
            };
            [of_side(&join.left, 0)?, of_side(&join.right, join.left.schema().fields().len())?].concat()
        }
        _ => awaited(&|_, time| !time.is_padded)?,
    };

    // The filter has one watermark. Each column's bound is at least that watermark plus the column's own offset.
    let bounds = Vec::from_iter(times.iter().filter_map(|(at, time)| Some((**at, time.watermark.as_ref()?))));
    let relative = bounds.iter().map(|(_, bound)| bound.shifted(bound.greatest_offset_us().saturating_neg()));
    let watermark = relative.reduce(|all, next| all.least(&next))?;
    // A bound is the least value that can still change. So a time is final once the bound exceeds it by one
    // microsecond.
    let ends = bounds.iter().map(|(at, bound)| (*at, 1_i64.saturating_sub(bound.greatest_offset_us())));

    let has_window = times.iter().any(|(_, time)| time.is_window);
    // A matched row of an outer join is never retracted, so it need not wait, unless it belongs to a window.
    let matched = rows.times.iter().find(|(at, time)| time.proves_match && is_time(**at) && !has_window);
    let all = columns(node);
    let times = ends.chain(matched.map(|(at, _)| (*at, AT_ONCE_US)));
    Some(TimeCondition::call(watermark, times.map(|(at, offset_us)| (all[at].clone(), offset_us))))
}

fn refusal(cause: &str) -> DataFusionError {
    let message = format!("EMIT ON WINDOW CLOSE cannot determine when a row is final, because {cause}");
    let hint = if cause == CLOCK_CAUSE {
        "to let final rows expire, move the condition to the outermost query, as in HAVING window_end > now() - INTERVAL '7 days'"
    } else {
        "each table needs a watermark, and each join a limit on time or FOR SYSTEM_TIME AS OF. \
         Each GROUP BY needs a window_end, or the event time in date_trunc or cast to date. \
         To process final rows further, put the clause in a subquery"
    };
    external(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message).with_hint(hint))
}
