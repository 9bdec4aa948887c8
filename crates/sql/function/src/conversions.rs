//! Replaces the casts in which Arrow gives another result than PostgreSQL. For example, Arrow reads the text `1e400` as
//! an infinite float, where PostgreSQL reports an error.
//!
//! The planner calls [`correct_conversion`] for each expression after the types are coerced, so implicit casts and
//! those of array elements are corrected too. Such a cast becomes a call of one of our functions.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringBuilder};
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{Cast, ColumnarValue, Expr, ExprSchemable, ScalarUDF, Signature, Volatility, lit};
use daybook_text::sqlstate;
use daybook_types::is_space;
use daybook_value::array_elements;

use crate::fields::time_zone;
use crate::text::outputs;
use crate::{Function, Type, corrected, external, failure, numbers, work_limit};

/// Converts its first argument to the type of the second. Text has the type's output format, so true becomes `t`. The
/// second argument is a NULL, of which only the type is used.
static CONVERT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new(
        "daybook_convert",
        Signature::any(2, Volatility::Immutable),
        |args, _| {
            Ok(Arc::new(Field::new("value", args.arg_fields[1].data_type().clone(), args.arg_fields[0].is_nullable())))
        },
        |args, _| {
            // The type of a `timestamptz` has the zone of the session.
            let zone = args.arg_fields.iter().rev().find_map(|field| time_zone(field.data_type())).unwrap_or("UTC");
            Ok(ColumnarValue::Array(convert(&args.args[0].to_array(args.number_rows)?, args.return_type(), zone)?))
        },
    )
    .build()
});

/// Gives a cast to each literal argument of the call `expr` that Arrow would convert differently from PostgreSQL.
///
/// Type coercion converts a literal argument at once and leaves no cast for [`correct_conversion`], so this must run before it.
pub fn cast_literal_arguments(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let Expr::ScalarFunction(call) = &mut expr else { return Ok(Transformed::no(expr)) };
    let mut is_changed = false;

    for (index, to) in literal_argument_types(call, schema).unwrap_or_default() {
        let from = call.args[index].get_type(schema)?;
        let can_overflow = from.is_string() && to.is_floating();
        let is_boolean_as_text = from == DataType::Boolean && to.is_string();
        if differs(&from, &to) || can_overflow || is_boolean_as_text {
            call.args[index] = Expr::Cast(Cast::new(Box::new(call.args[index].clone()), to));
            is_changed = true;
        }
    }
    Ok(Transformed::new_transformed(expr, is_changed))
}

/// The position of each literal argument, and the type that the function needs there. `None` for an invalid call, which
/// type coercion reports.
fn literal_argument_types(call: &ScalarFunction, schema: &DFSchema) -> Option<Vec<(usize, DataType)>> {
    let literals = Vec::from_iter((0..call.args.len()).filter(|index| call.args[*index].as_literal().is_some()));
    if literals.is_empty() {
        return Some(Vec::new());
    }

    let given: Option<Vec<_>> = call.args.iter().map(|value| Some(value.to_field(schema).ok()?.1)).collect();
    let needed = fields_with_udf(&given?, &*call.func).ok()?;
    literals.into_iter().map(|index| Some((index, needed.get(index)?.data_type().clone()))).collect()
}

/// Corrects `expr` itself, not its operands. Types must have been coerced, so that implicit casts are visible.
pub fn correct_conversion(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let replacement = match &expr {
        Expr::Cast(cast) => {
            let to = cast.field.data_type();
            refuse_float_overflow(&cast.expr, to)?;
            cast.expr.get_type(schema).ok().filter(|from| differs(from, to)).and_then(|_| converted(&cast.expr, to))
        }
        Expr::ScalarFunction(call) => function(call, schema).filter(|other| *other != expr),
        // A `LIKE` whose pattern can be long becomes a call that limits its time and memory.
        Expr::Like(test) => work_limit::bounded_like(test),
        _ => None,
    };
    Ok(replacement.map_or(Transformed::no(expr), Transformed::yes))
}

pub fn converted(value: &Expr, to: &DataType) -> Option<Expr> {
    Some(CONVERT.call(vec![value.clone(), lit(ScalarValue::try_new_null(to).ok()?)]))
}

/// Whether Arrow's cast between these types can give another result than PostgreSQL's.
fn differs(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::List(from), DataType::List(to)) => {
            let from = from.data_type();
            let to = to.data_type();
            differs(from, to)
                || to.is_temporal() && from != to
                || (from.is_floating() || from.is_decimal()) && to.is_integer()
        }
        (_, DataType::List(_) | DataType::Boolean) => from.is_string(),
        (
            DataType::List(_)
            | DataType::Date32
            | DataType::Timestamp(..)
            | DataType::Time64(_)
            | DataType::Interval(_),
            _,
        ) => to.is_string(),
        _ => from.is_floating() && to.is_string(),
    }
}

/// Corrects the functions that convert their arguments themselves.
fn function(call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let with = |change: &dyn Fn(&Expr) -> Option<Expr>| {
        Some(call.func.call(call.args.iter().map(|value| change(value).unwrap_or_else(|| value.clone())).collect()))
    };
    match (call.name(), &call.args[..]) {
        ("concat" | "concat_ws", _) => with(&|value| match value {
            Expr::Cast(cast) if cast.expr.get_type(schema).ok()? == DataType::Boolean => {
                converted(&cast.expr, cast.field.data_type())
            }
            _ => None,
        }),
        ("array_to_string", _) => with(&|value| {
            let DataType::List(item) = value.get_type(schema).ok()? else { return None };
            let item = item.data_type();
            let differs = *item == DataType::Boolean || !item.is_nested() && differs(item, &DataType::Utf8);
            converted(value, &DataType::new_list(DataType::Utf8, true)).filter(|_| differs)
        }),
        // Operators are planned as calls that bypass the registered functions.
        (name, _) => Some(corrected::FUNCTIONS.iter().find(|own| own.name() == name)?.call(call.args.clone())),
    }
}

/// Arrow reads `1e400` as infinity and `1e-400` as zero.
fn refuse_float_overflow(value: &Expr, to: &DataType) -> Result<()> {
    let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = value else { return Ok(()) };
    let number = match to {
        DataType::Float32 => text.trim_matches(is_space).parse::<f32>().map(f64::from),
        DataType::Float64 => text.trim_matches(is_space).parse(),
        _ => return Ok(()),
    };
    let has_digits = text.chars().take_while(|c| !matches!(c, 'e' | 'E')).any(|c| matches!(c, '1'..='9'));
    if has_digits && number.is_ok_and(|number| number == 0.0 || number.is_infinite()) {
        return Err(failure(
            sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("\"{text:.80}\" is out of range for a floating-point number"),
        ));
    }
    Ok(())
}

pub(super) fn convert(values: &ArrayRef, to: &DataType, zone: &str) -> Result<ArrayRef> {
    let values: ArrayRef = match (values.data_type(), to) {
        (DataType::List(from), DataType::List(item)) => {
            if from.data_type().is_nested() != item.data_type().is_nested() {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "the type in a cast of an array must have one [] for each dimension",
                ));
            }
            crate::number_casts::map_elements(values, item, &|values| convert(values, item.data_type(), zone))?
        }
        (_, DataType::List(_)) => {
            let mut lists = ListBuilder::new(StringBuilder::new());
            for text in cast(values, &DataType::Utf8)?.as_string::<i32>() {
                lists.append_option(text.map(array_elements).transpose().map_err(external)?);
            }
            return convert(&(Arc::new(lists.finish()) as ArrayRef), to, zone);
        }
        (from, DataType::Boolean) if from.is_string() => {
            // Arrow ignores all the spaces of Unicode.
            let texts = cast(values, &DataType::Utf8)?;
            if let Some(text) = texts.as_string::<i32>().iter().flatten().find(|text| !text.is_ascii()) {
                let message = format!("invalid input syntax for type boolean: \"{text:.80}\"");
                return Err(failure(sqlstate::INVALID_TEXT_REPRESENTATION, message));
            }
            texts
        }
        (from, _) if to.is_temporal() => Type::of(from).convert(values, &Type::of(to), zone)?,
        _ if to.is_string() => Arc::new(outputs(values)?),
        _ => numbers::rounded(values)?,
    };
    Ok(cast_with_options(&values, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}
