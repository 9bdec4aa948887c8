//! Forwards the SQL routes of the HTTP port to the SQL process. The node signs the client in, and only copies bytes.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode, Uri};
use axum::response::Response;
use axum::routing::{MethodRouter, get};
use axum::{Extension, Router};
use bytes::Bytes;
use daybook_auth::{Access, Identity};
use daybook_event_api::http::Problem;
use daybook_ipc::{Channel, receive_async, send_async};
use futures::{StreamExt, stream};
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tower::ServiceExt;

use super::messages::{HttpGet, HttpHead, ToChild};
use super::{SqlProcess, unavailable};

const LAST_EVENT_ID: &str = "last-event-id";
/// Limits the descriptors and the blocking threads that wait for a child that does not answer.
const UNANSWERED_REQUESTS_MAX: usize = 128;

impl SqlProcess {
    /// The router has no fallback, so it can be merged with others.
    pub fn routes(&self) -> Router {
        Router::new().route("/sql/subscribe", self.forwarding()).route("/sinks/{name}/wait", self.forwarding())
    }

    /// Each route has its own limit, so that clients that wait for a sink do not delay subscriptions.
    fn forwarding(&self) -> MethodRouter {
        let (process, unanswered) = (self.clone(), Arc::new(Semaphore::new(UNANSWERED_REQUESTS_MAX)));
        let forward = move |Extension(identity): Extension<Identity>, uri: Uri, headers: HeaderMap| async move {
            let last_event_id = headers.get(LAST_EVENT_ID).map(|id| id.as_bytes().to_vec());
            let request = HttpGet { client: identity.export(), uri: uri.to_string(), last_event_id };

            let _permit = unanswered.acquire().await;
            process.forward(request).await.map_err(|error| {
                Problem::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "unavailable",
                    "SQL is not available",
                    unavailable(&error),
                )
            })
        };
        get(forward)
    }

    async fn forward(&self, request: HttpGet) -> io::Result<Response> {
        let mut socket = self.open_channel().await?.into_async()?;
        send_async(&mut socket, &ToChild::Http(request)).await?;
        let HttpHead { status, headers } = receive_async(&mut socket).await?;

        let head = headers
            .into_iter()
            .fold(Response::builder().status(status), |head, (name, value)| head.header(name, value));
        // If the child ends, the response is aborted, so that the client does not take it as complete.
        let chunks = stream::try_unfold(socket, |mut socket| async move {
            let chunk: Option<Bytes> = receive_async(&mut socket).await?;
            io::Result::Ok(chunk.map(|chunk| (chunk, socket)))
        });
        head.body(Body::from_stream(chunks)).map_err(io::Error::other)
    }
}

/// The child's side. Ends the request when the node closes the channel, which it does when the client disconnects.
pub(super) async fn answer(routes: Router, access: Access, get: HttpGet, channel: Channel) -> io::Result<()> {
    let (mut reading, mut writing) = channel.into_async()?.into_split();
    let mut request = Request::get(get.uri).extension(access.import(get.client));
    if let Some(id) = get.last_event_id {
        request = request.header(LAST_EVENT_ID, id);
    }
    let request = request.body(Body::empty()).map_err(io::Error::other)?;

    let respond = async {
        let Ok(response) = routes.oneshot(request).await;
        let (head, body) = response.into_parts();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
        send_async(&mut writing, &HttpHead { status: head.status.as_u16(), headers }).await?;

        let mut chunks = body.into_data_stream();
        while let Some(Ok(chunk)) = chunks.next().await {
            send_async(&mut writing, &Some(chunk)).await?;
        }
        send_async(&mut writing, &None::<Bytes>).await
    };
    tokio::select! {
        responded = respond => responded,
        _ = reading.read_u8() => Ok(()),
    }
}
