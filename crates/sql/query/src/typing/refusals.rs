//! Refuses operands that PostgreSQL rejects, or to which it gives another meaning. DataFusion would convert them to
//! text, or treat an array of several dimensions as a list of lists.
//!
//! For example, `lower(5)` is an error in PostgreSQL, whereas DataFusion would return `'5'`. The typing pass
//! (`typing.rs`), which rebuilds a plan with PostgreSQL's types, calls [`expression`] for each expression and [`node`]
//! for each plan node. A [`Type`] is the PostgreSQL type of a value. Some forms that PostgreSQL accepts are refused
//! too, because DataFusion would compute a wrong result for them.

use std::iter::once;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::expr::{InSubquery, ScalarFunction, SetComparison, WindowFunctionParams};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, LogicalPlan, Operator, SortExpr, Unnest, WindowFrameBound, WindowFrameUnits,
};
use daybook_function::{QUANTIFIED, Type, check_texts, external, failure};
use daybook_text::sqlstate;
use daybook_value::calendar::DAY_MICROS;
use daybook_value::{NUMERIC, interval_of_text};

use super::json::is_open;
use super::numbers::{digits, type_of};
use crate::SqlError;
use crate::rewrite::repeated_random_value;
use crate::typing::constants::is_comparison;
use crate::walk::plan::columns;
use crate::workarounds::dependencies::is_extra_key;

/// 100,000 years, as intervals are compared. With a longer offset, the bound of a frame could overflow.
const OFFSET_DAYS_MAX: i64 = 36_000_000;
/// The first argument of these is a string.
const OF_TEXT: &[&str] = &[
    "ascii",
    "character_length",
    "daybook_matches",
    "initcap",
    "left",
    "lower",
    "lpad",
    "repeat",
    "replace",
    "reverse",
    "right",
    "rpad",
    "split_part",
    "starts_with",
    "string_agg",
    "string_to_array",
    "strpos",
    "substr",
    "translate",
    "upper",
];
const OF_TEXT_OR_BYTES: &[&str] =
    &["bit_length", "btrim", "bytea_in", "length", "ltrim", "md5", "octet_length", "rtrim"];
/// These compare the elements of their first argument.
const SEARCHING: &[&str] = &[
    "array_has",
    "array_has_all",
    "array_has_any",
    "array_position",
    "array_positions",
    "array_remove_all",
    "array_replace_all",
];

/// Checks a node whose expressions have their final types.
pub(super) fn node(node: &LogicalPlan, schema: &DFSchema) -> Result<()> {
    node.apply_expressions(|value| whole_subscript(value, schema))?;
    match node {
        LogicalPlan::Sort(sort) => keys(sorted(&sort.expr), schema),
        LogicalPlan::Aggregate(aggregate) => {
            keys(aggregate.group_expr.iter().take_while(|key| !is_extra_key(key)), schema)
        }
        LogicalPlan::Distinct(Distinct::All(input)) => keys(&columns(input), schema),
        LogicalPlan::Distinct(Distinct::On(own)) if own.on_expr.iter().any(Expr::is_volatile) => {
            Err(external(repeated_random_value()))
        }
        LogicalPlan::Distinct(Distinct::On(own)) => {
            keys(own.on_expr.iter().chain(own.sort_expr.iter().flat_map(|order| sorted(order))), schema)
        }
        LogicalPlan::Unnest(own) => unnest(own),
        _ => Ok(()),
    }
}

/// Checks an expression whose operands have their final types, and have not been converted yet.
pub(super) fn expression(expr: &Expr, schema: &DFSchema) -> Result<()> {
    let kind = |value: &Expr| kind(value, schema);
    if !is_call(expr, "array_element") {
        expr.apply_children(|operand| whole_subscript(operand, schema))?;
    }
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            compared([kind(left), kind(right)]).and_then(|()| same_numbers(&[kind(left), kind(right)]))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Modulo, right }) => {
            [left, right].into_iter().try_for_each(|side| accept("%", kind(side), |kind| !is_float(kind)))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => match [kind(left), kind(right)] {
            [Type::Json, Type::Json] => accept("||", Type::Json, |_| false),
            kinds if kinds.contains(&Type::Bytea) => alike(kinds),
            _ => Ok(()),
        },
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::BitwiseShiftLeft | Operator::BitwiseShiftRight, right, ..
        }) => accept("a shift", kind(right), |kind| *kind == Type::Int),
        Expr::Between(own) => compared([kind(&own.expr), kind(&own.low), kind(&own.high)]),
        Expr::InList(own) => {
            compared(once(&*own.expr).chain(&own.list).map(kind))?;
            own.list.iter().try_for_each(|item| same_numbers(&[kind(&own.expr), kind(item)]))
        }
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. }) => compared(
            subquery.subquery.schema().fields().iter().take(1).map(|item| Type::of_field(item)).chain([kind(expr)]),
        ),
        Expr::Like(like) => accept("LIKE", kind(&like.expr), |kind| !kind.is_json()),
        Expr::Case(own) => {
            let mut tests = own.when_then_expr.iter().map(|(test, _)| kind(test));
            match &own.expr {
                Some(value) => compared(tests.chain([kind(value)])).map_err(missing_operator)?,
                None => tests.try_for_each(|test| accept("WHEN", test, |kind| *kind == Type::Bool))?,
            }
            alike(own.when_then_expr.iter().map(|(_, then)| then).chain(&own.else_expr).map(|value| kind(value)))
        }
        Expr::Cast(own) => cast(&kind(&own.expr), &Type::of(own.field.data_type())),
        Expr::GroupingSet(sets) => keys(sets.distinct_expr(), schema),
        Expr::ScalarFunction(call) => function(call, schema),
        Expr::AggregateFunction(call) => {
            let params = &call.params;
            if params.distinct {
                distinct(call.func.name(), params.args.first().map(kind))?;
            }
            keys(sorted(&params.order_by).chain(params.args.iter().filter(|_| params.distinct)), schema)?;
            arguments(call.func.name(), &params.args, schema)
        }
        Expr::WindowFunction(call) if call.params.distinct => Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "DISTINCT is not supported in a window function; group in a subquery",
        )),
        Expr::WindowFunction(call) => {
            keys(sorted(&call.params.order_by).chain(&call.params.partition_by), schema)?;
            frame(&call.params, schema)?;
            arguments(call.fun.name(), &call.params.args, schema)
        }
        _ => Ok(()),
    }
}

/// `Null` for a string constant or a parameter, which fits every type.
pub(super) fn kind(value: &Expr, schema: &DFSchema) -> Type {
    let kind = Type::of_expr(value, schema);
    // A `bytea` parameter would be read as text.
    if is_open(value) && kind != Type::Bytea { Type::Null } else { kind }
}

pub(super) fn compared(kinds: impl IntoIterator<Item = Type>) -> Result<()> {
    let kinds = Vec::from_iter(kinds);
    for kind in &kinds {
        match element(kind) {
            Type::Json => {
                return Err(failure(
                    sqlstate::UNDEFINED_FUNCTION,
                    "json values cannot be compared; cast them to jsonb",
                ));
            }
            Type::Jsonb if *kind != Type::Jsonb => {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "the elements of a jsonb[] cannot be compared; convert the array with to_jsonb",
                ));
            }
            _ => {}
        }
    }
    alike(kinds)
}

/// The operators of arrays do not convert elements. The width of an integer is ignored, because a constant has none yet.
fn same_numbers(kinds: &[Type]) -> Result<()> {
    let is_number = |kind: &Type| matches!(element(kind), Type::Int | Type::Numeric | Type::Real | Type::Float);
    match kinds {
        [one @ Type::Array(_), other @ Type::Array(_)]
            if is_number(one) && is_number(other) && element(one) != element(other) =>
        {
            Err(failure(
                sqlstate::UNDEFINED_FUNCTION,
                format!("types {one} and {other} cannot be compared; add a cast"),
            ))
        }
        _ => Ok(()),
    }
}

/// Whether PostgreSQL looks for an operator or a function that fits the operands of `expr`, and not for their common type.
pub(super) fn needs_operator(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => true,
        Expr::ScalarFunction(call) => matches!(call.name(), "nullif" | QUANTIFIED) || SEARCHING.contains(&call.name()),
        _ => false,
    }
}

/// Gives a mismatch of types the SQLSTATE of an operator that does not exist.
pub(super) fn missing_operator(mut error: DataFusionError) -> DataFusionError {
    if let DataFusionError::External(own) = &mut error
        && let Some(own) = own.downcast_mut::<SqlError>().filter(|own| own.sqlstate == sqlstate::DATATYPE_MISMATCH)
    {
        own.sqlstate = sqlstate::UNDEFINED_FUNCTION;
    }
    error
}

/// The types that are stored as strings have no common type with any other.
pub(super) fn alike(kinds: impl IntoIterator<Item = Type>) -> Result<()> {
    let mut kinds = kinds.into_iter().filter(|kind| *element(kind) != Type::Null);
    let Some(first) = kinds.next() else { return Ok(()) };
    let is_string = |kind: &Type| matches!(element(kind), Type::Text | Type::Json | Type::Jsonb);
    match kinds.find(|other| element(other) != element(&first) && (is_string(other) || is_string(&first))) {
        Some(other) => Err(failure(
            sqlstate::DATATYPE_MISMATCH,
            format!("types {first} and {other} cannot be matched; add a cast"),
        )),
        None => Ok(()),
    }
}

fn function(call: &ScalarFunction, schema: &DFSchema) -> Result<()> {
    let name = call.name();
    let kinds = call.args.iter().map(|value| kind(value, schema)).collect::<Vec<_>>();
    check_texts(call, &kinds)?;
    let is_nested = kinds.iter().any(has_dimensions);
    match (name, &kinds[..]) {
        ("coalesce" | "make_array" | "array_append" | "array_prepend" | "array_concat", _) => alike(kinds),
        ("greatest" | "least" | "nullif" | "mode_of", _) => compared(kinds),
        (QUANTIFIED, _) => compared(kinds.into_iter().skip(2)),
        ("struct", _) if kinds.iter().any(|kind| element(kind).is_json()) => {
            Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "a row value cannot contain JSON; use jsonb_build_array"))
        }
        ("round" | "trunc", [value, _]) if is_float(value) => Err(failure(
            sqlstate::UNDEFINED_FUNCTION,
            format!("{name} with a number of places does not accept {value}; cast it to numeric"),
        )),
        ("repeat", [_, count]) if !matches!(count, Type::Int | Type::Null) => accept(name, count.clone(), |_| false),
        ("array_dims", _) => {
            Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "array_dims is not supported; use array_length"))
        }
        ("array_to_string", [array, ..]) => accept(name, array.clone(), |kind| *element(kind) != Type::Bytea),
        ("array_slice", _) if is_nested && is_call(&call.args[0], name) => one_dimension("a second slice"),
        ("array_upper" | "array_lower" | "generate_subscripts", [array, ..]) => {
            accept(name, array.clone(), |kind| matches!(kind, Type::Array(_)) && !has_dimensions(kind))
        }
        ("array_min" | "array_max" | "array_remove_all" | "array_replace_all", [array, ..]) if has_intervals(array) => {
            Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "this comparison of the elements of an interval[] is not supported; use unnest",
            ))
        }
        _ if SEARCHING.contains(&name) && is_nested => one_dimension("searching"),
        _ if SEARCHING.contains(&name) => same_numbers(&kinds).and_then(|()| compared(kinds.into_iter().take(2))),
        _ => arguments(name, &call.args, schema),
    }
}

/// DataFusion would ignore DISTINCT for a pair of values, and would not detect an overflow of intervals.
fn distinct(name: &str, first: Option<Type>) -> Result<()> {
    let is_of_pairs = ["corr", "covar", "regr_"].iter().any(|start| name.starts_with(start));
    if is_of_pairs || matches!(name, "sum" | "avg") && first == Some(Type::Interval) {
        return Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("DISTINCT is not supported in this call of {name}; remove duplicates in a subquery"),
        ));
    }
    Ok(())
}

fn arguments(name: &str, values: &[Expr], schema: &DFSchema) -> Result<()> {
    let fits: fn(&Type) -> bool = match name {
        "count" if values.len() > 1 => {
            return Err(failure(
                sqlstate::UNDEFINED_FUNCTION,
                "count takes one argument; write count((a, b)) for a row",
            ));
        }
        "min" | "max" => |kind| {
            !matches!(kind, Type::Bool | Type::Bytea | Type::Record) && !element(kind).is_json() && !has_intervals(kind)
        },
        _ if OF_TEXT.contains(&name) => |kind| *kind == Type::Text,
        _ if OF_TEXT_OR_BYTES.contains(&name) => |kind| matches!(kind, Type::Text | Type::Bytea),
        _ => return Ok(()),
    };
    let shown = if name == "daybook_matches" { "~" } else { name };
    values.first().map_or(Ok(()), |value| accept(shown, kind(value, schema), fits))
}

/// DataFusion would round the offset of a RANGE frame to the scale of the key.
fn frame(window: &WindowFunctionParams, schema: &DFSchema) -> Result<()> {
    let Some(key) = window.order_by.first().map(|key| type_of(&key.expr, schema)) else { return Ok(()) };
    for bound in [&window.window_frame.start_bound, &window.window_frame.end_bound] {
        let (WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset)) = bound else { continue };
        let offset = offset.to_string();
        if digits(&key)
            .zip(offset.split_once('.'))
            .is_some_and(|((_, scale), (_, fraction))| fraction.len() > scale as usize)
        {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                format!("the offset {offset} has more decimal places than the sort key; cast the key"),
            ));
        }
        if !key.is_numeric()
            && key != NUMERIC
            && window.window_frame.units == WindowFrameUnits::Range
            && !bound.is_unbounded()
        {
            let kind = Type::of(&key);
            if !kind.is_temporal() {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    format!("RANGE with an offset does not accept {kind}; use ROWS or GROUPS"),
                ));
            }
            time_offset(&offset)?;
        }
        // DataFusion misplaces a bound that falls into an hour that the zone skips or repeats.
        if matches!(&key, DataType::Timestamp(_, Some(zone)) if !is_fixed(zone))
            && interval_of_text(&offset, "second").is_ok_and(|length| length.months != 0 || length.days != 0)
        {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "RANGE with an offset in days or months is not supported for timestamptz in this time zone; \
                 write the offset in hours, cast the sort key to timestamp, or SET TIME ZONE 'UTC'",
            ));
        }
    }
    Ok(())
}

fn time_offset(offset: &str) -> Result<()> {
    let Some(length) = interval_of_text(offset, "second").ok().filter(|_| offset.parse::<f64>().is_err()) else {
        return Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("the offset {offset} of a time needs a unit; write '{offset} days'"),
        ));
    };
    let days =
        i64::from(length.months) * 30 + i64::from(length.days) + length.nanoseconds.div_euclid(DAY_MICROS * 1000);
    if !(0..=OFFSET_DAYS_MAX).contains(&days) {
        return Err(failure(
            sqlstate::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
            format!("the offset {offset} of a frame must be between 0 and 100,000 years"),
        ));
    }
    Ok(())
}

/// Whether the name shows that the zone has never changed its offset.
fn is_fixed(zone: &str) -> bool {
    ["UTC", "GMT", "Etc/", "+", "-"].iter().any(|start| zone.starts_with(start))
}

fn cast(from: &Type, to: &Type) -> Result<()> {
    let exists = match (from, to) {
        (_, Type::Array(_)) => matches!(from, Type::Null | Type::Text | Type::Array(_)),
        (Type::Bool, other) | (other, Type::Bool) => !is_float(other),
        _ => true,
    };
    if exists { Ok(()) } else { Err(failure(sqlstate::CANNOT_COERCE, format!("cannot cast type {from} to {to}"))) }
}

/// `regexp_matches` returns a set of arrays, not an array with two dimensions.
fn unnest(unnest: &Unnest) -> Result<()> {
    let LogicalPlan::Projection(input) = &*unnest.input else { return Ok(()) };
    for (at, _) in &unnest.list_type_columns {
        if has_dimensions(&Type::of_field(input.schema.field(*at)))
            && !input.expr[*at].exists(|part| Ok(is_call(part, "regexp_matches")))?
        {
            return one_dimension("unnest");
        }
    }
    Ok(())
}

/// Refuses an array with fewer subscripts than dimensions. PostgreSQL returns NULL for it, and DataFusion an inner
/// array.
fn whole_subscript(value: &Expr, schema: &DFSchema) -> Result<TreeNodeRecursion> {
    if is_call(value, "array_element") && matches!(kind(value, schema), Type::Array(_)) {
        return Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "an array needs one subscript for each of its dimensions",
        ));
    }
    Ok(TreeNodeRecursion::Continue)
}

fn one_dimension(operation: &str) -> Result<()> {
    Err(failure(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("{operation} is not supported for an array with several dimensions; convert it with to_jsonb"),
    ))
}

fn accept(operation: &str, kind: Type, fits: fn(&Type) -> bool) -> Result<()> {
    if kind == Type::Null || fits(&kind) {
        Ok(())
    } else {
        Err(failure(sqlstate::UNDEFINED_FUNCTION, format!("{operation} does not accept {kind}; add a cast")))
    }
}

fn keys<'a>(values: impl IntoIterator<Item = &'a Expr>, schema: &DFSchema) -> Result<()> {
    values.into_iter().try_for_each(|value| compared([kind(value, schema)]))
}

fn sorted(order: &[SortExpr]) -> impl Iterator<Item = &Expr> {
    order.iter().map(|key| &key.expr)
}

pub(super) fn element(kind: &Type) -> &Type {
    if let Type::Array(item) = kind { element(item) } else { kind }
}

fn has_dimensions(kind: &Type) -> bool {
    matches!(kind, Type::Array(item) if matches!(**item, Type::Array(_)))
}

fn has_intervals(kind: &Type) -> bool {
    matches!(kind, Type::Array(item) if **item == Type::Interval)
}

fn is_float(kind: &Type) -> bool {
    matches!(kind, Type::Real | Type::Float)
}

fn is_call(value: &Expr, name: &str) -> bool {
    matches!(value, Expr::ScalarFunction(call) if call.name() == name)
}
