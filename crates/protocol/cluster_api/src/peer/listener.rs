//! The *member port*, on which a node accepts connections from the other members of its cluster.
//!
//! Each connection begins with a handshake that proves the cluster's secret. Messages of Raft then go directly to their
//! shard. All other requests go to the `Host`, which is the running member, or an empty node that waits to form a
//! cluster.
//!
//! A connection carries one gRPC call, whose stream has the handshake, then one request, and then its answers.
//! `Acceptor::judge` (`identity.rs`) refuses a removed member, and a second process with the identity of a running one.
//! A *promotion* is the takeover by a second region, about which even a caller with only the secret may ask.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use daybook_listen::{Callers, Connection, Limits, Listener, Protocol, Remote, Task, Transport};
use daybook_shard::MemberId;
use daybook_types::ShardId;
use futures::StreamExt;
use futures::stream::BoxStream;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use crate::peer::error::PeerError;
use crate::peer::handshake::HANDSHAKE_TIMEOUT;
use crate::peer::identity::Admitted;
use crate::peer::network::Network;
use crate::peer::stream::{
    ENCODED_FRAME_BYTES_MAX, HTTP2_FRAME_BYTES, PING_INTERVAL, PING_TIMEOUT, PeerStream, WINDOW_BYTES, frame_queue,
};
use crate::peer::wire::peer_server::{Peer, PeerServer};
use crate::peer::wire::{Change, Frame, Request, change, request};

/// Each of 64 replicas has up to three connections from each of three others, and every member can have 32 reads.
const CONNECTIONS_MAX: usize = 2048;
/// How long the caller has to read the end of an answer.
const ANSWER_READ_TIMEOUT: Duration = Duration::from_secs(120);
const REFUSAL_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Lets a leader that has handed over send its last answers.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(20);

/// The node behind a member port.
pub trait Host: Send + Sync + 'static {
    /// Whether clients must sign in. No node can then join without the secret.
    fn has_users(&self) -> bool;

    /// Whether the member was removed from the cluster permanently.
    fn is_removed(&self, member: MemberId) -> bool;

    /// The address of the member in this node's log.
    fn recorded_address(&self, _member: MemberId) -> Option<Arc<str>> {
        None
    }

    /// The nodes with which this empty node waits to form a cluster.
    fn initial_members(&self) -> Vec<String> {
        Vec::new()
    }

    /// Answers any request other than `messages` and `identify`.
    fn serve(self: Arc<Self>, incoming: Incoming) -> Task;
}

/// A request that has passed the handshake. The caller is a member, unless it asks to join or about a promotion.
pub struct Incoming {
    pub shard: ShardId,
    pub request: request::Kind,
    pub stream: PeerStream,
    /// False only for a node that joins on loopback.
    pub has_secret: bool,
}

/// The member port, bound and not yet accepting.
pub struct PeerPort(Listener);

impl PeerPort {
    /// Binds the member port to `address`. Port 0 selects a free port.
    pub async fn bind(address: SocketAddr, transport: Transport) -> io::Result<Self> {
        let limits = Limits { connections_max: CONNECTIONS_MAX, shutdown_grace: SHUTDOWN_GRACE };
        Ok(Self(Listener::bind(address, limits).await?.with_transport(transport).serving(Callers::Members)))
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Serves until `shutdown` resolves, then closes all connections. A node can join without the secret only if the port
    /// is bound to loopback and `requires_secret` is false.
    pub async fn run(
        self,
        network: Network,
        host: Arc<dyn Host>,
        requires_secret: bool,
        shutdown: impl Future<Output = ()>,
    ) {
        // The caller's address does not count: behind a local proxy, every caller appears to be on loopback.
        let allows_open_join = !requires_secret && self.local_addr().ip().to_canonical().is_loopback();
        let acceptor = Acceptor { network, host, allows_open_join, admitted: Arc::default() };
        self.0.accept_until(&acceptor, shutdown).await.drain().await;
    }
}

#[derive(Clone)]
pub(crate) struct Acceptor {
    pub network: Network,
    pub host: Arc<dyn Host>,
    pub allows_open_join: bool,
    pub admitted: Arc<Admitted>,
}

impl Protocol for Acceptor {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn serve(&self, connection: Connection) -> Task {
        Box::pin(self.clone().serve_connection(connection))
    }

    fn refuse(&self, Connection { peer, .. }: Connection) -> Option<Task> {
        tracing::debug!(%peer, "refused a connection to the member port: too many connections");
        None
    }
}

impl Acceptor {
    async fn serve_connection(self, connection: Connection) {
        let peer = connection.peer;
        let Some((stream, remote)) = connection.open(&["h2"], &[]).await else { return };
        let mut builder = auto::Builder::new(TokioExecutor::new()).http2_only();
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(1)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let (sender, calls) = mpsc::channel(1);
        let service = PeerServer::new(CallReceiver(sender)).max_decoding_message_size(ENCODED_FRAME_BYTES_MAX);
        let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
        let mut connection = pin!(async { drop(connection.await) });
        let mut session = pin!(self.serve_call(calls, &remote));
        let result = tokio::select! {
            result = &mut session => {
                // Keep the connection running, so that the caller can read what is still queued for it.
                let _ = timeout(if result.is_ok() { ANSWER_READ_TIMEOUT } else { REFUSAL_READ_TIMEOUT }, connection).await;
                result
            }
            // Messages that have arrived are still delivered, and a change of members is completed.
            () = &mut connection => session.await,
        };
        if let Err(error) = result {
            tracing::debug!(%peer, %error, "closed a connection to the member port");
            if !error.is_retriable() {
                metrics::counter!("daybook_cluster_connections_refused_total").increment(1);
            }
        }
    }

    async fn serve_call(&self, mut calls: mpsc::Receiver<PeerStream>, remote: &Remote) -> Result<(), PeerError> {
        let begin = async move {
            let mut stream = calls.recv().await.ok_or_else(PeerError::closed)?;
            let judge = |member, process| self.judge(member, process);
            let allows_open_join = self.allows_open_join && !self.host.has_users();
            let caller = self.network.credentials().admit(&mut stream, allows_open_join, judge).await?;
            let request: Request = stream.receive().await?;
            Ok::<_, PeerError>((stream, caller, request))
        };
        let (mut stream, (member, has_secret), request) = timeout(HANDSHAKE_TIMEOUT, begin).await??;
        remote.signed_in();
        let shard = ShardId(request.shard);
        let Some(request) = request.kind else {
            stream.refuse_unknown_request().await?;
            return Err(PeerError::UnknownRequest);
        };
        if let Some(member) = &member {
            self.network.note_address(member);
        }
        match (&request, member) {
            (request::Kind::Messages(_), Some(_)) => return self.network.receive_all(shard, stream).await,
            (request::Kind::Identify(_), _) if has_secret => return stream.send(&self.identity()).await,
            (request::Kind::Change(Change { kind: Some(change::Kind::Join(_)) }), _) | (_, Some(_)) => {}
            (request::Kind::Promotion(_), None) if has_secret => {}
            (_, None) => return Err(PeerError::Protocol),
        }
        Arc::clone(&self.host).serve(Incoming { shard, request, stream, has_secret }).await;
        Ok(())
    }
}

/// Passes the call to the task of its connection.
struct CallReceiver(mpsc::Sender<PeerStream>);

#[tonic::async_trait]
impl Peer for CallReceiver {
    type OpenStream = BoxStream<'static, Result<Frame, Status>>;

    async fn open(&self, call: tonic::Request<Streaming<Frame>>) -> Result<Response<Self::OpenStream>, Status> {
        let (outgoing, frames) = frame_queue();
        match self.0.try_send(PeerStream::new(outgoing, call.into_inner())) {
            Ok(()) => Ok(Response::new(frames.map(Ok).boxed())),
            Err(_) => Err(Status::failed_precondition("a connection carries one call; open another connection")),
        }
    }
}
