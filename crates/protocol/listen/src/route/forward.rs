//! Carries an HTTP request to the place that must answer it, and the response back.
//!
//! A follower forwards some routes to the leader, and a node forwards the SQL routes to its SQL process, the child
//! process that runs queries. The sender has already signed the client in and checked the permission of the route, and
//! the receiver trusts that. So never accept a [`ForwardedRequest`] from a client.

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use daybook_auth::{Access, Identity, SignedIn};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tower::ServiceExt;

use crate::Upload;
use crate::route::Problem;
use crate::route::extract::read_body;

const LAST_EVENT_ID: &str = "last-event-id";

/// How a follower reaches the routes of the leader.
pub trait Leader: Send + Sync {
    fn is_other_member(&self) -> bool;

    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'_, Result<Response, Problem>>;
}

#[derive(Serialize, Deserialize)]
pub struct ForwardedRequest {
    client: SignedIn,
    method: String,
    uri: String,
    last_event_id: Option<Vec<u8>>,
    #[serde(default)]
    content_type: Option<Vec<u8>>,
    pub body: Bytes,
}

#[derive(Serialize, Deserialize)]
pub struct ResponseHead {
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
}

impl ForwardedRequest {
    /// Reads a whole request so that it can be forwarded. The body counts towards the client's upload limit until the
    /// second value is dropped.
    pub async fn read(client: &Identity, request: Request) -> Result<(Self, Upload), Problem> {
        let method = request.method().to_string();
        let uri = request.uri().to_string();
        let last_event_id = request.headers().get(LAST_EVENT_ID).map(|id| id.as_bytes().to_vec());
        let content_type = request.headers().get(CONTENT_TYPE).map(|name| name.as_bytes().to_vec());

        let (body, memory) = read_body(request).await?;
        Ok((Self { client: client.export(), method, uri, last_event_id, content_type, body }, memory))
    }

    /// The client who has sent the request.
    pub fn client(&self, access: &Access) -> Identity {
        access.import(self.client.clone())
    }

    pub async fn answer(self, router: Router, access: &Access) -> (ResponseHead, Body) {
        let mut request = Request::builder().method(&*self.method).uri(self.uri).extension(access.import(self.client));
        if let Some(id) = self.last_event_id {
            request = request.header(LAST_EVENT_ID, id);
        }
        if let Some(name) = self.content_type {
            request = request.header(CONTENT_TYPE, name);
        }

        let response = match request.body(Body::from(self.body)) {
            Ok(request) => router.oneshot(request).await.into_response(),
            Err(error) => Problem::malformed(error.to_string()).into_response(),
        };
        ResponseHead::split(response)
    }
}

impl ResponseHead {
    pub fn split(response: Response) -> (Self, Body) {
        let (head, body) = response.into_parts();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
        (Self { status: head.status.as_u16(), headers }, body)
    }

    pub fn with_body(self, body: Body) -> Response {
        let head = Response::builder().status(self.status);
        let head = self.headers.into_iter().fold(head, |head, (name, value)| head.header(name, value));
        head.body(body).map_err(|error| Problem::internal(error.to_string())).into_response()
    }
}
