//! Converts a Kafka record into the JSON that the HTTP API returns, and tests whether it matches a search.
//!
//! Keys and values can be any bytes. Each is shown with its format: JSON, text, Avro or Protobuf (decoded with its
//! registered schema), or binary. Decoded data is returned as a string, so that the client's JSON parser does not round
//! its numbers.
//!
//! `split_prefix` takes the schema id from the start of a key or value, where a serializer puts it. `codecs.get`
//! returns the decoder for that id, or `None` if it is not registered. `Found` is a record, or the placeholder for a
//! batch that cannot be decoded (`invalid`).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use daybook_format::{Payload, split_prefix};
use serde::de::IgnoredAny;
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

use super::merge::Found;
use super::schemas::Codecs;

/// Larger data is truncated in a list.
const LISTED_BYTES_MAX: usize = 64 * 1024;

#[derive(Serialize, ToSchema)]
pub struct ShownRecord {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<ShownData>,
    value: Option<ShownData>,
    headers: Vec<ShownHeader>,
}

#[derive(Serialize, ToSchema)]
struct ShownHeader {
    name: String,
    value: Option<ShownData>,
}

#[derive(Serialize, ToSchema)]
struct ShownData {
    /// `json`, `text`, `avro`, `protobuf` or `binary`.
    format: &'static str,
    /// Avro and Protobuf are converted to JSON. Null for binary data.
    text: Option<String>,
    /// The stored bytes. Null if `truncated`.
    #[serde(serialize_with = "as_base64")]
    #[schema(value_type = Option<String>)]
    base64: Option<Bytes>,
    bytes: usize,
    schema_id: Option<i32>,
    /// Why the data is not decoded.
    error: Option<String>,
    truncated: bool,
}

impl ShownRecord {
    pub fn new(Found { partition, record, invalid }: Found, codecs: &mut Codecs) -> Self {
        let unreadable =
            invalid.map(|reason| ShownData { base64: None, error: Some(reason), ..ShownData::binary(Bytes::new()) });
        let headers = record.headers.into_iter().map(|(name, value)| ShownHeader {
            name: String::from_utf8_lossy(&name).into_owned(),
            value: value.map(ShownData::without_schema),
        });

        Self {
            partition: partition.index.0,
            offset: record.offset.0,
            timestamp_ms: record.timestamp.0,
            key: record.key.map(|bytes| ShownData::new(bytes, codecs)),
            value: record.value.map(|bytes| ShownData::new(bytes, codecs)).or(unreadable),
            headers: headers.collect(),
        }
    }

    /// Whether the key, the value or a header contains the text `wanted`, which must be in lower case. A batch that
    /// cannot be read always matches, so that a search does not skip it silently.
    pub fn contains(&self, wanted: &str) -> bool {
        let has = |text: &str| text.to_lowercase().contains(wanted);
        let mut parts = self.key.iter().chain(&self.value).chain(self.headers.iter().flat_map(|header| &header.value));

        self.headers.iter().any(|header| has(&header.name))
            || parts.any(|data| match &data.text {
                Some(text) => has(text) || (text.contains('\\') && has(&unescaped(text))),
                None => data.base64.as_ref().is_none_or(|bytes| has(&String::from_utf8_lossy(bytes))),
            })
    }

    pub fn truncate(&mut self) {
        let headers = self.headers.iter_mut().flat_map(|header| &mut header.value);
        for data in self.key.iter_mut().chain(&mut self.value).chain(headers) {
            data.truncated = data.bytes.max(data.text.as_ref().map_or(0, String::len)) > LISTED_BYTES_MAX;
            data.base64.take_if(|_| data.truncated);
            if let Some(text) = &mut data.text {
                text.truncate(text.floor_char_boundary(LISTED_BYTES_MAX));
            }
        }
    }
}

impl ShownData {
    fn new(bytes: Bytes, codecs: &mut Codecs) -> Self {
        let Some((id, encoded)) = split_prefix(&bytes) else { return Self::without_schema(bytes) };
        let Some(codec) = codecs.get(id) else { return Self::binary(bytes) };

        let undecoded = Self { schema_id: Some(id.0), ..Self::binary(bytes.clone()) };
        match codec.and_then(|codec| Ok((codec.payload(), codec.payload().to_json(encoded)?.map(String::from)))) {
            Ok((Payload::Avro(_), text)) => Self { format: "avro", text, ..undecoded },
            Ok((Payload::Protobuf(_), text)) => Self { format: "protobuf", text, ..undecoded },
            Ok((Payload::Json | Payload::Whole, text)) => Self { format: "json", text, ..undecoded },
            Err(reason) => Self { error: Some(reason), ..undecoded },
        }
    }

    fn without_schema(bytes: Bytes) -> Self {
        let is_printable = !bytes.iter().any(|byte| *byte < b' ' && !byte.is_ascii_whitespace());
        let Some(text) = str::from_utf8(&bytes).ok().filter(|_| is_printable) else { return Self::binary(bytes) };

        let is_json = text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
        Self { format: if is_json { "json" } else { "text" }, text: Some(text.to_owned()), ..Self::binary(bytes) }
    }

    fn binary(bytes: Bytes) -> Self {
        Self {
            format: "binary",
            text: None,
            bytes: bytes.len(),
            base64: Some(bytes),
            schema_id: None,
            error: None,
            truncated: false,
        }
    }
}

/// Decodes the escapes in the strings of `json`, up to the first invalid one. All other text stays as it is.
fn unescaped(mut json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    while let Some(start) = json.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&json[start..]).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else { break };

        text.extend([&json[..=start], string.as_str(), "\""]);
        json = &json[start + strings.byte_offset()..];
    }
    text + json
}

fn as_base64<S: Serializer>(bytes: &Option<Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
    bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes)).serialize(serializer)
}

#[cfg(test)]
mod tests;
