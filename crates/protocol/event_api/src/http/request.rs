//! Shared request handling: the stream in the path, JSON bodies, headers and JSON responses.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use daybook_event_store::StreamName;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::limits::{BODY_BYTES_MAX, BODY_TIME_MAX, UPLOADS_BYTES_MAX};
use super::problem::Problem;
use super::{SharedApi, write_json};

/// The parameters in a path.
#[derive(Debug)]
pub struct Path {
    pub stream: StreamName,
    /// Empty where the path has none.
    pub version: String,
}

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
    _room: OwnedSemaphorePermit,
}

impl FromRequest<SharedApi> for JsonBody {
    type Rejection = Problem;

    async fn from_request(mut request: Request, api: &SharedApi) -> Result<Self, Problem> {
        if !is_json(text(request.headers(), header::CONTENT_TYPE.as_str())?.unwrap_or_default()) {
            let title = "the content type of the body must be application/json";
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", title, ""));
        }
        let announced = text(request.headers(), header::CONTENT_LENGTH.as_str())?.and_then(|text| text.parse().ok());
        // If the length is not announced, assume the maximum.
        let bytes = announced.unwrap_or(BODY_BYTES_MAX);
        if bytes > BODY_BYTES_MAX {
            return Err(Problem::too_large(format!("the body has {bytes} bytes, the maximum is {BODY_BYTES_MAX}"))
                .with("bytes_max", BODY_BYTES_MAX));
        }
        let permits = u32::try_from(bytes.min(UPLOADS_BYTES_MAX)).unwrap_or(u32::MAX);
        let room = api.uploads.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed");
        DefaultBodyLimit::max(BODY_BYTES_MAX).apply(&mut request);
        let read = timeout(BODY_TIME_MAX, Bytes::from_request(request, api)).await;
        match read {
            Ok(Ok(bytes)) => Ok(Self { bytes, _room: room }),
            Ok(Err(fault)) if fault.status() == StatusCode::PAYLOAD_TOO_LARGE => {
                Err(Problem::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes"))
                    .with("bytes_max", BODY_BYTES_MAX))
            }
            Ok(Err(fault)) => Err(Problem::malformed(format!("cannot read the request body: {}", fault.body_text()))),
            Err(_) => Err(too_slow(BODY_TIME_MAX)),
        }
    }
}

fn too_slow(time: Duration) -> Problem {
    let detail = format!("the request body was incomplete after {} s", time.as_secs());
    Problem::new(StatusCode::REQUEST_TIMEOUT, "too-slow", "timed out waiting for the request body", detail)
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
