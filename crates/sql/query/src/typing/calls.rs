//! Gives function calls PostgreSQL's types, as a part of the typing pass.
//!
//! PostgreSQL has variants of a function for integers, exact numbers (`numeric`) and doubles, with different results:
//! `round(2.5)` is 3 for a `numeric`, but 2 for a double. DataFusion's planner has only matched the name. This file
//! chooses the variant from the final types of the arguments, and converts them.
//!
//! `NUMERIC` is our encoding of `numeric` without a fixed scale, which Arrow sees as bytes. `unify` converts numbers to
//! their common type. A *key* has equal bytes for equal values, such as 1.0 and 1.00. `check_repeatable` refuses to
//! copy an operand that is random or too large. Earlier stages have inserted the functions whose names begin with
//! `daybook_`.
//!
//! The `Class` of a number is `Integer`, `Exact`, `Real` or `Double`, and PostgreSQL converts each implicitly to the
//! later ones. `for_operator` is the type in which an operator takes its operands. `common` is the type that holds all
//! their values; with `true`, it also keeps the scale of each. `digits` has the digits before and after the point.
//! `numeric_call` calls our implementation for `NUMERIC`.

use std::mem::take;

use datafusion::arrow::datatypes::DataType::{self, Float64, Int32, Utf8};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::math::log10;
use datafusion::functions_nested::expr_fn::cardinality;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit, when};
use daybook_function::{
    chosen_by_key, comparison_key, converted, failure, has_key, numeric_call, rectangular, round_to_even,
};
use daybook_text::sqlstate;
use daybook_value::NUMERIC;

use super::alternatives::unify;
use super::expressions;
use super::keys::keyed_type;
use super::numbers::{
    Class, class, common, convert, convert_all, decimal, digits, for_operator, is_untyped, narrowed, number_types,
    operands, type_of,
};
use super::repeated::check_repeatable;
use super::{element, with_element};

/// These return or write their arguments, whatever the type. So do the functions for JSON.
const ANY_TYPE: &[&str] = &[
    "array_fill",
    "daybook_labeled",
    "daybook_optional",
    "daybook_text",
    "format",
    "named_struct",
    "num_nonnulls",
    "num_nulls",
    "row_text",
    "struct",
    "to_char",
];
/// PostgreSQL has these only for doubles.
const DOUBLE_ONLY: &[&str] = &[
    "acos", "acosh", "asin", "asinh", "atan", "atan2", "atanh", "cbrt", "cos", "cosh", "cot", "degrees", "radians",
    "sin", "sinh", "tan", "tanh",
];

/// Converts the arguments, or returns an expression that replaces the call.
pub(super) fn typed(call: &mut ScalarFunction, schema: &DFSchema) -> Result<Option<Expr>> {
    let name = call.func.name();
    let args = &mut call.args;
    let kinds: Vec<_> = args.iter().map(|value| type_of(value, schema)).collect();
    let widest = kinds.iter().filter_map(class).max();
    match name {
        "daybook_widened" | "daybook_either" if args.len() == 2 => {
            // These stand for a column that `USING` has merged, in an outer and in an inner join. An inner join takes
            // the side that needs no conversion, which decides the scale.
            let is_second = name == "daybook_either" && kinds[0] != NUMERIC && kinds[1] == NUMERIC;
            unify(&mut operands(&mut *args, schema))?;
            return Ok(Some(args.swap_remove(is_second.into())));
        }
        "make_array" if kinds.iter().any(|kind| matches!(kind, DataType::List(_))) => {
            unify(&mut operands(&mut *args, schema))?;
            return Ok(Some(rectangular(call.func.call(take(args)))));
        }
        // The function would see the type of `x` in `x::text`, because the optimizer removes a cast that changes no bytes.
        "pg_typeof" if matches!(&args[..], [value] if value.any_column_refs() && is_plain_text(value, schema)) => {
            args[0] = lit("");
        }
        "pg_typeof" => args.iter_mut().for_each(|value| *value = narrowed(take(value))),
        "array_ndims" if args.len() == 1 => {
            check_repeatable(&args[0], 2)?;
            let has_elements = cardinality(args[0].clone()).gt(lit(0));
            return when(has_elements, call.func.call(take(args))).end().map(Some);
        }
        "to_hex" if matches!(&args[..], [value] if type_of(&narrowed(value.clone()), schema) == Int32) => {
            args[0] = cast(take(&mut args[0]), DataType::Int64) & lit(i64::from(u32::MAX));
        }
        "coalesce" if let Some(array) = kinds.iter().find(|kind| matches!(kind, DataType::List(_))) => {
            let array = if element(array).is_decimal() { with_element(array, &NUMERIC) } else { array.clone() };
            for (value, _) in args.iter_mut().zip(&kinds).filter(|(_, kind)| kind.is_string()) {
                if !is_untyped(value) {
                    return Err(failure(
                        sqlstate::DATATYPE_MISMATCH,
                        "coalesce cannot choose between text and an array; add a cast",
                    ));
                }
                *value = expressions::typed(cast(take(value), array.clone()), schema)?;
            }
            unify(&mut operands(args, schema))?
        }
        "coalesce" | "nvl" | "make_array" | "array_append" | "array_prepend" | "array_concat" => {
            unify(&mut operands(args, schema))?
        }
        // Dates and timestamps have operators for mixed types, so the result keeps the type of the first argument.
        "nullif" if matches!(&kinds[..], [DataType::Date32 | DataType::Timestamp(..), other] if other.is_temporal() && *other != kinds[0]) =>
        {
            check_repeatable(&args[0], 2)?;
            let is_equal = expressions::typed(args[0].clone().eq(take(&mut args[1])), schema)?;
            return when(is_equal.is_not_true(), take(&mut args[0])).end().map(Some);
        }
        "greatest" | "least" | "nullif" => return choice(call, schema).map(Some),
        "array_has" | "array_has_all" | "array_has_any" | "array_position" | "array_positions" => {
            let mut compared = operands(args.iter_mut().take(2), schema);
            // `= ANY` is an operator, which compares a `real` with another number as a double.
            if name == "array_has" && number_types(&mut compared)?.is_some_and(|kinds| for_operator(&kinds) == Float64)
            {
                convert_all(&mut compared, &Float64)?;
            }
            unify(&mut compared)?;
            for (value, _) in compared.into_iter().filter(|(value, _)| has_key(&type_of(value, schema))) {
                *value = comparison_key(take(value));
            }
            // `ALL` searches for a NULL, which the analyzer cannot convert to every type of key.
            if let ("array_position", [array, value, ..]) = (name, &mut args[..])
                && type_of(value, schema).is_null()
                && *element(&kinds[0]) == NUMERIC
            {
                *value = cast(take(value), element(&type_of(array, schema)).clone());
            }
        }
        "array_remove_all" | "array_replace_all" => {
            unify(&mut operands(&mut *args, schema))?;
            if args.iter().any(|value| *element(&type_of(value, schema)) == NUMERIC) {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "replacing array elements requires numbers of one scale; cast them to numeric(p,s)",
                ));
            }
            // These functions compare bits, so 0 and -0 each need a call of their own.
            if let Some(value) = args.get(1).filter(|value| type_of(value, schema).is_floating()).cloned() {
                args[1..].iter().try_for_each(|value| check_repeatable(value, 4))?;
                args[0] = call.func.call(args.clone());
                args[1] = when(value.clone().eq(lit(0)), -value.clone()).otherwise(value)?;
            }
        }
        "concat" | "concat_ws" | "array_to_string" | "quote_literal" | "quote_nullable" => {
            for (value, _) in args.iter_mut().zip(&kinds).filter(|(_, kind)| **kind == DataType::Binary) {
                *value = converted(value, &Utf8).unwrap_or_default();
            }
            args.iter_mut().try_for_each(|value| as_text(value, schema))?;
        }
        "generate_series"
            if number_types(&mut operands(&mut *args, schema))?.is_some_and(|kinds| common(&kinds, false) == Int32) =>
        {
            return Ok(Some(cast(call.func.call(take(args)), DataType::new_list(Int32, true))));
        }
        "generate_series" if widest == Some(Class::Exact) => {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "generate_series does not accept fractions; multiply a series of integers",
            ));
        }
        "generate_series" if kinds.iter().any(DataType::is_temporal) => {
            let zone = kinds.iter().find_map(|kind| {
                if let DataType::Timestamp(_, zone) = kind { Some(zone.as_deref().unwrap_or("UTC")) } else { None }
            });
            let zone = zone.ok_or_else(|| {
                failure(sqlstate::FEATURE_NOT_SUPPORTED, "this series needs timestamps as bounds; add a cast")
            })?;
            return Ok(Some(daybook_function::overloaded("time_series", zone).call(take(args))));
        }
        "length" if widest.is_some() => {
            return Err(failure(sqlstate::UNDEFINED_FUNCTION, "length does not accept a number; cast it to text"));
        }
        // The cast around this call rounds exact numbers itself.
        "daybook_round" if widest.is_none_or(|class| class < Class::Real) => return Ok(args.pop()),
        "percentile_cont_of" | "percentile_disc_of" if args.len() == 2 => percentile(name, args, schema)?,
        "abs" if common(&kinds, true) == NUMERIC => return numeric_call(name, take(args)).map(Some),
        "abs" => unify(&mut operands(args, schema))?,
        "gcd" | "lcm" | "div" | "scale" | "min_scale" | "trim_scale" | "factorial" => {
            return exact_only(name, take(args), schema).map(Some);
        }
        "width_bucket" if widest == Some(Class::Exact) => {
            return convert(numeric_call(name, take(args))?, &Int32, schema).map(Some);
        }
        "round" | "trunc" | "ceil" | "floor" | "signum" | "sqrt" | "exp" | "ln" | "log" | "log10" | "power" => {
            let has_no_double = args.len() == 2 && name != "power";
            if widest == Some(Class::Exact) || has_no_double && widest <= Some(Class::Exact) {
                return exact(name, take(args), schema).map(Some);
            }
            convert_all(
                &mut operands(args.iter_mut().take(if matches!(name, "round" | "trunc") { 1 } else { 2 }), schema),
                &Float64,
            )?;
            return Ok(match (name, args.len()) {
                ("round", 1) => Some(round_to_even().call(take(args))),
                ("log", 1) => Some(log10().call(take(args))),
                _ => None,
            });
        }
        _ if DOUBLE_ONLY.contains(&name) => convert_all(&mut operands(args, schema), &Float64)?,
        _ if ANY_TYPE.contains(&name) || name.contains("json") => {}
        _ => {
            for (value, kind) in args.iter_mut().zip(&kinds) {
                // `decode` of a large string would return the type that is reserved for numbers.
                if *kind == NUMERIC || *kind == DataType::LargeUtf8 {
                    *value = convert(take(value), if *kind == NUMERIC { &Float64 } else { &Utf8 }, schema)?;
                }
            }
        }
    }
    Ok(None)
}

/// Converts the fractions of a percentile to doubles, and also the numbers between which it interpolates.
fn percentile(name: &str, args: &mut [Expr], schema: &DFSchema) -> Result<()> {
    let values = type_of(&args[0], schema);
    if name == "percentile_cont_of" && !matches!(element(&values), DataType::Interval(_)) {
        convert_all(&mut operands(&mut *args, schema), &Float64)
    } else if type_of(&args[1], schema).is_nested() || type_of(&args[1], schema) == NUMERIC {
        convert_all(&mut operands(&mut args[1..], schema), &Float64)
    } else {
        Ok(())
    }
}

/// Whether `value` is a text without the annotation of another type.
fn is_plain_text(value: &Expr, schema: &DFSchema) -> bool {
    let is_plain = |key: &String| key == daybook_value::VARCHAR_KEY;
    value.to_field(schema).is_ok_and(|(_, field)| *field.data_type() == Utf8 && field.metadata().keys().all(is_plain))
}

/// Converts a `numeric`, which Arrow would take for a string of bytes.
pub(super) fn as_text(value: &mut Expr, schema: &DFSchema) -> Result<()> {
    let kind = type_of(value, schema);
    if *element(&kind) == NUMERIC {
        *value = convert(take(value), &with_element(&kind, &Utf8), schema)?;
    }
    Ok(())
}

/// `greatest`, `least` or `nullif`.
fn choice(call: &mut ScalarFunction, schema: &DFSchema) -> Result<Expr> {
    let is_null_if = call.name() == "nullif" && call.args.iter().all(|value| !type_of(value, schema).is_nested());
    let mut all = operands(&mut call.args, schema);
    let mut result = None;
    match number_types(&mut all)? {
        // The result has the type of the first argument, unless only another class of number can be compared.
        Some(kinds) if is_null_if => {
            let compared = for_operator(&kinds);
            convert_all(&mut all, &compared)?;
            result = match (class(&compared), digits(&kinds[0])) {
                (Some(Class::Exact), own) => Some(own.map_or(NUMERIC, |(whole, scale)| decimal(whole, scale))),
                _ => (kinds[0].is_floating() == compared.is_floating()).then(|| kinds[0].clone()),
            };
        }
        _ => unify(&mut all)?,
    }
    let chosen = match keyed_type(&all) {
        Some(kind) => chosen_by_key(
            call.func.name(),
            call.args.drain(..).map(|value| convert(value, &kind, schema)).collect::<Result<_>>()?,
        ),
        None => call.func.call(take(&mut call.args)),
    };
    if let Some(kind) = result { convert(chosen, &kind, schema) } else { Ok(chosen) }
}

fn exact_only(name: &str, mut args: Vec<Expr>, schema: &DFSchema) -> Result<Expr> {
    let kind = number_types(&mut operands(&mut args, schema))?.map_or(NUMERIC, |kinds| common(&kinds, false));
    let result = match name {
        _ if kind.is_floating() => {
            return Err(failure(
                sqlstate::UNDEFINED_FUNCTION,
                format!("{name} does not accept floating-point numbers; cast them to numeric"),
            ));
        }
        "scale" | "min_scale" => Int32,
        "gcd" | "lcm" if kind.is_integer() => common(&[kind, Int32], false),
        _ => NUMERIC,
    };
    convert(numeric_call(name, args)?, &result, schema)
}

/// A decimal that is rounded to a constant number of decimal places remains a decimal.
fn exact(name: &str, mut args: Vec<Expr>, schema: &DFSchema) -> Result<Expr> {
    let decimal_places = match (name, &args[..]) {
        ("round" | "trunc" | "ceil" | "floor" | "signum", [_]) => Some(0),
        ("round" | "trunc", [_, Expr::Literal(ScalarValue::Int64(Some(decimal_places @ 0..=38)), _)]) => {
            Some(*decimal_places as i32)
        }
        _ => None,
    };
    let kind = decimal_places
        .and_then(|decimal_places| Some(decimal(digits(&type_of(&args[0], schema))?.0 + 1, decimal_places)))
        .unwrap_or(NUMERIC);
    let value = if name == "round" && kind != NUMERIC { args.swap_remove(0) } else { numeric_call(name, args)? };
    convert(value, &kind, schema)
}
