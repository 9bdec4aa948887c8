//! Decodes a parameter that a PostgreSQL client sends as text, such as `42` or `true`, into a value of the query
//! engine. The PostgreSQL type of the parameter decides how the text is parsed.

use std::str::FromStr;

use datafusion::scalar::ScalarValue;
use daybook_session::{SqlError, bytea_of_text};
use daybook_types::{is_space, uuid_of_text};
use daybook_value::{TimeError, Zone, date_of_text, interval_of_text, time_of_text, timestamp_of_text};
use postgres_types::{Kind, Type};

use super::array::array_of_text;
use super::decimal::parse_decimal;
use super::invalid_text;

pub(super) fn decode(pg_type: &Type, text: &str, time_zone: &str) -> Result<ScalarValue, SqlError> {
    let invalid = || invalid_text(pg_type, text);
    let not_time = |error: TimeError| SqlError { sqlstate: error.sqlstate(), ..invalid() };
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
        Type::DATE => ScalarValue::Date32(Some(
            date_of_text(text).map_err(not_time)?.clamp(i32::MIN.into(), i32::MAX.into()) as i32,
        )),
        Type::TIME => ScalarValue::Time64Microsecond(Some(time_of_text(text).map_err(not_time)?)),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            let zone = (*pg_type == Type::TIMESTAMPTZ).then_some(time_zone);
            ScalarValue::TimestampMicrosecond(
                Some(timestamp_of_text(text, zone.map(Zone::named)).map_err(not_time)?),
                zone.map(Into::into),
            )
        }
        Type::INTERVAL => ScalarValue::IntervalMonthDayNano(Some(interval_of_text(text, "second").map_err(not_time)?)),
        _ => match pg_type.kind() {
            Kind::Array(element) => array_of_text(pg_type, element, text, time_zone)?,
            // Names and types with no engine equivalent are passed as text.
            _ => ScalarValue::Utf8(Some(text.to_owned())),
        },
    })
}

fn number<T: FromStr>(pg_type: &Type, text: &str) -> Result<T, SqlError> {
    text.trim_matches(is_space).parse().map_err(|_| invalid_text(pg_type, text))
}

fn parse_bool(text: &str) -> Option<bool> {
    match text.trim_matches(is_space).to_ascii_lowercase().as_str() {
        "t" | "tr" | "tru" | "true" | "y" | "ye" | "yes" | "on" | "1" => Some(true),
        "f" | "fa" | "fal" | "fals" | "false" | "n" | "no" | "of" | "off" | "0" => Some(false),
        _ => None,
    }
}
