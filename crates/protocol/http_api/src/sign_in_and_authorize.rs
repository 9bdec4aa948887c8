//! Signs in each request, checks the permission of its route, and passes it to the router with an [`Identity`] as an extension.
//!
//! The body of a request is not read before its client has signed in, except on a public route or a webhook. After a refusal it
//! may be discarded.
//!
//! The terms of this file:
//!
//! - An *application* is a web page of another origin that is listed in `http.allowed_origins`.
//! - An *end user* is a customer of an application, who signs in with a JWT. There is a separate port for them.
//! - A member is *outdated* when it has served reads without a leader for too long. Rights may have been revoked
//!   meanwhile, so it then serves only the public routes and those *for operators*, which show or repair the cluster.
//! - The *action* of a route is the name under which its requests are recorded in the audit topic.
//!
//! `Site::access` checks credentials, and returns the caller's `Identity`. A *session* is the sign-in of a browser,
//! which a cookie names. `check_origin` refuses a request from a page of another origin. A route with
//! `Permission::ByHandler` checks the rights itself.

use std::convert::Infallible;
use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Version, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_auth::{Access, Identity, Limit, Origin, Resource, SignInError};
use daybook_handle::Outdated;
use daybook_listen::route::{ForwardedRequest, Leader, Permission, Problem, Route, RouteTable, UserLimit, detached};
use daybook_listen::{Callers, Remote, TrustedProxies, count_unread};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use tower::{Layer, ServiceExt, service_fn};

use crate::allowed_origins::AllowedOrigins;
use crate::browser_session::{self, CONSOLE_HEADER, SessionRequest, Sessions};
use crate::end_users::{self, AddressLimit};
use crate::not_found::is_grpc;
use crate::oidc::{self, OidcProvider};
use crate::origin_and_host::{HostPolicy, check_origin};
use crate::refusal::{ClientKind, HttpRefusal};

/// The limits for requests on public routes: how many of one connection may wait for their body, its size, and its time.
const PUBLIC_REQUESTS_MAX: usize = 128;
const PUBLIC_BODY_BYTES_MAX: usize = 1024;
const PUBLIC_BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// What all connections of the port share.
pub(crate) struct Site {
    pub router: Router,
    pub routes: RouteTable,
    pub leader: Option<Arc<dyn Leader>>,
    pub sessions: Arc<Sessions>,
    pub oidc: Option<Arc<OidcProvider>>,
    pub access: Access,
    pub hosts: HostPolicy,
    pub origins: AllowedOrigins,
    pub proxies: TrustedProxies,
    pub end_user_requests: Arc<AddressLimit>,
    pub is_outdated: watch::Receiver<bool>,
    pub user_connections: UserLimit,
    pub connections_per_user_max: usize,
}

/// The requests of one connection.
pub(crate) struct Admission {
    site: Arc<Site>,
    remote: Remote,
    is_for_end_users: bool,
    anonymous: Identity,
    public_requests: Semaphore,
    has_signed_in: AtomicBool,
    /// Whether a request has reached a route that is not for operators.
    has_served_data: AtomicBool,
    /// The user against whose limit this connection counts.
    counted: Mutex<Option<(String, OwnedSemaphorePermit)>>,
    /// The requests of HTTP/2 before the first sign-in. HTTP/1.1 has only one at a time.
    early_requests: watch::Sender<u32>,
}

impl Admission {
    pub fn new(site: Arc<Site>, remote: Remote, callers: Callers) -> Self {
        let anonymous = site.access.anonymous(Origin { protocol: "http", address: remote.address.ip() });
        Self {
            site,
            remote,
            is_for_end_users: callers == Callers::EndUsers,
            anonymous,
            public_requests: Semaphore::new(PUBLIC_REQUESTS_MAX),
            has_signed_in: false.into(),
            has_served_data: false.into(),
            counted: Mutex::default(),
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

    /// Resolves when the member becomes outdated, if this connection may still be sending data. The caller then closes
    /// it, which ends the open streams of every protocol on this port.
    pub async fn outdated(&self) {
        let mut outdated = self.site.is_outdated.clone();
        let must_close = |is_outdated: &bool| *is_outdated && self.has_served_data.load(Ordering::Relaxed);
        let is_stopped = outdated.wait_for(must_close).await.is_err();
        if is_stopped {
            std::future::pending().await
        }
    }

    pub async fn respond(self: Arc<Self>, request: Request) -> Response {
        if request.version() == Version::HTTP_2 && !self.has_signed_in() {
            self.early_requests.send_modify(|started| *started += 1);
        }

        if !self.is_from_application(&request) {
            return self.route(request).await;
        }
        let cors = self.site.origins.layer();
        let service = service_fn(move |request: Request| {
            let admission = Arc::clone(&self);
            async move { Ok::<_, Infallible>(admission.route(request).await) }
        });
        // Boxed, so that the future of every other request stays small.
        let response: Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>> =
            Box::pin(cors.layer(service).oneshot(request));
        response.await.into_response()
    }

    /// Whether a page of another, allowed origin has sent the request.
    fn is_from_application(&self, request: &Request) -> bool {
        self.site.origins.include(request.headers()) && check_origin(request).is_err()
    }

    async fn route(&self, request: Request) -> Response {
        let route = self.site.routes.find(request.method(), request.uri().path());
        let started = Instant::now();
        let kind = match route {
            _ if self.is_for_end_users => ClientKind::EndUser,
            _ if is_grpc(request.headers()) => ClientKind::Grpc,
            _ if request.headers().contains_key(CONSOLE_HEADER) => ClientKind::Console,
            Some(route) if route.is_registry => ClientKind::Registry,
            _ => ClientKind::Other,
        };

        let response = match self.is_for_end_users {
            true => self.admit_end_user(request, route).await,
            false => self.admit(request, route).await,
        };
        let response =
            if self.site.routes.is_starting() { response.map_err(HttpRefusal::while_starting) } else { response };
        let response = response.unwrap_or_else(|refusal| refusal.into_response(kind));
        if let Some(route) = route {
            route.count(response.status(), started);
        }
        response
    }

    async fn admit_end_user(&self, request: Request, route: Option<&Route>) -> Result<Response, HttpRefusal> {
        let route = route.filter(|route| route.is_for_end_users).ok_or(HttpRefusal::NotForEndUsers)?;
        let permit = self.site.end_user_requests.acquire(self.origin_of(request.headers()).address)?;
        let response = self.admit(request, Some(route)).await?;

        // A load balancer needs only the status of a health check. The text can describe the disk and the cluster.
        if route.permission == Permission::Public {
            return Ok(response.status().into_response());
        }
        Ok(permit.hold_during(response))
    }

    async fn admit(&self, mut request: Request, route: Option<&Route>) -> Result<Response, HttpRefusal> {
        let is_from_application = self.is_from_application(&request);
        if !is_from_application {
            check_origin(&request)?;
        }
        if matches!(request.uri().path(), browser_session::PATH | oidc::PATH) {
            let session_request = SessionRequest {
                sessions: Arc::clone(&self.site.sessions),
                oidc: self.site.oidc.clone().filter(|_| !is_from_application),
                has_credentials: request.headers().contains_key(header::AUTHORIZATION),
                is_encrypted: self.remote.is_encrypted,
            };
            request.extensions_mut().insert(session_request);
        }
        if route.is_some_and(|route| route.permission == Permission::Public) {
            return self.serve_public(request).await;
        }

        if !route.is_some_and(|route| route.is_for_operators) {
            self.refuse_outdated()?;
        }
        if let Some(route) = route.filter(|route| matches!(route.permission, Permission::OwnSecret(_))) {
            return Ok(self.serve_with_own_secret(request, route).await);
        }

        let authorization = request.headers_mut().remove(header::AUTHORIZATION);
        let from = self.origin_of(request.headers());
        let caller = match is_from_application {
            _ if self.is_for_end_users => end_users::sign_in(&self.site.access, from, authorization).await?,
            true => self.sign_in_application(from, authorization).await?,
            false => self.sign_in(from, authorization, request.headers()).await?,
        };
        // An earlier sign-in, such as that of a session, may no longer be valid.
        caller.admit()?;
        self.count_connection(&caller)?;
        self.remote.signed_in();
        self.has_signed_in.store(true, Ordering::Relaxed);
        // Without credentials or TLS, a hostile page could reach this port through a DNS name of its own. So the `Host`
        // header must be an allowed one.
        if caller.is_anonymous() && !self.remote.is_encrypted {
            self.site.hosts.check(&request)?;
        }

        let method = request.method();
        let path = request.uri().path();
        let action = route.and_then(|route| route.action);
        match route.map_or_else(|| self.site.routes.permission_of_undeclared(path), |route| route.permission) {
            Permission::Public | Permission::OwnSecret(_) | Permission::SignedIn | Permission::ByHandler(_) => {}
            Permission::Cluster(operation) => caller.authorize(operation, Resource::CLUSTER)?,
            Permission::Administrator => {
                caller.authorize_administrator(action.unwrap_or(&format!("{:.16} {path:.200}", method.as_str())))?;
            }
        }
        if let Some(Err(problem)) = route.map(|route| route.check_parameters(request.uri())) {
            return Ok(problem.into_response());
        }

        let needs_leader = route.is_some_and(|route| route.needs_leader);
        let Some(action) = action else { return Ok(self.site.serve(request, caller, needs_leader).await) };
        let site = Arc::clone(&self.site);
        let audited = async move {
            let uri = request.uri().clone();
            let response = site.serve(request, caller.clone(), needs_leader).await;
            audit(&caller, action, uri.path(), &response);
            response
        };
        // A separate task completes the change and its audit record even if the client disconnects.
        Ok(detached(audited).await.into_response())
    }

    /// A proxy uses one connection for many clients, so each request has its own address.
    fn origin_of(&self, headers: &HeaderMap) -> Origin {
        let connection = self.anonymous.origin();
        Origin { address: self.site.proxies.client_of(connection.address, headers), ..connection }
    }

    fn anonymous_from(&self, from: Origin) -> Identity {
        if from == self.anonymous.origin() { self.anonymous.clone() } else { self.site.access.anonymous(from) }
    }

    fn refuse_outdated(&self) -> Result<(), Outdated> {
        // The value cannot change while it is borrowed, so `outdated` sees each request that passes here.
        let is_outdated = self.site.is_outdated.borrow();
        if *is_outdated {
            return Err(Outdated);
        }
        self.has_served_data.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Credentials take precedence over a session, and a session over the certificate of the connection.
    async fn sign_in(
        &self,
        from: Origin,
        authorization: Option<HeaderValue>,
        headers: &HeaderMap,
    ) -> Result<Identity, SignInError> {
        let access = &self.site.access;
        let Some(authorization) = authorization.filter(|_| !access.is_open()) else {
            return match (self.site.sessions.find(headers, from).await, &self.remote.certificate_user) {
                (Some(identity), _) => Ok(identity.connecting_from(from)),
                (None, Some(user)) => access.sign_in_certificate(from, user),
                (None, None) => Ok(self.anonymous_from(from)),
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

    /// Accepts only a token, which the browser never adds by itself.
    async fn sign_in_application(
        &self,
        from: Origin,
        authorization: Option<HeaderValue>,
    ) -> Result<Identity, SignInError> {
        let Some(authorization) = authorization else { return Ok(self.anonymous_from(from)) };
        match authorization.to_str().unwrap_or_default().split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("Bearer") => {
                self.site.access.sign_in_bearer(from, token.trim()).await
            }
            _ => Err(self.site.access.malformed(from, "a page of another origin must send Bearer with a token")),
        }
    }

    /// Counts the connection for the user of its latest request, because a proxy uses one connection for many users.
    fn count_connection(&self, caller: &Identity) -> Result<(), HttpRefusal> {
        let mut counted = self.counted.lock();
        if counted.as_ref().is_none_or(|(user, _)| user != caller.name()) {
            let max = caller.limits().with_default(Limit::Connections, self.site.connections_per_user_max);
            let permit = self.site.user_connections.of(caller, max).map(Semaphore::try_acquire_owned).transpose();
            let permit = permit.map_err(|_| HttpRefusal::UserConnections)?;
            *counted = permit.map(|permit| (caller.name().to_owned(), permit));
        }
        Ok(())
    }

    /// A client that has shown the secret keeps its connection like one that has signed in.
    async fn serve_with_own_secret(&self, request: Request, route: &Route) -> Response {
        let caller = self.anonymous_from(self.origin_of(request.headers()));
        let response = self.site.serve(request, caller.clone(), route.needs_leader).await;
        if response.status().is_success() && self.count_connection(&caller).is_ok() {
            self.remote.signed_in();
            self.has_signed_in.store(true, Ordering::Relaxed);
        }
        response
    }

    async fn serve_public(&self, request: Request) -> Result<Response, HttpRefusal> {
        let _permit = self.public_requests.try_acquire().map_err(|_| HttpRefusal::PublicLimit)?;
        let (head, body) = request.into_parts();
        let Ok(Ok(body)) = timeout(PUBLIC_BODY_TIMEOUT, to_bytes(body, PUBLIC_BODY_BYTES_MAX)).await else {
            return Err(HttpRefusal::PublicLimit);
        };
        let caller = self.anonymous_from(self.origin_of(&head.headers));
        Ok(self.site.serve(Request::from_parts(head, body.into()), caller, false).await)
    }
}

impl Site {
    async fn serve(&self, mut request: Request, caller: Identity, needs_leader: bool) -> Response {
        request.extensions_mut().insert(caller.clone());
        let is_repeatable = request.method().is_safe();
        let response = match self.leader.as_deref().filter(|leader| needs_leader && leader.is_other_member()) {
            // Boxed, so that the future of every other request stays small.
            Some(leader) => Box::pin(forward(leader, request, &caller)).await.into_response(),
            None => self.router.clone().oneshot(request).await.into_response(),
        };
        count_unread(caller.name(), is_repeatable, response).await
    }
}

async fn forward(leader: &dyn Leader, request: Request, caller: &Identity) -> Result<Response, Problem> {
    let (request, _memory) = ForwardedRequest::read(caller, request).await?;
    leader.forward(request).await
}

fn audit(caller: &Identity, action: &str, path: &str, response: &Response) {
    let error = match response.headers().get("grpc-status").and_then(|code| code.to_str().ok()) {
        Some(code) if code != "0" => Some(format!("gRPC status {code}")),
        _ => (!response.status().is_success()).then(|| response.status().to_string()),
    };
    let resource = Resource { name: path, ..Resource::CLUSTER };
    caller.audit_change(action, resource, error.as_ref().map(|error| error as &dyn Display));
}
