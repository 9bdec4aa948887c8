//! Signs in each request, applies the rule of its route, and passes it to the router with an [`Identity`] as an extension.
//!
//! The body of a request is not read before its client has signed in, except for a few bytes on a public route. After a refusal it
//! may be discarded.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_auth::{Access, Identity, Origin, Resource, SignInError};
use daybook_listen::Remote;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tower::ServiceExt;

use crate::not_found::is_grpc;
use crate::origin_and_host::{HostPolicy, check_origin};
use crate::refusal::HttpRefusal;
use crate::route_rules::{RouteRule, rule_of};

/// The limits for requests on public routes: how many of one connection may wait for their body, its size, and its time.
const PUBLIC_REQUESTS_MAX: usize = 128;
const PUBLIC_BODY_BYTES_MAX: usize = 1024;
const PUBLIC_BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// What all connections of the port share.
pub(crate) struct Site {
    pub router: Router,
    pub access: Access,
    pub hosts: HostPolicy,
}

/// The requests of one connection.
pub(crate) struct Admission {
    site: Arc<Site>,
    remote: Remote,
    anonymous: Identity,
    public_requests: Semaphore,
    has_signed_in: AtomicBool,
    /// The requests of HTTP/2 before the first sign-in. HTTP/1.1 has only one at a time.
    early_requests: watch::Sender<u32>,
}

impl Admission {
    pub fn new(site: Arc<Site>, remote: Remote) -> Self {
        let anonymous = site.access.anonymous(Origin { protocol: "http", address: remote.address.ip() });
        Self {
            site,
            remote,
            anonymous,
            public_requests: Semaphore::new(PUBLIC_REQUESTS_MAX),
            has_signed_in: false.into(),
            early_requests: watch::Sender::new(0),
        }
    }

    pub fn has_signed_in(&self) -> bool {
        self.has_signed_in.load(Ordering::Relaxed)
    }

    /// Resolves if the client has not signed in after `time`, or after starting `requests` requests of HTTP/2. Otherwise never.
    pub async fn exceeds_without_sign_in(&self, time: Duration, requests: u32) {
        let _ = timeout(time, self.early_requests.subscribe().wait_for(|started| *started >= requests)).await;
        if self.has_signed_in() {
            std::future::pending().await
        }
    }

    pub async fn respond(self: Arc<Self>, request: Request) -> Response {
        if request.version() == Version::HTTP_2 && !self.has_signed_in() {
            self.early_requests.send_modify(|started| *started += 1);
        }
        let is_grpc = is_grpc(request.headers());
        let rule = rule_of(request.method(), request.uri().path());
        self.admit(request, rule).await.unwrap_or_else(|refusal| refusal.into_response(is_grpc, rule))
    }

    async fn admit(&self, mut request: Request, rule: RouteRule) -> Result<Response, HttpRefusal> {
        check_origin(&request)?;
        if rule == RouteRule::Public {
            return self.serve_public(request).await;
        }
        let authorization = request.headers_mut().remove(header::AUTHORIZATION);
        let caller = self.sign_in(authorization).await?;
        caller.admit()?;
        self.remote.signed_in();
        self.has_signed_in.store(true, Ordering::Relaxed);
        if caller.is_anonymous() && !self.remote.is_encrypted {
            self.site.hosts.check(&request)?;
        }
        let action = match rule {
            RouteRule::Public | RouteRule::SignedIn | RouteRule::ByHandler | RouteRule::Registry => None,
            RouteRule::Cluster(operation, action) => caller.authorize(operation, Resource::CLUSTER).map(|()| action)?,
            RouteRule::Administrator(action) => {
                let route = format!("{:.16} {:.200}", request.method().as_str(), request.uri().path());
                caller.authorize_administrator(action.unwrap_or(&route)).map(|()| action)?
            }
        };
        let router = self.site.router.clone();
        let Some(action) = action else { return Ok(route(router, request, caller).await) };
        // A separate task, so that a client cannot avoid the audit record by disconnecting.
        let response = tokio::spawn(route_and_audit(router, request, caller, action)).await;
        Ok(response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response()))
    }

    /// Credentials in the request take precedence over the certificate of the connection.
    async fn sign_in(&self, authorization: Option<HeaderValue>) -> Result<Identity, SignInError> {
        let (access, from) = (&self.site.access, self.anonymous.origin());
        let Some(authorization) = authorization.filter(|_| !access.is_open()) else {
            return match &self.remote.certificate_user {
                Some(user) => access.sign_in_certificate(from, user),
                None => Ok(self.anonymous.clone()),
            };
        };
        let malformed =
            || access.malformed(from, "expected Basic with user:password in base64, or Bearer with a token");
        let (scheme, value) = authorization.to_str().unwrap_or_default().split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("Bearer") {
            return access.sign_in_bearer(from, value.trim()).await;
        }
        let decoded = BASE64_STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"));
        let pair = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let (user, password) = pair.split_once(':').ok_or_else(malformed)?;
        access.sign_in_password(from, user, password).await
    }

    async fn serve_public(&self, request: Request) -> Result<Response, HttpRefusal> {
        let _permit = self.public_requests.try_acquire().map_err(|_| HttpRefusal::PublicLimit)?;
        let (head, body) = request.into_parts();
        let Ok(Ok(body)) = timeout(PUBLIC_BODY_TIMEOUT, to_bytes(body, PUBLIC_BODY_BYTES_MAX)).await else {
            return Err(HttpRefusal::PublicLimit);
        };
        Ok(route(self.site.router.clone(), Request::from_parts(head, body.into()), self.anonymous.clone()).await)
    }
}

async fn route(router: Router, mut request: Request, caller: Identity) -> Response {
    request.extensions_mut().insert(caller);
    router.oneshot(request).await.into_response()
}

async fn route_and_audit(router: Router, request: Request, caller: Identity, action: &str) -> Response {
    let uri = request.uri().clone();
    let response = route(router, request, caller.clone()).await;
    let error = match response.headers().get("grpc-status").and_then(|code| code.to_str().ok()) {
        Some(code) if code != "0" => Some(format!("gRPC status {code}")),
        _ => (!response.status().is_success()).then(|| response.status().to_string()),
    };
    let resource = Resource { name: uri.path(), ..Resource::CLUSTER };
    caller.audit_change(action, resource, error.as_ref().map(|error| error as &dyn Display));
    response
}
