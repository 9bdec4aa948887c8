//! The listener of the HTTP port. It accepts connections, serves HTTP/1.1 and HTTP/2 (and so gRPC) on them, and ends
//! them at shutdown.
//!
//! It also limits what a connection can use before its client has signed in. Each request then goes to
//! `sign_in_and_authorize.rs`, and from there to its route. An optional second port, for the end users of an
//! application, is served in the same way with fewer routes.
//!
//! *End users* are an application's customers, who sign in with its JWTs. A `Site` is what all connections share for
//! signing in and routing, and an `Admission` is the state of one connection. `Callers` says which of the two ports a
//! connection belongs to.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Version};
use daybook_auth::Access;
use daybook_handle::Outdated;
use daybook_listen::route::{Leader, Routes, UserLimit};
use daybook_listen::{Callers, Connection, Limits, Listener, Protocol, Task, Transport};
use futures::FutureExt;
use futures::future::OptionFuture;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;
use tracing::debug;

use crate::allowed_origins::AllowedOrigins;
use crate::browser_session::Sessions;
use crate::end_users::AddressLimit;
use crate::not_found::{is_grpc, unknown_method};
use crate::oidc::OidcProvider;
use crate::origin_and_host::HostPolicy;
use crate::paced_stream::PacedStream;
use crate::sign_in_and_authorize::{Admission, Site};
use crate::unread_body::DiscardOnDrop;

/// Maximum concurrent requests per HTTP/2 connection; a subscription counts as one. Most gRPC clients use a single
/// connection and wait without an error at this limit, so it is far above what an application needs.
const CONNECTION_REQUESTS_MAX: u32 = 65_536;
/// A connection that starts this many requests without a sign-in is asked to finish. Each of them occupies memory for as
/// long as the client does not read its response.
const EARLY_REQUESTS_MAX: u32 = 128;
/// If it still has not signed in, the connection is closed at this many requests, or after this further time.
const CLOSING_REQUESTS_MAX: u32 = 512;
const CLOSING_TIMEOUT: Duration = Duration::from_secs(10);
/// The HTTP/2 flow-control window of a connection, in bytes.
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The flow-control window of one request.
const REQUEST_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2 pings detect dead peers.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
const TLS_REQUIRED: &str = concat!(
    "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\nconnection: close\r\n\r\n",
    r#"{"type":"urn:daybook:problem:tls-required","title":"this server requires TLS; use https","status":400}"#,
);

#[derive(Clone, Debug)]
pub struct PortOptions {
    /// Maximum concurrent connections; additional ones are closed immediately.
    pub connections_max: usize,
    /// Maximum connections of one user who is not an administrator. Requests on additional ones get the status 429.
    pub connections_per_user_max: usize,
    /// Maximum open requests of one client address on the listener for end users.
    pub end_user_requests_per_address_max: usize,
    /// How long to wait for a complete HTTP/1.1 request head, and for the first sign-in on a new connection.
    pub head_timeout: Duration,
    /// How long requests in flight may continue after shutdown begins.
    pub shutdown_grace: Duration,
    /// Names, without ports, that anonymous clients may use in `Host` in addition to private names. `*` matches any name.
    pub host_names: Vec<String>,
    pub origins: AllowedOrigins,
    /// The provider at which people can sign in to the console.
    pub oidc: Option<Arc<OidcProvider>>,
    /// TLS, and the limits before sign-in.
    pub transport: Transport,
    /// Becomes true when this member has served reads without a leader for too long, so that it may not know of revoked
    /// rights. Connections that have carried data are then closed. See [`daybook_handle::ShardHandle::is_outdated`].
    pub is_outdated: watch::Receiver<bool>,
}

impl Default for PortOptions {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            connections_per_user_max: 5000,
            end_user_requests_per_address_max: 1000,
            head_timeout: Duration::from_secs(75),
            shutdown_grace: Duration::from_secs(3),
            host_names: Vec::new(),
            origins: AllowedOrigins::default(),
            oidc: None,
            transport: Transport::default(),
            is_outdated: watch::channel(false).1,
        }
    }
}

impl PortOptions {
    fn limits(&self) -> Limits {
        Limits { connections_max: self.connections_max, shutdown_grace: self.shutdown_grace }
    }
}

/// The port of a node, bound and not yet accepting.
pub struct HttpPort {
    listener: Listener,
    end_users: Option<Listener>,
    leader: Option<Arc<dyn Leader>>,
    options: PortOptions,
}

impl HttpPort {
    /// Binds to `addr`; port 0 takes a free one.
    pub async fn bind(addr: SocketAddr, options: PortOptions) -> io::Result<Self> {
        let listener = Listener::bind(addr, options.limits()).await?.with_transport(options.transport.clone());
        Ok(Self { listener, end_users: None, leader: None, options })
    }

    /// Adds the listener for end users, and returns its address. It counts its connections separately.
    pub async fn bind_for_end_users(&mut self, addr: SocketAddr, transport: Transport) -> io::Result<SocketAddr> {
        let transport = Transport { proxies: self.options.transport.proxies.clone(), ..transport };
        let listener = Listener::bind(addr, self.options.limits()).await?;
        Ok(self.end_users.insert(listener.with_transport(transport).serving(Callers::EndUsers)).local_addr())
    }

    /// Sets how a follower forwards the requests for routes that need the leader.
    pub fn forwarding_to(self, leader: Arc<dyn Leader>) -> Self {
        Self { leader: Some(leader), ..self }
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Serves until `shutdown` resolves; then stops accepting and gives requests in flight `shutdown_grace` to finish.
    /// Streams still open after that are closed.
    pub async fn run(self, routes: Routes, access: Access, shutdown: impl Future<Output = ()>) {
        let site = Arc::new(Site {
            routes: routes.table(),
            router: routes.method_fallback(unknown_method).into_router(),
            sessions: Arc::new(Sessions::new(self.local_addr().port())),
            leader: self.leader,
            access,
            hosts: HostPolicy(self.options.host_names.clone()),
            origins: self.options.origins.clone(),
            oidc: self.options.oidc.clone(),
            proxies: self.options.transport.proxies.clone(),
            end_user_requests: AddressLimit::new(self.options.end_user_requests_per_address_max),
            is_outdated: self.options.is_outdated.clone(),
            user_connections: UserLimit::default(),
            connections_per_user_max: self.options.connections_per_user_max,
        });

        let shutdown = shutdown.shared();
        let run = |listener: Listener, callers: Callers| {
            let options = self.options.clone();
            let http = Http { site: Arc::clone(&site), options, callers, stopping: watch::Sender::new(false) };
            http.run(listener, shutdown.clone())
        };
        let end_users = OptionFuture::from(self.end_users.map(|listener| run(listener, Callers::EndUsers)));
        let clients = run(self.listener, Callers::Clients);
        tokio::join!(clients, end_users);
    }
}

struct Http {
    site: Arc<Site>,
    options: PortOptions,
    callers: Callers,
    stopping: watch::Sender<bool>,
}

impl Http {
    async fn run(self, listener: Listener, shutdown: impl Future<Output = ()>) {
        let open = listener.accept_until(&self, shutdown).await;
        self.stopping.send_replace(true);
        open.drain().await;
    }
}

impl Protocol for Http {
    fn name(&self) -> &'static str {
        if self.callers == Callers::EndUsers { "end_users" } else { "http" }
    }

    fn serve(&self, connection: Connection) -> Task {
        Box::pin(serve(
            connection,
            Arc::clone(&self.site),
            self.callers,
            self.options.head_timeout,
            self.stopping.subscribe(),
        ))
    }

    fn refuse(&self, Connection { peer, .. }: Connection) -> Option<Task> {
        let connections_max = self.options.connections_max;
        debug!(%peer, connections_max, "refused an HTTP connection: too many connections");
        metrics::counter!("daybook_http_connections_refused_total").increment(1);
        None
    }

    fn report_open(&self, connections: usize) {
        let gauge = match self.callers {
            Callers::EndUsers => metrics::gauge!("daybook_http_end_user_connections"),
            _ => metrics::gauge!("daybook_http_connections"),
        };
        gauge.set(connections as f64);
    }
}

async fn serve(
    connection: Connection,
    site: Arc<Site>,
    callers: Callers,
    head_timeout: Duration,
    mut stopping: watch::Receiver<bool>,
) {
    let peer = connection.peer;
    let Some((stream, remote)) = connection.open(&["h2", "http/1.1"], TLS_REQUIRED.as_bytes()).await else { return };
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(head_timeout);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(CONNECTION_REQUESTS_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(REQUEST_WINDOW_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    // `Admission` signs in and routes the requests of this connection. Until the first sign-in, `PacedStream` below
    // reads it slowly, so that the limits on early requests can take effect.
    let admission = Arc::new(Admission::new(site, remote, callers));
    let shared = Arc::clone(&admission);
    // Not a layer of the router, which would allocate several times for each request.
    let service = tower::service_fn(move |request: Request<_>| {
        // HTTP/2 resets a request whose body is dropped unread, for example after a refusal. `DiscardOnDrop` avoids
        // that by reading the rest. But a gRPC client needs the reset, which ends its half of a streaming call.
        let request = if request.version() == Version::HTTP_2 && !is_grpc(request.headers()) {
            request.map(|body| Body::new(DiscardOnDrop::new(body)))
        } else {
            request.map(Body::new)
        };
        let admission = Arc::clone(&shared);
        async move { Ok::<_, Infallible>(admission.respond(request).await) }
    });
    let stream = PacedStream::new(stream, Arc::clone(&admission));
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    let mut connection = pin!(connection.into_owned());
    let must_finish = async {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => {}
            () = admission.exceeds_without_sign_in(head_timeout, EARLY_REQUESTS_MAX) => {}
        }
    };
    let mut outdated = pin!(admission.outdated());
    let result = tokio::select! {
        biased;
        () = &mut outdated => Err(Outdated.into()),
        () = must_finish => {
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                biased;
                () = &mut outdated => Err(Outdated.into()),
                () = admission.exceeds_without_sign_in(CLOSING_TIMEOUT.min(head_timeout), CLOSING_REQUESTS_MAX) => {
                    Err("the client did not sign in".into())
                }
                result = connection.as_mut() => result,
            }
        }
        result = connection.as_mut() => result,
    };
    if let Err(fault) = result {
        debug!(%peer, %fault, "closed an HTTP connection");
    }
}
