//! The casts from and to exact numbers (integers and `numeric`), and from `double precision` to `real`.
//!
//! Arrow's casts cannot be used for these. It does not know our encoding of `numeric` without a precision (`NUMERIC`, a
//! binary column), and it rounds and overflows differently from PostgreSQL. So the planner replaces such a cast by
//! [`number_cast`].

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Decimal128Array, LargeBinaryBuilder, ListArray, StringArray, UInt32Array,
};
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options, take};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, Float64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, Signature, Volatility, lit};
use daybook_text::sqlstate;
use daybook_value::{NUMERIC, Numeric, NumericError, PACKED_NUMERIC, Rounding, SmallNumeric, unpack_numerics};

use crate::small_numerics::{Results, SmallNumerics};
use crate::{Function, failure};

/// An expression that converts a number, or each element of an array, to the type `to`.
pub fn number_cast(value: Expr, to: &DataType) -> Result<Expr> {
    let function = Function::new("number_cast", Signature::any(2, Volatility::Immutable), type_of_last, |args, _| {
        Ok(ColumnarValue::Array(convert(&args.args[0].to_array(args.number_rows)?, args.return_type())?))
    });
    Ok(function.build().call(vec![value, lit(ScalarValue::try_new_null(to)?)]))
}

/// The result of a function whose last argument is a NULL of the result's type.
pub(super) fn type_of_last(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let (values, last) = args.arg_fields.split_at(args.arg_fields.len() - 1);
    Ok(Arc::new(Field::new("value", last[0].data_type().clone(), values.iter().any(|value| value.is_nullable()))))
}

pub(crate) fn numeric_failure(error: NumericError) -> DataFusionError {
    failure(error.sqlstate(), error.to_string())
}

/// Reads numbers of any type, or their texts. A float contributes only its reliable digits, as in PostgreSQL.
pub(crate) fn numerics_of(values: &ArrayRef) -> Result<Vec<Option<Numeric>>> {
    let numbers: std::result::Result<_, NumericError> = match values.data_type() {
        kind if *kind == NUMERIC => {
            values.as_binary::<i64>().iter().map(|bytes| bytes.map(Numeric::decode).transpose()).collect()
        }
        kind if *kind == PACKED_NUMERIC => return numerics_of(&unpack_numerics(values.as_binary_view())),
        DataType::Decimal128(_, scale) => Ok(values
            .as_primitive::<Decimal128Type>()
            .iter()
            .map(|digits| Some(Numeric::new(digits?, (*scale).into())))
            .collect()),
        kind if kind.is_integer() => return numerics_of(&cast(values, &DataType::Decimal128(20, 0))?),
        kind if kind.is_floating() => {
            let decimal_places = if *kind == DataType::Float64 { f64::DIGITS } else { f32::DIGITS } as usize - 1;
            let read =
                |value: f64| format!("{value:.decimal_places$e}").parse().map(|number: Numeric| number.trimmed());
            cast(values, &DataType::Float64)?
                .as_primitive::<Float64Type>()
                .iter()
                .map(|value| value.map(read).transpose())
                .collect()
        }
        kind if kind.is_string() || kind.is_decimal() || kind.is_null() => cast(values, &DataType::Utf8)?
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(str::parse).transpose())
            .collect(),
        kind => return Err(failure(sqlstate::CANNOT_COERCE, format!("cannot cast type {kind} to numeric"))),
    };
    numbers.map_err(numeric_failure)
}

pub(super) fn numeric_array(numbers: &[Option<Numeric>]) -> Result<ArrayRef> {
    let mut column = LargeBinaryBuilder::with_capacity(numbers.len(), 0);
    let mut bytes = Vec::new();
    for number in numbers {
        match number {
            Some(number) => {
                number.encode_into(&mut bytes).map_err(numeric_failure)?;
                column.append_value(&bytes);
            }
            None => column.append_null(),
        }
    }
    Ok(Arc::new(column.finish()))
}

fn numerics_of_texts(texts: &StringArray) -> Result<ArrayRef> {
    let mut column = LargeBinaryBuilder::with_capacity(texts.len(), 0);
    let mut bytes = Vec::new();
    for text in texts {
        text.map(|text| Numeric::encode_text_into(text, &mut bytes)).transpose().map_err(numeric_failure)?;
        column.append_option(text.map(|_| &bytes));
    }
    Ok(Arc::new(column.finish()))
}

/// Applies `change` to the elements of arrays.
pub(super) fn map_elements(
    lists: &ArrayRef,
    item: &FieldRef,
    change: &dyn Fn(&ArrayRef) -> Result<ArrayRef>,
) -> Result<ArrayRef> {
    // A slice shares the elements of other rows, which must not cause errors.
    let lists = take(lists, &UInt32Array::from_iter_values(0..lists.len() as u32), None)?;
    let (_, offsets, values, nulls) = lists.as_list::<i32>().clone().into_parts();
    Ok(Arc::new(ListArray::try_new(Arc::clone(item), offsets, change(&values)?, nulls)?))
}

fn convert(values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let strictly = |values: &dyn Array| {
        cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })
            .map_err(|_| out_of_range(to))
    };
    let texts = |numbers: &[Option<Numeric>]| {
        numbers.iter().map(|number| number.as_ref().map(Numeric::to_string)).collect::<StringArray>()
    };
    match (values.data_type(), to) {
        (DataType::List(_), DataType::List(item)) => {
            map_elements(values, item, &|values| convert(values, item.data_type()))
        }
        (DataType::Utf8, _) if *to == NUMERIC => numerics_of_texts(values.as_string()),
        _ if *to == NUMERIC => match SmallNumerics::of(values)
            .and_then(|small| small.map(Results { rows: values.len(), data_type: to }, Some))
        {
            Some(numbers) => Ok(numbers),
            None => numeric_array(&numerics_of(values)?),
        },
        (from, DataType::Decimal128(..)) if from.is_decimal() || from.is_integer() || are_plain(values) => {
            strictly(values)
        }
        (DataType::Float64, DataType::Float32) => {
            let doubles = values.as_primitive::<Float64Type>().iter();
            in_range(
                strictly(values)?,
                doubles.map(|value| value.is_some_and(|value| value.is_finite() && value != 0.0)),
            )
        }
        // The digits and the power of ten are exact doubles, so their quotient is rounded once.
        (DataType::Decimal128(_, 0..=15), DataType::Float64)
            if values
                .as_primitive::<Decimal128Type>()
                .values()
                .iter()
                .all(|digits| digits.unsigned_abs() < 1 << f64::MANTISSA_DIGITS) =>
        {
            strictly(values)
        }
        (_, DataType::Float64)
            if let Some(small) = SmallNumerics::of(values)
                && let Some(doubles) = small.convert::<Float64Type>(SmallNumeric::to_f64) =>
        {
            Ok(Arc::new(doubles))
        }
        _ if to.is_floating() => {
            let numbers = numerics_of(values)?;
            let is_ordinary = |number: &Numeric| number.scale().is_some() && number.sign() != 0;
            in_range(strictly(&texts(&numbers))?, numbers.iter().map(|number| number.as_ref().is_some_and(is_ordinary)))
        }
        (_, DataType::Decimal256(_, scale)) => {
            let rounded =
                numerics_of(values)?.into_iter().map(|number| Some(number?.round((*scale).into(), Rounding::Nearest)));
            strictly(&texts(&rounded.collect::<Vec<_>>()))
        }
        _ if to.is_numeric() => {
            let (precision, scale) =
                if let DataType::Decimal128(precision, scale) = *to { (precision, scale) } else { (38, 0) };
            let limit = 10_u128.pow(precision.into());
            let fits = |digits: &i128| digits.unsigned_abs() < limit;
            if let Some(small) = SmallNumerics::of(values)
                && let Some(digits) = small.convert::<Decimal128Type>(|own| own.unscaled(scale.into()).filter(fits))
            {
                return strictly(&digits.with_precision_and_scale(precision, scale)?);
            }

            let digits = |number: Numeric| number.unscaled(scale.into()).filter(fits).ok_or_else(|| out_of_range(to));
            let digits = numerics_of(values)?.into_iter().map(|number| number.map(digits).transpose());
            strictly(&digits.collect::<Result<Decimal128Array>>()?.with_precision_and_scale(precision, scale)?)
        }
        _ if to.is_string() => strictly(&crate::text::outputs(values)?),
        _ => Err(failure(sqlstate::CANNOT_COERCE, format!("cannot cast type numeric to {to}"))),
    }
}

/// Whether these are short texts such as `-12.5`, which Arrow reads correctly and faster.
fn are_plain(values: &ArrayRef) -> bool {
    let is_digits = |part: &str| (1..19).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_plain = |text: &str| text.strip_prefix('-').unwrap_or(text).splitn(2, '.').all(is_digits);
    values.as_string_opt::<i32>().is_some_and(|texts| texts.iter().flatten().all(is_plain))
}

/// Fails if a number that was neither zero nor infinite has become one of them.
fn in_range(floats: ArrayRef, were_ordinary: impl Iterator<Item = bool>) -> Result<ArrayRef> {
    let doubles = cast(&floats, &DataType::Float64)?;
    let mut rows = doubles.as_primitive::<Float64Type>().values().iter().zip(were_ordinary);
    if rows.any(|(value, was_ordinary)| was_ordinary && (*value == 0.0 || value.is_infinite())) {
        return Err(out_of_range(floats.data_type()));
    }
    Ok(floats)
}

fn out_of_range(to: &DataType) -> DataFusionError {
    let name = match to {
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            format!("numeric({precision},{scale})")
        }
        _ => daybook_value::type_of_field(&Field::new("", to.clone(), true)).name().to_owned(),
    };
    failure(
        sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("a value is out of range for type {name}; use numeric without a precision"),
    )
}
