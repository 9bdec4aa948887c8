//! Finds out whether each row of a sink of events is computed only from the stream that the row names as its cause.
//!
//! Such a sink appends the rows of a query as new events. An *erasure* of a stream, which deletes a person's data,
//! removes the derived events that name it in their column `cause`. That removes all its data only if no other event
//! was computed from the stream. A query with state usually gives no such guarantee, but a fold with
//! `OVER (PARTITION BY stream ORDER BY version)` does, because it never combines the events of two streams. So do
//! `GROUP BY stream`, and `EXISTS` with equal streams.
//!
//! The check follows the column `cause` from the result down to `events('topic')`. It answers no for every operator that it
//! does not know, and the report of the erasure then says that data can remain.

use datafusion::logical_expr::{Expr, JoinType, LogicalPlan};
use daybook_query::is_barrier;
use daybook_table::Relation;

use crate::plan::compiled::Compiled;

/// Whether the column `cause` of the result is the stream of all events from which its row is computed.
pub(super) fn reads_only_stream_of_cause(compiled: &Compiled) -> bool {
    let ([relation], []) = (&compiled.inputs[..], &compiled.views[..]) else { return false };
    let cause = compiled.plan.schema().as_arrow().index_of("cause");
    matches!(**relation, Relation::Events { topic: Some(_), .. })
        && cause.is_ok_and(|column| is_only_stream(&compiled.plan, column))
}

/// Whether each row of `plan` is computed from the events of one stream, and has the name of that stream in `column`.
fn is_only_stream(plan: &LogicalPlan, column: usize) -> bool {
    match plan {
        LogicalPlan::TableScan(scan) => scan.projected_schema.field(column).name() == "stream",
        LogicalPlan::Projection(projection) => copies_only_stream(&projection.expr[column], &projection.input),
        LogicalPlan::Filter(filter) => is_only_stream(&filter.input, column),
        LogicalPlan::Limit(limit) if is_barrier(plan) => is_only_stream(&limit.input, column),
        LogicalPlan::SubqueryAlias(alias) => is_only_stream(&alias.input, column),
        LogicalPlan::Unnest(unnest) => {
            unnest.dependency_indices.get(column).is_some_and(|source| is_only_stream(&unnest.input, *source))
        }
        LogicalPlan::Window(window) => {
            column < window.input.schema().fields().len()
                && is_only_stream(&window.input, column)
                && window.window_expr.iter().all(|call| is_partitioned_by_stream(call, &window.input))
        }
        LogicalPlan::Join(join) => {
            let is_stream = |(left, right): &(Expr, Expr)| {
                copies_only_stream(left, &join.left) && copies_only_stream(right, &join.right)
            };
            let returned = match join.join_type {
                JoinType::LeftSemi | JoinType::LeftAnti => &join.left,
                JoinType::RightSemi | JoinType::RightAnti => &join.right,
                _ => return false,
            };
            join.on.iter().any(is_stream) && is_only_stream(returned, column)
        }
        LogicalPlan::Aggregate(groups) => {
            groups.group_expr.get(column).is_some_and(|key| copies_only_stream(key, &groups.input))
        }
        _ => false,
    }
}

/// Whether `value` is a column of `input` for which [`is_only_stream`] holds.
fn copies_only_stream(value: &Expr, input: &LogicalPlan) -> bool {
    match value {
        Expr::Alias(alias) => copies_only_stream(&alias.expr, input),
        Expr::Column(column) => {
            input.schema().maybe_index_of_column(column).is_some_and(|index| is_only_stream(input, index))
        }
        _ => false,
    }
}

fn is_partitioned_by_stream(call: &Expr, input: &LogicalPlan) -> bool {
    match call {
        Expr::Alias(alias) => is_partitioned_by_stream(&alias.expr, input),
        Expr::WindowFunction(call) => call.params.partition_by.iter().any(|key| copies_only_stream(key, input)),
        _ => false,
    }
}
