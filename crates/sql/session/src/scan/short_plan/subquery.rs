//! The subqueries of a short plan.
//!
//! A subquery without outer references runs once before its query, which gets its value like a parameter. So
//! `id = (SELECT max(id) FROM t)` is a lookup by key. Any other subquery, and a `LATERAL` relation, runs for each outer
//! row that has passed the filters, and gets the outer values as its parameters. `QueryContext::nested` prepares that.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::{DataType, Field, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, LogicalPlan, UserDefinedLogicalNodeCore};
use daybook_query::{LateralJoin, SubqueryCall, SubqueryForm, on_expr, transform_plan};

use super::compile::{Compiler, Wanted, has_expression};
use super::expression::{Expression, batch, evaluate_all};
use super::row_order::{check_copies, taken};
use super::{Node, Operator, Outcome, Refusal, Run, with_type};

/// One run of a subquery takes about as long as reading this many rows.
const ROWS_PER_CALL: usize = 4;

/// The statement's query, or a subquery.
#[derive(Debug)]
pub(super) struct Query {
    /// The subqueries without outer references, each with the index of its value. It can use the earlier ones.
    scalars: Vec<(usize, Arc<Query>, SubqueryForm)>,
    root: Node,
}

/// Runs a subquery for each of some rows.
#[derive(Debug)]
struct Call {
    query: Arc<Query>,
    arguments: Vec<Expression>,
    first_argument: usize,
    argument_types: Vec<DataType>,
}

/// A subquery in an expression.
#[derive(Debug)]
pub(super) struct ScalarCall {
    call: Call,
    form: SubqueryForm,
    result: DataType,
}

#[derive(Debug)]
struct Lateral {
    input: Node,
    call: Call,
    is_outer: bool,
    schema: SchemaRef,
}

impl Compiler<'_> {
    pub(super) fn query(&mut self, plan: &LogicalPlan) -> Outcome<Query> {
        if !has_expression(plan, |part| independent(part).is_some()) {
            return Ok(Query { scalars: Vec::new(), root: self.node(plan, Wanted::default())? });
        }

        let mut parts = Vec::new();
        let mut replace = |part: Expr| {
            let Some(field) = independent(&part) else { return Ok(Transformed::no(part)) };
            let (at, parameter) = self.new_value(Some(Arc::new(field.clone().with_nullable(true))));
            parts.push((at, part));
            Ok(Transformed::yes(parameter))
        };
        let main = transform_plan(plan.clone(), &mut |node| {
            node.map_expressions(on_expr(&mut |value| value.transform_up(on_expr(&mut replace))))
        })?;

        let scalars = parts.iter().map(|(at, part)| match (part, SubqueryCall::of(part)) {
            (_, Some((call, _))) => Ok((*at, self.subquery(call.subquery)?, call.form)),
            (Expr::ScalarSubquery(own), _) => Ok((*at, Arc::new(self.query(&own.subquery)?), SubqueryForm::Scalar)),
            _ => Err(Refusal::Expression),
        });
        let scalars = scalars.collect::<Outcome<_>>()?;
        Ok(Query { scalars, root: self.node(&main.data, Wanted::default())? })
    }

    pub(super) fn scalar_call(
        &mut self,
        function: &SubqueryCall,
        arguments: &[Expr],
        columns: &DFSchema,
    ) -> Outcome<ScalarCall> {
        let call = self.call(function.subquery, arguments, columns)?;
        Ok(ScalarCall { call, form: function.form, result: function.result.data_type().clone() })
    }

    pub(super) fn lateral(&mut self, join: &LateralJoin, wanted: &Wanted) -> Outcome<Node> {
        let input = self.node(&join.input, wanted.of_side(join.input.schema()))?;
        let call = self.call(join.subquery, &join.arguments, join.input.schema())?;
        let cost = input.cost.saturating_mul(call.query.cost().saturating_add(1));
        Ok(Node::new(Lateral { input, call, is_outer: join.is_outer, schema: Arc::clone(join.schema().inner()) }, cost))
    }

    fn subquery(&mut self, at: usize) -> Outcome<Arc<Query>> {
        let query = match self.subqueries[at].clone() {
            Some(query) => query,
            None => Arc::new(self.query(&self.nested[at].plan)?),
        };
        Ok(Arc::clone(self.subqueries[at].insert(query)))
    }

    fn call(&mut self, subquery: usize, arguments: &[Expr], columns: &DFSchema) -> Outcome<Call> {
        let nested = &self.nested[subquery];
        let query = self.subquery(subquery)?;
        let arguments = self.expressions(arguments, columns)?;
        let argument_types = nested.argument_types.clone();
        Ok(Call { query, arguments, first_argument: nested.first_argument, argument_types })
    }
}

impl Query {
    pub fn cost(&self) -> u64 {
        self.scalars.iter().map(|(_, query, _)| query.cost()).fold(self.root.cost, u64::saturating_add)
    }

    pub fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        for (at, subquery, form) in &self.scalars {
            let value = value_of(&subquery.rows(run)?, *form)?;
            run.values[*at] = ScalarValue::try_from_array(&value, 0)?;
        }
        self.root.rows(run)
    }
}

impl Call {
    /// The result for each of `rows`. Adjacent rows with the same arguments share one run.
    fn results(&self, rows: &RecordBatch, run: &mut Run<'_>) -> Outcome<Vec<RecordBatch>> {
        let arguments = evaluate_all(&self.arguments, rows, run)?;
        let mut results = Vec::<RecordBatch>::with_capacity(rows.num_rows());
        for row in 0..rows.num_rows() {
            let mut has_changed = false;
            for ((values, kind), at) in arguments.iter().zip(&self.argument_types).zip(self.first_argument..) {
                let value = with_type(ScalarValue::try_from_array(values, row)?, kind)?;
                has_changed |= run.values[at] != value;
                run.values[at] = value;
            }

            let result = match results.last().filter(|_| !has_changed) {
                Some(last) => last.clone(),
                None => run.spend(ROWS_PER_CALL).and_then(|()| self.query.rows(run))?,
            };
            results.push(result);
        }

        check_copies(results.iter().map(RecordBatch::get_array_memory_size).sum())?;
        Ok(results)
    }
}

impl ScalarCall {
    pub fn cost(&self) -> u64 {
        self.call.query.cost()
    }

    /// One value for each of `rows`, which must not be empty.
    pub fn results(&self, rows: &RecordBatch, run: &mut Run<'_>) -> Outcome<ArrayRef> {
        let results = self.call.results(rows, run)?;
        let values = concatenated(&results.iter().map(|rows| value_of(rows, self.form)).collect::<Outcome<Vec<_>>>()?)?;
        if *values.data_type() == self.result { Ok(values) } else { Err(Refusal::Expression) }
    }
}

impl Operator for Lateral {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let outer = self.input.rows(run)?;
        if outer.num_rows() == 0 {
            return Ok(RecordBatch::new_empty(Arc::clone(&self.schema)));
        }

        let results = self.call.results(&outer, run)?;
        let count = |rows: &RecordBatch| rows.num_rows().max(usize::from(self.is_outer));
        run.spend(results.iter().map(count).sum())?;
        let origins = (0..).zip(&results).flat_map(|(row, rows)| std::iter::repeat_n(row, count(rows)));
        let origins = UInt32Array::from_iter_values(origins);

        let mut columns = taken(&outer, &origins)?;
        for at in 0..results[0].num_columns() {
            let values = |rows: &RecordBatch| match rows.num_rows() {
                0 => new_null_array(rows.column(at).data_type(), count(rows)),
                _ => Arc::clone(rows.column(at)),
            };
            columns.push(concatenated(&Vec::from_iter(results.iter().map(values)))?);
        }
        batch(&self.schema, columns, origins.len())
    }
}

/// The result of `value`, if that is a subquery without outer references.
fn independent(value: &Expr) -> Option<&Field> {
    match value {
        Expr::ScalarSubquery(own) if own.outer_ref_columns.is_empty() => Some(own.subquery.schema().fields().first()?),
        _ => SubqueryCall::of(value).filter(|(_, arguments)| arguments.is_empty()).map(|(call, _)| &*call.result),
    }
}

/// The value of a subquery that has returned `rows`, as an array with one element.
fn value_of(rows: &RecordBatch, form: SubqueryForm) -> Outcome<ArrayRef> {
    let column = || rows.columns().first().cloned().ok_or(Refusal::Expression);
    match (form, rows.num_rows()) {
        (SubqueryForm::Exists, count) => Ok(Arc::new(BooleanArray::from(vec![count > 0]))),
        (SubqueryForm::List, _) => Ok(Arc::new(SingleRowListArrayBuilder::new(column()?).build_list_array())),
        (SubqueryForm::Scalar, 0) => Ok(new_null_array(column()?.data_type(), 1)),
        (SubqueryForm::Scalar, 1) => column(),
        (SubqueryForm::Scalar, _) => Err(Refusal::Failure),
    }
}

fn concatenated(parts: &[ArrayRef]) -> Outcome<ArrayRef> {
    Ok(concat(&Vec::from_iter(parts.iter().map(AsRef::as_ref)))?)
}
