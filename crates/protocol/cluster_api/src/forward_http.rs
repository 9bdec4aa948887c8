//! Carries an HTTP request from a follower to the leader, which runs the groups and the persistent subscriptions.
//!
//! The leader passes it directly to the handler, so a request is never forwarded twice. It is never repeated either.
//!
//! `Local` (`local.rs`) is this member with all its shards. `main` is shard 0, whose leader is meant here, and `routes`
//! points back to `SharedRoutes`. The *member port* is where members call each other. A `ForwardedRequest` includes the
//! identity of its client, who has signed in on the follower.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::response::Response;
use daybook_auth::Access;
use daybook_command::ProposeError;
use daybook_listen::route::{ForwardedRequest, Leader, Problem, ResponseHead};
use daybook_shard::MESSAGE_BYTES_MAX;
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::local::Local;
use crate::peer::PeerError;
use crate::peer::wire::HttpMessage;
use crate::requests::ToMember;

/// Each request uses one of the connections of the leader's member port, which consensus needs too.
const REQUESTS_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP routes to which other members can forward requests. The member answers forwarded requests for as long as
/// this exists.
pub struct SharedRoutes {
    local: Arc<Local>,
    router: Router,
    access: Access,
    turns: Semaphore,
}

impl SharedRoutes {
    pub fn new(local: &Arc<Local>, router: Router, access: Access) -> Arc<Self> {
        let shared = Arc::new(Self { local: Arc::clone(local), router, access, turns: Semaphore::new(REQUESTS_MAX) });
        let _ = local.routes.set(Arc::downgrade(&shared));
        shared
    }

    async fn ask_leader(&self, mut request: ForwardedRequest) -> Result<Response, Problem> {
        let _turn = self.turns.acquire().await;
        let no_leader = || Problem::unavailable("the cluster has no leader; a majority of the voters must be running");
        let address = self.local.main.leader_address().ok_or_else(no_leader)?;

        let message = HttpMessage { body: std::mem::take(&mut request.body), head: json!(request).to_string() };
        let main = &self.local.main;
        let opened = main.network.credentials().open(&address, main.shard.id(), ToMember::http(message)).await;
        let mut stream = opened.map_err(|error| Problem::unavailable(format!("cannot reach the leader: {error}")))?;

        // The leader may have run the request by now, so any later failure is reported as an unknown outcome.
        let answer = stream.receive().await.map_err(|_| ProposeError::Unknown)?;
        let head: ResponseHead = serde_json::from_str(&answer.head).map_err(|_| ProposeError::Unknown)?;
        Ok(head.with_body(answer.body.into()))
    }
}

impl Leader for SharedRoutes {
    fn is_other_member(&self) -> bool {
        self.local.main.shard.follows()
    }

    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'_, Result<Response, Problem>> {
        Box::pin(async { timeout(TIMEOUT, self.ask_leader(request)).await.map_err(|_| ProposeError::Unknown)? })
    }
}

impl Local {
    pub(crate) async fn answer_http(&self, message: HttpMessage) -> Result<HttpMessage, PeerError> {
        let routes = self.routes.get().and_then(|routes| routes.upgrade()).ok_or(PeerError::Protocol)?;
        let mut request: ForwardedRequest = serde_json::from_str(&message.head).map_err(|_| PeerError::Protocol)?;
        request.body = message.body;

        let (head, body) = request.answer(routes.router.clone(), &routes.access).await;
        let body = to_bytes(body, MESSAGE_BYTES_MAX).await.map_err(|_| PeerError::Protocol)?;
        Ok(HttpMessage { head: json!(head).to_string(), body })
    }
}
