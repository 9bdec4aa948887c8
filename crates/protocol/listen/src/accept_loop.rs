//! The loop that accepts TCP connections for every protocol of the server, and runs one task for each.
//!
//! It enforces the limit on connections. A full listener first closes a connection whose client has not signed in, so
//! that idle sockets cannot lock out real users. If that is not possible, the protocol may send the new client an
//! error. At shutdown, the port closes first, and the open connections get some time to finish.
//!
//! A connection is *pending* until its client has signed in.
//!
//! Each connection also needs a `DescriptorPermit`, which is its part of the process's limit on open files. `Callers`
//! says whether a listener serves clients, end users or other members, and selects the share of that limit.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use daybook_world::DescriptorShares;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use crate::connection::{Connection, PortContext, Transport};
use crate::descriptor_limit::{Callers, DescriptorPermit};
use crate::logging_rate_limit::LogLimit;
use crate::protocol::Protocol;
use crate::unauthenticated_limit::{PendingConnections, PendingPermit};

/// The pause after a failed accept. The usual cause is a lack of file descriptors, so an immediate retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of log lines about refused connections per time window.
const REFUSAL_LINES_MAX: u32 = 10;
const REFUSAL_WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of refused connections that are being sent an error. They use reserved descriptors.
const REFUSALS_MAX: usize = 32;
/// On each listener, the connections without a sign-in may use one of this many parts of the clients' descriptors.
const PENDING_SHARE_DIVISOR: usize = 8;
/// If a full listener has only this many connections without a sign-in, they are probably signing in, and are not closed.
const PENDING_KEPT: usize = 8;
/// How long the listener waits for the task of a connection that it has closed.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(100);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// While this many connections are open, new ones are passed to [`Protocol::refuse`].
    pub connections_max: usize,
    /// How long [`OpenConnections::drain`] waits for connections to finish.
    pub shutdown_grace: Duration,
}

/// One or more TCP ports that are bound but do not accept connections yet.
pub struct Listener {
    sockets: Vec<TcpListener>,
    local_addr: SocketAddr,
    limits: Limits,
    transport: Transport,
    callers: Callers,
}

impl Listener {
    /// Binds to `addr`. Port 0 selects a free port.
    ///
    /// # Errors
    ///
    /// Returns the error of the operating system, for example if the address is in use.
    pub async fn bind(addr: SocketAddr, limits: Limits) -> io::Result<Self> {
        Self::on(TcpListener::bind(addr).await?, limits)
    }

    /// Uses a socket that is already bound.
    pub fn on(socket: TcpListener, limits: Limits) -> io::Result<Self> {
        Ok(Self {
            local_addr: socket.local_addr()?,
            sockets: vec![socket],
            limits,
            transport: Transport::default(),
            callers: Callers::Clients,
        })
    }

    /// Binds a further address, and returns it with the selected port. All addresses share the limits and the transport.
    ///
    /// # Errors
    ///
    /// As for [`Self::bind`].
    pub async fn bind_also(&mut self, addr: SocketAddr) -> io::Result<SocketAddr> {
        let socket = TcpListener::bind(addr).await?;
        let bound = socket.local_addr()?;
        self.sockets.push(socket);
        Ok(bound)
    }

    /// Replaces the default transport, which has no TLS.
    #[must_use]
    pub fn with_transport(self, transport: Transport) -> Self {
        Self { transport, ..self }
    }

    /// Replaces the default, which is [`Callers::Clients`].
    #[must_use]
    pub fn serving(self, callers: Callers) -> Self {
        Self { callers, ..self }
    }

    /// The first bound address, including the selected port.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Passes connections to `protocol` until `shutdown` resolves, then closes the port.
    ///
    /// Returns the connections that are still open. Their tasks continue to run.
    pub async fn accept_until(self, protocol: &dyn Protocol, shutdown: impl Future<Output = ()>) -> OpenConnections {
        let log_limit = LogLimit::new(REFUSAL_LINES_MAX, REFUSAL_WINDOW, Instant::now());
        let port = Arc::new(PortContext { protocol: protocol.name(), transport: self.transport.clone(), log_limit });
        let mut open = OpenConnections {
            tasks: JoinSet::new(),
            limits: self.limits,
            port,
            callers: self.callers,
            pending: PendingConnections::default(),
            refusals: Arc::new(Semaphore::new(REFUSALS_MAX.min(self.limits.connections_max))),
        };
        tokio::select! {
            biased;
            () = shutdown => {}
            () = self.accept_all(protocol, &mut open) => {}
        }
        open
    }

    async fn accept_all(&self, protocol: &dyn Protocol, open: &mut OpenConnections) {
        let accept = |first| retry_accept(protocol.name(), move || self.accept_any(first));
        // The sockets take turns, so that a busy one does not keep the others waiting.
        let mut first = 0;
        // Kept across iterations, so that a connection that ends does not shorten the pause after an error.
        let mut next = pin!(accept(first));
        loop {
            tokio::select! {
                // Finished tasks come first, so that they do not count against the limit.
                biased;
                Some(ended) = open.tasks.join_next() => open.log_panic(ended),
                (stream, peer) = &mut next => {
                    open.admit(protocol, stream, peer).await;
                    first = (first + 1) % self.sockets.len();
                    next.set(accept(first));
                }
            }
            protocol.report_open(open.tasks.len());
        }
    }

    /// Accepts a connection from any socket. It tries them in order, beginning at the index `first`.
    async fn accept_any(&self, first: usize) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| {
            let sockets = self.sockets[first..].iter().chain(&self.sockets[..first]);
            sockets.map(|socket| socket.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

/// Calls `accept` until it succeeds, with a pause after each error.
async fn retry_accept<T, F>(protocol: &'static str, mut accept: impl FnMut() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        match accept().await {
            Ok(accepted) => return accepted,
            Err(fault) => warn!(protocol, %fault, "could not accept a connection"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// The connections of a listener that have not ended yet.
#[must_use = "dropping this closes all connections without a grace period"]
pub struct OpenConnections {
    tasks: JoinSet<()>,
    limits: Limits,
    port: Arc<PortContext>,
    callers: Callers,
    pending: PendingConnections,
    refusals: Arc<Semaphore>,
}

impl OpenConnections {
    /// Waits up to [`Limits::shutdown_grace`] for the connections to finish, then closes the remaining ones.
    pub async fn drain(mut self) {
        let grace = self.limits.shutdown_grace;
        let all_finished = async {
            while let Some(ended) = self.tasks.join_next().await {
                self.log_panic(ended);
            }
        };
        if timeout(grace, all_finished).await.is_err() {
            let protocol = self.port.protocol;
            let connections = self.tasks.len();
            info!(protocol, connections, "closing connections that did not finish within the shutdown grace period");
            self.tasks.shutdown().await;
        }
    }

    async fn admit(&mut self, protocol: &dyn Protocol, stream: TcpStream, peer: SocketAddr) {
        // Responses are written whole, so waiting for more bytes to fill a packet only delays them.
        if let Err(fault) = stream.set_nodelay(true) {
            debug!(protocol = self.port.protocol, %peer, %fault, "could not set TCP_NODELAY");
        }
        let Some(pending) = self.count_pending(&stream, peer) else {
            let cause = "too many connections of this address have not signed in; see listen.pending_per_address_max";
            return self.port.report_refusal(peer, "pending", cause);
        };

        let mut descriptor = DescriptorPermit::acquire(self.callers);
        // Close the oldest pending connection if there are too many. When the new one would otherwise be refused, a few
        // are already too many.
        let pending_max = if descriptor.is_err() || self.is_full() {
            PENDING_KEPT
        } else {
            DescriptorShares::of_process().clients / PENDING_SHARE_DIVISOR
        };
        if self.pending.count() > pending_max {
            self.close_oldest_pending().await;
            descriptor = descriptor.or_else(|_| DescriptorPermit::acquire(self.callers));
        }

        let connection =
            Connection { stream, peer, pending: None, accepted_at: Instant::now(), port: Arc::clone(&self.port) };
        match descriptor {
            Ok(_) if self.is_full() => self.refuse(protocol, connection),
            Ok(descriptor) => {
                let task = protocol.serve(Connection { pending: Some(Arc::clone(&pending)), ..connection });
                pending.set_task(self.tasks.spawn(async move {
                    task.await;
                    drop(descriptor);
                }));
            }
            Err(cause) => {
                self.port.report_refusal(peer, "descriptors", &cause.to_string());
                self.refuse(protocol, connection);
            }
        }
    }

    /// `None` if the address of `peer` has too many connections without a sign-in.
    fn count_pending(&self, stream: &TcpStream, peer: SocketAddr) -> Option<Arc<PendingPermit>> {
        let transport = &self.port.transport;
        // Many clients share the address of a trusted proxy or of this machine, so those addresses have no limit.
        let is_exempt =
            transport.proxies.include(peer.ip()) || stream.local_addr().is_ok_and(|own| own.ip() == peer.ip());
        let count_max =
            if is_exempt { usize::MAX } else { transport.pending_per_address_max.min(self.limits.connections_max / 2) };
        self.pending.acquire(peer.ip(), count_max).map(Arc::new)
    }

    fn is_full(&self) -> bool {
        self.tasks.len() >= self.limits.connections_max
    }

    /// Closes a connection whose client has not signed in, and waits until its place is free.
    async fn close_oldest_pending(&mut self) {
        let Some((address, task)) = self.pending.take_oldest() else { return };
        task.abort();
        self.port.report_refusal(
            address,
            "displaced",
            "the client has not signed in, and a new connection needs its place",
        );

        let ended = async {
            while let Some(ended) = self.tasks.join_next_with_id().await {
                let id = ended.as_ref().map_or_else(JoinError::id, |(id, ())| *id);
                self.log_panic(ended.map(drop));
                if id == task.id() {
                    break;
                }
            }
        };
        let _ = timeout(CLOSE_WAIT_MAX, ended).await;
    }

    fn refuse(&mut self, protocol: &dyn Protocol, connection: Connection) {
        if let Some(refusal) = protocol.refuse(connection)
            && let Ok(permit) = Arc::clone(&self.refusals).try_acquire_owned()
        {
            self.tasks.spawn(async move {
                refusal.await;
                drop(permit);
            });
        }
    }

    fn log_panic(&self, ended: Result<(), JoinError>) {
        if let Err(fault) = ended
            && fault.is_panic()
        {
            error!(protocol = self.port.protocol, %fault, "a connection ended in a panic");
        }
    }
}

#[cfg(test)]
mod tests;
