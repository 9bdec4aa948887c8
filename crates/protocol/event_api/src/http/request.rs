//! What the handlers of the event store's HTTP API share: reading the stream name from the path, receiving a JSON body
//! within the limits on size and time, reading headers, and building a JSON response.

use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use daybook_event_store::StreamName;
use daybook_listen::route::{Input, Problem};
use futures::StreamExt;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::limits::{BODY_BYTES_MAX, BODY_TIME_MAX};
use super::write_json;
use crate::uploads::{RequestMemory, UploadRefusal};

/// The parameters in a path.
#[derive(Debug)]
pub struct Path {
    pub stream: StreamName,
    /// Empty where the path has none.
    pub version: String,
}

impl Input for Path {}

impl<S: Send + Sync> FromRequestParts<S> for Path {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let found = RawPathParams::from_request_parts(parts, state)
            .await
            .map_err(|fault| Problem::malformed(format!("invalid path: {}", fault.body_text())))?;
        let of = |name: &str| found.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value);
        let stream = StreamName::new(of("stream")).map_err(|fault| Problem::unprocessable(fault.to_string()))?;
        Ok(Self { stream, version: of("version").to_owned() })
    }
}

/// A complete body with a JSON content type. Its bytes count towards the upload limit until it is dropped.
#[derive(Debug)]
pub struct JsonBody {
    pub bytes: Bytes,
    _memory: RequestMemory,
}

impl JsonBody {
    /// Reads the body of a request. Call this after checking the rights that do not depend on the body.
    pub async fn read(request: Request) -> Result<Self, Problem> {
        if !is_json(text(request.headers(), header::CONTENT_TYPE.as_str())?.unwrap_or_default()) {
            let title = "the content type of the body must be application/json";
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", title, ""));
        }

        let announced = text(request.headers(), header::CONTENT_LENGTH.as_str())?.and_then(|text| text.parse().ok());
        if let Some(bytes) = announced.filter(|bytes: &usize| *bytes > BODY_BYTES_MAX) {
            return Err(Problem::too_large(format!("the body has {bytes} bytes, the maximum is {BODY_BYTES_MAX}"))
                .with("bytes_max", BODY_BYTES_MAX));
        }

        timeout(BODY_TIME_MAX, Self::receive(request)).await.map_err(|_| too_slow(BODY_TIME_MAX))?
    }

    async fn receive(request: Request) -> Result<Self, Problem> {
        let mut memory = RequestMemory::of(&request);
        let mut chunks = request.into_body().into_data_stream();
        let mut received = Vec::new();

        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|fault| Problem::malformed(format!("cannot read the request body: {fault}")))?;
            let bytes = received.len() + chunk.len();
            if bytes > BODY_BYTES_MAX {
                return Err(Problem::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes"))
                    .with("bytes_max", BODY_BYTES_MAX));
            }

            memory.resize(bytes).map_err(refused)?;
            if received.is_empty() && chunks.is_end_stream() {
                return Ok(Self { bytes: chunk, _memory: memory });
            }
            received.extend_from_slice(&chunk);
        }
        Ok(Self { bytes: received.into(), _memory: memory })
    }
}

fn refused(refusal: UploadRefusal) -> Problem {
    match refusal {
        UploadRefusal::Denied(denied) => denied.into(),
        UploadRefusal::Full(full) => Problem::too_many_requests(full.to_string()),
    }
}

fn too_slow(time: Duration) -> Problem {
    let detail = format!("the request body was incomplete after {} s", time.as_secs());
    Problem::new(StatusCode::REQUEST_TIMEOUT, "too-slow", "timed out waiting for the request body", detail)
}

/// Reads a field that must be a string or a number. An array or an object becomes an empty array, for the caller to refuse,
/// because its tree could need a hundred times the memory of its text.
pub fn scalar<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Value>, D::Error> {
    let text = <&RawValue>::deserialize(input)?.get();
    serde_json::from_str(if text.starts_with(['[', '{']) { "[]" } else { text }).map_err(serde::de::Error::custom)
}

/// Whether a media type is `application/json` or has the suffix `+json`.
pub fn is_json(content_type: &str) -> bool {
    let essence = content_type.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let Some((kind, subtype)) = essence.split_at_checked("application/".len()) else { return false };
    let suffix = subtype.rsplit(|byte| *byte == b'+').next().unwrap_or_default();
    kind.eq_ignore_ascii_case(b"application/") && suffix.eq_ignore_ascii_case(b"json")
}

/// The value of a header, where it is text.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let read = |value: &'a HeaderValue| {
        std::str::from_utf8(value.as_bytes())
            .map_err(|_| Problem::malformed(format!("the header {name} is not valid text")))
    };
    headers.get(name).map(read).transpose()
}

/// Whether the client accepts server-sent events.
pub fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    accepted
        .flat_map(|list| list.split(','))
        .any(|one| one.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("text/event-stream"))
}

pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    // Enough for the answer to an append.
    let mut bytes = Vec::with_capacity(256);
    write_json::value(&mut bytes, body);
    json_bytes(status, bytes)
}

pub fn json_bytes(status: StatusCode, body: Vec<u8>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    response
}
