//! Decodes bound parameters from PostgreSQL's text and binary formats into engine values.
//!
//! A client sends these values for `$1`, `$2` and so on in a `Bind` message. Each is decoded as its PostgreSQL type,
//! and then converted to the Arrow type that the statement expects.
//!
//! `daybook_value::NUMERIC` is the engine's own type for numbers of any size. It is stored as bytes, so that each value
//! has its own scale, which Arrow's decimals do not allow.

mod array;
mod binary;
mod captured;
mod decimal;
#[cfg(test)]
mod tests;
mod text;

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_session::SqlError;
use daybook_text::sqlstate;
use postgres_types::Type;

use crate::data_row::Format;
use decimal::fit_decimal;

/// SQLSTATE for an invalid text representation.
const INVALID_TEXT: &str = sqlstate::INVALID_TEXT_REPRESENTATION;
/// SQLSTATE for an invalid binary representation.
const INVALID_BINARY: &str = sqlstate::INVALID_BINARY_REPRESENTATION;
/// SQLSTATE for a value that is out of range for its type.
const OUT_OF_RANGE: &str = sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

/// One parameter as sent by the client.
#[derive(Clone, Copy, Debug)]
pub struct Bound<'a> {
    pub pg_type: &'a Type,
    pub format: Format,
    /// `None` is NULL.
    pub bytes: Option<&'a [u8]>,
}

/// Converts a parameter from its wire format to `wanted`, the type that the engine expects.
pub fn decode(bound: Bound<'_>, wanted: &DataType, time_zone: &str) -> Result<ScalarValue, SqlError> {
    let Some(bytes) = bound.bytes else {
        return Ok(ScalarValue::try_from(wanted).unwrap_or(ScalarValue::Null));
    };
    if *wanted == daybook_value::NUMERIC {
        return decimal::any_numeric(bound.format, bytes);
    }
    if bound.format == Format::Binary
        && matches!(wanted, DataType::List(item) if *item.data_type() == daybook_value::NUMERIC)
    {
        return array::any_numerics(bytes);
    }

    let value = match bound.format {
        Format::Text => text::decode(bound.pg_type, utf8(bytes)?, time_zone)?,
        Format::Binary => binary::decode(bound.pg_type, bytes, time_zone)?,
    };
    if keeps_scale(bound.pg_type, wanted) || value.data_type() == *wanted {
        return Ok(value);
    }
    match fit_decimal(&value, wanted) {
        Some(fitted) => Ok(fitted),
        None => Ok(value.cast_to(wanted).map_err(|_| {
            SqlError::new(OUT_OF_RANGE, format!("parameter value {value} cannot be converted to {wanted}"))
        })?),
    }
}

/// Whether a decimal, or an array of them, is passed on with its own scale.
fn keeps_scale(pg_type: &Type, wanted: &DataType) -> bool {
    // These precisions stand for `numeric` without a precision.
    *pg_type == Type::NUMERIC_ARRAY || *pg_type == Type::NUMERIC && matches!(wanted, DataType::Decimal128(37.., _))
}

fn utf8(bytes: &[u8]) -> Result<&str, SqlError> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or_else(|| {
        SqlError::new(
            sqlstate::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\" in a parameter",
        )
    })
}

fn invalid_text(pg_type: &Type, text: &str) -> SqlError {
    SqlError::new(INVALID_TEXT, format!("invalid input syntax for type {}: \"{text}\"", pg_type.name()))
}

fn invalid_binary(pg_type: &Type) -> SqlError {
    SqlError::new(INVALID_BINARY, format!("incorrect binary data format for type {} in a parameter", pg_type.name()))
}

fn unsupported(pg_type: &Type) -> SqlError {
    SqlError::unsupported(format!("parameters of type {} are not supported", pg_type.name()))
        .with_hint("Cast the parameter in the statement, as in $1::text.")
}
