//! Computes the key by which `jsonb` values are sorted and compared. They are stored as text, whose bytes have another
//! order: `10` would sort before `9`.
//!
//! PostgreSQL's order is null, strings, numbers, booleans, arrays, objects. A longer array or object is greater.

use daybook_value::Json;

/// Bytes that compare as the value does. `1.0` and `1` have the same key.
pub(crate) fn key(value: &Json<'_>) -> Vec<u8> {
    let mut key = Vec::new();
    // An empty array at the top level is less than all other values.
    if !matches!(value, Json::Array(items) if items.is_empty()) {
        write(value, &mut key);
    }
    key
}

fn write(value: &Json<'_>, key: &mut Vec<u8>) {
    match value {
        Json::Null => key.push(1),
        Json::String(text) => write_string(text, key),
        Json::Number(text) => {
            let (sign, exponent, digits) = Json::significant_digits(text);
            let magnitude = (exponent ^ i64::MIN).to_be_bytes().into_iter().chain(digits.bytes()).chain([0]);
            key.push(4_u8.wrapping_add_signed(sign));
            key.extend(magnitude.map(|byte| if sign < 0 { !byte } else { byte }));
        }
        Json::Bool(value) => key.push(6 + u8::from(*value)),
        Json::Array(items) => {
            key.push(8);
            key.extend((items.len() as u32).to_be_bytes());
            items.iter().for_each(|item| write(item, key));
        }
        Json::Object(fields) => {
            key.push(9);
            key.extend((fields.len() as u32).to_be_bytes());
            for (name, value) in fields {
                write_string(name, key);
                write(value, key);
            }
        }
    }
}

/// UTF-8 does not use the byte 255, so adding 1 frees 0 for the end.
fn write_string(text: &str, key: &mut Vec<u8>) {
    key.push(2);
    key.extend(text.bytes().map(|byte| byte + 1).chain([0]));
}
