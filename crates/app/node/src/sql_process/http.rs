//! Forwards the SQL routes of the HTTP port to the SQL process. The node signs the client in, and only copies bytes.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use daybook_auth::Access;
use daybook_ipc::Stream;
use daybook_route::{Client, ForwardedRequest, Problem, ResponseHead, Routes};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::child_requests::ToChild;
use super::{SqlProcess, unavailable};

/// Limits the descriptors and the blocking threads that wait for a child that does not answer.
const UNANSWERED_REQUESTS_MAX: usize = 128;

/// A response is its head, any number of chunks, and its end.
#[derive(Serialize, Deserialize)]
pub(super) enum ResponsePart {
    Head(ResponseHead),
    Chunk(Bytes),
    End,
}

impl SqlProcess {
    pub fn routes(&self) -> Routes {
        daybook_sql_api::http::routes().served_by(|| {
            // Each route has its own limit, so that clients that wait for a sink do not delay subscriptions.
            let (process, unanswered) = (self.clone(), Arc::new(Semaphore::new(UNANSWERED_REQUESTS_MAX)));
            move |client: Client, request: Request| async move {
                let (request, _memory) = ForwardedRequest::read(&client, request).await?;

                let _permit = unanswered.acquire().await;
                process.forward(request).await.map_err(|error| Problem::unavailable(unavailable(&error)))
            }
        })
    }

    async fn forward(&self, request: ForwardedRequest) -> io::Result<Response> {
        let mut parts = self.running().await?.open_async(ToChild::http(request.into())).await?;
        let ResponsePart::Head(head) = parts.receive().await? else { return Err(io::ErrorKind::InvalidData.into()) };

        // If the child ends, the response is aborted, so that the client does not take it as complete.
        let chunks = stream::try_unfold(parts, |mut parts| async move {
            match parts.receive().await? {
                ResponsePart::Chunk(chunk) => io::Result::Ok(Some((chunk, parts))),
                ResponsePart::Head(_) | ResponsePart::End => Ok(None),
            }
        });
        Ok(head.with_body(Body::from_stream(chunks)))
    }
}

/// The child's side. Ends the request when the node closes the stream, which it does when the client disconnects.
pub(super) async fn answer(
    routes: Router,
    access: Access,
    request: ForwardedRequest,
    parts: Stream<ResponsePart, ()>,
) -> io::Result<()> {
    let mut parts = parts.into_async()?;
    let (head, body) = tokio::select! {
        response = request.answer(routes, &access) => response,
        () = parts.closed() => return Ok(()),
    };
    parts.send(&ResponsePart::Head(head)).await?;

    let mut chunks = body.into_data_stream();
    loop {
        let chunk = tokio::select! {
            chunk = chunks.next() => chunk,
            () = parts.closed() => return Ok(()),
        };
        let Some(Ok(chunk)) = chunk else { return parts.send(&ResponsePart::End).await };
        parts.send(&ResponsePart::Chunk(chunk)).await?;
    }
}
