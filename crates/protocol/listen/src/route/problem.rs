//! The error responses of the HTTP API, which are *problem documents* (RFC 9457).
//!
//! Such a document is a JSON object. Programs use its `type`, which is a stable name, and its further fields. People
//! read its `detail`. Handlers return a [`Problem`], and `problem/causes.rs` creates one from the errors of the lower
//! layers.

mod causes;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// The prefix of every `type`. The names after it are stable and listed in docs/reference/http-api.md and docs/reference/event-store-http.md.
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
    pub const MEDIA_TYPE: &str = "application/problem+json";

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

    pub fn too_many_requests(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too-many-requests", "too many requests are in progress", detail)
    }

    pub fn not_found(name: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, name, "the resource does not exist", detail)
    }

    /// The present state does not allow the change.
    pub fn change_refused(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "change-refused", "the change was refused", detail)
    }

    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the request cannot be served now", detail)
    }

    /// A bug in Daybook.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "an internal error has occurred", detail)
    }

    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// A further member of the document.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    /// The member `events` of the document.
    pub fn with_events(self, json: &[u8]) -> Self {
        Self { events: serde_json::from_slice(json).ok(), ..self }
    }

    /// The document, as text.
    pub fn body(&self) -> String {
        let document = ProblemDocument {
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

/// An error (RFC 9457). Some types have further fields.
#[derive(Serialize, ToSchema)]
pub struct ProblemDocument<'a> {
    /// `urn:daybook:problem:` and a stable name.
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    status: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    detail: &'a str,
    #[serde(flatten)]
    #[schema(value_type = Object)]
    fields: &'a Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    events: Option<&'a RawValue>,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = self.body();
        let mut response = (self.status, [(header::CONTENT_TYPE, Self::MEDIA_TYPE)], body).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_SECONDS));
        }
        response
    }
}
