//! PostgreSQL's rules for combining number types, which the typing pass applies to the operands of arithmetic,
//! comparisons and `CASE`. Integers are converted to exact numbers, and those to floats.
//!
//! An exact number is an Arrow decimal if all its values have the same *scale* (number of decimal places). Otherwise it
//! is a [`NUMERIC`], our own encoding in which each value has its own scale.

use datafusion::arrow::datatypes::DECIMAL128_MAX_PRECISION;
use datafusion::arrow::datatypes::DataType::{self, *};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};
use daybook_function::{Type, failure, number_cast};
use daybook_text::sqlstate;
use daybook_value::NUMERIC;

/// Up to this scale, a decimal leaves so many digits before the point that it is used even if it could overflow.
const SMALL_SCALE_MAX: i32 = 10;

/// The classes of number types. PostgreSQL converts each implicitly to the later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Integer,
    Exact,
    Real,
    Double,
}

/// An expression, and the columns that it can refer to.
pub(super) type Operand<'a> = (&'a mut Expr, &'a DFSchema);

pub(super) fn operands<'a>(values: impl IntoIterator<Item = &'a mut Expr>, schema: &'a DFSchema) -> Vec<Operand<'a>> {
    values.into_iter().map(|value| (value, schema)).collect()
}

pub(super) fn class(kind: &DataType) -> Option<Class> {
    match kind {
        Float32 => Some(Class::Real),
        Float64 => Some(Class::Double),
        _ if kind.is_decimal() || *kind == NUMERIC => Some(Class::Exact),
        _ => kind.is_integer().then_some(Class::Integer),
    }
}

/// Of two types that can be compared, the one with the smaller result is converted to the other.
pub(super) fn width(kind: &DataType) -> (Option<Class>, Type, Option<usize>, bool) {
    let kind = element(kind);
    (class(kind), Type::of(kind), kind.primitive_width().filter(|_| kind.is_integer()), *kind == NUMERIC)
}

/// `Null` if the expression is invalid, which the analyzer reports later.
pub(super) fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(Null)
}

/// The type of an array's elements, or the type itself.
pub(crate) fn element(kind: &DataType) -> &DataType {
    if let List(item) = kind { element(item.data_type()) } else { kind }
}

pub(crate) fn with_element(kind: &DataType, element: &DataType) -> DataType {
    if let List(item) = kind {
        DataType::new_list(with_element(item.data_type(), element), true)
    } else {
        element.clone()
    }
}

/// The digits before and after the point, for integers and 128-bit decimals.
pub(super) fn digits(kind: &DataType) -> Option<(i32, i32)> {
    match *kind {
        Decimal128(precision, scale @ 0..) => Some((i32::from(precision) - i32::from(scale), scale.into())),
        Int8 | Int16 | Int32 => Some((10, 0)),
        _ => kind.is_integer().then_some((19, 0)),
    }
}

/// The type for values with exactly `scale` decimal places.
pub(super) fn decimal(whole: i32, scale: i32) -> DataType {
    let max = DECIMAL128_MAX_PRECISION.into();
    if whole + scale <= max || scale <= SMALL_SCALE_MAX {
        Decimal128((whole + scale).clamp(1, max) as u8, scale as i8)
    } else {
        NUMERIC
    }
}

/// An integer constant is an `integer` if it fits. The planner makes it a `bigint`.
pub(super) fn narrowed(expr: Expr) -> Expr {
    match expr {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => i32::try_from(value).map_or(expr, lit),
        Expr::Alias(mut alias) => {
            *alias.expr = narrowed(*alias.expr);
            Expr::Alias(alias)
        }
        _ => expr,
    }
}

/// A string constant takes the type of the values around it.
pub(crate) fn is_untyped(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(ScalarValue::Utf8(_) | ScalarValue::Null, None))
}

/// The element types of the operands, if they are numbers. An untyped constant has the widest class of the others.
pub(super) fn number_types(operands: &mut [Operand<'_>]) -> Result<Option<Vec<DataType>>> {
    let own = |(expr, schema): &Operand<'_>| match &**expr {
        Expr::Literal(..) => type_of(&narrowed((**expr).clone()), schema),
        expr => type_of(expr, schema),
    };
    let kinds: Vec<_> = operands.iter().map(|operand| element(&own(operand)).clone()).collect();
    let Some(widest) = kinds.iter().filter_map(class).max() else { return Ok(None) };
    let mut numbers = Vec::new();
    for (kind, (expr, _)) in kinds.iter().zip(operands) {
        match kind {
            Null => {}
            _ if kind.is_unsigned_integer() => numbers.push(Int64),
            _ if class(kind).is_some() => numbers.push(kind.clone()),
            _ if kind.is_string() && widest == Class::Exact => numbers.push(NUMERIC),
            _ if is_untyped(expr) => {}
            _ if kinds.contains(&NUMERIC) => {
                return Err(failure(
                    sqlstate::DATATYPE_MISMATCH,
                    format!("types numeric and {kind} cannot be matched; add a cast"),
                ));
            }
            _ => return Ok(None),
        }
    }
    Ok(Some(numbers))
}

/// The type that holds the values of all `kinds`. With `keeps_scale`, each value also keeps its number of digits after
/// the decimal point when it is printed.
pub(super) fn common(kinds: &[DataType], keeps_scale: bool) -> DataType {
    match kinds.iter().filter_map(class).max() {
        Some(Class::Double) => Float64,
        Some(Class::Real) => Float32,
        Some(Class::Exact) => {
            let Some(all) = kinds.iter().map(digits).collect::<Option<Vec<_>>>() else { return NUMERIC };
            let (whole, scale) = all.iter().fold((0, 0), |max, own| (own.0.max(max.0), own.1.max(max.1)));
            if keeps_scale && all.iter().any(|own| own.1 != scale) { NUMERIC } else { decimal(whole, scale) }
        }
        _ => kinds.iter().max_by_key(|kind| kind.primitive_width()).cloned().unwrap_or(Null),
    }
}

/// The type in which an operator takes `kinds`. A `real` with any other number is a double.
pub(super) fn for_operator(kinds: &[DataType]) -> DataType {
    match common(kinds, false) {
        Float32 if kinds.iter().any(|kind| *kind != Float32) => Float64,
        kind => kind,
    }
}

/// Converts numbers, and the elements of arrays.
pub(super) fn convert_all(operands: &mut [Operand<'_>], to: &DataType) -> Result<()> {
    let kinds: Vec<_> = operands.iter().map(|(expr, schema)| type_of(expr, schema)).collect();
    let has_arrays = kinds.iter().any(DataType::is_nested);
    for ((expr, schema), kind) in operands.iter_mut().zip(&kinds) {
        // Beside an array, a constant or a parameter can be an array or an element.
        if !has_arrays || !(element(kind).is_null() || is_untyped(expr)) {
            **expr = convert(std::mem::take(*expr), &with_element(kind, to), schema)?;
        }
    }
    Ok(())
}

pub(super) fn convert(expr: Expr, to: &DataType, schema: &DFSchema) -> Result<Expr> {
    Ok(match type_of(&expr, schema) {
        from if from == *to => expr,
        from if needs_own_cast(&from, to) => number_cast(expr, to)?,
        _ => cast(expr, to.clone()),
    })
}

/// Whether Arrow's cast would differ from PostgreSQL's, or rounds, which the optimizer does not expect of a cast.
pub(super) fn needs_own_cast(from: &DataType, to: &DataType) -> bool {
    match (element(from), element(to)) {
        (Null, _) => false,
        (from, to) if *from == NUMERIC || *to == NUMERIC => true,
        // A `Float64` preserves up to 15 decimal digits.
        (Decimal128(..=15, _), Float64) => false,
        (Float64, Float32) => true,
        (from, to) if from.is_decimal() && class(to).is_some() || to.is_decimal() => {
            to.is_integer() || !digits(from).zip(digits(to)).is_some_and(|(from, to)| from.0 <= to.0 && from.1 <= to.1)
        }
        _ => false,
    }
}
