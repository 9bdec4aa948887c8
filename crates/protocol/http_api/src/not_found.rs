//! Responses for unknown paths: a status for gRPC clients, a problem document (RFC 9457) for others.

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The gRPC status code for an unknown service or method.
const GRPC_UNIMPLEMENTED: &str = "12";
pub(crate) const PROBLEM: &str = "application/problem+json";

pub async fn unknown_path(headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        return unimplemented_service();
    }
    let text = r#"{"type":"urn:daybook:problem:unknown-path","title":"this path does not exist; /openapi.json lists the available paths","status":404}"#;
    (StatusCode::NOT_FOUND, [(header::CONTENT_TYPE, PROBLEM)], text).into_response()
}

pub async fn unknown_method(headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        return unimplemented_service();
    }
    let text = r#"{"type":"urn:daybook:problem:method-not-allowed","title":"the method is not allowed for this path; see the Allow header","status":405}"#;
    (StatusCode::METHOD_NOT_ALLOWED, [(header::CONTENT_TYPE, PROBLEM)], text).into_response()
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes()).unwrap_or_default();
    content_type.starts_with(b"application/grpc")
}

/// A response with only a status carries it in the headers, with HTTP status 200 (gRPC over HTTP/2, "Responses").
fn unimplemented_service() -> Response {
    let headers = [
        (header::CONTENT_TYPE.as_str(), "application/grpc"),
        ("grpc-status", GRPC_UNIMPLEMENTED),
        ("grpc-message", "this server does not implement the requested service or method"),
    ];
    (headers, ()).into_response()
}
