//! Gives each column of a `UNION`, `INTERSECT`, `EXCEPT`, `VALUES` list or recursive query one type for all its
//! branches.
//!
//! DataFusion's planner has already converted the branches, but by its own rules, which can lose digits or a time zone.
//! So its casts are removed, and the type is chosen again as PostgreSQL would choose it.
//!
//! For example, in `SELECT 1 UNION SELECT '2'`, the constant `'2'` is *open*: like NULL or a parameter, it takes the
//! type of the other branches, and so becomes a number. If the second branch selects a `text` column instead,
//! PostgreSQL rejects the query, and so does this file if `is_strict` is set.
//!
//! `Typing` (in `typing.rs`), the pass that rebuilds a plan with PostgreSQL's types, calls these methods when it
//! reaches such a node.

use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, RecursiveQuery, Values, cast, lit};
use daybook_function::{STAND_IN, Type, comparison_refused, failure};
use daybook_text::sqlstate;
use daybook_value::{Comparison, NUMERIC};

use super::alternatives::unify;
use super::numbers::{Class, Operand, class, convert, is_untyped, operands, type_of};
use super::projection::project;
use super::uuids::{self, holds_uuids};
use super::{Typing, compared_text, element, json, padded_char, refusals, with_element};
use crate::rewrite::OPTIONAL;
use crate::walk::plan::columns;

/// Projects `input` to `values` under its present column names, unless these are its columns already.
fn with_values(input: &Arc<LogicalPlan>, values: Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    if values == columns(input) {
        Ok(Arc::clone(input))
    } else {
        project(Arc::clone(input), values, input.schema().columns()).map(Arc::new)
    }
}

impl Typing {
    /// Converts the columns of the inputs of a set operation to their common types.
    pub(super) fn common_columns(&self, inputs: &mut [Arc<LogicalPlan>]) -> Result<()> {
        let mut values: Vec<_> = inputs.iter().map(|input| columns(input)).collect();
        for at in 0..values.iter().map(Vec::len).min().unwrap_or(0) {
            let is_text = values.iter().zip(&*inputs).all(|(row, input)| {
                Type::of_expr(&row[at], input.schema()) <= Type::Text
                    && !holds_uuids(&row[at], input.schema())
                    && compared_text::of(&row[at], input.schema()).is_none()
            });
            let mut column = Vec::new();
            for (row, input) in values.iter_mut().zip(&*inputs) {
                // An open value has become a text column of its branch. The value itself is used instead, so that it
                // can take the type of the other branches.
                if !is_text
                    && let LogicalPlan::Projection(own) = &**input
                    && let Expr::Alias(alias) = &own.expr[at]
                    && json::is_open(&alias.expr)
                {
                    row[at] = (*alias.expr).clone();
                }
                column.push((&mut row[at], &**input.schema()));
            }
            // Many types are Arrow strings, so each family has its own step: ranges and addresses (`read_alike`),
            // specially compared texts such as enums, JSON and uuids. The plain `unify` converts numbers.
            self.read_alike(&mut column)?;
            if self.is_strict {
                refusals::alike(column.iter().map(|(value, schema)| refusals::kind(value, schema)))?;
                uuids::check_alike(&column)?;
            }
            compared_text::unify(&mut column)?;
            json::unify(&mut column);
            unify(&mut column)?;
            uuids::annotate_constants(&mut column);
            type_nulls(&mut column)?;
            padded_char::check_alike(column.iter().map(|(value, schema)| (&**value, *schema)))?;
        }
        for (input, values) in inputs.iter_mut().zip(values) {
            *input = with_values(input, values)?;
        }
        Ok(())
    }

    /// Types each value of a `VALUES` list as it was written, and converts each column to its common type.
    pub(super) fn values(&mut self, Values { schema, mut values }: Values) -> Result<LogicalPlan> {
        let empty = Arc::new(DFSchema::empty());
        for value in values.iter_mut().flatten() {
            // This cast is the planner's, see `as_written`.
            if self.is_strict
                && let Expr::Cast(own) = value
            {
                let kinds = [refusals::kind(&own.expr, &empty), Type::of(own.field.data_type())];
                if kinds.iter().any(|kind| (Type::Int..=Type::Numeric).contains(kind)) {
                    refusals::alike(kinds)?;
                }
            }
            *value = self.expr(as_written(take(value), &empty), &empty)?;
        }
        let mut fields = Vec::new();
        for (at, field) in schema.fields().iter().enumerate() {
            let mut column = operands(values.iter_mut().map(|row| &mut row[at]), &empty);
            unify(&mut column)?;
            let mut kinds = column.iter().map(|(value, _)| type_of(value, &empty));
            let kind = kinds
                .find(|kind| element(kind).is_temporal() || class(element(kind)).is_some())
                .unwrap_or_else(|| field.data_type().clone());
            for (value, _) in column {
                *value = convert(take(value), &kind, &empty)?;
            }
            fields.push(field.as_ref().clone().with_data_type(kind));
        }
        Ok(LogicalPlan::Values(Values { schema: Arc::new(Schema::new(fields).try_into()?), values }))
    }

    /// The first term decides the types. Its decimals become `numeric`, because each step can change their scale.
    pub(super) fn recursive_query(&mut self, query: RecursiveQuery) -> Result<LogicalPlan> {
        let first = self.input(query.static_term)?;
        let fields = first.schema().fields().iter().map(|field| {
            let kind = field.data_type();
            let kind = if element(kind).is_decimal() { with_element(kind, &NUMERIC) } else { kind.clone() };
            Field::clone(field).with_data_type(kind).with_nullable(true)
        });
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        // A parameter can have a wider type here than in PostgreSQL.
        let checks_width = self.is_strict && query.recursive_term.get_parameter_names()?.is_empty();
        let mut step = Arc::unwrap_or_clone(query.recursive_term);
        if let LogicalPlan::Projection(own) = &mut step {
            own.expr = own.expr.drain(..).map(|value| as_written(value.unalias(), own.input.schema())).collect();
        }
        // While the recursive term is typed, its scans of the earlier rows find their column types here.
        self.recursive.push((query.name.clone(), Arc::clone(&schema)));
        let step = Arc::new(self.plan(step)?);
        self.recursive.pop();
        for (at, (start, next)) in first.schema().fields().iter().zip(step.schema().fields()).enumerate() {
            let start = element(start.data_type());
            let next = element(next.data_type());
            // The recursive term is converted to the types of the first one. That must not lose a part of a value. So
            // it must not have a higher class of number (integer, exact, real, double), a wider integer, another
            // decimal type, or a more general time type.
            if class(start).is_some() && class(next) > class(start)
                || checks_width
                    && start.is_integer()
                    && next.is_integer()
                    && next.primitive_width() > start.primitive_width()
                || start.is_decimal() && next.is_decimal() && start != next
                || start.is_temporal() && next.is_temporal() && Type::of(next) > Type::of(start)
            {
                let message = format!(
                    "column {} of recursive query \"{}\" has different types in its two terms; cast both to the same type",
                    at + 1,
                    query.name
                );
                return Err(failure(sqlstate::DATATYPE_MISMATCH, message));
            }
            // DataFusion removes the duplicates of a recursive `UNION` by their bytes. This check and the next two
            // refuse the types whose equal values can have different bytes.
            if query.is_distinct && class(start) == Some(Class::Exact) && (start != next || *next == NUMERIC) {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "a recursive UNION requires numbers of one scale; cast both terms to numeric(p,s), or use UNION ALL",
                ));
            }
        }
        if query.is_distinct
            && let Some(kind) = first
                .schema()
                .fields()
                .iter()
                .map(|field| Type::of_field(field))
                .find(|kind| matches!(refusals::element(kind), Type::Interval | Type::Json | Type::Jsonb))
        {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                format!("a recursive UNION cannot compare {kind}; cast it to text, or use UNION ALL"),
            ));
        }
        let mut comparisons = schema.fields().iter().filter_map(|field| Comparison::of_field(field));
        if let Some(comparison) = comparisons.find(|comparison| query.is_distinct && !comparison.is_equal_as_text()) {
            return Err(comparison_refused(&comparison));
        }

        let converted = |term: &Arc<LogicalPlan>| {
            let values = columns(term).into_iter().zip(schema.fields());
            with_values(
                term,
                values.map(|(value, field)| convert(value, field.data_type(), term.schema())).collect::<Result<_>>()?,
            )
        };
        RecursiveQuery::try_new(query.name, converted(&first)?, converted(&step)?, query.is_distinct)
            .map(LogicalPlan::RecursiveQuery)
    }
}

/// Gives an untyped NULL the type of the other input. The result would otherwise have no type if NULL comes first.
fn type_nulls(column: &mut [Operand<'_>]) -> Result<()> {
    let is_null = |(value, schema): &Operand<'_>| type_of(value, schema).is_null();
    let Some((value, schema)) = column.iter().find(|other| !is_null(other)) else { return Ok(()) };
    let field = value.to_field(*schema)?.1;
    for (value, _) in column.iter_mut().filter(|own| is_null(own)) {
        let annotations = Some(field.metadata()).filter(|own| !own.is_empty());
        **value = Expr::Literal(field.data_type().try_into()?, annotations.map(Into::into));
    }
    Ok(())
}

/// Removes the planner's conversion to a common number or time type. The query's own casts are inside a call of
/// [`OPTIONAL`], which returns its argument and only serves to tell them apart. `STAND_IN` is the decimal type that
/// means `numeric` without a precision.
fn as_written(value: Expr, schema: &DFSchema) -> Expr {
    let is_number = |kind: &DataType| class(element(kind)).is_some();
    let is_time = |kind: &DataType| element(kind).is_temporal();
    let value = match value {
        Expr::Cast(own)
            if is_number(own.field.data_type())
                && (is_untyped(&own.expr) || is_number(&type_of(&own.expr, schema))) =>
        {
            *own.expr
        }
        Expr::Cast(own) if own.field.data_type().is_decimal() && matches!(*own.expr, Expr::Placeholder(_)) => {
            cast(*own.expr, STAND_IN)
        }
        Expr::Cast(own) if is_time(own.field.data_type()) && is_time(&type_of(&own.expr, schema)) => *own.expr,
        Expr::Literal(own, _) if own.is_null() && is_number(&own.data_type()) => lit(ScalarValue::Null),
        value => value,
    };
    match value {
        Expr::ScalarFunction(mut call) if call.name() == OPTIONAL && matches!(call.args[..], [Expr::Cast(_)]) => {
            call.args.remove(0)
        }
        value => value,
    }
}
