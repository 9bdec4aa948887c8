//! Describes an event for the OpenAPI document of the HTTP API.
//!
//! For speed, [`super::write_json`] writes events by hand, so there is no serialized type from which the schema could
//! be derived. The struct here exists only for that purpose, and must list the same fields.

use serde_json::Value;
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

use super::event_json::HeaderIn;

#[derive(ToSchema)]
#[expect(dead_code, reason = "only the schema is used")]
pub struct Event {
    /// Null for an event without a stream.
    stream: Option<String>,
    /// Its number in its stream, from 0.
    version: Option<u64>,
    /// Its number among all events.
    position: u64,
    id: String,
    r#type: String,
    content_type: String,
    /// The data, if it has a JSON media type and is valid JSON.
    data: Option<Value>,
    /// Other data.
    data_base64: Option<String>,
    metadata: Option<Value>,
    metadata_base64: Option<String>,
    tags: Vec<String>,
    /// When the event occurred, if the writer specified it.
    time: Option<String>,
    recorded: String,
    headers: Option<Vec<HeaderIn>>,
    topic_id: String,
    partition: i32,
    offset: i64,
}

/// The schema of an `Option<T>` that is flattened into another object.
pub fn optional_fields<T: ToSchema>() -> RefOr<Schema> {
    let mut schema = T::schema();
    if let RefOr::T(Schema::Object(object)) = &mut schema {
        object.required.clear();
    }
    schema
}
