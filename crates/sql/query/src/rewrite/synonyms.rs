//! Translates names and syntax that differ between PostgreSQL and DataFusion.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, LimitClause, ObjectNamePart, Query, TimezoneInfo, UnaryOperator,
    Value,
};

use super::call;
use super::literals::string;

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
    if let "jsonb_agg" | "json_agg" | "jsonb_object_agg" | "json_object_agg" = &*own {
        return gathered(function, own.contains("object"));
    }
    if let "mode" | "percentile_disc" | "percentile_cont" = &*own {
        return ordered_set(function, &own);
    }
    let FunctionArguments::List(list) = &mut function.args else { return None };
    match (&*own, &mut list.args[..]) {
        ("mod", [FunctionArg::Unnamed(FunctionArgExpr::Expr(a)), FunctionArg::Unnamed(FunctionArgExpr::Expr(b))]) => {
            let operand = |expr: &Expr| Box::new(Expr::Nested(Box::new(expr.clone())));
            Some(Expr::BinaryOp { left: operand(a), op: BinaryOperator::Modulo, right: operand(b) })
        }
        ("date", [FunctionArg::Unnamed(FunctionArgExpr::Expr(time))]) => {
            let time = std::mem::replace(time, Expr::value(Value::Null));
            Some(cast(time, DataType::Date))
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

fn with_two_arguments(name: &str, first: &Expr, second: &Expr) -> Option<Expr> {
    match name {
        // Stored views can have the patterns of strftime, which DataFusion's functions read.
        "to_timestamp" | "to_date" if !string(second).is_some_and(|pattern| pattern.contains('%')) => {
            Some(call(&format!("{name}_by_pattern"), vec![first.clone(), second.clone()]))
        }
        "encode" if string(first).is_some() => {
            Some(call(name, vec![call("bytea_in", vec![first.clone()]), second.clone()]))
        }
        "date_part" => Some(cast(with_fraction(string(first)?, second)?, DataType::DoublePrecision)),
        _ => None,
    }
}

/// `jsonb_agg(x ORDER BY y)` as `jsonb_of_items(array_agg(to_jsonb(x) ORDER BY y))`, and an object's entries likewise.
fn gathered(function: &Function, is_object: bool) -> Option<Expr> {
    let mut gather = function.clone();
    let FunctionArguments::List(list) = &mut gather.args else { return None };
    let values = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    });
    let values = values.collect::<Option<Vec<_>>>()?;
    let (each, whole) =
        if is_object { ("jsonb_build_array", "jsonb_of_entries") } else { ("to_jsonb", "jsonb_of_items") };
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

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, format: None, array: false }
}

/// `x->-1`, which is read as an operator of its own, as `x -> -1`.
pub(super) fn negative_index(op: &mut BinaryOperator, right: &mut Expr) {
    let BinaryOperator::Custom(name) = &*op else { return };
    *op = match name.as_str() {
        "->-" => BinaryOperator::Arrow,
        "->>-" => BinaryOperator::LongArrow,
        _ => return,
    };
    let index = std::mem::replace(right, Expr::value(Value::Null));
    *right = Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(index) };
}

/// Rewrites `x NOT IN (a, NULL)` as `x NOT IN (a, NULL) AND NULL`, because the optimizer loses the NULL when it combines lists.
pub(super) fn not_in_null(expr: &mut Expr) {
    let null = Expr::value(Value::Null);
    if matches!(&*expr, Expr::InList { list, negated: true, .. } if list.contains(&null)) {
        let test = std::mem::replace(expr, null.clone());
        *expr = Expr::Nested(Box::new(super::rows::binary(test, BinaryOperator::And, cast(null, DataType::Boolean))));
    }
}

/// `FETCH FIRST n ROWS ONLY` is `LIMIT n`.
pub(super) fn fetch_first(query: &mut Query) {
    let Some(fetch) = query.fetch.take_if(|fetch| !fetch.with_ties && !fetch.percent) else { return };
    let rows = fetch.quantity.or_else(|| Some(Expr::value(Value::Number("1".into(), false))));
    match &mut query.limit_clause {
        Some(LimitClause::LimitOffset { limit, .. }) => *limit = rows,
        limit => *limit = Some(LimitClause::LimitOffset { limit: rows, offset: None, limit_by: vec![] }),
    }
}

pub(super) fn extract(expr: &mut Expr) {
    if let Expr::Extract { field, expr: time, .. } = expr
        && let Some(part) = with_fraction(&field.to_string(), time)
    {
        *expr = part;
    }
}

/// The seconds and milliseconds of a time have a fraction.
fn with_fraction(field: &str, time: &Expr) -> Option<Expr> {
    let factor = match field.to_lowercase().trim_matches('\'') {
        "second" | "seconds" => "0.000001",
        "millisecond" | "milliseconds" => "0.001",
        _ => return None,
    };
    let unit = Expr::value(Value::SingleQuotedString("microsecond".to_owned()));
    Some(Expr::BinaryOp {
        left: Box::new(call("date_part", vec![unit, time.clone()])),
        op: BinaryOperator::Multiply,
        right: Box::new(Expr::value(Value::Number(factor.to_owned(), false))),
    })
}
