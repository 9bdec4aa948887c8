//! Compiles conditions on time and session windows, and finds the operators whose windows close.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, DFSchemaRef};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, Join, Projection, TableScan, Window};
use daybook_query::{
    SESSION_END, SESSION_START, TimeCondition, TimeConditionKind, constant_length_us, lower_bound, needs_guard,
};

use super::window::call;
use super::{Compiler, NodeDescription, NodeOperator, codec, list};
use crate::CompileError;
use crate::closing::Closing;
use crate::lineage::Digest;
use crate::operator::sessions::Sessions;
use crate::operator::time_filter::{Bound, TimeFilter};
use crate::state::{DueKeys, Sorted, StateError};
use crate::time::ColumnWatermark;

impl Compiler<'_> {
    /// The watermark of an expression over the rows of `input`.
    pub(super) fn watermark_of(&self, time: &Expr, schema: &DFSchema, input: usize) -> Option<ColumnWatermark> {
        let (column, offset_us) = lower_bound(time, schema)?;
        Some(self.nodes[input].watermarks.get(&column)?.shifted(offset_us))
    }

    /// The watermarks of `values`, by their index.
    pub(super) fn watermarks_of(
        &self,
        values: &[Expr],
        schema: &DFSchema,
        input: usize,
    ) -> BTreeMap<usize, ColumnWatermark> {
        values
            .iter()
            .enumerate()
            .filter_map(|(at, value)| Some((at, self.watermark_of(value, schema, input)?)))
            .collect()
    }

    /// The watermarks of an output whose columns are the given columns of all `inputs`.
    pub(super) fn passed_watermarks(
        &self,
        columns: impl Iterator<Item = Option<usize>>,
        inputs: &[usize],
    ) -> BTreeMap<usize, ColumnWatermark> {
        let least = |column| {
            inputs
                .iter()
                .map(|input| self.nodes[*input].watermarks.get(&column).cloned())
                .reduce(|a, b| Some(a?.least(&b?)))?
        };
        columns.enumerate().filter_map(|(at, column)| Some((at, least(column?)?))).collect()
    }

    /// Like [`Self::filter`], for a predicate that can have conditions on time.
    pub(super) fn timed_filter(
        &mut self,
        predicate: &Expr,
        schema: &DFSchema,
        mut input: usize,
    ) -> Result<usize, CompileError> {
        let (timed, others): (Vec<_>, Vec<_>) =
            split_conjunction(predicate).into_iter().cloned().partition(|term| TimeCondition::of(term).is_some());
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
                Some((TimeCondition { kind: TimeConditionKind::WindowClosed(tables), .. }, _)) => {
                    input = self.time_filter(
                        std::slice::from_ref(&term),
                        Some(self.lowest_watermark(tables)?),
                        schema,
                        input,
                    )?;
                }
                _ => on_clock.push(term),
            }
        }
        if !on_clock.is_empty() {
            input = self.time_filter(&on_clock, None, schema, input)?;
        }

        conjunction(last).map_or(Ok(input), |last| self.filter(&last, schema, input))
    }

    fn lowest_watermark(&self, tables: &[TableScan]) -> Result<ColumnWatermark, CompileError> {
        let watermarks = tables.iter().map(|scan| Some(ColumnWatermark::of_source((self.sources)(scan)?.id)));
        let lowest = watermarks.reduce(|a, b| Some(a?.least(&b?))).flatten();
        lowest.ok_or_else(|| CompileError::unsupported("EMIT ON WINDOW CLOSE", "its input has no watermark"))
    }

    fn time_filter(
        &mut self,
        terms: &[Expr],
        watermark: Option<ColumnWatermark>,
        schema: &DFSchema,
        input: usize,
    ) -> Result<usize, CompileError> {
        let mut parameters = self.nodes[input].lineage.expressions(terms, schema)?;
        let (mut bounds, mut watermarks) = (Vec::new(), BTreeMap::new());
        for (TimeCondition { kind, offsets_us, .. }, times) in terms.iter().filter_map(TimeCondition::of) {
            parameters.extend(offsets_us.iter().map(|offset_us| Digest(*offset_us as u128)));
            let is_end = *kind == TimeConditionKind::ClockBefore;
            bounds.push(Bound { is_end, times: self.expressions(times, schema)?, offsets_us: offsets_us.clone() });

            // Later output is either later input, or a row that is held back now.
            watermarks.extend(times.iter().zip(offsets_us).filter_map(|(time, offset_us)| {
                let held = watermark.as_ref()?.shifted(1_i64.saturating_sub(*offset_us));
                Some((column_in(schema, time)?, self.watermark_of(time, schema, input)?.least(&held)))
            }));
        }

        let (key, output) = (self.nodes[input].key.clone(), Arc::clone(&self.nodes[input].schema));
        let future = Sorted::new(self.cache("future")?);
        let mut filter = TimeFilter {
            watermark,
            bounds,
            codec: codec(&output)?,
            schema: Arc::clone(&output),
            future,
            next_us: None,
        };
        filter.find_next().map_err(|error| match error {
            StateError::Tables(error) => error.into(),
            StateError::Malformed => CompileError::StateOfAnotherPlan,
        })?;

        let lineage = self.lineage("time filter", parameters, &[input], &output);
        let node = self.add(filter, vec![input], output, key, lineage, NodeDescription::new("TimeFilter", list(terms)));
        self.nodes[node].watermarks = watermarks;
        Ok(node)
    }

    /// Compiles a window node. `reader` is the node above it, if that is a projection.
    pub(super) fn timed_window(&mut self, window: &Window, reader: Option<&Projection>) -> Result<usize, CompileError> {
        let input = self.plan(&window.input)?;
        match SessionCalls::of(window).filter(|_| !self.has_state("rows")) {
            Some(calls) => self.sessions(window, calls, reader, input),
            None => self.window(window, input),
        }
    }

    fn sessions(
        &mut self,
        window: &Window,
        calls: SessionCalls<'_>,
        reader: Option<&Projection>,
        input: usize,
    ) -> Result<usize, CompileError> {
        let SessionCalls { keys, time_column, gap_us, is_end } = calls;
        let (schema, output, of_input) = (window.input.schema(), Arc::clone(window.schema.inner()), &self.nodes[input]);
        let reads_time = |reader: &Projection| {
            reader
                .expr
                .iter()
                .flat_map(Expr::column_refs)
                .any(|column| schema.maybe_index_of_column(column) == Some(time_column))
        };
        let merges_rows = of_input.append_only && !reader.is_none_or(reads_time);

        let watermark = of_input.watermarks.get(&time_column).cloned();
        let end_columns = (schema.fields().len()..).zip(&is_end).filter(|(_, is_end)| **is_end);
        let watermarks = end_columns.filter_map(|(at, _)| Some((at, watermark.as_ref()?.shifted(1)))).collect();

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
            ends: DueKeys(Sorted::new(self.cache("ends")?)),
        };

        let parameters = of_input.lineage.expressions(&window.window_expr, schema)?;
        let (key, lineage) =
            (of_input.key.clone(), self.lineage(format!("sessions {merges_rows}"), parameters, &[input], &output));
        let node = self.add(
            sessions,
            vec![input],
            output,
            key,
            lineage,
            NodeDescription::new("Sessions", list(&window.window_expr)),
        );
        self.nodes[node].watermarks = watermarks;
        Ok(node)
    }

    /// Compiles an aggregate that deletes the groups of closed windows.
    pub(super) fn closing_aggregate(&mut self, aggregate: &Aggregate, input: usize) -> Result<usize, CompileError> {
        let (node, schema) = (self.aggregate(aggregate, input)?, aggregate.input.schema());
        let watermarks = self.watermarks_of(&aggregate.group_expr, schema, input);

        self.close_windows(node, &aggregate.group_expr, schema, &watermarks)?;
        self.nodes[node].watermarks.extend(watermarks);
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
                let both = of_left.least(&of_right);
                let columns = [left_key, right_key].into_iter().filter_map(|key| column_in(&join.schema, key));
                self.nodes[node].watermarks.extend(columns.map(|column| (column, both.clone())));
                watermarks.insert(at, both);
            }
        }

        let keys = Vec::from_iter(join.on.iter().map(|(key, _)| key.clone()));
        self.close_windows(node, &keys, join.left.schema(), &watermarks).map(|()| node)
    }

    /// Makes `node` delete the partitions of closed windows. Its output must begin with the columns of its input.
    pub(super) fn close_partitions(
        &mut self,
        node: usize,
        keys: &[Expr],
        schema: &DFSchemaRef,
    ) -> Result<usize, CompileError> {
        let watermarks = self.watermarks_of(keys, schema, self.nodes[node].inputs[0]);
        self.close_windows(node, keys, schema, &watermarks)?;

        let of_columns =
            watermarks.into_iter().filter_map(|(at, watermark)| Some((column_in(schema, &keys[at])?, watermark)));
        self.nodes[node].watermarks.extend(of_columns);
        Ok(node)
    }

    /// `node` must be the last one that was added, and its state must be stored under `keys`.
    fn close_windows(
        &mut self,
        node: usize,
        keys: &[Expr],
        schema: &DFSchemaRef,
        watermarks: &BTreeMap<usize, ColumnWatermark>,
    ) -> Result<(), CompileError> {
        let times =
            watermarks.iter().filter(|(at, _)| matches!(keys[**at].get_type(schema), Ok(DataType::Timestamp(..))));
        let Some(((column, watermark), (number, _))) =
            times.max_by_key(|(_, watermark)| watermark.offset_us()).zip(self.stateful.last())
        else {
            return Ok(());
        };

        let key_codec = self.codec_of(&self.expressions(keys, schema)?, schema.inner())?;
        let keys = DueKeys(Sorted::new(self.cache_of(*number, "closing")?));
        if let NodeOperator::Other(operator) = &mut self.nodes[node].operator {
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
