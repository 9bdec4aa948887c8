//! Parameters in text.

use std::str::FromStr;

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_session::{SqlError, bytea_of_text};
use daybook_types::uuid_of_text;
use daybook_value::data_type_of;
use postgres_types::{Kind, Type};

use super::array::array_of_text;
use super::decimal::parse_decimal;
use super::{invalid_text, unsupported};

pub(super) fn decode(pg_type: &Type, text: &str, time_zone: &str) -> Result<ScalarValue, SqlError> {
    let invalid = || invalid_text(pg_type, text);
    Ok(match *pg_type {
        Type::BOOL => ScalarValue::Boolean(Some(parse_bool(text).ok_or_else(invalid)?)),
        Type::INT2 => ScalarValue::Int16(Some(number(pg_type, text)?)),
        Type::INT4 => ScalarValue::Int32(Some(number(pg_type, text)?)),
        Type::INT8 | Type::OID | Type::XID => ScalarValue::Int64(Some(number(pg_type, text)?)),
        Type::FLOAT4 => ScalarValue::Float32(Some(number(pg_type, text)?)),
        Type::FLOAT8 => ScalarValue::Float64(Some(number(pg_type, text)?)),
        Type::NUMERIC => parse_decimal(text)?,
        Type::UUID => ScalarValue::Utf8(Some(uuid_of_text(text).ok_or_else(invalid)?.to_string())),
        Type::BYTEA => ScalarValue::Binary(Some(bytea_of_text(text).ok_or_else(invalid)?)),
        Type::JSON | Type::JSONB => {
            serde_json::from_str::<serde::de::IgnoredAny>(text).map_err(|_| invalid())?;
            ScalarValue::Utf8(Some(text.to_owned()))
        }
        Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::INTERVAL => {
            let data_type = data_type_of(pg_type, time_zone).ok_or_else(|| unsupported(pg_type))?;
            moment(text.trim(), &data_type).ok_or_else(invalid)?
        }
        _ => match pg_type.kind() {
            Kind::Array(element) => array_of_text(pg_type, element, text, time_zone)?,
            // Names and types with no engine equivalent are passed as text.
            _ => ScalarValue::Utf8(Some(text.to_owned())),
        },
    })
}

fn number<T: FromStr>(pg_type: &Type, text: &str) -> Result<T, SqlError> {
    text.trim().parse().map_err(|_| invalid_text(pg_type, text))
}

fn parse_bool(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "tr" | "tru" | "true" | "y" | "ye" | "yes" | "on" | "1" => Some(true),
        "f" | "fa" | "fal" | "fals" | "false" | "n" | "no" | "of" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn moment(text: &str, data_type: &DataType) -> Option<ScalarValue> {
    let end = match text.to_ascii_lowercase().as_str() {
        "infinity" => Some((i32::MAX, i64::MAX)),
        "-infinity" => Some((i32::MIN, i64::MIN)),
        _ => None,
    };
    match (end, data_type) {
        (Some((days, _)), DataType::Date32) => Some(ScalarValue::Date32(Some(days))),
        (Some((_, micros)), DataType::Timestamp(_, zone)) => {
            Some(ScalarValue::TimestampMicrosecond(Some(micros), zone.clone()))
        }
        (Some(_), _) => None,
        (None, _) => {
            let text = ScalarValue::Utf8(Some(text.to_owned()));
            text.cast_to(data_type).ok().filter(|value| !value.is_null())
        }
    }
}
