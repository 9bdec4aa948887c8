//! The expressions of a short plan, and the nodes that only compute them: filters and projections.
//!
//! An expression can call subqueries. Their results are computed first, and become further columns of its rows.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, new_empty_array};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{self as logical, Expr, ExprSchemable, ident};
use daybook_query::{SubqueryCall, on_expr};

use super::compile::{Compiler, Wanted};
use super::subquery::ScalarCall;
use super::{Node, Operator, Outcome, Refusal, Run};
use crate::scan::computed::Computed;

#[derive(Debug)]
pub(super) struct Expression {
    value: Computed,
    pub data_type: DataType,
    /// The subqueries, and the columns of the rows together with their results.
    calls: Option<(Vec<ScalarCall>, SchemaRef)>,
}

#[derive(Debug)]
struct Filter {
    input: Node,
    /// Each gets only the rows that have passed the earlier ones.
    conditions: Vec<Expression>,
}

#[derive(Debug)]
struct Projection {
    input: Node,
    values: Vec<Expression>,
    schema: SchemaRef,
}

impl Compiler<'_> {
    pub(super) fn filter(&mut self, filter: &logical::Filter, mut wanted: Wanted) -> Outcome<Node> {
        let mut terms = Vec::from_iter(split_conjunction(&filter.predicate).into_iter().cloned());
        wanted.terms.extend(terms.iter().cloned());
        let input = self.node(&filter.input, wanted)?;

        terms.retain(|term| !input.applied.contains(term));
        let with_calls = Vec::from_iter(terms.extract_if(.., |term| has_call(term)));
        let conditions = Vec::from_iter(conjunction(terms).into_iter().chain(with_calls));
        if conditions.is_empty() {
            return Ok(input);
        }

        let conditions = self.expressions(&conditions, filter.input.schema())?;
        let cost = cost_with(&input, &conditions);
        Ok(Node::new(Filter { input, conditions }, cost))
    }

    pub(super) fn projection(&mut self, projection: &logical::Projection, wanted: Wanted) -> Outcome<Node> {
        let input = self.node(&projection.input, wanted)?;
        let values = self.expressions(&projection.expr, projection.input.schema())?;
        let cost = cost_with(&input, &values);
        Ok(Node::new(Projection { input, values, schema: Arc::clone(projection.schema.inner()) }, cost))
    }

    pub(super) fn expressions<'e>(
        &mut self,
        values: impl IntoIterator<Item = &'e Expr>,
        columns: &DFSchema,
    ) -> Outcome<Vec<Expression>> {
        values.into_iter().map(|value| self.expression(value, columns)).collect()
    }

    pub(super) fn expression(&mut self, value: &Expr, columns: &DFSchema) -> Outcome<Expression> {
        let data_type = value.get_type(columns)?;
        if self.nested.is_empty() || !has_call(value) {
            let value = Computed::compile(value, columns, self.state).ok_or(Refusal::Expression)?;
            return Ok(Expression { value, data_type, calls: None });
        }

        let mut called = Vec::new();
        let value = value.clone().transform_down(on_expr(&mut |part| {
            if SubqueryCall::of(&part).is_none() {
                return Ok(Transformed::no(part));
            }
            called.push(part);
            Ok(Transformed::yes(ident(result_name(called.len() - 1))))
        }))?;

        let mut fields = Vec::new();
        let mut calls = Vec::new();
        for (call, arguments) in called.iter().filter_map(SubqueryCall::of) {
            fields.push(Field::clone(&call.result).with_name(result_name(calls.len())));
            calls.push(self.scalar_call(call, arguments, columns)?);
        }
        let all = columns.join(&DFSchema::try_from(Schema::new(fields))?)?;
        let value = Computed::compile(&value.data, &all, self.state).ok_or(Refusal::Expression)?;
        Ok(Expression { value, data_type, calls: Some((calls, Arc::clone(all.inner()))) })
    }
}

impl Expression {
    pub fn evaluate(&self, rows: &RecordBatch, run: &mut Run<'_>) -> Outcome<ArrayRef> {
        if rows.num_rows() == 0 {
            return Ok(new_empty_array(&self.data_type));
        }
        let Some((calls, schema)) = &self.calls else {
            return self.value.evaluate(rows, &run.values).ok_or(Refusal::Failure);
        };

        let mut columns = rows.columns().to_vec();
        for call in calls {
            columns.push(call.results(rows, run)?);
        }
        self.value.evaluate(&batch(schema, columns, rows.num_rows())?, &run.values).ok_or(Refusal::Failure)
    }

    /// The values of a condition.
    pub fn test(&self, rows: &RecordBatch, run: &mut Run<'_>) -> Outcome<BooleanArray> {
        self.evaluate(rows, run)?.as_boolean_opt().cloned().ok_or(Refusal::Expression)
    }
}

impl Operator for Filter {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = self.input.rows(run)?;
        self.conditions.iter().try_fold(rows, |rows, own| Ok(filter_record_batch(&rows, &own.test(&rows, run)?)?))
    }
}

impl Operator for Projection {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = self.input.rows(run)?;
        batch(&self.schema, evaluate_all(&self.values, &rows, run)?, rows.num_rows())
    }
}

pub(super) fn evaluate_all(values: &[Expression], rows: &RecordBatch, run: &mut Run<'_>) -> Outcome<Vec<ArrayRef>> {
    values.iter().map(|value| value.evaluate(rows, run)).collect()
}

pub(super) fn batch(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Outcome<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

/// The cost of `input`, and of the subqueries that `values` run for each of its rows.
pub(super) fn cost_with(input: &Node, values: &[Expression]) -> u64 {
    let calls = values.iter().flat_map(|value| &value.calls).flat_map(|(calls, _)| calls);
    input.cost.saturating_mul(calls.map(ScalarCall::cost).fold(1, u64::saturating_add))
}

fn has_call(value: &Expr) -> bool {
    value.exists(|part| Ok(SubqueryCall::of(part).is_some())).unwrap_or(true)
}

/// No name in a query can contain U+0000.
fn result_name(at: usize) -> String {
    format!("\0result {at}")
}
