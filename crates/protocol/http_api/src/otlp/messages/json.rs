//! Reads the values of OpenTelemetry requests that are sent as JSON.
//!
//! OTLP uses its own variant of Protobuf's JSON: ids are hexadecimal, numbers can be strings, and `null` means the
//! default value. The message types name these functions for their fields.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{AnyValue, ArrayValue, KeyValueList, TypedValue};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ValueFields {
    string_value: Option<Bytes>,
    bool_value: Option<bool>,
    int_value: Option<Box<RawValue>>,
    double_value: Option<Box<RawValue>>,
    array_value: Option<ArrayValue>,
    kvlist_value: Option<KeyValueList>,
    bytes_value: Option<String>,
}

impl TryFrom<ValueFields> for AnyValue {
    type Error = String;

    fn try_from(fields: ValueFields) -> Result<Self, String> {
        let typed = match fields {
            ValueFields { string_value: Some(text), .. } => TypedValue::Text(text),
            ValueFields { bool_value: Some(value), .. } => TypedValue::Bool(value),
            // JavaScript sends every whole number as an integer, even 1e30.
            ValueFields { int_value: Some(json), .. } => {
                parse(&json).map(TypedValue::Int).or_else(|_| parse(&json).map(TypedValue::Double))?
            }
            ValueFields { double_value: Some(json), .. } => TypedValue::Double(parse(&json)?),
            ValueFields { array_value: Some(array), .. } => TypedValue::Array(array),
            ValueFields { kvlist_value: Some(map), .. } => TypedValue::Map(map),
            ValueFields { bytes_value: Some(text), .. } => {
                let standard = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
                let bytes = BASE64_STANDARD_NO_PAD.decode(standard).map_err(|_| "a bytesValue is not in base64")?;
                TypedValue::Binary(bytes.into())
            }
            _ => return Ok(Self::default()),
        };
        Ok(Self { typed: Some(typed) })
    }
}

pub(super) fn plain<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

pub(super) fn number<'de, D: Deserializer<'de>, T: FromStr + Default>(input: D) -> Result<T, D::Error> {
    Option::<&RawValue>::deserialize(input)?.map_or(Ok(T::default()), parse).map_err(D::Error::custom)
}

pub(super) fn hex<'de, D: Deserializer<'de>>(input: D) -> Result<Bytes, D::Error> {
    let text: String = plain(input)?;
    let digit = |byte: &u8| char::from(*byte).to_digit(16);

    let bytes = text.as_bytes().chunks(2).map(|pair| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8));
    bytes.collect::<Option<_>>().ok_or_else(|| D::Error::custom(format!("the id {text:.64} is not hexadecimal")))
}

fn parse<T: FromStr>(json: &RawValue) -> Result<T, String> {
    json.get().trim_matches('"').parse().map_err(|_| format!("{:.64} is not a valid number for its field", json.get()))
}
