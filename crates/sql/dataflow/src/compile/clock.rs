//! Compiles the filters and the values that compare times with `now()`.
//!
//! The result of such a comparison changes while its row does not. So it needs a `TimeFilter`, which stores when each
//! row enters and leaves. That operator applies the comparisons that are whole terms of the filter, as in
//! `at > now() AND …`.
//!
//! For a comparison inside another expression, as in `at > now() OR is_pinned`, it adds a Boolean column that changes
//! over time. An ordinary filter then computes the expression, and a projection removes the column. So `OR`, `NOT`,
//! `CASE` and NULL need no rules of their own. A select list and the `FILTER` of an aggregate read such columns too.
//!
//! The comparisons of the first kind are called *required*, and those of the second kind *reported*. `input` and the
//! results of the methods are indexes into `self.nodes`, the operators so far. The *lineage* of a node is a hash of
//! what its rows mean, by which a restarted view recognizes its stored state.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `add`, `filter` and `project`
//! append an operator, and `cache` opens a stored table for the next one. The `key` of a node has the columns that
//! identify its rows. `ClockComparison::of` recognizes a comparison with `now()`, and returns it with the expression
//! for the time of the row.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Metadata, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, LogicalPlan, ident, when};
use daybook_query::{ClockComparison, on_expr, with_guards};

use super::{Compiler, NodeDescription, codec, list};
use crate::operator::time_filter::{Condition, Conditions, TimeFilter};
use crate::state::{Sorted, StateError};
use crate::{CompileError, batch_plan};

/// The limit for the reported comparisons of one filter. Each can make the operator store further copies of a row.
const NESTED_MAX: usize = 64;

impl Compiler<'_> {
    /// Keeps the rows of `input` for which all `terms` hold. At least one of them must use the clock.
    pub(super) fn clock_filter(
        &mut self,
        terms: Vec<Expr>,
        schema: &DFSchema,
        input: usize,
    ) -> Result<usize, CompileError> {
        let (required, others): (Vec<_>, Vec<_>) =
            terms.into_iter().partition(|term| ClockComparison::of(term).is_some());
        let Some(predicate) = conjunction(others) else {
            return self.compare_with_clock(&required, &[], schema, input);
        };

        let mut nested = Vec::new();
        let over_columns = with_columns(predicate.clone(), &mut nested)?;
        let wide = widened(schema, nested.len())?;
        let compared = self.compare_with_clock(&required, &nested, schema, input)?;
        // `with_guards` keeps a part of the predicate that can fail from being evaluated for the rows that do not need
        // it.
        let filtered = self.filter(&with_guards(over_columns, &wide)?, &wide, compared)?;
        self.nodes[filtered].detail = predicate.to_string();

        let columns = Vec::from_iter(schema.columns().into_iter().map(Expr::Column));
        let values = self.expressions(&columns, &wide)?;
        let lineage = self.nodes[filtered].lineage.columns[..columns.len()].to_vec();
        let key = self.nodes[filtered].key.clone();
        Ok(self.project(values, lineage, Arc::clone(&self.nodes[input].schema), filtered, key, list(&columns)))
    }

    /// Compiles `input` with a further column for each comparison in `values`. Returns the values over these columns, a plan
    /// that stands for the rows, and their node.
    pub(super) fn clock_values(
        &mut self,
        values: &[Expr],
        input: &LogicalPlan,
    ) -> Result<(Vec<Expr>, Arc<LogicalPlan>, usize), CompileError> {
        let mut nested = Vec::new();
        let values = values.iter().map(|value| with_columns(value.clone(), &mut nested)).collect::<Result<_, _>>()?;
        let rows = batch_plan::leaf(Arc::new(widened(input.schema(), nested.len())?));

        let node = self.plan(input)?;
        Ok((values, Arc::new(rows), self.compare_with_clock(&[], &nested, input.schema(), node)?))
    }

    /// Creates the operator for `conditions` over the rows of `input`. It must be the next one that is added, because
    /// the table with its future changes is named after the number of the next operator.
    pub(super) fn open_time_filter(
        &self,
        conditions: Conditions,
        input: usize,
        output: &SchemaRef,
    ) -> Result<TimeFilter, CompileError> {
        let codec = codec(&self.nodes[input].schema)?;
        let future = Sorted::new(self.cache("future")?);
        let filter = TimeFilter::open(conditions, codec, Arc::clone(output), future, self.state.due_rows_max);
        filter.map_err(|error| match error {
            StateError::Tables(error) => error.into(),
            StateError::Malformed => CompileError::StateOfAnotherPlan,
            StateError::OutOfMemory => crate::step_memory::exhausted().into(),
        })
    }

    fn compare_with_clock(
        &mut self,
        required: &[Expr],
        reported: &[Expr],
        schema: &DFSchema,
        input: usize,
    ) -> Result<usize, CompileError> {
        let conditions = Conditions {
            watermark: None,
            required: self.clock_conditions(required, schema)?,
            reported: self.clock_conditions(reported, schema)?,
        };
        let added = (0..reported.len()).map(|at| Arc::new(result_field(at)));
        let fields = self.nodes[input].schema.fields().iter().cloned().chain(added);
        let output = Arc::new(Schema::new(Vec::from_iter(fields)));
        let filter = self.open_time_filter(conditions, input, &output)?;

        let comparisons = [required, reported].concat();
        let parameters = self.nodes[input].lineage.expressions(&comparisons, schema)?;
        let lineage = self.lineage(format!("clock filter {}", required.len()), parameters, &[input], &output);
        let key = self.nodes[input].key.clone();
        Ok(self.add(filter, vec![input], output, key, lineage, NodeDescription::new("TimeFilter", list(&comparisons))))
    }

    fn clock_conditions(&self, comparisons: &[Expr], schema: &DFSchema) -> Result<Vec<Condition>, CompileError> {
        let conditions = comparisons.iter().filter_map(ClockComparison::of).map(|(comparison, time)| {
            // The 0 is an offset that is added to the time. The comparison needs none.
            Ok(Condition { times: vec![(self.expression(time, schema)?, 0)], comparison: Some(comparison.clone()) })
        });
        conditions.collect()
    }
}

/// Replaces each comparison with the clock by a column. `comparisons` has them in the order of their columns.
fn with_columns(value: Expr, comparisons: &mut Vec<Expr>) -> Result<Expr, CompileError> {
    let replaced = value.transform_down(on_expr(&mut |part| {
        let Some((_, time)) = ClockComparison::of(&part) else { return Ok(Transformed::no(part)) };
        let at = comparisons.iter().position(|known| *known == part).unwrap_or(comparisons.len());
        if at == comparisons.len() {
            comparisons.push(part.clone());
        }

        // The column is NULL if the time of the row is NULL or cannot be computed. In that case the `CASE` evaluates
        // the time again, and so raises its error, but only if the expression around it needs the comparison.
        let result = ident(result_field(at).name());
        let mut checked = when(result.clone().is_not_null(), result.clone());
        checked.when(time.clone().is_not_null(), result).end().map(Transformed::yes)
    }))?;

    if comparisons.len() > NESTED_MAX {
        let reason = format!("it has more than {NESTED_MAX} comparisons with now(); combine them into ranges");
        return Err(CompileError::unsupported("this condition", reason));
    }
    Ok(replaced.data)
}

fn widened(schema: &DFSchema, results: usize) -> Result<DFSchema> {
    schema.join(&DFSchema::from_unqualified_fields((0..results).map(result_field).collect(), Metadata::default())?)
}

fn result_field(at: usize) -> Field {
    Field::new(format!("daybook_clock_{at}"), DataType::Boolean, true)
}
