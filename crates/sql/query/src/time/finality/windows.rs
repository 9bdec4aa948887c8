//! Derives which rows of an aggregate, a window function or `DISTINCT ON` are *final*, so that no later input can
//! change them.
//!
//! The answer is a `Finality`. It says whether rows are only added or can be *retracted*, and gives each time column
//! (`times`) a *bound* (`watermark`), below which no row changes. `nodes.rs` calls the methods `after_…` on the
//! finality of a node's input, and gets that of its output.
//!
//! Suppose that the input is complete up to 10:00 in `at`. A new row affects only its own group or partition, so `GROUP
//! BY at` keeps that bound. So does `sum(x) OVER (ORDER BY at)`, because no row reads a later one. `lead(x) OVER (ORDER
//! BY at)` loses it, because a new row can change a result of any age. All three can retract rows. Only if each new row
//! is the last one of its partition does no result ever change.

use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::{GroupingSet, WindowFunction};
use datafusion::logical_expr::{
    Aggregate, DistinctOn, Expr, SortExpr, Window, WindowFrameBound, WindowFunctionDefinition, lit,
};
use daybook_function::{SESSION_END, SESSION_START};

use super::values::{upper_bound, without_alias};
use super::{EventColumn, Finality, TimeColumn};
use crate::time::constant_length_us;

impl Finality {
    /// The finality of `window`, whose input has these rows.
    #[must_use]
    pub fn after_window(&self, window: &Window) -> Self {
        const CAUSE: &str = "a later row can change the result of a window function, a session or a join at a time";
        let schema = window.input.schema();
        let calls = window.window_expr.iter().map(|call| match without_alias(call) {
            Expr::WindowFunction(call) => Some(&**call),
            _ => None,
        });
        let calls = calls.collect::<Option<Vec<_>>>().unwrap_or_default();
        if !calls.is_empty() && calls.iter().all(|call| self.follows_streams(call, schema)) {
            return self.clone();
        }

        let of_calls = calls.iter().map(|call| {
            let order = if reads_no_later_row(call) { &call.params.order_by[..] } else { &[] };
            self.in_partitions(&call.params.partition_by, order, schema)
        });
        // `union` keeps only what holds for all calls.
        let Some(mut output) = of_calls.reduce(|all, next| all.union(&next)) else { return self.unbounded(CAUSE) };

        for (at, call) in (schema.fields().len()..).zip(&calls) {
            if call.fun.name() == SESSION_END {
                output.times.extend(self.session_end(&calls, schema).map(|end| (at, end)));
            }
        }
        output.retracting(CAUSE)
    }

    pub(super) fn after_distinct_on(&self, distinct: &DistinctOn) -> Self {
        let schema = distinct.input.schema();
        self.in_partitions(&distinct.on_expr, distinct.sort_expr.as_deref().unwrap_or_default(), schema)
            .retracting("a later row can replace the row that DISTINCT ON has chosen")
            .project(&distinct.select_expr, schema)
    }

    /// The finality of `aggregate`, whose input has these rows. It must have calls or grouping sets.
    pub(super) fn after_aggregate(&self, aggregate: &Aggregate) -> Self {
        let keys = match &aggregate.group_expr[..] {
            [Expr::GroupingSet(all @ GroupingSet::GroupingSets(sets))] => {
                // A key that some set omits is NULL in the totals of that set, which a row of any time changes. A
                // constant takes its place, so that it gets no bound.
                let if_common = |key: &Expr| sets.iter().all(|set| set.contains(key)).then(|| key.clone());
                all.distinct_expr().into_iter().map(|key| if_common(key).unwrap_or_else(|| lit(true))).collect()
            }
            keys => keys.to_vec(),
        };

        // `is_padded` says that a row can lack this time although it has another, as after an outer join. The group
        // whose time is NULL is not a window, so the flag is cleared.
        let mut groups = self.project(&keys, aggregate.input.schema());
        groups.times.values_mut().for_each(|time| time.is_padded = false);
        groups.retracting("a later row can change the result of an aggregate")
    }

    /// Whether a new event cannot change the result of `call` for an earlier one. An *event stream* is the ordered
    /// history of one entity. The call must be partitioned by the stream, and ordered by the version or the position of
    /// its events.
    ///
    /// A view reads the partitions of a topic one after another, so an event of another stream can arrive with a lower
    /// position. The order by position is therefore not enough.
    fn follows_streams(&self, call: &WindowFunction, schema: &DFSchema) -> bool {
        let is = |value: &Expr, kind: EventColumn| self.event_column(value, schema) == Some(kind);
        self.is_append_only()
            && reads_no_later_row(call)
            && call.params.partition_by.iter().any(|key| is(key, EventColumn::Stream))
            && call.params.order_by.first().is_some_and(|key| key.asc && is(&key.expr, EventColumn::Sequence))
    }

    /// The bounds after an operator in which a new row affects only its own `partition`, and there only the rows that
    /// follow it in `order`. A partition key that has a bound keeps it, and so does the first other sort key if it is
    /// ascending. A row whose time is NULL can arrive at any time, so the order gives a bound only if such rows come
    /// last.
    fn in_partitions(&self, partition: &[Expr], order: &[SortExpr], schema: &DFSchema) -> Self {
        let first = order.iter().find(|key| !partition.contains(&key.expr));
        let time = first.filter(|key| key.asc && !key.nulls_first).map(|key| &key.expr);

        let bounds = partition.iter().chain(time).filter_map(|key| {
            let watermark = self.watermark_of(key, schema)?;
            let (column, offset_us) = upper_bound(key, schema)?;
            Some((column, watermark.shifted(offset_us.checked_neg()?)))
        });
        self.bounded_by(bounds.collect())
    }

    /// The bound of the end of a session. `SESSION(…)` is rewritten to the window functions `SESSION_START` and
    /// `SESSION_END`, and all `calls` must be these, for the same sessions. A new row changes only the sessions that
    /// end after it, so the bound is one microsecond after that of its time.
    fn session_end(&self, calls: &[&WindowFunction], schema: &DFSchema) -> Option<TimeColumn> {
        let params = &calls.first()?.params;
        let ([time, gap], [order, ..]) = (&params.args[..], &params.order_by[..]) else { return None };
        let is_bound =
            |call: &&WindowFunction| call.params == *params && [SESSION_START, SESSION_END].contains(&call.fun.name());
        if !calls.iter().all(is_bound) || !order.asc || order.expr != *time || constant_length_us(gap)? <= 0 {
            return None;
        }

        let watermark = Some(self.watermark_of(time, schema)?.shifted(1));
        Some(TimeColumn { watermark, is_window: true, ..TimeColumn::default() })
    }
}

/// Whether the result for a row depends only on its peers and on the rows before it.
fn reads_no_later_row(call: &WindowFunction) -> bool {
    let has_no_following = !matches!(call.params.window_frame.end_bound, WindowFrameBound::Following(_));
    match call.fun.name() {
        "row_number" | "rank" | "dense_rank" => true,
        "lag" => call.params.args.get(1).is_none_or(|offset| {
            let offset = without_alias(offset).as_literal();
            matches!(offset, Some(ScalarValue::Int32(Some(0..)) | ScalarValue::Int64(Some(0..))))
        }),
        "first_value" | "last_value" | "nth_value" | "asof_value" => has_no_following,
        _ => has_no_following && matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_)),
    }
}
