//! Receives the body of an OpenTelemetry request and builds its response, for the three transports of OTLP: gRPC, HTTP
//! with Protobuf, and HTTP with JSON.
//!
//! A unary gRPC call differs from HTTP only in a prefix and in the place of its status. Both use the same code here, so
//! that memory is reserved as bytes arrive, and decompression does not run on the threads of connections.

use std::future::ready;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use daybook_listen::Upload;
use daybook_listen::route::{JSON, gunzip};
use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use prost::Message;
use serde_json::json;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::otlp::{Encoding, ExportError, Signal};

pub(crate) const PROTOBUF: &str = "application/x-protobuf";
pub(crate) const GRPC: &str = "application/grpc";

/// The maximum size of a request, both before and after decompression.
const MESSAGE_BYTES_MAX: usize = 32 * 1024 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER_SECONDS: i64 = 1;
/// A flag for compression, and the length.
const GRPC_PREFIX_BYTES: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Grpc,
    Protobuf,
    Json,
}

pub(crate) struct Payload {
    pub encoding: Encoding,
    bytes: Bytes,
    is_gzip: bool,
}

/// The response for traces and for logs, which use the same field numbers.
#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = 1)]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
pub(crate) struct PartialSuccess {
    #[prost(uint64, tag = 1)]
    pub rejected: u64,
    #[prost(string, tag = 2)]
    pub error_message: String,
}

/// `google.rpc.Status`.
#[derive(Message)]
struct RpcStatus {
    #[prost(int32, tag = 1)]
    code: i32,
    #[prost(string, tag = 2)]
    message: String,
    #[prost(message, repeated, tag = 3)]
    details: Vec<prost_types::Any>,
}

#[derive(Message)]
struct RetryInfo {
    #[prost(message, required, tag = 1)]
    retry_delay: prost_types::Duration,
}

impl Transport {
    pub fn of(headers: &HeaderMap) -> Result<Self, ExportError> {
        match header_value(headers, "content-type").as_str() {
            GRPC | "application/grpc+proto" => Ok(Self::Grpc),
            PROTOBUF => Ok(Self::Protobuf),
            JSON => Ok(Self::Json),
            _ => Err(ExportError::Unsupported {
                header: "content-type",
                supported: "application/x-protobuf or application/json",
            }),
        }
    }

    pub async fn receive(self, request: Request, memory: &mut Upload) -> Result<Payload, ExportError> {
        let header = if self == Self::Grpc { "grpc-encoding" } else { "content-encoding" };
        let mut is_gzip = match header_value(request.headers(), header).as_str() {
            "" | "identity" => false,
            "gzip" => true,
            _ => return Err(ExportError::Unsupported { header, supported: "gzip or no compression" }),
        };

        let body = timeout(BODY_TIMEOUT, read_body(request.into_body(), memory)).await;
        let mut bytes = body.map_err(|_| ExportError::Interrupted)??;
        if self == Self::Grpc {
            match bytes.split_first_chunk::<GRPC_PREFIX_BYTES>() {
                Some(([flag, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => {
                    is_gzip = *flag != 0;
                }
                _ => return Err(ExportError::malformed("the call must have exactly one message")),
            }
            bytes = bytes.slice(GRPC_PREFIX_BYTES..);
        }

        let encoding = if self == Self::Json { Encoding::Json } else { Encoding::Protobuf };
        Ok(Payload { encoding, bytes, is_gzip })
    }

    pub fn success(self, signal: Signal, partial_success: Option<PartialSuccess>) -> Response {
        if self == Self::Json {
            let count = if signal == Signal::Traces { "rejectedSpans" } else { "rejectedLogRecords" };
            let document = partial_success.map_or(json!({}), |PartialSuccess { rejected, error_message }| {
                json!({ "partialSuccess": { count: rejected.to_string(), "errorMessage": error_message } })
            });
            return Json(document).into_response();
        }

        let message = ExportResponse { partial_success }.encode_to_vec();
        if self == Self::Protobuf {
            return ([(header::CONTENT_TYPE, PROTOBUF)], message).into_response();
        }

        let frame = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
        let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
        let body = Full::new(frame).with_trailers(ready(Some(Ok(trailers))));
        ([(header::CONTENT_TYPE, GRPC)], Body::new(body)).into_response()
    }

    pub fn failure(self, error: &ExportError) -> Response {
        let (http_status, code) = error.codes();
        let mut status = RpcStatus { code: code as i32, message: error.to_string(), details: Vec::new() };

        let mut retry_after = None;
        if code == Code::Unavailable {
            let retry = RetryInfo { retry_delay: prost_types::Duration { seconds: RETRY_AFTER_SECONDS, nanos: 0 } };
            let type_url = "type.googleapis.com/google.rpc.RetryInfo".to_owned();
            status.details.push(prost_types::Any { type_url, value: retry.encode_to_vec() });
            retry_after = Some([(header::RETRY_AFTER, RETRY_AFTER_SECONDS)]);
        }

        match self {
            Self::Grpc => {
                let status = Status::with_details(code, &status.message, status.encode_to_vec().into());
                ([("grpc-accept-encoding", "gzip")], status.into_http::<Body>()).into_response()
            }
            Self::Protobuf => {
                (http_status, retry_after, [(header::CONTENT_TYPE, PROTOBUF)], status.encode_to_vec()).into_response()
            }
            Self::Json => (http_status, retry_after, Json(json!({ "code": status.code, "message": status.message })))
                .into_response(),
        }
    }
}

impl Payload {
    pub fn decompress(self) -> Result<Bytes, ExportError> {
        if !self.is_gzip {
            return Ok(self.bytes);
        }

        let message = gunzip(&self.bytes, MESSAGE_BYTES_MAX).map_err(ExportError::malformed)?;
        message.ok_or(ExportError::TooLarge { max: MESSAGE_BYTES_MAX, unit: "bytes after decompression" })
    }
}

async fn read_body(body: Body, memory: &mut Upload) -> Result<Bytes, ExportError> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| ExportError::Interrupted)?;
        if bytes.len() + chunk.len() > MESSAGE_BYTES_MAX {
            return Err(ExportError::TooLarge { max: MESSAGE_BYTES_MAX, unit: "bytes" });
        }

        memory.resize(bytes.len() + chunk.len())?;
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes.into())
}

/// The value of a header in lower case, and without parameters such as `charset`.
fn header_value(headers: &HeaderMap, name: &str) -> String {
    let value = String::from_utf8_lossy(headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default());
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}
