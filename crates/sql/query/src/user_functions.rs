//! Replaces each call of a user-defined function by the body of that function, before any other stage. If `twice(x)`
//! is defined as `x * 2`, then `twice(price)` becomes `price * 2`, with casts to the declared types. So the later
//! stages and materialized views need no support for such functions.
//!
//! A body is one expression that names only its parameters. It has no subquery, so it can neither read a relation nor
//! capture a column of the caller. The body of a function in JavaScript is one call of its code.

mod aggregate;
mod check;
mod javascript;

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Query, Select,
    SelectItem, SetExpr, TableFactor, Value,
};
use daybook_function::{Fold, ScriptFunction};
use daybook_text::{SYSTEM_SCHEMAS, sqlstate};

use crate::parse::create_function::{Body, CreateFunction, Rows, invalid};
use crate::rewrite::{check_copied, folded};
use crate::walk::ast::{EachExpr, Pass, visit_own_expressions, walk};
use crate::{Names, QueryContext, SqlError, StoredQuery, parse_query};

/// Functions that call functions. This also ends a recursion.
const DEPTH_MAX: usize = 12;
/// Expressions that all calls of a query may add. Nested calls can double their number at each level.
const PARTS_MAX: usize = 50_000;

/// The user-defined functions that remain in a query after its expansion: aggregates (*folds*), and functions in
/// JavaScript (*scripts*).
pub(crate) struct Called {
    pub folds: Vec<Fold>,
    pub scripts: Vec<ScriptFunction>,
}

pub(crate) fn expand(query: &mut Query, context: &QueryContext) -> Result<Called, SqlError> {
    let mut expansion = Expansion::new(context);
    let error = walk(query, &mut expansion).break_value();
    error.map_or(Ok(Called { folds: expansion.folds, scripts: expansion.scripts }), Err)
}

/// The function of `call`, if a user has defined it.
pub(crate) fn definition_of(call: &Function, names: &dyn Names) -> Result<Option<Arc<CreateFunction>>, SqlError> {
    let parts: Vec<_> = call.name.0.iter().filter_map(|part| part.as_ident()).map(folded).collect();
    match &parts[..] {
        _ if !call.within_group.is_empty() || !matches!(call.args, FunctionArguments::List(_)) => Ok(None),
        [name] => names.function(None, name),
        [schema, name] | [_, schema, name] if !SYSTEM_SCHEMAS.contains(&&**schema) => {
            names.function(Some(schema), name)
        }
        _ => Ok(None),
    }
}

/// The pass over one query. `names` looks up definitions, and checks the right to call them. `depth` and `parts` count
/// towards [`DEPTH_MAX`] and [`PARTS_MAX`]. `folds` and `scripts` become the [`Called`] of the query.
struct Expansion<'a> {
    context: &'a QueryContext,
    names: Arc<dyn Names>,
    depth: usize,
    parts: usize,
    /// The bodies of the expanded calls, in order.
    bodies: Vec<String>,
    folds: Vec<Fold>,
    scripts: Vec<ScriptFunction>,
}

impl Pass for Expansion<'_> {
    /// The column of a call has the name of its function.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        for item in &mut select.projection {
            let SelectItem::UnnamedExpr(expr) = item else { continue };
            let mut value = &*expr;
            while let Expr::Nested(inner) | Expr::Cast { expr: inner, .. } = value {
                value = inner;
            }

            if let Expr::Function(call) = value
                && (matches!(definition_of(call, &*self.names), Ok(Some(_)))
                    || matches!(self.names.constant(call), Ok(Some(_))))
                && let Some(alias) = call.name.0.last().and_then(|part| part.as_ident())
            {
                *item = SelectItem::ExprWithAlias { alias: alias.clone(), expr: expr.clone() };
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        self.replace_rows(factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        self.replace_call(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl<'a> Expansion<'a> {
    fn new(context: &'a QueryContext) -> Self {
        let names = Arc::clone(context.names());
        let scripts = names.expanded_scripts();
        Self { context, names, depth: 0, parts: 0, bodies: Vec::new(), folds: Vec::new(), scripts }
    }

    fn replace_call(&mut self, expr: &mut Expr) -> Result<(), SqlError> {
        let Expr::Function(call) = expr else { return Ok(()) };
        // In a row policy, for example, a call such as `current_user` is replaced by its value.
        if let Some(constant) = self.names.constant(call)? {
            *expr = constant;
            return Ok(());
        }
        let Some(function) = definition_of(call, &*self.names)? else { return Ok(()) };
        if self.depth == DEPTH_MAX {
            let message = format!("function \"{}\" is nested in more than {DEPTH_MAX} other functions", function.name);
            return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message));
        }

        // The right to call a function includes what it calls. So the body gets the resolver that the query of a view
        // would get, which does not require the caller's own rights.
        let inside = self.names.inside_view().unwrap_or_else(|| Arc::clone(&self.names));
        let outside = std::mem::replace(&mut self.names, inside);
        self.depth += 1;
        *expr = self.value_of(&function, call)?;
        self.names = outside;
        self.depth -= 1;
        Ok(())
    }

    fn value_of(&mut self, function: &CreateFunction, call: &Function) -> Result<Expr, SqlError> {
        let arguments = arguments(function, call)?;
        if let Some(clause) = crate::rewrite::aggregate_clause(call).filter(|_| !function.is_aggregate()) {
            let message = format!("{clause} specified, but {} is not an aggregate", function.name);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }

        let value = match &function.body {
            Body::Aggregate { step, initial_value, .. } => {
                let fold = self.plan_fold(function, step, initial_value.as_deref(), call.over.is_some())?;
                aggregate::call_of(&fold, call, arguments)?
            }
            Body::Scalar { select, is_strict } => self.inline(function, select, *is_strict, arguments)?,
            Body::Script(body) => self.script_value(function, body, arguments)?,
        };

        // A materialized view maintains a comparison with `now()` more cheaply if it has no cast around it.
        if matches!(function.returns, DataType::Bool | DataType::Boolean) && is_comparison(&value) {
            return Ok(Expr::Nested(Box::new(value)));
        }
        cast(value, &function.returns)
    }

    /// Returns the body `select` with `arguments` in the place of its parameters. The calls in the body are expanded
    /// first, so that the arguments, which are already expanded, are not visited again. An argument that is used twice
    /// is copied, which `check_copied` refuses if it has random values.
    fn inline(
        &mut self,
        function: &CreateFunction,
        select: &StoredQuery,
        is_strict: bool,
        mut arguments: Vec<Expr>,
    ) -> Result<Expr, SqlError> {
        let mut body = select
            .tree()
            .and_then(|query| only_expression(&query))
            .map_err(|error| SqlError { position: None, ..error })?;
        if is_strict && !arguments.is_empty() {
            let tests: Vec<_> = (1..=arguments.len()).map(|number| format!("${number} IS NOT NULL")).collect();
            body = filled(&format!("CASE WHEN {} THEN value END", tests.join(" AND ")), body)?;
        }
        visit_own_expressions(&mut body, &mut |part| self.replace_call(part))?;

        let mut is_used = vec![false; arguments.len()];
        visit_own_expressions(&mut body, &mut |part| {
            if let Some(at) = parameter_of(part, function)? {
                if std::mem::replace(&mut is_used[at], true) {
                    check_copied(&mut arguments[at])?;
                }
                *part = arguments[at].clone();
                let _ = walk(part, &mut EachExpr(&mut |_| self.parts += 1));
            }

            self.parts += 1;
            if self.parts <= PARTS_MAX {
                return Ok(());
            }
            let message = format!("the calls of functions expand to more than {PARTS_MAX} expressions");
            Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message)
                .with_hint("compute inner calls in a subquery in FROM"))
        })?;

        // An unused argument must stay in the query, because it can be the aggregate that makes the query return one
        // row, or name an unknown column. So the body becomes `CASE WHEN true OR argument IS NULL THEN body END`.
        for (argument, _) in arguments.into_iter().zip(is_used).filter(|(_, is_used)| !is_used) {
            let condition = filled("true OR value IS NULL", argument)?;
            body = filled("CASE WHEN true THEN value END", body)?;
            if let Expr::Case { conditions, .. } = &mut body {
                conditions[0].condition = condition;
            }
        }

        self.bodies.push(format!("{} {is_strict} {}", signature(function), select.text()));
        Ok(body)
    }
}

/// The arguments of `call`, converted to the types of the parameters.
fn arguments(function: &CreateFunction, call: &Function) -> Result<Vec<Expr>, SqlError> {
    let given = if let FunctionArguments::List(list) = &call.args { &list.args[..] } else { &[] };
    let mismatch = || {
        let name = &function.name;
        let count = function.parameters.len();
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("function \"{name}\" takes {count} positional arguments"))
            .with_hint(format!("it is defined as {}", signature(function)))
    };
    if given.len() != function.parameters.len() {
        return Err(mismatch());
    }

    let converted = given.iter().zip(&function.parameters).map(|(argument, parameter)| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => cast(value.clone(), &parameter.data_type),
        _ => Err(mismatch()),
    });
    converted.collect()
}

fn is_comparison(value: &Expr) -> bool {
    use BinaryOperator::{And, Gt, GtEq, Lt, LtEq};
    matches!(value, Expr::Between { .. } | Expr::BinaryOp { op: And | Gt | GtEq | Lt | LtEq, .. })
}

fn signature(function: &CreateFunction) -> String {
    let parameters = function.parameters.iter().map(|parameter| match &parameter.name {
        Some(name) => format!("{name} {}", parameter.data_type),
        None => parameter.data_type.to_string(),
    });
    let returns = match function.rows() {
        Rows::One => function.returns.to_string(),
        Rows::Set => format!("SETOF {}", function.returns),
        Rows::Table(columns) => {
            let columns = columns.iter().map(|(name, data_type)| format!("{name} {data_type}"));
            format!("TABLE ({})", columns.collect::<Vec<_>>().join(", "))
        }
    };
    format!("{}({}) RETURNS {returns}", function.name, parameters.collect::<Vec<_>>().join(", "))
}

/// The index of the parameter that `part` of a body refers to.
fn parameter_of(part: &Expr, function: &CreateFunction) -> Result<Option<usize>, SqlError> {
    let named = |name: &Ident| function.parameters.iter().position(|known| known.name == Some(folded(name)));
    let found = match part {
        Expr::Identifier(name) => named(name),
        Expr::CompoundIdentifier(parts) => match &parts[..] {
            [qualifier, name] if folded(qualifier) == function.name_in_schema() => named(name),
            _ => None,
        },
        Expr::Value(value) => {
            let Value::Placeholder(text) = &value.value else { return Ok(None) };
            (0..function.parameters.len()).find(|at| *text == format!("${}", at + 1))
        }
        _ => return Ok(None),
    };

    let message = || format!("{part} is not a parameter of function \"{}\"", function.name);
    found.map(Some).ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_COLUMN, message()))
}

/// The expression of a SELECT that has nothing else.
fn expression(select: &str) -> Result<Expr, SqlError> {
    only_expression(&parse_query(select)?)
}

fn only_expression(query: &Query) -> Result<Expr, SqlError> {
    struct Subqueries;
    impl Pass for Subqueries {
        fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
            ControlFlow::Break(not_an_expression())
        }
    }

    let SetExpr::Select(body) = &*query.body else { return Err(not_an_expression()) };
    let mut value = match &body.projection[..] {
        [item @ (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. })]
            if query.to_string() == format!("SELECT {item}") =>
        {
            expr.clone()
        }
        _ => return Err(not_an_expression()),
    };
    walk(&mut value, &mut Subqueries).break_value().map_or(Ok(value), Err)
}

fn not_an_expression() -> SqlError {
    invalid("the body of a function must be one expression, without FROM, subqueries, aggregates or sets")
        .with_hint("to read tables, define a view and join it")
}

fn cast(value: Expr, data_type: &DataType) -> Result<Expr, SqlError> {
    filled(&format!("CAST(value AS {data_type})"), value)
}

/// Parses `template` and replaces its only column by `value`.
fn filled(template: &str, mut value: Expr) -> Result<Expr, SqlError> {
    let mut whole = expression(&format!("SELECT {template}"))?;
    visit_own_expressions(&mut whole, &mut |part| {
        if matches!(part, Expr::Identifier(_)) {
            std::mem::swap(part, &mut value);
        }
        Ok(())
    })?;
    Ok(whole)
}
