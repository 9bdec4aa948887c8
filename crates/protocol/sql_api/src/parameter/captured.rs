//! Decodes binary parameters of PostgreSQL's network and range types.
//!
//! Tables that are captured from PostgreSQL can have such columns, and the engine stores their values as text. So a
//! binary parameter is converted into the text that PostgreSQL would print for it.

use std::net::IpAddr;

use datafusion::scalar::ScalarValue;
use daybook_session::SqlError;
use daybook_value::{Bound, Element, Range, Subtype, Zone, decimal_text};
use postgres_types::Type;

use super::invalid_binary;

/// The flags in the first byte of a range.
const IS_EMPTY: u8 = 1;
const INCLUDES_LOWER: u8 = 2;
const INCLUDES_UPPER: u8 = 4;
const LACKS_LOWER: u8 = 8;
const LACKS_UPPER: u8 = 16;

/// The text of an `inet` or a `cidr`. `None` if `bytes` are invalid.
pub(super) fn address(bytes: &[u8]) -> Option<String> {
    let [_family, mask_bits, _is_cidr, _length, address @ ..] = bytes else { return None };
    let address = match <[u8; 4]>::try_from(address) {
        Ok(short) => IpAddr::from(short),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(address).ok()?),
    };
    Some(format!("{address}/{mask_bits}"))
}

/// The text of a range whose elements have the type `element`.
pub(super) fn range(pg_type: &Type, element: &Type, bytes: &[u8]) -> Result<String, SqlError> {
    let invalid = || invalid_binary(pg_type);
    let subtype = Subtype::ALL.into_iter().find(|subtype| subtype.range_name() == pg_type.name());
    let subtype = subtype.ok_or_else(invalid)?;
    let (flags, mut rest) = bytes.split_first().ok_or_else(invalid)?;
    if flags & IS_EMPTY != 0 {
        return Ok("empty".to_owned());
    }

    let mut next_value = |missing_flag: u8| -> Result<Option<Element>, SqlError> {
        if flags & missing_flag != 0 {
            return Ok(None);
        }
        let (length, after) = rest.split_first_chunk::<4>().ok_or_else(invalid)?;
        let (value, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(invalid)?;
        rest = after;
        read_element(element, value).map(Some)
    };
    let lower = Bound::lower(next_value(LACKS_LOWER)?, flags & INCLUDES_LOWER != 0)?;
    let upper = Bound::upper(next_value(LACKS_UPPER)?, flags & INCLUDES_UPPER != 0)?;
    Ok(Range::new(subtype, lower, upper)?.to_string())
}

fn read_element(pg_type: &Type, bytes: &[u8]) -> Result<Element, SqlError> {
    if *pg_type == Type::NUMERIC {
        return Subtype::Numeric.parse(&decimal_text(bytes).ok_or_else(|| invalid_binary(pg_type))?, Zone::UTC);
    }
    Ok(Element::Whole(match super::binary::decode(pg_type, bytes, "UTC")? {
        ScalarValue::Date32(Some(i32::MIN)) => i64::MIN,
        ScalarValue::Date32(Some(i32::MAX)) => i64::MAX,
        ScalarValue::Int32(Some(whole)) | ScalarValue::Date32(Some(whole)) => whole.into(),
        ScalarValue::Int64(Some(whole)) | ScalarValue::TimestampMicrosecond(Some(whole), _) => whole,
        _ => return Err(invalid_binary(pg_type)),
    }))
}
