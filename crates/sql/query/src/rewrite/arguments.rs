//! Rewrites the arguments of calls into the plain list that DataFusion's planner expects.
//!
//! Named arguments such as `make_interval(days => 3)` are put in their positions, missing ones get their defaults, and
//! `VARIADIC` arrays are expanded. A whole row as the argument of a JSON function, as in `to_json(t)`, is converted to
//! an object, and `t::text` to the text of a record.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    SelectItem, SetExpr, TableFactor, TableWithJoins,
};
use daybook_function::parameters;
use daybook_text::sqlstate;

use super::literals::text;
use super::result_names::{folded, last};
use super::rows;
use crate::SqlError;
use crate::build::call;

/// The functions that convert their arguments to JSON.
const TO_JSON: [&str; 10] = [
    "array_to_json",
    "to_json",
    "to_jsonb",
    "row_to_json",
    "json_item",
    "json_entry",
    "json_build_array",
    "jsonb_build_array",
    "json_build_object",
    "jsonb_build_object",
];

/// Leaves only positional arguments. The parser reads `VARIADIC x` as `variadic(x)`.
pub(super) fn positional(function: &mut Function) -> Result<(), SqlError> {
    let Some(name) = last(&function.name) else { return Ok(()) };
    let final_value = values(function).pop();
    if let Some(value) = final_value
        && let Expr::Function(inner) = value
        && last(&inner.name).as_deref() == Some("variadic")
        && let Some(array) = values(inner).pop().cloned()
    {
        *value = array;
        let name =
            if name.contains("_extract_path") { name.replace("extract", "get") } else { format!("variadic_{name}") };
        function.name = vec![Ident::new(name)].into();
        return Ok(());
    }
    // `parameters` looks up the signature of one of our functions. A `label` there is the name of a parameter.
    let labeled = parameters(&name).filter(|all| all.iter().all(|each| !each.label.is_empty()));
    let (Some(parameters), FunctionArguments::List(list)) = (labeled, &mut function.args) else { return Ok(()) };
    let invalid = || {
        let labels: Vec<_> = parameters.iter().map(|each| each.label).collect();
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("the arguments do not match {name}({})", labels.join(", ")))
    };
    let index_of = |label: &Ident| parameters.iter().position(|each| each.label == folded(label));
    let mut given = vec![None; parameters.len()];
    for (at, argument) in list.args.drain(..).enumerate() {
        let (at, value) = match argument {
            FunctionArg::Named { name, arg, .. } => (index_of(&name), arg),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::BinaryOp {
                left,
                op: BinaryOperator::Assignment,
                right,
            })) => (
                if let Expr::Identifier(label) = &*left { index_of(label) } else { None },
                FunctionArgExpr::Expr(*right),
            ),
            FunctionArg::Unnamed(value) => (Some(at), value),
            FunctionArg::ExprNamed { .. } => return Err(invalid()),
        };
        let slot: Option<&mut Option<_>> = at.and_then(|at| given.get_mut(at));
        *slot.filter(|slot| slot.is_none()).ok_or_else(invalid)? = Some(value);
    }
    for (value, parameter) in given.into_iter().zip(parameters) {
        let value = value.or_else(|| parameter.default.map(text).map(FunctionArgExpr::Expr));
        list.args.push(FunctionArg::Unnamed(value.ok_or_else(invalid)?));
    }
    Ok(())
}

/// A number in the ORDER BY of an aggregate is a constant. Without parentheses, the planner takes it for a position.
pub(super) fn constant_sort_keys(function: &mut Function) {
    let clauses = if let FunctionArguments::List(list) = &mut function.args { &mut list.clauses[..] } else { &mut [] };
    let keys = clauses.iter_mut().flat_map(|clause| match clause {
        FunctionArgumentClause::OrderBy(keys) => &mut keys[..],
        _ => &mut [],
    });
    for key in keys.chain(&mut function.within_group).filter(|key| matches!(key.expr, Expr::Value(_))) {
        key.expr = Expr::Nested(Box::new(key.expr.clone()));
    }
}

pub(super) fn values(function: &mut Function) -> Vec<&mut Expr> {
    if let FunctionArguments::List(list) = &mut function.args { unnamed(&mut list.args) } else { Vec::new() }
}

pub(super) fn unnamed(all: &mut [FunctionArg]) -> Vec<&mut Expr> {
    let values = all.iter_mut().filter_map(|each| {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = each { Some(value) } else { None }
    });
    values.collect()
}

/// The row of a relation in FROM.
pub(super) struct WholeRow {
    /// The name and the value of each column.
    pub columns: Vec<(Expr, Expr)>,
    /// If an outer join can lack the row, a value that is NULL only then.
    pub present: Option<Expr>,
}

/// Converts the rows that `expr` passes to a JSON function, or casts to text. `relation` looks up a name in FROM.
pub(super) fn convert_whole_rows(expr: &mut Expr, relation: &mut dyn FnMut(&str) -> Option<WholeRow>) {
    rows_as_json(expr, &mut |table| {
        let WholeRow { columns, present } = relation(table)?;
        let row = call("json_of_row", columns.into_iter().flat_map(<[Expr; 2]>::from).collect());
        Some(present.into_iter().fold(row, |row, present| call("json_if_present", vec![row, present])))
    });

    // The cast to text has become this call.
    if let Expr::Function(function) = expr
        && last(&function.name).as_deref() == Some("daybook_text")
        && let [Expr::Identifier(table)] = &values(function)[..]
        && let Some(WholeRow { columns, present }) = relation(&folded(table))
    {
        let present = present.unwrap_or_else(|| text(""));
        *expr = call("row_text", [present].into_iter().chain(columns.into_iter().map(|(_, value)| value)).collect());
    }
}

/// Converts the rows among the arguments of a JSON function. `relation` converts the name of a relation in FROM.
fn rows_as_json(expr: &mut Expr, relation: &mut dyn FnMut(&str) -> Option<Expr>) {
    let Expr::Function(function) = expr else { return };
    let Some(name) = last(&function.name).filter(|name| TO_JSON.contains(&&**name)) else { return };
    let FunctionArguments::List(list) = &mut function.args else { return };
    for argument in &mut list.args {
        // In `array_to_json(array_agg(t))`, the rows are converted before they are collected.
        let argument = collected(argument);
        let row = match &*argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(table))) => relation(&folded(table)),
            FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) => {
                last(table).and_then(|table| relation(&table))
            }
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => constructed(value),
            _ => None,
        };
        if let Some(row) = row {
            *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(row));
            function.name = vec![Ident::new(name.replace("json_item", "json_row_item"))].into();
        }
    }
}

/// The argument of `array_agg` if `argument` is such a call without DISTINCT, and otherwise `argument` itself.
fn collected(argument: &mut FunctionArg) -> &mut FunctionArg {
    let is_collecting = matches!(&*argument, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Function(inner)))
        if last(&inner.name).as_deref() == Some("array_agg")
            && matches!(&inner.args, FunctionArguments::List(list) if list.duplicate_treatment.is_none() && list.args.len() == 1));
    if !is_collecting {
        return argument;
    }

    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Function(Function {
            args: FunctionArguments::List(list),
            ..
        }))) => &mut list.args[0],
        _ => unreachable!("the argument is a call"),
    }
}

/// Turns `row_to_json((SELECT r FROM (…) r))` into `(SELECT row_to_json(r) FROM (…) r)`, because a row cannot leave its query.
pub(super) fn convert_row_in_subquery(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    let Some(name) = last(&function.name).filter(|name| matches!(&**name, "row_to_json" | "to_json" | "to_jsonb"))
    else {
        return;
    };

    if let [Expr::Subquery(query)] = &mut values(function)[..]
        && query.order_by.is_none()
        && let SetExpr::Select(select) = &mut *query.body
        && select.distinct.is_none()
        && let [TableWithJoins { relation: TableFactor::Derived { alias: Some(alias), .. }, .. }] = &select.from[..]
        && let [SelectItem::UnnamedExpr(row)] = &mut select.projection[..]
        && matches!(row, Expr::Identifier(own) if folded(own) == folded(&alias.name))
    {
        *row = call(&name, vec![row.clone()]);
        *expr = Expr::Subquery(query.clone());
    }
}

/// Converts `ROW(a, b)` to a JSON object with PostgreSQL's names for its fields, `f1` and `f2`.
fn constructed(row: &Expr) -> Option<Expr> {
    let columns = rows::columns(row)?.into_iter().zip(1..);
    Some(call(
        "json_of_row",
        columns.flat_map(|(value, at)| [text(&format!("f{at}")), constructed(&value).unwrap_or(value)]).collect(),
    ))
}

pub(super) fn unnested(expr: &mut Expr) -> Option<&mut Expr> {
    let Expr::Function(function) = expr else { return None };
    if last(&function.name)? == "unnest" { values(function).pop() } else { None }
}
