//! The part of the typing pass that handles one expression whose operands already have their final types.
//!
//! It rewrites casts, arithmetic and comparisons so that they give PostgreSQL's results, and passes function calls on
//! to `calls.rs`. For example, both operands of `+` are converted to the type that PostgreSQL would choose, and the
//! operator becomes a call that reports an overflow.
//!
//! `NUMERIC` is our encoding of `numeric` without a fixed scale, for which DataFusion's planner has used the decimal
//! type `STAND_IN`. `unify` converts numbers to their common type. `comparable` prepares the operands of a comparison,
//! and `key` gives equal values, such as 0 and -0, equal bytes.
//!
//! `convert` and `converted` cast a value by PostgreSQL's rules, which is needed where `needs_own_cast` says that
//! Arrow's differ. `element` is the type itself, or that of the items of an array. `for_operator` is the type in which
//! an operator takes its numbers, and `Class::Exact` covers decimals and `NUMERIC`. `read_texts` converts text
//! parameters that are compared with numbers or uuids.

use std::iter::once;
use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::core::expr_ext::FieldAccessor;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlanBuilder, Operator, Subquery, binary_expr, cast, lit};
use daybook_function::{STAND_IN, checked_operator, converted, failure, numeric_call, overloaded};
use daybook_text::sqlstate;
use daybook_value::NUMERIC;

use super::alternatives::unify;
use super::keys::{comparable, key};
use super::numbers::{
    Class, Operand, class, common, convert, convert_all, decimal, digits, for_operator, needs_own_cast, number_types,
    operands, type_of,
};
use super::repeated::check_repeatable;
use super::{calls, element, parameters, varchar, with_element};
use crate::typing::constants::is_comparison;
use crate::walk::plan::columns;

/// The operands of `expr` already have their final types.
pub(super) fn typed(mut expr: Expr, schema: &DFSchema) -> Result<Expr> {
    match &mut expr {
        Expr::Literal(ScalarValue::UInt64(Some(value)), _) if i64::try_from(*value).is_err() => {
            return Ok(lit(ScalarValue::Decimal128(Some((*value).into()), 20, 0)));
        }
        Expr::Cast(own) => {
            let mut from = type_of(&own.expr, schema);
            let mut to = own.field.data_type().clone();
            if *element(&to) == STAND_IN {
                to = with_element(&to, &NUMERIC);
            }
            if from.is_string() && to.is_nested() && needs_own_cast(&from, &to) {
                from = with_element(&to, &DataType::Utf8);
                *own.expr = converted(&own.expr, &from).unwrap_or_default();
            }
            if *element(&to) == NUMERIC || needs_own_cast(&from, &to) {
                return convert(take(&mut own.expr), &to, schema);
            }
        }
        Expr::TryCast(own)
            if *element(&type_of(&own.expr, schema)) == NUMERIC || *element(own.field.data_type()) == STAND_IN =>
        {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "TRY_CAST does not support numeric without a precision; use numeric(p,s)",
            ));
        }
        Expr::Negative(value) => match type_of(value, schema) {
            kind if kind == NUMERIC => return numeric_call("negate", vec![take(&mut **value)]),
            DataType::Interval(_) => return Ok(overloaded("operator-", "UTC").call(vec![lit("0"), take(value)])),
            kind if kind.is_integer() => return arithmetic(lit(0_i16), Operator::Minus, take(value), schema),
            kind if kind.is_floating() => {
                return arithmetic(cast(lit(-1), kind), Operator::Multiply, take(value), schema);
            }
            _ => {}
        },
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match *op {
            op if is_comparison(op) => {
                let is_array = type_of(left, schema).is_nested();
                let mut both = [(&mut **left, schema), (&mut **right, schema)];
                // The planner infers the type of a single value, which a lookup needs as it is.
                if is_array {
                    parameters::read_texts(&mut both)?;
                }
                comparable(&mut both)?
            }
            op if op.is_numerical_operators() => return arithmetic(take(left), op, take(right), schema),
            Operator::StringConcat => [left, right].into_iter().try_for_each(|side| calls::as_text(side, schema))?,
            Operator::BitwiseAnd | Operator::BitwiseOr | Operator::BitwiseXor => {
                unify(&mut [(left, schema), (right, schema)])?
            }
            Operator::BitwiseShiftLeft | Operator::BitwiseShiftRight => {
                return shift(take(left), *op, take(right), schema);
            }
            _ => {}
        },
        Expr::Like(like) if type_of(&like.expr, schema) == NUMERIC => {
            return Err(failure(sqlstate::UNDEFINED_FUNCTION, "LIKE does not accept a number; cast it to text"));
        }
        // A row is NULL if all its columns are, and NOT NULL if none is.
        Expr::IsNull(row) | Expr::IsNotNull(row) => {
            if let DataType::Struct(fields) = type_of(row, schema) {
                check_repeatable(row, fields.len())?;
                let row = (**row).clone();
                let all = |test: fn(Expr) -> Expr| {
                    fields.iter().map(|field| test(row.clone().field(field.name()))).fold(lit(true), Expr::and)
                };
                return Ok(if matches!(expr, Expr::IsNull(_)) {
                    expr.or(all(Expr::is_null))
                } else {
                    expr.and(all(Expr::is_not_null))
                });
            }
        }
        Expr::Between(own) => {
            comparable(&mut [(&mut own.expr, schema), (&mut own.low, schema), (&mut own.high, schema)])?
        }
        Expr::InList(own) => {
            // Several constants are compared as one array of the common type, which matters for `real`.
            let is_array = own.list.iter().filter(|item| !item.any_column_refs()).count() > 1;
            let mut all = operands(once(&mut *own.expr).chain(&mut own.list), schema);
            if matches!(all[0].0, Expr::Placeholder(_)) {
                parameters::read_texts(&mut all)?;
            }
            if is_array && number_types(&mut all)?.is_some_and(|kinds| common(&kinds, false) == DataType::Float32) {
                convert_all(&mut all[1..], &DataType::Float32)?;
            }
            comparable(&mut all)?;
            all.into_iter().for_each(|(value, _)| key(value, schema));
        }
        Expr::InSubquery(own) => with_subquery(&mut own.expr, &mut own.subquery, schema)?,
        Expr::SetComparison(own) => with_subquery(&mut own.expr, &mut own.subquery, schema)?,
        Expr::Case(own) => {
            let (tests, results): (Vec<_>, Vec<_>) =
                own.when_then_expr.iter_mut().map(|(when, then)| (&mut **when, &mut **then)).unzip();
            if let Some(value) = own.expr.as_deref_mut() {
                let mut all = operands(once(value).chain(tests), schema);
                parameters::read_texts(&mut all)?;
                comparable(&mut all)?;
                all.into_iter()
                    .filter(|(value, _)| type_of(value, schema).is_floating())
                    .for_each(|(value, _)| key(value, schema));
            }
            let mut results = operands(results.into_iter().chain(own.else_expr.as_deref_mut()), schema);
            read_arrays(&mut results)?;
            unify(&mut results)?;
        }
        Expr::ScalarFunction(call) => return Ok(calls::typed(call, schema)?.unwrap_or(expr)),
        _ => {}
    }
    Ok(expr)
}

/// Reads the string constants among `alternatives` as arrays, if another one is an array.
fn read_arrays(alternatives: &mut [Operand<'_>]) -> Result<()> {
    let mut kinds = alternatives.iter().map(|(value, schema)| type_of(value, schema));
    let Some(array) = kinds.find(|kind| matches!(kind, DataType::List(_))) else { return Ok(()) };
    let array = if element(&array).is_decimal() { with_element(&array, &NUMERIC) } else { array };

    for (value, schema) in alternatives {
        if matches!(**value, Expr::Literal(ScalarValue::Utf8(_), None)) {
            **value = typed(cast(take(*value), array.clone()), schema)?;
        }
    }
    Ok(())
}

fn with_subquery(value: &mut Expr, subquery: &mut Subquery, schema: &DFSchema) -> Result<()> {
    let [item] = &mut columns(&subquery.subquery)[..] else { return Ok(()) };
    let mut both = [(value, schema), (&mut *item, &**subquery.subquery.schema())];
    varchar::read_as_chars(&mut both);
    // The analyzer's own cast would have the name of the column, which a correlated condition may also need.
    if let Some(kinds) = number_types(&mut both)? {
        convert_all(&mut both, &for_operator(&kinds))?;
    }
    comparable(&mut both)?;
    if !matches!(item, Expr::Column(_)) {
        let rows = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery));
        subquery.subquery = Arc::new(rows.project([take(item).alias("daybook_compared")])?.build()?);
    }
    Ok(())
}

/// The result has the type of the left operand, and the distance wraps at its width.
fn shift(mut value: Expr, op: Operator, distance: Expr, schema: &DFSchema) -> Result<Expr> {
    unify(&mut [(&mut value, schema)])?;
    Ok(match type_of(&value, schema) {
        kind @ (DataType::Int32 | DataType::Int64) => binary_expr(value, op, cast(distance, kind)),
        DataType::Int16 => {
            let wide = binary_expr(cast(value, DataType::Int32), op, cast(distance, DataType::Int32));
            cast((wide << lit(16)) >> lit(16), DataType::Int16)
        }
        _ => binary_expr(value, op, distance),
    })
}

pub(super) fn arithmetic(mut left: Expr, op: Operator, mut right: Expr, schema: &DFSchema) -> Result<Expr> {
    let is_constant = !left.any_column_refs() && !right.any_column_refs();
    let mut both = [(&mut left, schema), (&mut right, schema)];
    let is_scalar = both.iter().all(|(value, _)| !type_of(value, schema).is_nested());
    let Some(kinds) = number_types(&mut both)?.filter(|_| is_scalar) else { return Ok(binary_expr(left, op, right)) };
    let name = match op {
        Operator::Plus => "plus",
        Operator::Minus => "minus",
        Operator::Multiply => "times",
        Operator::Divide => "divided",
        _ => "remainder",
    };
    let kind = for_operator(&kinds);
    if class(&kind) != Some(Class::Exact) {
        convert_all(&mut both, &kind)?;
        return checked_operator(name, left, right, &kind);
    }
    // `digits` gives the digits before and after the point. A sum or a product stays an Arrow decimal if these fit one,
    // because that is faster. All other results are `NUMERIC`.
    if let [Some(a), Some(b)] = kinds.iter().map(digits).collect::<Vec<_>>()[..]
        && matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply)
        && let (whole, scale) =
            if op == Operator::Multiply { (a.0 + b.0, a.1 + b.1) } else { (a.0.max(b.0) + 1, a.1.max(b.1)) }
        && let result @ DataType::Decimal128(..) = decimal(whole, scale)
        && (!is_constant || digits(&result) == Some((whole, scale)))
    {
        let left = convert(left, &decimal(a.0, a.1), schema)?;
        let right = convert(right, &decimal(b.0, b.1), schema)?;
        return checked_operator(name, left, right, &result);
    }
    numeric_call(name, vec![left, right])
}
