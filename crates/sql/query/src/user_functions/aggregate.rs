//! Plans a call of an aggregate that a user has defined with `CREATE AGGREGATE`. Such an aggregate is a *fold*: a
//! function computes the next state from the previous state and one row, so the order of the rows matters.
//!
//! `total(x ORDER BY k)` becomes `result(total(input(x) ORDER BY k, input(x)))`, where `input` and `result` convert to
//! and from the form in which the fold gets its values. The last sort key gives rows with equal `k` the same order in
//! every query and view. With `OVER`, the keys are those of the window, and each row gets the state after it.
//!
//! This file extends `Expansion` (in `user_functions.rs`), the pass that replaces the calls of user-defined functions
//! in one query by their bodies. `replace_call` does that for one call. `names` looks up relations and functions, and
//! `context` plans queries. The pass collects the compiled aggregates in `folds`, the called JavaScript functions in
//! `scripts`, and the text of each expanded body in `bodies`.
//!
//! A `Fold` is the compiled aggregate, and `fold.0` is its `FoldPlan`. Its state and its inputs are texts. So one
//! implementation serves all types, and a materialized view can store them.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType as ArrowType, Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::col;
use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    ObjectName, OrderByExpr, SelectItem, SetExpr, Value, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowType,
};
use daybook_function::{FOLD_INPUT, FOLD_RESULT, Fold, FoldPlan, ScriptFunction};
use daybook_text::quote_identifier;

use super::{Expansion, cast, expression, not_an_expression, signature};
use crate::build::call;
use crate::parse::create_function::{Body, CreateFunction, Rows, invalid};
use crate::walk::ast::visit_own_expressions;
use crate::{Named, Names, QueryContext, SqlError, parse_query, to_sql_error};

/// One projection of the plan of the step function: its output columns, and their expressions.
type Stage = (SchemaRef, Vec<Arc<dyn PhysicalExpr>>);

/// Resolves every name to a table with the text columns `c0`, `c1` and so on.
///
/// With this resolver, the body of a function can be planned without its caller: each column stands for one argument.
/// It has no event topics (`events`), and no names to suggest in an error (`known`). It passes `scripts` on, because
/// the expanded body can still call these JavaScript functions.
#[derive(Debug)]
pub(super) struct TextColumns {
    schema: SchemaRef,
    scripts: Vec<ScriptFunction>,
}

/// Rewrites the call `given` as the opening of this file shows. The result is a text, which the caller casts to the
/// type of the state.
pub(super) fn call_of(fold: &Fold, given: &Function, arguments: Vec<Expr>) -> Result<Expr, SqlError> {
    let texts = arguments.into_iter().map(|argument| cast(argument, &DataType::Text));
    let input = call(FOLD_INPUT, texts.collect::<Result<_, _>>()?);

    let name = ObjectName::from(vec![Ident::with_quote('"', &fold.0.call_name)]);
    let mut folded = Function { name, ..given.clone() };
    let Some(keys) = sort_keys(&mut folded) else {
        let name = &fold.0.sql_name;
        let message = format!("aggregate \"{name}\" needs ORDER BY, and accepts neither DISTINCT nor a window frame");
        let hint = format!("call it as {name}(… ORDER BY version) or {name}(…) OVER (PARTITION BY … ORDER BY version)");
        return Err(SqlError::unsupported(message).with_hint(hint));
    };
    keys.push(OrderByExpr { expr: input.clone(), options: Default::default(), with_fill: None });
    if let FunctionArguments::List(list) = &mut folded.args {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(input))];
    }

    if let Some(WindowType::WindowSpec(window)) = &mut folded.over {
        let start_bound = WindowFrameBound::Preceding(None);
        let end_bound = Some(WindowFrameBound::CurrentRow);
        window.window_frame = Some(WindowFrame { units: WindowFrameUnits::Rows, start_bound, end_bound });
        return Ok(call(FOLD_RESULT, vec![Expr::Function(folded)]));
    }

    // A correlated subquery without rows has NULL in place of its aggregates.
    let initial = Expr::value(Value::SingleQuotedString(fold.initial_state()));
    Ok(call(FOLD_RESULT, vec![call("coalesce", vec![Expr::Function(folded), initial])]))
}

/// The ORDER BY of a call, or that of its window. `None` if the call has any other form.
fn sort_keys(given: &mut Function) -> Option<&mut Vec<OrderByExpr>> {
    let FunctionArguments::List(list) = &mut given.args else { return None };
    if list.duplicate_treatment.is_some() {
        return None;
    }
    match (&mut list.clauses[..], &mut given.over) {
        ([FunctionArgumentClause::OrderBy(keys)], None) => Some(keys),
        ([], Some(WindowType::WindowSpec(window))) => {
            let is_ordered = !window.order_by.is_empty() && window.window_frame.is_none();
            is_ordered.then_some(&mut window.order_by)
        }
        _ => None,
    }
}

impl Expansion<'_> {
    /// Compiles the aggregate's `step` function (`SFUNC`) to expressions over text columns: `c0` is the state, and the
    /// others are the arguments. `is_running` is set for a call with `OVER`. The fold's `definition` has the text of
    /// all expanded bodies, so that a changed function gives a view another plan.
    pub(super) fn plan_fold(
        &mut self,
        function: &CreateFunction,
        step: &str,
        initial_value: Option<&str>,
        is_running: bool,
    ) -> Result<Fold, SqlError> {
        let name = &function.name;
        let call_name = if is_running { format!("{name} (running)") } else { name.clone() };
        if let Some(known) = self.folds.iter().find(|fold| fold.0.call_name == call_name) {
            return Ok(known.clone());
        }
        // PostgreSQL skips rows with NULL for a strict function, as most built-in ones are.
        let defined = self.names.function(None, step)?;
        if !defined.is_some_and(|defined| can_be_step(&defined)) {
            return Err(invalid(format!("\"{step}\" cannot be the SFUNC of aggregate \"{name}\""))
                .with_hint("define it with CREATE FUNCTION, without STRICT, SETOF or TABLE"));
        }

        let types = [&function.returns].into_iter().chain(function.parameters.iter().map(|each| &each.data_type));
        let values: Vec<_> = types.enumerate().map(|(at, data_type)| format!("CAST(c{at} AS {data_type})")).collect();
        let next = expression(&format!("SELECT {}({})", quote_identifier(step), values.join(", ")))?;
        let mut next = cast(cast(next, &function.returns)?, &DataType::Text)?;
        // Expanding the step appends the body of each function that it calls. Together they become the `definition`.
        self.bodies = vec![signature(function), initial_value.map_or_else(String::new, |value| format!("={value}"))];
        visit_own_expressions(&mut next, &mut |part| self.replace_call(part))?;

        let columns = TextColumns::new(values.len());
        let plan = columns.plan(next, self)?;
        if !self.context.is_immutable(&plan) {
            return Err(invalid(format!("the SFUNC of aggregate \"{name}\" must depend only on its arguments")));
        }

        let fold = Fold(Arc::new(FoldPlan {
            sql_name: name.clone(),
            call_name,
            is_running,
            definition: self.bodies.join("\0"),
            initial_value: initial_value.map(str::to_owned),
            stages: columns.stages(&self.context.optimize(&plan)?, self.context)?,
            input: columns.schema,
            describe_error: to_sql_error,
        }));
        self.folds.push(fold.clone());
        Ok(fold)
    }
}

fn can_be_step(function: &CreateFunction) -> bool {
    match &function.body {
        Body::Scalar { is_strict, .. } => !is_strict,
        Body::Script(body) => !body.is_strict && body.rows == Rows::One,
        Body::Aggregate { .. } => false,
    }
}

impl TextColumns {
    pub fn new(count: usize) -> Self {
        let fields: Vec<_> = (0..count).map(|at| Field::new(format!("c{at}"), ArrowType::Utf8, true)).collect();
        Self { schema: Arc::new(Schema::new(fields)), scripts: Vec::new() }
    }

    /// Plans a query that selects `value`, whose calls `expansion` has expanded.
    pub fn plan(&self, value: Expr, expansion: &Expansion<'_>) -> Result<LogicalPlan, SqlError> {
        let mut query = parse_query("SELECT 1 FROM arguments")?;
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection = vec![SelectItem::UnnamedExpr(value)];
        }
        let names = Self { schema: Arc::clone(&self.schema), scripts: expansion.scripts.clone() };
        expansion.context.with_names(Arc::new(names)).plan_query(query, &[])
    }

    /// Compiles the projections of `plan`, innermost first. There can be several, because the optimizer computes common
    /// subexpressions in a projection of their own. Any other node means that the body is not a plain expression.
    fn stages(&self, plan: &LogicalPlan, context: &QueryContext) -> Result<Vec<Stage>, SqlError> {
        let (mut stages, expressions): (_, Result<Vec<_>, _>) = match plan {
            LogicalPlan::TableScan(scan) => (
                Vec::new(),
                scan.projected_schema.fields().iter().map(|field| col(field.name(), &self.schema)).collect(),
            ),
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
        Ok(Some(Named::Table(Arc::new(EmptyTable::new(Arc::clone(&self.schema))))))
    }

    fn events(&self, _: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(not_an_expression())
    }

    fn expanded_scripts(&self) -> Vec<ScriptFunction> {
        self.scripts.clone()
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}
