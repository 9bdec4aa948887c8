//! The types that HTTP handlers use as arguments and results: the signed-in client, the parameters of the path and the
//! query, and JSON bodies.
//!
//! They replace axum's own extractors, which report errors as plain text. These report them as problem documents (RFC
//! 9457), like all other errors of the API.
//!
//! A body reserves its memory in `UPLOADS`, a budget that is counted for each user, as its bytes arrive. `run_sized`
//! keeps the parsing of a large body from delaying other connections.

use std::io::Read;
use std::sync::LazyLock;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use daybook_auth::{Identity, Resource};
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::route::Problem;
use crate::{Upload, UploadBudget, run_sized};

const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

static UPLOADS: LazyLock<UploadBudget> = LazyLock::new(|| UploadBudget::new(UploadBudget::USER_BYTES));

/// The client that the listener has signed in.
#[derive(Clone)]
pub struct Client(pub Identity);

pub struct Path<T>(pub T);

pub struct Query<T>(pub T);

/// The body of a request or of a response.
pub struct Json<T>(pub T);

/// The change was made.
#[derive(Serialize, ToSchema)]
pub struct Done {}

/// Runs work that reads files, or whose time grows with the number of topics or groups.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    Ok(tokio::task::spawn_blocking(work).await?)
}

/// Completes a change and its audit record even if the client disconnects.
pub async fn detached<T: Send + 'static>(change: impl Future<Output = T> + Send + 'static) -> Result<T, Problem> {
    Ok(tokio::spawn(change).await?)
}

impl Client {
    /// What the client may do with the resource, in lower case.
    pub fn operations(&self, resource: Resource<'_>) -> Vec<String> {
        let allowed = resource.operations().iter().filter(|operation| self.0.allows(**operation, resource));
        allowed.map(|operation| operation.to_string().to_lowercase()).collect()
    }
}

impl std::ops::Deref for Client {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Client {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parts.extensions.get().cloned().map(Self).ok_or_else(|| Problem::internal("the request has no identity"))
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| Problem::malformed(error.body_text()))
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let query = axum::extract::Query::try_from_uri(&parts.uri);
        query.map(|query| Self(query.0)).map_err(|error| Problem::malformed(error.body_text()))
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (body, _memory) = read_body(request).await?;
        let parsed = run_sized(body.len(), || serde_json::from_slice(&body));
        parsed.map(Self).map_err(|error| Problem::malformed(format!("invalid request body: {error}")))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        ([(header::CACHE_CONTROL, "no-store")], axum::Json(self.0)).into_response()
    }
}

/// Reads a body, and decompresses it. It counts towards the client's upload limit until the second value is dropped.
pub async fn read_body(request: Request) -> Result<(Bytes, Upload), Problem> {
    let encoding = request.headers().get(header::CONTENT_ENCODING).map(|name| name.as_bytes().to_ascii_lowercase());
    match encoding.as_deref() {
        None | Some(b"identity") => receive_body(request).await,
        Some(b"gzip" | b"x-gzip") => {
            let (compressed, mut memory) = receive_body(request).await?;
            let body = run_sized(BODY_BYTES_MAX, || gunzip(&compressed, BODY_BYTES_MAX));
            let body = body.map_err(|error| Problem::malformed(format!("the body is not valid gzip: {error}")))?;
            let too_large =
                || Problem::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes after decompression"));
            let body = body.ok_or_else(too_large)?;
            memory.resize(body.len()).map_err(|full| Problem::too_many_requests(full.to_string()))?;
            Ok((body, memory))
        }
        Some(_) => {
            let detail = "send the body as it is, or with Content-Encoding: gzip";
            Err(Problem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "unsupported-encoding",
                "unsupported encoding",
                detail,
            ))
        }
    }
}

/// `None` if the result would have more than `bytes_max` bytes.
pub fn gunzip(compressed: &[u8], bytes_max: usize) -> std::io::Result<Option<Bytes>> {
    let mut bytes = Vec::new();
    MultiGzDecoder::new(compressed).take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= bytes_max).then(|| bytes.into()))
}

async fn receive_body(request: Request) -> Result<(Bytes, Upload), Problem> {
    let mut memory = UPLOADS.begin(request.extensions().get().map_or("", Identity::name));
    let mut chunks = request.into_body().into_data_stream();
    let mut body = Vec::new();

    let receive = async move {
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| Problem::malformed(format!("cannot read the request body: {error}")))?;
            if body.len() + chunk.len() > BODY_BYTES_MAX {
                return Err(Problem::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes")));
            }

            memory.resize(body.len() + chunk.len()).map_err(|full| Problem::too_many_requests(full.to_string()))?;
            body.extend_from_slice(&chunk);
        }
        Ok((body.into(), memory))
    };
    let too_slow =
        |_| Problem::new(StatusCode::REQUEST_TIMEOUT, "too-slow", "timed out waiting for the request body", "");
    timeout(BODY_TIMEOUT, receive).await.map_err(too_slow)?
}
