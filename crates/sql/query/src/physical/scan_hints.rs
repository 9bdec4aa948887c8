//! Tells a running scan which of its rows cannot affect the result, so that it can skip them without decoding.
//!
//! Two operators learn this while the query runs. When `ORDER BY at DESC LIMIT 50` has seen 50 rows, it needs no row that is
//! older than all of them. When a join has read its smaller side, it needs no row of the other side with another key.
//!
//! This module follows the sort key or the join key from such an operator down to a scan, and gives the scan a [`ScanHint`].
//! An [`ObserverExec`] fills the hint with the values that pass into the operator. A column is followed by its position,
//! and only through the operators that are listed here. DataFusion's own rule uses names, which can be ambiguous.
//!
//! Invariant: a scan may ignore a hint. No condition is removed from the plan.

mod observer;
mod values;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{JoinSide, JoinType, NullEquality, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::build_join_schema;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use super::late_columns::FIRST_ROWS_MAX;
use crate::workarounds::barriers::BarrierExec;
use observer::ObserverExec;
pub use values::{FirstValues, JoinKeys, NeededValues};

type Plan = Arc<dyn ExecutionPlan>;

/// A scan that can use a hint accepts it in [`ExecutionPlan::with_new_state`].
#[derive(Clone, Debug)]
pub struct ScanHint {
    /// The position in the output of the scan. If it is an integer, the needed values can have a wider type.
    pub column: usize,
    pub needed: NeededValues,
    /// Whether each row of the scan reaches the operator. The first rows of a sort are then among the first rows of
    /// each part that the scan reads, so it can skip the rest of a part.
    pub is_unfiltered: bool,
}

/// Adds the hints to a finished plan.
pub(super) fn add(plan: Plan) -> Result<Plan> {
    // Its operators run again for each round, with other rows.
    if plan.is::<RecursiveQueryExec>() {
        return Ok(plan);
    }

    let plan = plan.map_children(|input| add(input).map(Transformed::yes))?.data;
    Ok(hinted_sort(&plan).or_else(|| hinted_join(&plan)).unwrap_or(plan))
}

fn hinted_sort(plan: &Plan) -> Option<Plan> {
    let sort = plan.downcast_ref::<SortExec>()?;
    let count = sort.fetch().filter(|count| (1..=FIRST_ROWS_MAX).contains(count))?;
    let key = sort.expr().first();

    let needed = NeededValues::First(Arc::new(FirstValues::new(count, key.options)));
    let hint = ScanHint { column: column_of(&key.expr, sort.input())?, needed: needed.clone(), is_unfiltered: true };
    let input = with_hint(sort.input(), hint)?;
    with_inputs(plan, vec![ObserverExec::above(input, &key.expr, needed)])
}

fn hinted_join(plan: &Plan) -> Option<Plan> {
    use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, RightSemi};
    let join = plan.downcast_ref::<HashJoinExec>()?;
    let needs_only_partners = matches!(join.join_type, Inner | Left | LeftAnti | LeftMark | LeftSemi | RightSemi)
        && join.null_equality == NullEquality::NullEqualsNothing
        && !join.null_aware;
    let has_one_build =
        join.mode == PartitionMode::CollectLeft && join.left.properties().partitioning.partition_count() == 1;
    if !needs_only_partners || !has_one_build {
        return None;
    }

    let mut left = Arc::clone(&join.left);
    let mut right = Arc::clone(&join.right);
    for (left_key, right_key) in join.on.iter().filter(|(left_key, _)| !is_volatile(left_key)) {
        let needed = NeededValues::Keys(Arc::default());
        let hint = |column| ScanHint { column, needed: needed.clone(), is_unfiltered: false };
        if let Some(hinted) = column_of(right_key, &right).and_then(|column| with_hint(&right, hint(column))) {
            left = ObserverExec::above(left, left_key, needed);
            right = hinted;
        }
    }
    if Arc::ptr_eq(&right, &join.right) { None } else { with_inputs(plan, vec![left, right]) }
}

/// `hint.column` is a position in the output of `plan`. `None` if no scan accepts the hint.
fn with_hint(plan: &Plan, hint: ScanHint) -> Option<Plan> {
    if plan.children().is_empty() {
        return plan.with_new_state(Arc::new(hint));
    }

    let (side, column) = source_of(plan, &hint)?;
    let is_unfiltered = hint.is_unfiltered && !plan.is::<FilterExec>() && !plan.is::<HashJoinExec>();
    let is_for_sort = matches!(hint.needed, NeededValues::First(_));
    let mut inputs = Vec::from_iter(plan.children().into_iter().cloned());
    inputs[side] = with_hint(&inputs[side], ScanHint { column, is_unfiltered, ..hint })?;

    // A filter collects a full batch before it returns any row. Until then, the sort would learn nothing.
    match plan.downcast_ref::<FilterExec>().filter(|_| is_for_sort) {
        Some(filter) => with_inputs(&(Arc::new(filter.with_batch_size(1).ok()?) as Plan), inputs),
        None => with_inputs(plan, inputs),
    }
}

/// The input of `plan` from which the column of `hint` comes, and its position there. `None` unless removing the rows with
/// some value from that input only removes the rows with that value from the output.
fn source_of(plan: &Plan, hint: &ScanHint) -> Option<(usize, usize)> {
    let column = hint.column;
    let input = plan.children()[0];
    let is_for_join = matches!(hint.needed, NeededValues::Keys(_));
    if plan.fetch().is_some() {
        return None;
    }

    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let values = projection.expr();
        let has_effects = values.iter().any(|value| is_volatile(&value.expr));
        column_of(&values[column].expr, input).filter(|_| !has_effects).map(|column| (0, column))
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let column = filter.projection().as_ref().map_or(column, |columns| columns[column]);
        (!is_volatile(filter.predicate())).then_some((0, column))
    } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        // A join has read its left input before a sort gets a row.
        source_in_join(join, column).filter(|(side, _)| *side == 1 || is_for_join)
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = aggregate.group_expr();
        let is_plain = is_for_join && groups.is_single() && aggregate.limit_options().is_none();
        let (key, _) = groups.expr().get(column).filter(|_| is_plain)?;
        Some((0, column_of(key, input)?))
    } else {
        let passes_all_rows = plan.is::<BarrierExec>()
            || plan.is::<CoalescePartitionsExec>()
            || plan.is::<CooperativeExec>()
            || plan.is::<ObserverExec>()
            || plan.is::<RepartitionExec>()
            || plan.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() == 0);
        passes_all_rows.then_some((0, column))
    }
}

fn source_in_join(join: &HashJoinExec, column: usize) -> Option<(usize, usize)> {
    use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, Right, RightAnti, RightMark, RightSemi};
    let (_, columns) = build_join_schema(&join.left.schema(), &join.right.schema(), &join.join_type);
    let source = &columns[join.projection.as_ref().map_or(column, |columns| columns[column])];

    // If the join keeps the other side's rows without a partner, removing a row could add such a row.
    match (source.side, join.join_type) {
        _ if join.null_aware => None,
        (JoinSide::Left, Inner | Left | LeftAnti | LeftMark | LeftSemi) => Some((0, source.index)),
        (JoinSide::Right, Inner | Right | RightAnti | RightMark | RightSemi) => Some((1, source.index)),
        _ => None,
    }
}

/// The position of the column of `input` that `value` is. An integer can be cast to a wider type.
fn column_of(value: &Arc<dyn PhysicalExpr>, input: &Plan) -> Option<usize> {
    let Some(cast) = value.downcast_ref::<CastExpr>() else {
        return value.downcast_ref::<Column>().map(Column::index);
    };

    let from = cast.expr().data_type(&input.schema()).ok()?;
    let to = cast.cast_type();
    let is_wider = from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width();
    column_of(cast.expr(), input).filter(|_| is_wider)
}

fn with_inputs(plan: &Plan, inputs: Vec<Plan>) -> Option<Plan> {
    Arc::clone(plan).replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep)).ok()
}
