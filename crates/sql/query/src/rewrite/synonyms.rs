//! Translates the functions and the syntax that PostgreSQL and DataFusion spell differently.
//!
//! Some functions only get another name. Others are built from ones that exist: `jsonb_agg` and `percentile_disc`
//! collect their values with `array_agg`, and a function of ours computes the result from that array. `FETCH FIRST`
//! becomes `LIMIT`.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, DuplicateTreatment, ExactNumberInfo, Expr, Function, FunctionArg,
    FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList, FunctionArguments, Ident, LimitClause,
    ObjectNamePart, OrderBySort, Query, SetExpr, TimezoneInfo, UnaryOperator, Value,
};
use daybook_function::WITH_TIES_MARK;

use super::arguments;
use super::literals::{string, text};
use super::result_names::last;
use crate::SqlError;
use crate::build::call;

const FUNCTIONS: [(&str, &str); 9] = [
    // Without the `_all` suffix, these affect only the first match.
    ("array_remove", "array_remove_all"),
    ("array_replace", "array_replace_all"),
    ("ceiling", "ceil"),
    ("every", "bool_and"),
    ("gen_random_uuid", "uuid"),
    ("regexp_split_to_table", "regexp_split_to_array"),
    ("sign", "signum"),
    ("string_to_table", "string_to_array"),
    ("variance", "var_samp"),
];

const JSON_AGGREGATES: [&str; 4] = ["jsonb_agg", "json_agg", "jsonb_object_agg", "json_object_agg"];
const ORDERED_SETS: [&str; 3] = ["mode", "percentile_disc", "percentile_cont"];

/// The function that gets the clauses of a call, such as FILTER.
pub(super) fn planned_name(name: &str) -> &str {
    if JSON_AGGREGATES.contains(&name) || ORDERED_SETS.contains(&name) {
        return "array_agg";
    }
    FUNCTIONS.iter().find(|(known, _)| *known == name).map_or(name, |(_, other)| other)
}

/// Renames the function, or returns an expression that replaces the call.
pub(super) fn function(function: &mut Function) -> Option<Expr> {
    let [part] = &mut function.name.0[..] else { return None };
    let own = part.as_ident()?.value.to_lowercase();
    if let Some((_, other)) = FUNCTIONS.iter().find(|(name, _)| own == *name) {
        *part = ObjectNamePart::Identifier(Ident::new(*other));
    }
    if own == "localtimestamp" {
        return Some(cast(call("now", vec![]), DataType::Timestamp(None, TimezoneInfo::None)));
    }
    if JSON_AGGREGATES.contains(&&*own) {
        return gathered(function, &own);
    }
    if ORDERED_SETS.contains(&&*own) {
        return ordered_set(function, &own);
    }
    let FunctionArguments::List(list) = &mut function.args else { return None };
    match (&*own, &mut list.args[..]) {
        ("mod", [FunctionArg::Unnamed(FunctionArgExpr::Expr(a)), FunctionArg::Unnamed(FunctionArgExpr::Expr(b))]) => {
            let operand = |expr: &Expr| Box::new(Expr::Nested(Box::new(expr.clone())));
            Some(Expr::BinaryOp { left: operand(a), op: BinaryOperator::Modulo, right: operand(b) })
        }
        ("generate_series", [_, _, FunctionArg::Unnamed(FunctionArgExpr::Expr(step))]) if is_interval(step) => {
            function.name = vec![Ident::new("time_series")].into();
            None
        }
        ("age", [FunctionArg::Unnamed(FunctionArgExpr::Expr(since))]) => {
            let today = cast(call("now", vec![]), DataType::Date);
            Some(call("age", vec![today, since.clone()]))
        }
        ("to_timestamp", [FunctionArg::Unnamed(FunctionArgExpr::Expr(seconds))]) => {
            Some(call("to_timestamp_by_epoch", vec![cast(seconds.clone(), DataType::DoublePrecision)]))
        }
        (_, [FunctionArg::Unnamed(FunctionArgExpr::Expr(a)), FunctionArg::Unnamed(FunctionArgExpr::Expr(b))]) => {
            with_two_arguments(&own, a, b)
        }
        _ => None,
    }
}

fn is_interval(step: &Expr) -> bool {
    match step {
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => is_interval(inner),
        Expr::BinaryOp { left, right, .. } => is_interval(left) || is_interval(right),
        Expr::Interval(_) | Expr::Cast { data_type: DataType::Interval { .. }, .. } => true,
        _ => string(step).is_some(),
    }
}

/// `@`, `|/`, `||/`, `~` and `!!`, and `-` before a rank.
pub(super) fn prefix_operator(expr: &mut Expr) {
    let Expr::UnaryOp { op, expr: value } = &*expr else { return };
    let double = || vec![cast((**value).clone(), DataType::DoublePrecision)];
    *expr = match op {
        UnaryOperator::PGAbs => call("abs", vec![(**value).clone()]),
        UnaryOperator::PGPrefixFactorial => call("tsquery_not", vec![(**value).clone()]),
        UnaryOperator::PGSquareRoot => call("sqrt", double()),
        UnaryOperator::PGCubeRoot => call("cbrt", double()),
        UnaryOperator::Minus if is_rank(value) => {
            let zero = Expr::value(Value::Number("0".to_owned(), false));
            super::rows::binary(zero, BinaryOperator::Minus, (**value).clone())
        }
        UnaryOperator::BitwiseNot => {
            let all_bits = cast(text("-1"), DataType::SmallInt(None));
            super::rows::binary((**value).clone(), BinaryOperator::PGBitwiseXor, all_bits)
        }
        _ => return,
    };
}

/// Whether `expr` calls a window function whose result is unsigned in DataFusion, which refuses to negate it.
fn is_rank(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_rank(inner),
        Expr::Function(function) if function.over.is_some() => {
            matches!(last(&function.name).as_deref(), Some("rank" | "dense_rank" | "row_number" | "ntile"))
        }
        _ => false,
    }
}

/// A string constant and NULL have no type yet. This must run before casts are rewritten, because some of them leave only the string.
pub(super) fn type_of_constant(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    if last(&function.name).as_deref() == Some("pg_typeof")
        && let [value] = &arguments::values(function)[..]
        && is_untyped(value)
    {
        *expr = cast(text("unknown"), DataType::Text);
    }
}

fn is_untyped(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_untyped(inner),
        Expr::Value(own) if matches!(own.value, Value::Null | Value::DollarQuotedString(_)) => true,
        _ => string(expr).is_some(),
    }
}

fn with_two_arguments(name: &str, first: &Expr, second: &Expr) -> Option<Expr> {
    match name {
        // A pattern with `%` is one of strftime, which DataFusion's functions read.
        "to_timestamp" | "to_date" if !string(second).is_some_and(|pattern| pattern.contains('%')) => {
            Some(call(&format!("{name}_by_pattern"), vec![first.clone(), second.clone()]))
        }
        "encode" | "decode" if string(second) == Some("escape") => {
            Some(call(&format!("{name}_escape"), vec![first.clone()]))
        }
        "encode" if string(first).is_some() => {
            Some(call(name, vec![call("bytea_in", vec![first.clone()]), second.clone()]))
        }
        "to_number" => Some(cast(
            call("to_number_text", vec![first.clone(), second.clone()]),
            DataType::Numeric(ExactNumberInfo::None),
        )),
        _ => None,
    }
}

/// `jsonb_agg(x ORDER BY y)` as `jsonb_of_items(array_agg(to_jsonb(x) ORDER BY y))`, and an object's entries likewise.
fn gathered(function: &Function, name: &str) -> Option<Expr> {
    let mut gather = function.clone();
    let FunctionArguments::List(list) = &mut gather.args else { return None };
    let values = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    });
    let values = values.collect::<Option<Vec<_>>>()?;
    // The values are compared and sorted before they become JSON.
    if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) && values.len() == 1 {
        gather.name = vec![Ident::new("array_agg")].into();
        let all = call("to_jsonb", vec![Expr::Function(gather)]);
        return Some(if name == "json_agg" { call("json_in", vec![all]) } else { all });
    }
    let (each, whole) = match name {
        "json_agg" => ("json_item", "json_of_items"),
        "jsonb_agg" => ("to_jsonb", "jsonb_of_items"),
        "json_object_agg" => ("json_entry", "json_of_entries"),
        _ => ("json_entry", "jsonb_of_entries"),
    };
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(call(each, values)))];
    gather.name = vec![Ident::new("array_agg")].into();
    Some(call(whole, vec![Expr::Function(gather)]))
}

/// `percentile_disc(p) WITHIN GROUP (ORDER BY x)` as `percentile_disc_of(array_agg(x ORDER BY x), p)`, and `mode()` likewise.
fn ordered_set(function: &Function, name: &str) -> Option<Expr> {
    let ([order], FunctionArguments::List(list)) = (&function.within_group[..], &function.args) else { return None };
    let mut gather = function.clone();
    gather.name = vec![Ident::new("array_agg")].into();
    gather.within_group = vec![];
    gather.args = FunctionArguments::List(FunctionArgumentList {
        duplicate_treatment: None,
        args: vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(order.expr.clone()))],
        clauses: vec![FunctionArgumentClause::OrderBy(vec![order.clone()])],
    });
    let mut arguments = vec![Expr::Function(gather)];
    for argument in &list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument else { return None };
        arguments.push(argument.clone());
    }
    Some(call(&format!("{name}_of"), arguments))
}

/// `approx_percentile(p) WITHIN GROUP (ORDER BY x)` and `approx_percentile(x, p)` as an aggregate of rounded values.
pub(super) fn approx_percentile(function: &mut Function) -> Result<(), SqlError> {
    if last(&function.name).as_deref() != Some("approx_percentile") {
        return Ok(());
    }

    let is_plain = matches!(&function.args, FunctionArguments::List(list) if list.duplicate_treatment.is_none());
    let is_ascending =
        function.within_group.iter().all(|key| matches!(key.options.sort, None | Some(OrderBySort::Asc)));
    let mut given = Vec::from_iter(function.within_group.drain(..).map(|key| key.expr));
    given.extend(arguments::values(function).into_iter().map(|value| value.clone()));

    let (Ok(given), FunctionArguments::List(list), true) =
        (<[Expr; 2]>::try_from(given), &mut function.args, is_plain && is_ascending)
    else {
        return Err(SqlError::unsupported("approx_percentile takes one fraction and one value in ascending order")
            .with_hint("write approx_percentile(0.95) WITHIN GROUP (ORDER BY value)"));
    };
    let [value, fraction] = given.map(|value| cast(value, DataType::DoublePrecision));
    let arguments = [call("daybook_rounded", vec![value]), fraction];
    list.args = arguments.map(|argument| FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))).into();
    Ok(())
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

/// Clauses after a parenthesized query belong to that query, so `(SELECT … LIMIT 3) ORDER BY a` sorts before it limits.
pub(super) fn merge_parenthesized(query: &mut Query) {
    let SetExpr::Query(inner) = &mut *query.body else { return };
    while let Query { with: None, order_by: None, limit_clause: None, fetch: None, body, .. } = &**inner
        && let SetExpr::Query(nested) = &**body
    {
        *inner = nested.clone();
    }
    fetch_first(inner);
    let Some(LimitClause::LimitOffset { offset, .. }) = &mut inner.limit_clause else { return };
    if offset.is_none()
        && let Some(LimitClause::LimitOffset { offset: outer, .. }) = &mut query.limit_clause
    {
        *offset = outer.take();
    }
    if inner.order_by.is_none() {
        inner.order_by = query.order_by.take();
    }
}

/// `FETCH FIRST n ROWS ONLY` is `LIMIT n`. For `WITH TIES`, that limit gets a mark.
pub(super) fn fetch_first(query: &mut Query) {
    let Some(fetch) = query.fetch.take_if(|fetch| !fetch.percent) else { return };
    let count = fetch.quantity.unwrap_or_else(|| Expr::value(Value::Number("1".into(), false)));
    let rows = Some(if fetch.with_ties { call(WITH_TIES_MARK, vec![count]) } else { count });
    match &mut query.limit_clause {
        Some(LimitClause::LimitOffset { limit, .. }) => *limit = rows,
        limit => *limit = Some(LimitClause::LimitOffset { limit: rows, offset: None, limit_by: vec![] }),
    }
}
