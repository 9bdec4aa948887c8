//! Decodes an array that a PostgreSQL client sends as the parameter of a statement, in text (`{1,2,3}`) or in binary.
//! Each element is decoded like a single parameter. Only arrays with one dimension are supported.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_session::{SqlError, to_sql_error};
use daybook_value::{NUMERIC, Numeric, array_elements, data_type_of};
use postgres_types::Type;

use super::{invalid_binary, invalid_text, text, unsupported};

pub(super) fn array_of_text(
    pg_type: &Type,
    element: &Type,
    input: &str,
    time_zone: &str,
) -> Result<ScalarValue, SqlError> {
    let items = array_elements(input).map_err(|_| invalid_text(pg_type, input))?;
    let items = items.iter().map(|item| match item {
        None => Ok(None),
        Some(item) => text::decode(element, item, time_zone).map(Some),
    });
    list(element, items.collect::<Result<_, _>>()?, time_zone)
}

pub(super) fn array_of_binary(
    pg_type: &Type,
    element: &Type,
    bytes: &[u8],
    time_zone: &str,
) -> Result<ScalarValue, SqlError> {
    let items = binary_items(pg_type, bytes, |item| super::binary::decode(element, item, time_zone))?;
    list(element, items, time_zone)
}

/// A binary array in which each number has its own scale.
pub(super) fn any_numerics(bytes: &[u8]) -> Result<ScalarValue, SqlError> {
    let items =
        binary_items(&Type::NUMERIC_ARRAY, bytes, |item| super::decimal::any_numeric(super::Format::Binary, item))?;
    let items: Vec<_> = items.into_iter().map(|item| item.unwrap_or(ScalarValue::LargeBinary(None))).collect();
    Ok(ScalarValue::List(ScalarValue::new_list(&items, &NUMERIC, true)))
}

fn binary_items(
    pg_type: &Type,
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<ScalarValue, SqlError>,
) -> Result<Vec<Option<ScalarValue>>, SqlError> {
    let invalid = || invalid_binary(pg_type);
    let mut rest = bytes;
    let mut word = || -> Option<i32> {
        let (word, after) = rest.split_first_chunk::<4>()?;
        rest = after;
        Some(i32::from_be_bytes(*word))
    };
    let dimensions = word().ok_or_else(invalid)?;
    let _has_null = word().ok_or_else(invalid)?;
    let _element_oid = word().ok_or_else(invalid)?;
    if dimensions == 0 {
        return Ok(Vec::new());
    }
    if dimensions != 1 {
        return Err(unsupported(pg_type));
    }
    let length = word().ok_or_else(invalid)?;
    let _first_index = word().ok_or_else(invalid)?;
    // Each item has a four-byte length prefix, which bounds the number of items.
    let length = usize::try_from(length).ok().filter(|length| *length <= bytes.len() / 4).ok_or_else(invalid)?;
    let mut items = Vec::with_capacity(length);
    for _ in 0..length {
        let (size, after) = rest.split_first_chunk::<4>().ok_or_else(invalid)?;
        rest = after;
        items.push(match usize::try_from(i32::from_be_bytes(*size)) {
            Err(_) => None,
            Ok(size) => {
                let (item, after) = rest.split_at_checked(size).ok_or_else(invalid)?;
                rest = after;
                Some(decode(item)?)
            }
        });
    }
    if rest.is_empty() { Ok(items) } else { Err(invalid()) }
}

fn list(element: &Type, mut items: Vec<Option<ScalarValue>>, time_zone: &str) -> Result<ScalarValue, SqlError> {
    let mut decimals = items.iter().flatten().map(ScalarValue::data_type).filter(DataType::is_decimal);
    let data_type = match decimals.next() {
        // An array of decimals has only one scale.
        Some(first) if decimals.any(|other| other != first) => {
            items.iter_mut().flatten().try_for_each(as_numeric)?;
            NUMERIC
        }
        first => first.or_else(|| data_type_of(element, time_zone)).ok_or_else(|| unsupported(element))?,
    };
    let items = items.into_iter().map(|item| item.map_or_else(|| ScalarValue::try_from(&data_type), Ok));
    let items = items.collect::<Result<Vec<_>, _>>().map_err(to_sql_error)?;
    Ok(ScalarValue::List(ScalarValue::new_list(&items, &data_type, true)))
}

/// Converts a decimal to the type in which each value has its own scale.
fn as_numeric(item: &mut ScalarValue) -> Result<(), SqlError> {
    if let ScalarValue::Decimal128(Some(digits), _, scale) = *item {
        let encoded = Numeric::new(digits, scale.into()).encode();
        let encoded = encoded.map_err(|error| SqlError::new(error.sqlstate(), error.to_string()))?;
        *item = ScalarValue::LargeBinary(Some(encoded));
    }
    Ok(())
}
