//! Decodes a parameter that a PostgreSQL client sends in the binary format of its type, such as four big-endian bytes
//! for an `integer`. The result is a value of the query engine. A wrong length or an unsupported type is an error of
//! the statement.

use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use daybook_session::SqlError;
use daybook_value::{VECTOR_OID, Vector, days_of_pg, decimal_text, micros_of_pg, uuid_text};
use postgres_types::{Kind, Type};

use super::array::array_of_binary;
use super::decimal::parse_decimal;
use super::{captured, invalid_binary, unsupported, utf8};

const JSONB_LAYOUT: u8 = 1;
const NANOS_PER_MICRO: i64 = 1000;

pub(super) fn decode(pg_type: &Type, bytes: &[u8], time_zone: &str) -> Result<ScalarValue, SqlError> {
    let invalid = || invalid_binary(pg_type);
    let zone = || Some(time_zone.into());
    Ok(match *pg_type {
        Type::BOOL => match bytes {
            [byte] => ScalarValue::Boolean(Some(*byte != 0)),
            _ => return Err(invalid()),
        },
        Type::INT2 => ScalarValue::Int16(Some(i16::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::INT4 => ScalarValue::Int32(Some(i32::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::INT8 => ScalarValue::Int64(Some(i64::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::OID | Type::XID => ScalarValue::Int64(Some(u32::from_be_bytes(exact(bytes).ok_or_else(invalid)?).into())),
        Type::FLOAT4 => ScalarValue::Float32(Some(f32::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::FLOAT8 => ScalarValue::Float64(Some(f64::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::NUMERIC => parse_decimal(&decimal_text(bytes).ok_or_else(invalid)?)?,
        Type::UUID => ScalarValue::Utf8(Some(uuid_text(&exact::<16>(bytes).ok_or_else(invalid)?))),
        Type::BYTEA => ScalarValue::Binary(Some(bytes.to_vec())),
        Type::JSONB => match bytes.split_first() {
            Some((&JSONB_LAYOUT, text)) => return super::text::decode(pg_type, utf8(text)?, time_zone),
            _ => return Err(invalid()),
        },
        Type::JSON => return super::text::decode(pg_type, utf8(bytes)?, time_zone),
        Type::DATE => {
            let days = i32::from_be_bytes(exact(bytes).ok_or_else(invalid)?);
            ScalarValue::Date32(Some(days_of_pg(days).ok_or_else(invalid)?))
        }
        Type::TIME => ScalarValue::Time64Microsecond(Some(i64::from_be_bytes(exact(bytes).ok_or_else(invalid)?))),
        Type::TIMESTAMP => ScalarValue::TimestampMicrosecond(Some(moment(bytes).ok_or_else(invalid)?), None),
        Type::TIMESTAMPTZ => ScalarValue::TimestampMicrosecond(Some(moment(bytes).ok_or_else(invalid)?), zone()),
        Type::INTERVAL => ScalarValue::IntervalMonthDayNano(Some(interval(bytes).ok_or_else(invalid)?)),
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::UNKNOWN => {
            ScalarValue::Utf8(Some(utf8(bytes)?.to_owned()))
        }
        Type::INET | Type::CIDR => ScalarValue::Utf8(Some(captured::address(bytes).ok_or_else(invalid)?)),
        _ if pg_type.oid() == VECTOR_OID => {
            ScalarValue::Utf8(Some(Vector::of_binary(bytes).ok_or_else(invalid)?.to_string()))
        }
        _ => match pg_type.kind() {
            Kind::Array(element) => array_of_binary(pg_type, element, bytes, time_zone)?,
            Kind::Range(element) => ScalarValue::Utf8(Some(captured::range(pg_type, element, bytes)?)),
            _ => return Err(unsupported(pg_type)),
        },
    })
}

fn exact<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    bytes.try_into().ok()
}

fn moment(bytes: &[u8]) -> Option<i64> {
    micros_of_pg(i64::from_be_bytes(exact(bytes)?))
}

fn interval(bytes: &[u8]) -> Option<IntervalMonthDayNano> {
    let bytes: [u8; 16] = exact(bytes)?;
    let micros = i64::from_be_bytes(bytes[..8].try_into().ok()?);
    let days = i32::from_be_bytes(bytes[8..12].try_into().ok()?);
    let months = i32::from_be_bytes(bytes[12..].try_into().ok()?);
    Some(IntervalMonthDayNano::new(months, days, micros.checked_mul(NANOS_PER_MICRO)?))
}
