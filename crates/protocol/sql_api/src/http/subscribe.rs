//! `/sql/subscribe`: sends an HTTP client the result of a query, and then its changes, as server-sent events.
//!
//! GET follows one query, and POST follows several in one response. The server keeps nothing between requests: a client
//! continues from the positions in its last progress messages, on any member.
//!
//! One task serves all subscriptions of a response. A subscription takes its next event only after it has queued the
//! previous one, so a client that does not read holds one event of each subscription and [`QUEUED_CHUNKS_MAX`] chunks.
//!
//! A *token* is not a credential here. It is a position in the log that a write has returned, and a request that passes
//! it waits until that write is visible (read-your-writes). A *position* is the text in a progress message from which a
//! subscription can continue.

mod messages;
mod response;

use std::collections::HashSet;

use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Response;
use daybook_listen::route::{Client, Json, Problem, Query};
use daybook_session::SqlError;
use daybook_types::Lsn;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use tokio::sync::oneshot;
use utoipa::{IntoParams, ToSchema};

use self::messages::Messages;
use self::response::{EventStream, Start};
use super::parameters::JsonParameter;
use super::{Api, problem};

const SUBSCRIPTIONS_MAX: usize = 1000;
const ID_BYTES_MAX: usize = 64;
const QUEUED_CHUNKS_MAX: usize = 8;

#[derive(Deserialize, IntoParams)]
pub(super) struct OneSubscription {
    /// A SUBSCRIBE statement, or only its SELECT.
    #[param(required = true)]
    query: Option<String>,
    /// The values of `$1`, `$2` and so on, as a JSON array.
    parameters: Option<String>,
    /// Continue after this position or LSN. The header `last-event-id` takes precedence.
    from: Option<String>,
    /// Wait until the write that returned this token is applied. `sources` waits for the captured databases.
    token: Option<String>,
    /// The time zone of the session that runs the query.
    time_zone: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SubscribeRequest {
    /// From 1 to 1000.
    subscriptions: Vec<SqlSubscription>,
    time_zone: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SqlSubscription {
    /// Each message of this subscription has this id. At most 64 bytes.
    id: String,
    /// A SUBSCRIBE statement, or only its SELECT.
    query: String,
    /// The values of `$1`, `$2` and so on.
    #[serde(default)]
    #[schema(value_type = Vec<Value>)]
    parameters: Vec<JsonParameter>,
    /// Continue after this position, which is that of the last progress message.
    from: Option<String>,
    /// Wait until the write that returned this token is applied. `sources` waits for the captured databases.
    token: Option<String>,
}

/// Answers when the subscription has started, so that an error has a status, which ends the retries of `EventSource`.
pub(super) async fn one(
    Extension(api): Extension<Api>,
    Client(client): Client,
    Query(request): Query<OneSubscription>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let time_zone = request.time_zone.clone();
    let start = request.into_start(&headers).map_err(|error| problem(&error))?;
    let (stream, response) = EventStream::new(api, client, time_zone);
    let (refusal, refused) = oneshot::channel();

    // The statement has its own task, so that this one notices a disconnect even while the statement computes.
    tokio::spawn(async move {
        let work = async {
            let opened = stream.open(start).await;
            let _ = refusal.send(opened.as_ref().err().map(problem));
            if opened.is_ok() {
                stream.send_all(opened, Messages::without_id()).await;
            }
        };
        stream.run(Box::pin(work)).await;
    });
    refused.await.ok().flatten().map_or(Ok(response), Err)
}

/// Answers at once. An error ends only the subscription that has caused it.
pub(super) async fn several(
    Extension(api): Extension<Api>,
    Client(client): Client,
    Json(request): Json<SubscribeRequest>,
) -> Result<Response, Problem> {
    request.check()?;
    let (stream, response) = EventStream::new(api, client, request.time_zone);
    let subscriptions = request.subscriptions;

    tokio::spawn(async move {
        let running = FuturesUnordered::new();
        for subscription in subscriptions {
            running.push(subscription.follow(&stream));
        }
        stream.run(running.collect::<()>()).await;
    });
    Ok(response)
}

impl OneSubscription {
    fn into_start(self, headers: &HeaderMap) -> Result<Start, SqlError> {
        let query = self.query.filter(|query| !query.trim().is_empty()).ok_or_else(|| {
            SqlError::invalid_parameter("the parameter query is missing")
                .with_hint("For example /sql/subscribe?query=SELECT%20*%20FROM%20spend")
        })?;
        let parameters = serde_json::from_str(self.parameters.as_deref().unwrap_or("[]"))
            .map_err(|error| SqlError::invalid_parameter(format!("parameters is not a JSON array: {error}")))?;
        let mut start = Start { query, parameters, after_lsn: None, position: None, token: self.token };

        let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty());
        match (last_id, self.from) {
            (None, None) => {}
            (Some(id), _) => start.position = Some(id.to_owned()),
            (None, Some(lsn)) if lsn.parse::<u64>().is_ok() => start.after_lsn = lsn.parse().ok().map(Lsn),
            (None, Some(position)) if position.contains('.') => start.position = Some(position),
            (None, Some(other)) => {
                return Err(SqlError::invalid_parameter(format!("from={other} is neither a position nor an LSN"))
                    .with_hint("use the id of the last progress message"));
            }
        }
        Ok(start)
    }
}

impl SubscribeRequest {
    fn check(&self) -> Result<(), Problem> {
        let count = self.subscriptions.len();
        if !(1..=SUBSCRIPTIONS_MAX).contains(&count) {
            let detail = format!("the request has {count} subscriptions, but must have from 1 to {SUBSCRIPTIONS_MAX}");
            return Err(Problem::malformed(detail));
        }

        let mut ids = HashSet::new();
        match self.subscriptions.iter().find(|each| each.id.len() > ID_BYTES_MAX || !ids.insert(each.id.as_str())) {
            Some(SqlSubscription { id, .. }) => Err(Problem::malformed(format!(
                "the id \"{id:.ID_BYTES_MAX$}\" is not valid; give each subscription its own, of at most {ID_BYTES_MAX} bytes"
            ))),
            None => Ok(()),
        }
    }
}

impl SqlSubscription {
    async fn follow(self, stream: &EventStream) {
        let Self { id, query, parameters, from: position, token } = self;
        let opened = stream.open(Start { query, parameters, after_lsn: None, position, token }).await;
        stream.send_all(opened, Messages::with_id(&id)).await;
    }
}
