//! Decodes a `numeric` parameter from a PostgreSQL client without rounding it.
//!
//! The engine's decimals have a fixed scale, but a client can send any number of digits. So the value keeps its own
//! scale, and is converted to the type that the statement expects only if that loses nothing.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_session::SqlError;
use daybook_text::sqlstate;
use daybook_types::is_space;
use daybook_value::{Numeric, decimal_text};
use postgres_types::Type;

use super::OUT_OF_RANGE;
use crate::data_row::Format;

/// The number of decimal digits that always fit in 128 bits.
const PRECISION_MAX: u8 = 38;

/// Decodes a `numeric` of any size, including NaN and the infinities. The result has the engine's own type for such
/// numbers, which is stored as bytes.
pub(super) fn any_numeric(format: Format, bytes: &[u8]) -> Result<ScalarValue, SqlError> {
    let text = match format {
        Format::Text => super::utf8(bytes)?.trim_matches(is_space).to_owned(),
        Format::Binary => decimal_text(bytes).ok_or_else(|| super::invalid_binary(&Type::NUMERIC))?,
    };

    let number: Numeric = text.parse().map_err(|_| super::invalid_text(&Type::NUMERIC, &text))?;
    let encoded = number.encode().map_err(|error| SqlError::new(error.sqlstate(), error.to_string()))?;
    Ok(ScalarValue::LargeBinary(Some(encoded)))
}

/// Parses a decimal with the scale given by its text. An exponent is allowed.
pub(super) fn parse_decimal(text: &str) -> Result<ScalarValue, SqlError> {
    let trimmed = text.trim_matches(is_space);
    let invalid = || {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type numeric: \"{text}\""),
        )
    };
    if matches!(trimmed.to_ascii_lowercase().as_str(), "nan" | "infinity" | "-infinity") {
        return Err(SqlError::new(OUT_OF_RANGE, format!("numeric value {trimmed} is not supported")));
    }
    let (mantissa, exponent) = match trimmed.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().map_err(|_| invalid())?),
        None => (trimmed, 0),
    };
    let (is_negative, unsigned) = match mantissa.as_bytes().first() {
        Some(b'-') => (true, &mantissa[1..]),
        Some(b'+') => (false, &mantissa[1..]),
        _ => (false, mantissa),
    };
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() && fraction.is_empty() || !is_digits(whole) || !is_digits(fraction) {
        return Err(invalid());
    }
    let out_of_range = || SqlError::new(OUT_OF_RANGE, format!("{trimmed} has more than {PRECISION_MAX} digits"));
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches('0');
    let mut scale = i32::try_from(fraction.len()).map_err(|_| out_of_range())?.saturating_sub(exponent);
    let mut value: i128 = if digits.is_empty() { 0 } else { digits.parse().map_err(|_| out_of_range())? };
    while scale < 0 && value != 0 {
        value = value.checked_mul(10).ok_or_else(out_of_range)?;
        scale += 1;
    }
    let scale =
        i8::try_from(scale.max(0)).ok().filter(|scale| *scale <= PRECISION_MAX as i8).ok_or_else(out_of_range)?;
    if value >= 10i128.pow(PRECISION_MAX.into()) {
        return Err(out_of_range());
    }
    Ok(ScalarValue::Decimal128(Some(if is_negative { -value } else { value }), PRECISION_MAX, scale))
}

/// Converts a decimal to `wanted` if that is lossless, and otherwise leaves it unchanged. Returns `None` unless both
/// types are decimal.
pub(super) fn fit_decimal(value: &ScalarValue, wanted: &DataType) -> Option<ScalarValue> {
    let (ScalarValue::Decimal128(Some(unscaled), _, scale), DataType::Decimal128(precision, wanted_scale)) =
        (value, wanted)
    else {
        return None;
    };
    let more = i32::from(*wanted_scale) - i32::from(*scale);
    let rescaled = match u32::try_from(more) {
        Ok(more) => 10i128.checked_pow(more).and_then(|factor| unscaled.checked_mul(factor)),
        Err(_) => {
            let divisor = 10i128.checked_pow(more.unsigned_abs());
            divisor.filter(|divisor| unscaled % divisor == 0).map(|divisor| unscaled / divisor)
        }
    };
    let limit = 10i128.pow(u32::from(*precision).min(PRECISION_MAX.into()));
    Some(match rescaled.filter(|rescaled| rescaled.abs() < limit) {
        Some(rescaled) => ScalarValue::Decimal128(Some(rescaled), *precision, *wanted_scale),
        None => value.clone(),
    })
}
