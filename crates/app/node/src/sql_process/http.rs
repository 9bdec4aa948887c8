//! Forwards SQL over HTTP from the node to the SQL process.
//!
//! The node owns the HTTP port, but must not run queries. It signs the client in, passes the request to its child, and
//! copies the response back in chunks. It also limits the waiting requests and open responses of each user, so that
//! slow clients cannot use up its descriptors and memory.
//!
//! `SqlProcess` (`sql_process.rs`) is the node's handle to that child. `running` waits for it during a restart, and
//! `open_async` opens a socket for one request. A `UserLimit` has a semaphore for each user, and `of` returns none if
//! there is no maximum, as for an administrator. An *end user* is a customer of an application, who signs in with a
//! JWT.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use daybook_auth::{Access, Identity, Limit};
use daybook_listen::route::{Client, ForwardedRequest, Problem, ResponseHead, Routes, UserLimit};
use daybook_listen::{Callers, DescriptorPermit};
use daybook_net::ipc::Stream;
use daybook_settings::Settings;
use daybook_sql_api::http::SUBSCRIBE_PATH;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::child_requests::ToChild;
use super::{SqlProcess, unavailable};

/// Limits the descriptors and the blocking threads that wait for a child that does not answer.
const UNANSWERED_REQUESTS_MAX: usize = 128;
/// How many requests of one user may wait for the end of its earlier responses.
const WAITING_REQUESTS_MAX: usize = 1000;
/// The rest of a large response stays in the child until the client reads it.
const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// A response is its head, any number of chunks, and its end.
#[derive(Serialize, Deserialize)]
pub(super) enum ResponsePart {
    Head(ResponseHead),
    Chunk(Bytes),
    End,
}

/// Each route has its own limits, so that clients that wait for a sink do not delay subscriptions.
struct RouteLimits {
    unanswered: Semaphore,
    unanswered_of_user: UserLimit,
    /// A response that its client does not read occupies memory after its statement has ended.
    open_responses: UserLimit,
}

impl SqlProcess {
    pub fn routes(&self, settings: &Settings) -> Routes {
        daybook_sql_api::http::routes().served_by(|route| {
            let (limit, setting) = match route.path.as_str() {
                SUBSCRIBE_PATH => (Limit::Subscriptions, settings.sql.subscriptions_per_user_max),
                _ => (Limit::Statements, settings.sql.statements_per_user_max),
            };
            let limits = Arc::new(RouteLimits {
                unanswered: Semaphore::new(UNANSWERED_REQUESTS_MAX),
                unanswered_of_user: UserLimit::default(),
                open_responses: UserLimit::default(),
            });

            let process = self.clone();
            move |client: Client, request: Request| async move {
                let of_role = client.limits();
                let user_max = (!of_role.is_administrator())
                    .then(|| of_role.with_default(limit, setting as usize).unwrap_or(usize::MAX));
                let unanswered_max = user_max.map(|max| max.saturating_add(WAITING_REQUESTS_MAX));
                let permit =
                    limits.unanswered_of_user.of(&client, unanswered_max).map(Semaphore::try_acquire_owned).transpose();
                let _permit = permit.map_err(|_| {
                    Problem::too_many_requests("this user has too many waiting requests; send fewer at a time")
                })?;

                let (request, _memory) = ForwardedRequest::read(&client, request).await?;
                if let Some(max) = of_role.request_bytes_max().filter(|max| request.body.len() > *max) {
                    let hint = Limit::ParameterBytes.hint();
                    return Err(Problem::too_large(format!("a request of this user can have {max} bytes; {hint}")));
                }

                // One request above the limit reaches the child, which refuses it with an explanation.
                let responses = limits.open_responses.of(&client, user_max.map(|max| max.saturating_add(1)));
                process
                    .forward(request, &client, responses, &limits)
                    .await
                    .map_err(|error| Problem::unavailable(unavailable(&error)))
            }
        })
    }

    async fn forward(
        &self,
        request: ForwardedRequest,
        client: &Client,
        responses: Option<Arc<Semaphore>>,
        limits: &RouteLimits,
    ) -> io::Result<Response> {
        let of_user = match responses {
            Some(responses) => responses.acquire_owned().await.ok(),
            None => None,
        };
        let unanswered = limits.unanswered.acquire().await;
        let descriptor = match count_channel(client) {
            Ok(descriptor) => descriptor,
            Err(problem) => return Ok(problem.into_response()),
        };
        let mut parts = self.running().await?.open_async(ToChild::http(request.into())).await?;

        // `unanswered` is shared by all users. A user with a limit of its own releases it here, so that its slow
        // statements do not keep the others waiting. A user without one keeps it until the head of the response
        // arrives.
        let _unanswered = of_user.is_none().then_some(unanswered);
        let ResponsePart::Head(head) = parts.receive().await? else { return Err(io::ErrorKind::InvalidData.into()) };

        // If the child ends, the response is aborted, so that the client does not take it as complete.
        let permits = (of_user, descriptor);
        let chunks = stream::try_unfold((parts, permits), |(mut parts, permits)| async move {
            match parts.receive().await? {
                ResponsePart::Chunk(chunk) => io::Result::Ok(Some((chunk, (parts, permits)))),
                ResponsePart::Head(_) | ResponsePart::End => Ok(None),
            }
        });
        Ok(head.with_body(Body::from_stream(chunks)))
    }
}

/// Counts the socket of a request, which takes a descriptor in each process until the response ends. For the
/// subscription of a web page, that can take days.
fn count_channel(client: &Identity) -> Result<DescriptorPermit, Problem> {
    let callers = if client.is_end_user() { Callers::EndUsers } else { Callers::Clients };
    DescriptorPermit::acquire(callers).map_err(|cause| Problem::unavailable(cause.to_string()))
}

/// The child's side. Ends the request when the node closes the stream, which it does when the client disconnects.
pub(super) async fn answer(
    routes: Router,
    access: Access,
    request: ForwardedRequest,
    parts: Stream<ResponsePart, ()>,
) -> io::Result<()> {
    let mut parts = parts.into_async()?;
    let descriptor = count_channel(&request.client(&access));
    let (head, body) = match descriptor {
        Ok(_) => tokio::select! {
            response = request.answer(routes, &access) => response,
            () = parts.closed() => return Ok(()),
        },
        Err(problem) => ResponseHead::split(problem.into_response()),
    };
    parts.send(&ResponsePart::Head(head)).await?;

    let mut chunks = body.into_data_stream();
    loop {
        let chunk = tokio::select! {
            chunk = chunks.next() => chunk,
            () = parts.closed() => return Ok(()),
        };
        let Some(chunk) = chunk else { return parts.send(&ResponsePart::End).await };
        // An error closes the stream without `End`, so that the node aborts the response.
        let mut chunk = chunk.map_err(io::Error::other)?;
        while !chunk.is_empty() {
            let part = chunk.split_to(chunk.len().min(CHUNK_BYTES_MAX));
            parts.send(&ResponsePart::Chunk(part)).await?;
        }
    }
}
