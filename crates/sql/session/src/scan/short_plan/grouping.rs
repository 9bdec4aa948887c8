//! `GROUP BY` and aggregates in a short plan. The aggregates use the same accumulators as DataFusion's operators, so both
//! executors give the same values.
//!
//! Two aggregates of a whole relation need not read its rows. `min` and `max` read the ends of an index, and `count(*)`
//! asks for the number of rows.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array, new_empty_array};
use datafusion::arrow::compute::{take, take_arrays};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::{AggregateFunction, NullTreatment};
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, Sort, Union};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};

use super::compile::{Compiler, ROWS_OF_LIST, Wanted};
use super::expression::{Expression, batch, cost_with, evaluate_all};
use super::row_order::{RowOrder, groups, options_of};
use super::{Node, Operator, Outcome, Refusal, Run};
use crate::scan::index_scan::is_ordered;

#[derive(Debug)]
struct Grouping {
    input: Node,
    keys: Vec<Expression>,
    calls: Vec<Call>,
    schema: SchemaRef,
}

#[derive(Debug)]
struct Call {
    function: AggregateFunctionExpr,
    /// The arguments, and then the values of `ORDER BY` if the function depends on them.
    inputs: Vec<Expression>,
    filter: Option<Expression>,
}

impl Compiler<'_> {
    /// `terms` hold for each result row that the query needs.
    pub(super) fn grouping(&mut self, aggregate: &Aggregate, mut terms: Vec<Expr>) -> Outcome<Node> {
        if aggregate.group_expr.iter().any(|key| matches!(key, Expr::GroupingSet(_))) {
            return Err(Refusal::Operator);
        }
        let schema = Arc::clone(aggregate.schema.inner());
        if let Some(count) = counted_input(aggregate).and_then(|input| self.row_count_of(input, &schema)) {
            return Ok(count);
        }

        // A condition on the keys omits whole groups. A key that is a column has the same name in the input.
        terms.retain(|term| {
            let is_key = |column| aggregate.group_expr.iter().any(|key| key.try_as_col() == Some(column));
            term.any_column_refs() && term.column_refs().into_iter().all(is_key)
        });
        let mut input = self.node(&aggregate.input, Wanted::with_terms(terms));
        if !input.as_ref().is_ok_and(|input| input.cost <= ROWS_OF_LIST)
            && let Some(ends) = extreme_rows(aggregate).and_then(|ends| self.node(&ends, Wanted::default()).ok())
            && !input.as_ref().is_ok_and(|input| input.cost <= ends.cost)
        {
            input = Ok(ends);
        }
        let input = input?;

        let columns = aggregate.input.schema();
        let keys = self.keys(&aggregate.group_expr, columns)?;
        let calls = aggregate.aggr_expr.iter().map(|call| self.aggregate(call, columns));
        let calls = calls.collect::<Outcome<Vec<_>>>()?;
        let cost = calls.iter().map(|call| cost_with(&input, &call.inputs)).fold(input.cost, u64::max);
        Ok(Node::new(Grouping { input, keys, calls, schema }, cost))
    }

    fn aggregate(&mut self, call: &Expr, columns: &DFSchema) -> Outcome<Call> {
        let call = function_of(call).ok_or(Refusal::Expression)?;
        let given = &call.params;
        let mut values = Vec::from_iter(given.args.iter().chain(given.order_by.iter().map(|key| &key.expr)));

        // An input can have parameters, so the function sees it as a column. Equal inputs are the same column.
        let field = |value: &&Expr| Ok(Field::clone(&value.to_field(columns)?.1).with_nullable(true));
        let fields = values.iter().map(field).collect::<Outcome<Vec<_>>>()?;
        let operand = |value: &Expr| -> Arc<dyn PhysicalExpr> {
            if let Expr::Literal(constant, annotations) = value {
                return Arc::new(Literal::new_with_metadata(constant.clone(), annotations.clone()));
            }
            let at = values.iter().position(|own| *own == value).expect("each operand is one of the values");
            Arc::new(Column::new(fields[at].name(), at))
        };
        let arguments = given.args.iter().map(operand).collect();
        let order =
            given.order_by.iter().map(|key| PhysicalSortExpr::new(operand(&key.expr), options_of(key))).collect();

        let function = AggregateExprBuilder::new(Arc::clone(&call.func), arguments)
            .order_by(order)
            .schema(Arc::new(Schema::new(fields)))
            .alias(call.func.name())
            .with_ignore_nulls(given.null_treatment == Some(NullTreatment::IgnoreNulls))
            .with_distinct(given.distinct)
            .build();
        let function = function.ok().filter(|own| own.create_accumulator().is_ok()).ok_or(Refusal::Expression)?;

        values.truncate(given.args.len() + function.order_bys().len());
        let inputs = self.expressions(values, columns)?;
        let filter = given.filter.as_ref().map(|filter| self.expression(filter, columns)).transpose()?;
        Ok(Call { function, inputs, filter })
    }
}

impl Operator for Grouping {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = self.input.rows(run)?;
        let keys = evaluate_all(&self.keys, &rows, run)?;
        let groups = match keys.is_empty() {
            true => vec![Vec::from_iter((0..).take(rows.num_rows()))],
            false => groups(&keys, rows.num_rows())?,
        };

        let first_rows = UInt32Array::from_iter_values(groups.iter().filter_map(|rows| rows.first().copied()));
        let mut columns = keys.iter().map(|key| take(key, &first_rows, None)).collect::<Result<Vec<_>, _>>()?;
        for call in &self.calls {
            columns.push(call.results(&rows, &groups, run)?);
        }
        batch(&self.schema, columns, groups.len())
    }
}

impl Call {
    /// One value for each of the `groups` of `rows`.
    fn results(&self, rows: &RecordBatch, groups: &[Vec<u32>], run: &mut Run<'_>) -> Outcome<ArrayRef> {
        let inputs = evaluate_all(&self.inputs, rows, run)?;
        let passes = self.filter.as_ref().map(|filter| filter.test(rows, run)).transpose()?;
        let is_included = |row: &u32| {
            passes.as_ref().is_none_or(|passes| passes.is_valid(*row as usize) && passes.value(*row as usize))
        };
        let options = Vec::from_iter(self.function.order_bys().iter().map(|key| key.options));
        let sort_keys = &inputs[inputs.len() - options.len()..];
        let order = RowOrder::of(sort_keys, sort_keys, &options)?;

        let result = |group: &Vec<u32>| {
            let mut included = Vec::from_iter(group.iter().copied().filter(is_included));
            included.sort_by(|first, second| order.compare(*first, *second));

            let mut accumulator = self.function.create_accumulator()?;
            if included.len() == rows.num_rows() && included.is_sorted() && !included.is_empty() {
                accumulator.update_batch(&inputs)?;
            } else if !included.is_empty() {
                accumulator.update_batch(&take_arrays(&inputs, &UInt32Array::from(included), None)?)?;
            }
            Ok(accumulator.evaluate()?)
        };
        let results = groups.iter().map(result).collect::<Outcome<Vec<_>>>()?;
        Ok(match &results[..] {
            [] => new_empty_array(self.function.field().data_type()),
            [only] => only.to_array()?,
            _ => ScalarValue::iter_to_array(results)?,
        })
    }
}

fn function_of(call: &Expr) -> Option<&AggregateFunction> {
    match call {
        Expr::Alias(alias) => function_of(&alias.expr),
        Expr::AggregateFunction(call) => Some(call),
        _ => None,
    }
}

/// The name and the only argument of each call, unless the aggregate has groups or a call has a condition.
fn plain_calls(aggregate: &Aggregate) -> Option<Vec<(&str, &Expr)>> {
    let calls = aggregate.aggr_expr.iter().map(|call| {
        let call = function_of(call).filter(|call| call.params.filter.is_none() && !call.params.distinct)?;
        let [argument] = &call.params.args[..] else { return None };
        Some((call.func.name(), argument))
    });
    calls.collect::<Option<_>>().filter(|_| aggregate.group_expr.is_empty() && !aggregate.aggr_expr.is_empty())
}

/// The input of an aggregate that is only `count(*)`.
fn counted_input(aggregate: &Aggregate) -> Option<&LogicalPlan> {
    let is_count = matches!(plain_calls(aggregate)?[..], [("count", Expr::Literal(value, _))] if !value.is_null());
    is_count.then_some(&aggregate.input)
}

/// For an aggregate of only `min` and `max`, the rows of its input that have these values.
fn extreme_rows(aggregate: &Aggregate) -> Option<LogicalPlan> {
    let end = |(name, value): (&str, &Expr)| {
        let kind = value.get_type(aggregate.input.schema()).ok()?;
        let is_extreme = matches!(name, "min" | "max") && is_ordered(&kind) && !kind.is_floating();
        let expr = vec![value.clone().sort(name == "min", false)];
        is_extreme
            .then(|| Arc::new(LogicalPlan::Sort(Sort { expr, input: Arc::clone(&aggregate.input), fetch: Some(1) })))
    };
    let inputs = plain_calls(aggregate)?.into_iter().map(end).collect::<Option<_>>()?;
    Some(LogicalPlan::Union(Union { inputs, schema: Arc::clone(aggregate.input.schema()) }))
}
