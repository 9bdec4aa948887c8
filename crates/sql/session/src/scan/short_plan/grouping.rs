//! `GROUP BY` and aggregates in a short plan, which reads a few rows by keys and runs without a physical plan. All
//! input is one batch. The aggregates use the same accumulators as DataFusion's operators, so both ways give the same
//! values.
//!
//! This file extends `Compiler` (`short_plan.rs`), which translates a logical plan into a tree of `Node`s. `node`
//! compiles an input, `key` compiles a grouping key, and `state` is DataFusion's session. A `Source` is the operator of
//! a node, and `cost` the estimated number of rows that it reads. A `Computed` is a compiled expression, whose
//! parameters are in `Run::values` during an execution. Any `None` here makes the query use a physical plan instead.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array, new_empty_array};
use datafusion::arrow::compute::{SortColumn, SortOptions, lexsort_to_indices, take, take_arrays};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::NullTreatment;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};

use super::equal_keys::groups;
use super::{Compiler, Node, Run, Source};
use crate::scan::computed::{Computed, batch};

#[derive(Debug)]
pub(super) struct Grouping {
    pub input: Node,
    keys: Vec<Computed>,
    calls: Vec<Call>,
    schema: SchemaRef,
}

#[derive(Debug)]
struct Call {
    function: AggregateFunctionExpr,
    /// The arguments, and then the values of `ORDER BY` if the function depends on them.
    inputs: Vec<Computed>,
    filter: Option<Computed>,
}

impl Compiler<'_> {
    /// Returns the grouping and about how many rows it reads. `terms` are conditions that hold for each result row that
    /// the query needs. They are passed down, so that the input can find its rows by a key or an index.
    pub(super) fn grouping(&mut self, aggregate: &Aggregate, mut terms: Vec<Expr>) -> Option<(Source, u64)> {
        if aggregate.group_expr.iter().any(|key| matches!(key, Expr::GroupingSet(_))) {
            return None;
        }

        // A condition on the keys omits whole groups. A key that is a column has the same name in the input.
        terms.retain(|term| {
            let is_key = |column| aggregate.group_expr.iter().any(|key| key.try_as_col() == Some(column));
            term.any_column_refs() && term.column_refs().into_iter().all(is_key)
        });
        let input = self.node(&aggregate.input, terms)?;

        let columns = aggregate.input.schema();
        let keys = aggregate.group_expr.iter().map(|key| self.key(key, columns)).collect::<Option<_>>()?;
        let calls = aggregate.aggr_expr.iter().map(|call| self.call(call, columns)).collect::<Option<_>>()?;
        let cost = input.cost;
        let schema = Arc::clone(aggregate.schema.inner());
        Some((Source::Grouping(Box::new(Grouping { input, keys, calls, schema })), cost))
    }

    fn call(&self, call: &Expr, columns: &DFSchema) -> Option<Call> {
        let call = match call {
            Expr::Alias(alias) => return self.call(&alias.expr, columns),
            Expr::AggregateFunction(call) => call,
            _ => return None,
        };
        let given = &call.params;
        let mut values = Vec::from_iter(given.args.iter().chain(given.order_by.iter().map(|key| &key.expr)));

        // An input can have parameters, so the function sees it as a column. Equal inputs are the same column.
        let field = |value: &&Expr| Some(Field::clone(&value.to_field(columns).ok()?.1).with_nullable(true));
        let fields = values.iter().map(field).collect::<Option<Vec<_>>>()?;
        let operand = |value: &Expr| -> Option<Arc<dyn PhysicalExpr>> {
            if let Expr::Literal(constant, annotations) = value {
                return Some(Arc::new(Literal::new_with_metadata(constant.clone(), annotations.clone())));
            }
            let at = values.iter().position(|own| *own == value)?;
            Some(Arc::new(Column::new(fields[at].name(), at)))
        };
        let arguments = given.args.iter().map(operand).collect::<Option<_>>()?;
        let order = given
            .order_by
            .iter()
            .map(|key| Some(PhysicalSortExpr::new(operand(&key.expr)?, SortOptions::new(!key.asc, key.nulls_first))));
        let order = order.collect::<Option<_>>()?;

        let function = AggregateExprBuilder::new(Arc::clone(&call.func), arguments)
            .order_by(order)
            .schema(Arc::new(Schema::new(fields)))
            .alias(call.func.name())
            .with_ignore_nulls(given.null_treatment == Some(NullTreatment::IgnoreNulls))
            .with_distinct(given.distinct)
            .build()
            .ok()?;
        function.create_accumulator().ok()?;

        values.truncate(given.args.len() + function.order_bys().len());
        let inputs = values.iter().map(|value| Computed::compile(value, columns, self.state)).collect::<Option<_>>()?;
        let filter = match &given.filter {
            Some(filter) => Some(Computed::compile(filter, columns, self.state)?),
            None => None,
        };
        Some(Call { function, inputs, filter })
    }
}

impl Grouping {
    pub fn rows(&self, run: &mut Run) -> Option<RecordBatch> {
        let rows = self.input.rows(run)?;
        let keys = self.keys.iter().map(|key| key.evaluate(&rows, &run.values)).collect::<Option<Vec<_>>>()?;
        let groups = match keys.is_empty() {
            true => vec![Vec::from_iter(0..u32::try_from(rows.num_rows()).ok()?)],
            false => groups(&keys, rows.num_rows())?,
        };

        let first_rows = UInt32Array::from_iter_values(groups.iter().filter_map(|rows| rows.first().copied()));
        let keys = keys.iter().map(|key| take(key, &first_rows, None).ok());
        let results = self.calls.iter().map(|call| call.results(&rows, &groups, &run.values));
        batch(&self.schema, keys.chain(results), groups.len())
    }
}

impl Call {
    /// One value for each of the `groups` of `rows`.
    fn results(&self, rows: &RecordBatch, groups: &[Vec<u32>], parameters: &[ScalarValue]) -> Option<ArrayRef> {
        let inputs = self.inputs.iter().map(|input| input.evaluate(rows, parameters)).collect::<Option<Vec<_>>>()?;
        let passes = match &self.filter {
            Some(filter) => Some(filter.evaluate(rows, parameters)?.as_boolean_opt()?.clone()),
            None => None,
        };
        let is_included = |row: &u32| {
            passes.as_ref().is_none_or(|passes| passes.is_valid(*row as usize) && passes.value(*row as usize))
        };

        let result = |group: &Vec<u32>| {
            let included = UInt32Array::from_iter_values(group.iter().copied().filter(is_included));
            let mut accumulator = self.function.create_accumulator().ok()?;
            if !included.is_empty() {
                let is_whole = included.len() == rows.num_rows();
                let own = if is_whole { inputs.clone() } else { take_arrays(&inputs, &included, None).ok()? };
                accumulator.update_batch(&self.in_order(own)?).ok()?;
            }
            accumulator.evaluate().ok()
        };
        let results = groups.iter().map(result).collect::<Option<Vec<_>>>()?;
        match &results[..] {
            [] => Some(new_empty_array(self.function.field().data_type())),
            [only] => only.to_array().ok(),
            _ => ScalarValue::iter_to_array(results).ok(),
        }
    }

    fn in_order(&self, inputs: Vec<ArrayRef>) -> Option<Vec<ArrayRef>> {
        let order = self.function.order_bys();
        if order.is_empty() {
            return Some(inputs);
        }

        let keys = inputs[inputs.len() - order.len()..].iter().zip(order);
        let keys = keys.map(|(values, key)| SortColumn { values: Arc::clone(values), options: Some(key.options) });
        take_arrays(&inputs, &lexsort_to_indices(&Vec::from_iter(keys), None).ok()?, None).ok()
    }
}
