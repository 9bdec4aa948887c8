//! Parses the events in the JSON body of an HTTP append, and checks their limits.
//!
//! Data that is JSON is part of the body, and is stored byte for byte, so that its numbers keep their digits. Other
//! data is sent in base64, with its media type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chrono::DateTime;
use daybook_event_store::{NewEvent, new_event_id};
use daybook_listen::route::Problem;
use daybook_record::event::header;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::limits::{EVENT_HEADERS_MAX, EVENT_TAGS_MAX, WORD_BYTES_MAX};
use super::request::is_json;

const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
/// An event to be appended.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewEvent)]
pub struct EventIn {
    /// Generated if absent.
    id: Option<String>,
    #[serde(rename = "type")]
    event_type: String,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<Value>)]
    data: Option<Box<RawValue>>,
    data_base64: Option<String>,
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<Value>)]
    metadata: Option<Box<RawValue>>,
    metadata_base64: Option<String>,
    #[serde(default)]
    tags: Vec<String>,
    time: Option<String>,
    #[serde(default)]
    headers: Vec<HeaderIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = EventHeader)]
pub struct HeaderIn {
    name: String,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Distinguishes an explicit null from an absent field.
fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(input).map(Some)
}

impl EventIn {
    pub fn into_event(self) -> Result<NewEvent, String> {
        let word = |what: &str, text: &str| match text.len() {
            0 => Err(format!("its {what} is empty")),
            bytes if bytes > WORD_BYTES_MAX => {
                Err(format!("its {what} has {bytes} bytes, the maximum is {WORD_BYTES_MAX}"))
            }
            _ => Ok(()),
        };
        word("type", &self.event_type)?;
        if let Some(id) = &self.id {
            word("id", id)?;
        }
        if let Some(content_type) = &self.content_type {
            word("content_type", content_type)?;
        }
        if self.tags.len() > EVENT_TAGS_MAX {
            return Err(format!("it has {} tags, the maximum is {EVENT_TAGS_MAX}", self.tags.len()));
        }
        self.tags.iter().try_for_each(|tag| word("tag", tag))?;
        if let Some(time) = &self.time {
            DateTime::parse_from_rfc3339(time)
                .map_err(|_| format!("its time {time} is not in RFC 3339 format, for example 2026-01-31T12:00:00Z"))?;
        }
        let (content_type, data) = content(self.content_type, self.data, self.data_base64)?;
        let metadata = match (self.metadata, self.metadata_base64) {
            (Some(_), Some(_)) => return Err("it has both metadata and metadata_base64".to_owned()),
            (Some(json), None) => Some(raw_bytes(json)),
            (None, Some(text)) => Some(decoded("metadata_base64", &text)?),
            (None, None) => None,
        };
        if self.headers.len() > EVENT_HEADERS_MAX {
            return Err(format!("it has {} headers, the maximum is {EVENT_HEADERS_MAX}", self.headers.len()));
        }
        let headers = self.headers.into_iter().map(HeaderIn::into_pair).collect::<Result<_, _>>()?;
        Ok(NewEvent {
            id: self.id.unwrap_or_else(new_event_id),
            event_type: self.event_type,
            content_type,
            data,
            metadata,
            tags: self.tags,
            time: self.time,
            headers,
        })
    }
}

fn content(
    content_type: Option<String>,
    json: Option<Box<RawValue>>,
    base64: Option<String>,
) -> Result<(String, Bytes), String> {
    match (json, base64) {
        (Some(_), Some(_)) => Err("it has both data and data_base64".to_owned()),
        (Some(json), None) => {
            let content_type = content_type.unwrap_or_else(|| JSON.to_owned());
            if !is_json(&content_type) {
                return Err(format!(
                    "its data is JSON, but {content_type} is not a JSON media type; send other data as data_base64"
                ));
            }
            Ok((content_type, raw_bytes(json)))
        }
        (None, Some(text)) => Ok((content_type.unwrap_or_else(|| BYTES.to_owned()), decoded("data_base64", &text)?)),
        (None, None) => Ok((content_type.unwrap_or_default(), Bytes::new())),
    }
}

impl HeaderIn {
    fn into_pair(self) -> Result<(String, Option<Bytes>), String> {
        if self.name.is_empty() || self.name.len() > WORD_BYTES_MAX {
            return Err(format!("a header name must have 1 to {WORD_BYTES_MAX} bytes"));
        }
        if header::is_reserved(&self.name) {
            return Err(format!(
                "the header name {} is reserved; set the corresponding field of the event instead",
                self.name
            ));
        }
        let value = match (self.value, self.value_base64) {
            (Some(_), Some(_)) => return Err(format!("its header {} has two values", self.name)),
            (Some(text), None) => Some(Bytes::from(text)),
            (None, Some(text)) => Some(decoded("value_base64", &text)?),
            (None, None) => None,
        };
        Ok((self.name, value))
    }
}

fn raw_bytes(json: Box<RawValue>) -> Bytes {
    Bytes::from(String::from(Box::<str>::from(json)))
}

fn decoded(member: &str, text: &str) -> Result<Bytes, String> {
    BASE64.decode(text).map(Bytes::from).map_err(|fault| format!("its {member} is not valid base64: {fault}"))
}

/// Converts a list of events. The error names the first invalid event by its index.
pub fn new_events(events: Vec<EventIn>) -> Result<Vec<NewEvent>, Problem> {
    let one = |(index, event): (usize, EventIn)| {
        event
            .into_event()
            .map_err(|fault| Problem::unprocessable(format!("event {index} of the list: {fault}")).with("event", index))
    };
    events.into_iter().enumerate().map(one).collect()
}
