//! Plans a user-defined aggregate. `total(x ORDER BY k)` becomes `result(total(input(x) ORDER BY k, input(x)))`, where the
//! last sort key gives rows with equal `k` the same order in every query and view.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType as ArrowType, Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::col;
use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    ObjectName, OrderByExpr, SelectItem, SetExpr, Value,
};
use daybook_function::{FOLD_INPUT, FOLD_RESULT, Fold, FoldPlan};
use daybook_text::quote_identifier;

use super::{Expansion, cast, expression, not_an_expression, signature};
use crate::build::call;
use crate::parse::create_function::{Body, CreateFunction, invalid};
use crate::walk::ast::visit_own_expressions;
use crate::{Named, Names, QueryContext, SqlError, parse_query, to_sql_error};

type Stage = (SchemaRef, Vec<Arc<dyn PhysicalExpr>>);

/// Resolves every name to a table with the text columns `c0`, `c1` and so on.
#[derive(Debug)]
pub(super) struct TextColumns(SchemaRef);

/// The value of the call as text.
pub(super) fn call_of(
    function: &CreateFunction,
    given: &Function,
    arguments: Vec<Expr>,
    initial_state: String,
) -> Result<Expr, SqlError> {
    let name = &function.name;
    let texts = arguments.into_iter().map(|argument| cast(argument, &DataType::Text));
    let input = call(FOLD_INPUT, texts.collect::<Result<_, _>>()?);

    let mut fold = Function { name: ObjectName::from(vec![Ident::with_quote('"', name)]), ..given.clone() };
    if let FunctionArguments::List(list) = &mut fold.args
        && let [FunctionArgumentClause::OrderBy(keys)] = &mut list.clauses[..]
        && list.duplicate_treatment.is_none()
        && given.over.is_none()
    {
        keys.push(OrderByExpr { expr: input.clone(), options: Default::default(), with_fill: None });
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(input))];

        // A correlated subquery without rows has NULL in place of its aggregates.
        let initial = Expr::value(Value::SingleQuotedString(initial_state));
        return Ok(call(FOLD_RESULT, vec![call("coalesce", vec![Expr::Function(fold), initial])]));
    }

    Err(SqlError::unsupported(format!("aggregate \"{name}\" needs ORDER BY, and accepts neither DISTINCT nor OVER"))
        .with_hint(format!("call it as {name}(… ORDER BY version)")))
}

impl Expansion<'_> {
    pub(super) fn plan_fold(
        &mut self,
        function: &CreateFunction,
        step: &str,
        initial_value: Option<&str>,
    ) -> Result<Fold, SqlError> {
        let name = &function.name;
        if let Some(known) = self.folds.iter().find(|fold| fold.0.name == *name) {
            return Ok(known.clone());
        }
        // PostgreSQL skips rows with NULL for a strict function, as most built-in ones are.
        let defined = self.names.function(None, step)?;
        if !defined.is_some_and(|defined| matches!(defined.body, Body::Scalar { is_strict: false, .. })) {
            return Err(invalid(format!("\"{step}\" cannot be the SFUNC of aggregate \"{name}\""))
                .with_hint("define it with CREATE FUNCTION, without STRICT"));
        }

        let types = [&function.returns].into_iter().chain(function.parameters.iter().map(|each| &each.data_type));
        let values: Vec<_> = types.enumerate().map(|(at, data_type)| format!("CAST(c{at} AS {data_type})")).collect();
        let next = expression(&format!("SELECT {}({})", quote_identifier(step), values.join(", ")))?;
        let mut next = cast(cast(next, &function.returns)?, &DataType::Text)?;
        self.bodies = vec![signature(function), initial_value.map_or_else(String::new, |value| format!("={value}"))];
        visit_own_expressions(&mut next, &mut |part| self.replace_call(part))?;

        let columns = TextColumns::new(values.len());
        let plan = columns.plan(next, self.context)?;
        if !self.context.is_immutable(&plan) {
            return Err(invalid(format!("the SFUNC of aggregate \"{name}\" must depend only on its arguments")));
        }

        let fold = Fold(Arc::new(FoldPlan {
            name: name.clone(),
            definition: self.bodies.join("\0"),
            initial_value: initial_value.map(str::to_owned),
            stages: columns.stages(&self.context.optimize(&plan)?, self.context)?,
            input: columns.0,
            describe_error: to_sql_error,
        }));
        self.folds.push(fold.clone());
        Ok(fold)
    }
}

impl TextColumns {
    pub fn new(count: usize) -> Self {
        let fields: Vec<_> = (0..count).map(|at| Field::new(format!("c{at}"), ArrowType::Utf8, true)).collect();
        Self(Arc::new(Schema::new(fields)))
    }

    /// Plans a query that selects `value`, whose calls are already expanded.
    pub fn plan(&self, value: Expr, context: &QueryContext) -> Result<LogicalPlan, SqlError> {
        let mut query = parse_query("SELECT 1 FROM arguments")?;
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection = vec![SelectItem::UnnamedExpr(value)];
        }
        context.with_names(Arc::new(Self(Arc::clone(&self.0)))).plan_query(query, &[])
    }

    fn stages(&self, plan: &LogicalPlan, context: &QueryContext) -> Result<Vec<Stage>, SqlError> {
        let (mut stages, expressions): (_, Result<Vec<_>, _>) = match plan {
            LogicalPlan::TableScan(scan) => {
                (Vec::new(), scan.projected_schema.fields().iter().map(|field| col(field.name(), &self.0)).collect())
            }
            LogicalPlan::Projection(projection) => {
                let physical = |value| context.state().create_physical_expr(value, projection.input.schema());
                (self.stages(&projection.input, context)?, projection.expr.iter().cloned().map(physical).collect())
            }
            _ => return Err(not_an_expression()),
        };

        let fields = plan.schema().fields().iter().map(|field| Field::clone(field).with_nullable(true));
        stages.push((Arc::new(Schema::new(fields.collect::<Vec<_>>())), expressions.map_err(to_sql_error)?));
        Ok(stages)
    }
}

impl Names for TextColumns {
    fn relation(&self, _: Option<&str>, _: &str) -> Result<Option<Named>, SqlError> {
        Ok(Some(Named::Table(Arc::new(EmptyTable::new(Arc::clone(&self.0))))))
    }

    fn events(&self, _: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(not_an_expression())
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}
