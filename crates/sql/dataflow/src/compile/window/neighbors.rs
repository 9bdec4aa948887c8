//! Compiles the window functions (`OVER (…)`) that can be maintained without reading their whole partition.
//!
//! For each call, it determines two things. The *method* says how the value is computed: from the rows of a limited
//! frame, as for `lag`, or by continuing from the previous row, as for `rank` and a cumulative sum. The *reach* says
//! how many rows before and after a row it reads. `operator/window.rs` then recomputes only the rows within that reach
//! of a change. If any call has no such method, the caller falls back to recomputing partitions.
//!
//! For example, `lag(x, 2)` reaches two rows back. A reach has an `Extent` in each direction, which counts rows, groups
//! of peers (`groups`), or a `distance` in the sort key. `groups: Some(0)` means the peers of the row itself.
//!
//! If the rows are ordered by a time with a *watermark*, before which no more rows arrive, the operator gets `Timers`,
//! by which it deletes the rows that no later row can reach.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `input` and the results are
//! indexes into that list. `cache` opens a stored table for the next operator, and `close_partitions` makes an operator
//! delete the partitions whose key is a time that the watermark has passed. The *lineage* of a node is a hash by which
//! its stored state is recognized, and its *finality* says which rows can no longer change. A *fold* is a user-defined
//! aggregate.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, ExprSchemable, SortExpr, Window, WindowFrame, WindowFrameBound, WindowFrameUnits,
};
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, WindowExpr};
use datafusion::physical_planner::create_window_expr;
use daybook_query::{ColumnWatermark, WindowResults, bounded_window, fold_of_window, length_range_us, literal};

use crate::compile::order::sort_key_codec;
use crate::compile::{Compiler, NodeDescription, codec, list, row_codec};
use crate::operator::window::{self as operator, Call, Codecs, Extent, FrameEnd, Method, Reach};
use crate::state::{Sorted, Timers};
use crate::{CompileError, batch_plan};

/// The built-in aggregates that can continue from the results of the previous row, with [`Method::Aggregate`].
const RUNNING_AGGREGATES: [&str; 9] =
    ["count", "sum", "numeric_sum", "avg", "min", "max", "bit_and", "bit_or", "bit_xor"];

impl Compiler<'_> {
    /// Adds an operator for each series of calls with the same partitions and order. `None` if a call reads its whole
    /// partition.
    pub(super) fn window_of_neighbors(
        &mut self,
        window: &Window,
        mut input: usize,
    ) -> Result<Option<usize>, CompileError> {
        for expression in &window.window_expr {
            if self.window_call(expression, window.input.schema(), &mut Vec::new())?.is_none() {
                return Ok(None);
            }
        }

        let mut schema = Arc::clone(window.input.schema());
        for calls in window.window_expr.chunk_by(|one, other| keys_of(one) == keys_of(other)) {
            let part = Window::try_new(calls.to_vec(), Arc::new(batch_plan::leaf(schema)))?;
            input = self.window_operator(&part, input)?;
            schema = part.schema;
        }
        Ok(Some(input))
    }

    fn window_operator(&mut self, window: &Window, input: usize) -> Result<usize, CompileError> {
        let schema = window.input.schema();
        let output = Arc::clone(window.schema.inner());
        let (partition_by, order) = keys_of(&window.window_expr[0]);

        let mut calls = Vec::new();
        let mut types = Vec::new();
        let mut reach = Reach::default();
        for expression in &window.window_expr {
            let (call, of_call) = self.window_call(expression, schema, &mut types)?.expect("the call was checked");
            calls.push(call);
            reach = reach.union(of_call);
        }

        let event_time = self.event_time_order(order, schema, input);
        let timers = event_time.map(|watermark| self.timers("timers", watermark)).transpose()?;
        let partition = self.expressions(partition_by, schema)?;
        let codecs = Codecs {
            partition: self.codec_of(&partition, schema.inner())?,
            order: sort_key_codec(order, schema)?,
            input: codec(schema.inner())?,
            results: row_codec(types.clone())?,
            output: codec(&output)?,
        };
        let operator = operator::Window {
            partition,
            order: self.expressions(&Vec::from_iter(order.iter().map(|key| key.expr.clone())), schema)?,
            calls,
            reach,
            codecs,
            input: Arc::clone(schema.inner()),
            output: Arc::clone(&output),
            rows: Sorted::new(self.cache("sorted")?),
            timers,
            failures: Default::default(),
        };

        let mut computed = self.nodes[input].lineage.expressions(&window.window_expr, schema)?;
        computed.extend(types.iter().map(crate::lineage::Digest::of_type));
        let lineage = self.lineage("window", computed, &[input], &output);
        let key = self.nodes[input].key.clone();
        let node = self.add(
            operator,
            vec![input],
            output,
            key,
            lineage,
            NodeDescription::new("Window", list(&window.window_expr)),
        );

        self.nodes[node].finality = self.nodes[input].finality.after_window(window);
        self.close_partitions(node, partition_by, schema)
    }

    pub(in crate::compile) fn timers(&self, name: &str, watermark: ColumnWatermark) -> Result<Timers, CompileError> {
        Ok(Timers::new(watermark, Sorted::new(self.cache(name)?)))
    }

    /// Appends the types of the call's results to `types`.
    fn window_call(
        &self,
        expression: &Expr,
        schema: &DFSchema,
        types: &mut Vec<DataType>,
    ) -> Result<Option<(Call, Reach)>, CompileError> {
        let Some(call) = super::call(expression) else { return Ok(None) };
        let mut arguments = self.expressions(&call.params.args, schema)?;
        let filter = call.params.filter.as_ref().map(|filter| self.expression(filter, schema)).transpose()?;
        let expression = bounded_window(expression.clone().unalias_nested().data, WindowResults::Collected);
        let context = PhysicalPlanningContext::default();
        let function = create_window_expr(&expression, schema, self.session.execution_props(), &context)?;

        let found = match frame_reach(call, schema) {
            Some(reach) => Some((Method::Frame(function), reach)),
            None => running_method(call, &*function).map(with_running_reach),
        };
        let Some((method, reach)) = found else { return Ok(None) };
        if let (Method::LatestValue(_), [value]) = (&method, &call.params.args[..]) {
            arguments.push(self.expression(&value.clone().is_not_null(), schema)?);
        }

        let start = types.len();
        types.extend(method.result_types(&expression.get_type(schema)?)?);
        Ok(Some((Call { method, arguments, filter, results: start..types.len() }, reach)))
    }

    /// The watermark of the first sort key, if no row can arrive before it. A row with NULL can arrive at any time.
    fn event_time_order(&self, order: &[SortExpr], schema: &DFSchema, input: usize) -> Option<ColumnWatermark> {
        let time = match &order.first().filter(|key| key.asc && !key.nulls_first)?.expr {
            // The planner can wrap the sort key of a `RANGE` frame in this call, whose first argument is the time.
            Expr::ScalarFunction(call) if call.name() == "daybook_range_key" => &call.args[0],
            time => time,
        };
        self.watermark_of(time, schema, input).filter(|_| is_timestamp(time, schema))
    }
}

fn keys_of(call: &Expr) -> (&[Expr], &[SortExpr]) {
    super::call(call).map_or((&[], &[]), |call| (&call.params.partition_by, &call.params.order_by))
}

/// The reach of a call that reads a limited number of neighbors.
fn frame_reach(call: &WindowFunction, schema: &DFSchema) -> Option<Reach> {
    let name = call.fun.name();
    let frame = &call.params.window_frame;
    let reach_of = |bound| bound_reach(bound, call, schema);
    let is_aggregate = matches!(call.fun, datafusion::logical_expr::WindowFunctionDefinition::AggregateUDF(_));

    match name {
        "lag" | "lead" if !ignores_nulls(call) => {
            let offset = call.params.args.get(1).map_or(Some(1), |offset| integer(literal(offset)?))?;
            let extent = Extent { rows: usize::try_from(offset.unsigned_abs()).ok()?, ..Extent::default() };
            Some(one_sided(extent, (name == "lag") == (offset >= 0)))
        }
        // Only the last row of the frame is read, so its unbounded start does not matter.
        "last_value" if !ignores_nulls(call) && includes_start_and_current_row(frame) => reach_of(&frame.end_bound),
        _ if is_aggregate || matches!(name, "first_value" | "last_value" | "nth_value") => {
            Some(reach_of(&frame.start_bound)?.union(reach_of(&frame.end_bound)?))
        }
        _ => None,
    }
}

fn bound_reach(bound: &WindowFrameBound, call: &WindowFunction, schema: &DFSchema) -> Option<Reach> {
    let units = call.params.window_frame.units;
    let mut extent = Extent { groups: (units != WindowFrameUnits::Rows).then_some(0), ..Extent::default() };
    let (WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset)) = bound else {
        return Some(one_sided(extent, true));
    };

    match units {
        WindowFrameUnits::Rows => extent.rows = integer(offset)?.try_into().ok()?,
        WindowFrameUnits::Groups => extent.groups = Some(integer(offset)?.try_into().ok()?),
        WindowFrameUnits::Range => {
            extent.distance = distance(offset, &call.params.order_by, schema)?.try_into().ok()?
        }
    }
    Some(one_sided(extent, matches!(bound, WindowFrameBound::Preceding(_))))
}

/// The offset of a `RANGE` frame, in the units in which its sort key is stored.
fn distance(offset: &ScalarValue, order: &[SortExpr], schema: &DFSchema) -> Option<i128> {
    let [key] = order else { return None };
    match (key.expr.get_type(schema).ok()?, offset) {
        (DataType::Timestamp(TimeUnit::Microsecond, _), _) => {
            // Planning refuses an offset with days in a time zone whose days vary.
            length_range_us(offset, 0).filter(|(least, _)| *least >= 0).map(|(_, greatest)| greatest.into())
        }
        (DataType::Decimal128(_, of_key), ScalarValue::Decimal128(value, _, scale)) if of_key == *scale => *value,
        (of_key, _) if of_key.is_integer() => integer(offset).map(Into::into),
        _ => None,
    }
}

/// Makes a reach with `extent` in one direction. The peers of a row can be on both sides of it, so if the extent
/// includes peers, the other direction gets them too.
fn one_sided(extent: Extent, is_preceding: bool) -> Reach {
    let other = Extent { groups: extent.groups.and(Some(0)), ..Extent::default() };
    if is_preceding {
        Reach { preceding: extent, following: other }
    } else {
        Reach { preceding: other, following: extent }
    }
}

/// The method of a call that continues from the results of the previous row.
fn running_method(call: &WindowFunction, function: &dyn WindowExpr) -> Option<Method> {
    let frame = &call.params.window_frame;
    let end = || match (&frame.end_bound, frame.units) {
        _ if !frame.start_bound.is_unbounded() => None,
        (WindowFrameBound::CurrentRow, WindowFrameUnits::Rows) => Some(FrameEnd::RowsBefore(0)),
        (WindowFrameBound::CurrentRow, _) => Some(FrameEnd::LastPeer),
        (WindowFrameBound::Preceding(rows), WindowFrameUnits::Rows) => {
            Some(FrameEnd::RowsBefore(integer(rows)?.try_into().ok()?))
        }
        _ => None,
    };

    Some(match call.fun.name() {
        "row_number" => Method::RowNumber,
        "rank" => Method::Rank,
        "dense_rank" => Method::DenseRank,
        "first_value" if !ignores_nulls(call) && includes_start_and_current_row(frame) => Method::FirstValue,
        "last_value" if ignores_nulls(call) => Method::LatestValue(end()?),
        "asof_value" => Method::LatestValue(end()?),
        name if (RUNNING_AGGREGATES.contains(&name) || fold_of_window(call).is_some()) && !call.params.distinct => {
            let function = function.as_any().downcast_ref::<PlainAggregateWindowExpr>()?.get_aggregate_expr();
            Method::Aggregate(Box::new(function.clone()), end()?)
        }
        _ => return None,
    })
}

fn with_running_reach(method: Method) -> (Method, Reach) {
    let mut extent = Extent { rows: 1, ..Extent::default() };
    if let Method::LatestValue(end) | Method::Aggregate(_, end) = &method {
        match end {
            FrameEnd::RowsBefore(rows) => extent.rows = extent.rows.max(*rows),
            FrameEnd::LastPeer => extent.groups = Some(0),
        }
    }
    (method, one_sided(extent, true))
}

fn includes_start_and_current_row(frame: &WindowFrame) -> bool {
    frame.start_bound.is_unbounded() && !matches!(frame.end_bound, WindowFrameBound::Preceding(_))
}

fn ignores_nulls(call: &WindowFunction) -> bool {
    call.params.null_treatment == Some(NullTreatment::IgnoreNulls)
}

fn is_timestamp(value: &Expr, schema: &DFSchema) -> bool {
    matches!(value.get_type(schema), Ok(DataType::Timestamp(TimeUnit::Microsecond, _)))
}

/// `None` for NULL, which stands for `UNBOUNDED` in a frame.
fn integer(value: &ScalarValue) -> Option<i64> {
    value.cast_to(&DataType::Int64).ok()?.try_into().ok()
}
