//! Compiles the parts of a plan that depend on the clock or on watermarks.
//!
//! A *watermark* is the time before which a table expects no more rows. In `GROUP BY window_end`, the group of 10:01
//! cannot change once the watermark has passed 10:01. Its window is then *closed*: its state can be deleted, while its
//! row stays in the result. The `finality` of an operator says which of its columns have a watermark.
//!
//! So an aggregate, a join or a window function whose key includes such a time gets a `Closing`, which lists its keys
//! by time (`DueKeys`) and deletes their state. A view with `EMIT ON WINDOW CLOSE` also outputs a row only after its
//! window has closed. The planner expresses that as a `TimeCondition` in a filter, which becomes a `TimeFilter` here,
//! as a comparison with `now()` does. The window calls that the table function `SESSION` has made become a `Sessions`
//! operator.
//!
//! These are methods of `Compiler` (in `compile.rs`), which turns the plan of a materialized view into a list of
//! operators, `self.nodes`. Each operator computes the changes of its output from those of its inputs, and is
//! identified by its index in that list. It calls them for each filter, window, aggregate and join. They hash all that
//! affects the state of an operator into its *lineage*, by which a restarted view recognizes that state.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, DFSchemaRef};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, Join, Projection, Window};
use daybook_query::{
    ColumnWatermark, SESSION_END, SESSION_START, TimeCondition, constant_length_us, needs_guard, uses_clock,
};

use super::window::call;
use super::{Compiler, NodeDescription, NodeOperator, codec, list};
use crate::CompileError;
use crate::closed_windows::Closing;
use crate::lineage::Digest;
use crate::operator::session_windows::Sessions;
use crate::operator::time_filter::{Condition, Conditions};
use crate::state::{DueKeys, Sorted};

impl Compiler<'_> {
    /// The watermark of an expression over the rows of `input`.
    pub(super) fn watermark_of(&self, time: &Expr, schema: &DFSchema, input: usize) -> Option<ColumnWatermark> {
        self.nodes[input].finality.watermark_of(time, schema)
    }

    /// The watermarks of `values`, by their index.
    fn watermarks_of(&self, values: &[Expr], schema: &DFSchema, input: usize) -> BTreeMap<usize, ColumnWatermark> {
        values
            .iter()
            .enumerate()
            .filter_map(|(at, value)| Some((at, self.watermark_of(value, schema, input)?)))
            .collect()
    }

    /// Like [`Self::filter`], for a predicate that can have conditions on time.
    pub(super) fn timed_filter(
        &mut self,
        predicate: &Expr,
        schema: &DFSchema,
        mut input: usize,
    ) -> Result<usize, CompileError> {
        let (timed, others): (Vec<_>, Vec<_>) = split_conjunction(predicate)
            .into_iter()
            .cloned()
            .partition(|term| TimeCondition::of(term).is_some() || uses_clock(term));
        if timed.is_empty() {
            return self.filter(predicate, schema, input);
        }

        // Terms that can fail come last, so that a row outside its time causes no error. The others reduce the state.
        let (last, first): (Vec<_>, Vec<_>) = others.into_iter().partition(|term| needs_guard(term, schema));
        if let Some(first) = conjunction(first) {
            input = self.filter(&first, schema, input)?;
        }

        let mut on_clock = Vec::new();
        for term in timed {
            match TimeCondition::of(&term) {
                Some((condition, times)) => input = self.window_close_filter(&term, condition, times, schema, input)?,
                None => on_clock.push(term),
            }
        }
        if !on_clock.is_empty() {
            return self.clock_filter([on_clock, last].concat(), schema, input);
        }

        conjunction(last).map_or(Ok(input), |last| self.filter(&last, schema, input))
    }

    /// Compiles `term`, a filter of `EMIT ON WINDOW CLOSE` that calls `condition` with `times`.
    fn window_close_filter(
        &mut self,
        term: &Expr,
        condition: &TimeCondition,
        times: &[Expr],
        schema: &DFSchema,
        input: usize,
    ) -> Result<usize, CompileError> {
        let TimeCondition { watermark, offsets_us, .. } = condition;
        let mut parameters = self.nodes[input].lineage.expressions([term], schema)?;
        parameters.extend(offsets_us.iter().map(|offset_us| Digest(*offset_us as u128)));
        // The watermark can be the least of those of several tables, each with an offset, and must then be hashed too.
        // That of a single table has no offset, and the lineage of the input already identifies the table.
        parameters.extend((watermark.keys().count() > 1).then(|| Digest::new(watermark.identity(), [])));

        let sums = self.expressions(times, schema)?.into_iter().zip(offsets_us.iter().copied());
        // A row is output only while the `required` conditions hold, here once the watermark has passed its times.
        // `reported` conditions would add Boolean columns instead.
        let required = vec![Condition { times: sums.collect(), comparison: None }];
        let conditions = Conditions { watermark: Some(watermark.clone()), required, reported: Vec::new() };
        let output = Arc::clone(&self.nodes[input].schema);
        let filter = self.open_time_filter(conditions, input, &output)?;

        let key = self.nodes[input].key.clone();
        let lineage = self.lineage("time filter", parameters, &[input], &output);
        Ok(self.add(filter, vec![input], output, key, lineage, NodeDescription::new("TimeFilter", term)))
    }

    /// Compiles a window node. `reader` is the node above it, if that is a projection.
    pub(super) fn timed_window(&mut self, window: &Window, reader: Option<&Projection>) -> Result<usize, CompileError> {
        let input = self.plan(&window.input)?;
        let node = match SessionCalls::of(window) {
            Some(calls) => self.sessions(window, calls, reader, input)?,
            None => self.window(window, input)?,
        };
        self.nodes[node].finality = self.nodes[input].finality.after_window(window);
        Ok(node)
    }

    /// Adds the operator that gives each row the start or the end of its *session*: a series of rows with the same
    /// keys, which ends at a pause of `gap_us`.
    fn sessions(
        &mut self,
        window: &Window,
        calls: SessionCalls<'_>,
        reader: Option<&Projection>,
        input: usize,
    ) -> Result<usize, CompileError> {
        let SessionCalls { keys, time_column, gap_us, is_end } = calls;
        let schema = window.input.schema();
        let output = Arc::clone(window.schema.inner());
        let of_input = &self.nodes[input];
        let reads_time = |reader: &Projection| {
            reader
                .expr
                .iter()
                .flat_map(Expr::column_refs)
                .any(|column| schema.maybe_index_of_column(column) == Some(time_column))
        };
        // If the input never retracts a row, and nothing reads the time of a single row, the operator need not store
        // those times. It then merges the rows of a session that differ only in their time.
        let merges_rows = self.has_append_layout(&window.input, input) && !reader.is_none_or(reads_time);

        let watermark = of_input.finality.watermark(time_column).cloned();

        let keys = self.expressions(keys, schema)?;
        let sessions = Sessions {
            key_codec: self.codec_of(&keys, schema.inner())?,
            keys,
            time_column,
            gap_us,
            merges_rows,
            is_end,
            codec: codec(schema.inner())?,
            output: Arc::clone(&output),
            rows: Sorted::new(self.cache("sessions")?),
            watermark,
            ends: DueKeys::new(Sorted::new(self.cache("ends")?)),
        };

        let parameters = of_input.lineage.expressions(&window.window_expr, schema)?;
        let key = of_input.key.clone();
        let lineage = self.lineage(format!("sessions {merges_rows}"), parameters, &[input], &output);
        let about = NodeDescription::new("Sessions", list(&window.window_expr));
        Ok(self.add(sessions, vec![input], output, key, lineage, about))
    }

    /// Compiles an aggregate that deletes the groups of closed windows.
    pub(super) fn closing_aggregate(&mut self, aggregate: &Aggregate, input: usize) -> Result<usize, CompileError> {
        let node = self.aggregate(aggregate, input)?;
        let schema = aggregate.input.schema();
        let watermarks = self.watermarks_of(&aggregate.group_expr, schema, input);

        self.close_windows(node, &aggregate.group_expr, schema, &watermarks)?;
        Ok(node)
    }

    /// Compiles a join that deletes the rows of a window once it is closed on both sides.
    pub(super) fn closing_join(&mut self, join: &Join) -> Result<usize, CompileError> {
        let node = self.join(join)?;
        let (&[left, right], false) = (&self.nodes[node].inputs[..], join.null_aware) else { return Ok(node) };

        let mut watermarks = BTreeMap::new();
        for (at, (left_key, right_key)) in join.on.iter().enumerate() {
            if let Some(of_left) = self.watermark_of(left_key, join.left.schema(), left)
                && let Some(of_right) = self.watermark_of(right_key, join.right.schema(), right)
            {
                watermarks.insert(at, of_left.least(&of_right));
            }
        }

        let keys = Vec::from_iter(join.on.iter().map(|(key, _)| key.clone()));
        self.close_windows(node, &keys, join.left.schema(), &watermarks).map(|()| node)
    }

    /// Makes `node` delete the partitions of closed windows.
    pub(super) fn close_partitions(
        &mut self,
        node: usize,
        keys: &[Expr],
        schema: &DFSchemaRef,
    ) -> Result<usize, CompileError> {
        let watermarks = self.watermarks_of(keys, schema, self.nodes[node].inputs[0]);
        self.close_windows(node, keys, schema, &watermarks)?;

        Ok(node)
    }

    /// Gives `node` a `Closing` if one of `keys` is a timestamp with a watermark. `watermarks` has those by the index
    /// of the key. The state of `node` must be stored under `keys`. It must also be the last node that was added,
    /// because the `Closing` stores its keys under the table number in the last entry of `self.stateful`.
    fn close_windows(
        &mut self,
        node: usize,
        keys: &[Expr],
        schema: &DFSchemaRef,
        watermarks: &BTreeMap<usize, ColumnWatermark>,
    ) -> Result<(), CompileError> {
        let times =
            watermarks.iter().filter(|(at, _)| matches!(keys[**at].get_type(schema), Ok(DataType::Timestamp(..))));
        // If several keys have a watermark, the one with the greatest offset is used, because it is reached first.
        let Some(((column, watermark), (number, _))) =
            times.max_by_key(|(_, watermark)| watermark.offset_us()).zip(self.stateful.last())
        else {
            return Ok(());
        };

        let key_codec = self.codec_of(&self.expressions(keys, schema)?, schema.inner())?;
        let keys = DueKeys::new(Sorted::new(self.cache_of(*number, "closing")?));
        if let NodeOperator::Other(operator) = &mut self.nodes[node].operator {
            // A state records its new keys only after the first call of this method. The `Closing` needs them.
            operator.states_mut().into_iter().for_each(|state| drop(state.take_new_keys()));
            self.nodes[node].closing = Some(Closing { key_codec, column: *column, watermark: watermark.clone(), keys });
        }
        Ok(())
    }
}

/// A window node that the table function `SESSION` has made.
struct SessionCalls<'a> {
    keys: &'a [Expr],
    time_column: usize,
    gap_us: i64,
    /// For each call, whether it returns the end of the session. Otherwise it returns the start.
    is_end: Vec<bool>,
}

impl<'a> SessionCalls<'a> {
    fn of(window: &'a Window) -> Option<Self> {
        let calls = window.window_expr.iter().map(call).collect::<Option<Vec<_>>>()?;
        let params = &calls.first()?.params;
        let ([time, gap], [order, ..]) = (&params.args[..], &params.order_by[..]) else { return None };

        let are_alike =
            calls.iter().all(|call| call.params == *params && [SESSION_START, SESSION_END].contains(&call.fun.name()));
        (are_alike && order.asc && order.expr == *time).then_some(Self {
            keys: &params.partition_by,
            time_column: column_in(window.input.schema(), time)?,
            gap_us: constant_length_us(gap).filter(|gap_us| *gap_us > 0)?,
            is_end: calls.iter().map(|call| call.fun.name() == SESSION_END).collect(),
        })
    }
}

fn column_in(schema: &DFSchema, value: &Expr) -> Option<usize> {
    schema.maybe_index_of_column(value.try_as_col()?)
}
