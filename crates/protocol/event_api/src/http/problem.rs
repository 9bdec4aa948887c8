//! Problem documents (RFC 9457): what went wrong, for programs by `type` and fields, for people by `detail`.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_event_store::Recorded;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::write_json;

/// The prefix of every `type`. The names after it are stable and listed in docs/event-store-http.md.
const TYPE_PREFIX: &str = "urn:daybook:problem:";
/// The Retry-After value for temporary errors.
const RETRY_AFTER_SECONDS: &str = "1";

/// An error response of the HTTP port.
#[derive(Debug)]
pub struct Problem {
    status: StatusCode,
    name: &'static str,
    title: &'static str,
    detail: String,
    fields: Map<String, Value>,
    /// Kept as text, because a `Value` would change the numbers in event data.
    events: Option<Box<RawValue>>,
}

impl Problem {
    pub fn new(status: StatusCode, name: &'static str, title: &'static str, detail: impl Into<String>) -> Self {
        Self { status, name, title, detail: detail.into(), fields: Map::new(), events: None }
    }

    /// The request can't be understood.
    pub fn malformed(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "malformed-request", "the request is malformed", detail)
    }

    /// The request is well-formed but invalid.
    pub fn unprocessable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "unprocessable", "the request cannot be processed", detail)
    }

    pub fn too_large(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "the request is too large", detail)
    }

    pub fn method_not_allowed() -> Self {
        let title = "the method is not allowed for this path; see the Allow header";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", title, "")
    }

    /// A further member of the document.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    /// The member `events` of the document.
    pub fn with_events(self, events: &[Recorded]) -> Self {
        let mut json = Vec::new();
        write_json::events(&mut json, events);
        Self { events: serde_json::from_slice(&json).ok(), ..self }
    }

    /// The document, as text.
    pub fn body(&self) -> String {
        let document = Document {
            kind: format!("{TYPE_PREFIX}{}", self.name),
            title: self.title,
            status: self.status.as_u16(),
            detail: &self.detail,
            fields: &self.fields,
            events: self.events.as_deref(),
        };
        serde_json::to_string(&document).expect("all keys are text")
    }
}

/// The fields are ordered for human readers.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    status: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    detail: &'a str,
    #[serde(flatten)]
    fields: &'a Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<&'a RawValue>,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = self.body();
        let mut response = (self.status, [(header::CONTENT_TYPE, "application/problem+json")], body).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_SECONDS));
        }
        response
    }
}
