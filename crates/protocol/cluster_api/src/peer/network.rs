//! The transport for the Raft messages of one shard. Each other member has two *lanes*, each with its own queue and
//! connection: one for entries, and one for small messages such as heartbeats, which must not wait behind entries.
//!
//! Sending never blocks. Messages are dropped when a queue is full or a connection fails; consensus repeats them.
//! Shards do not share connections, so the entries of shard 0 never wait in a queue behind the records of a data shard.
//!
//! Shard 0 (`main`) is the Raft group of all members, and a *data shard* is a further group on some of them. `Inbound`
//! passes received messages to the consensus of one shard.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_shard::{Inbound, Lane, Member, MemberId, Transport};
use daybook_types::{NodeId, ShardId};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::peer::error::PeerError;
use crate::peer::handshake::Credentials;
use crate::peer::stream::PeerStream;
use crate::peer::wire::{Empty, Request, request};

const QUEUE_BYTES_MAX: usize = 128 * 1024 * 1024;
const DATA_SHARD_QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// What a small message counts as, so that the number of messages is bounded too.
const MESSAGE_BYTES_MIN: usize = 4096;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// After this time without a connection or a message, the queue of a member is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The outgoing connections of one shard. Clones are cheap; the connections close when the last one is dropped.
#[derive(Clone)]
pub struct Network {
    shared: Arc<NetworkInner>,
    shard: ShardId,
    queues: Arc<Mutex<HashMap<(MemberId, Lane), Queue>>>,
    runtime: Handle,
}

/// What the shards of a node have in common.
struct NetworkInner {
    credentials: Credentials,
    /// The shard that all members have.
    main: ShardId,
    inbound: RwLock<HashMap<ShardId, Inbound>>,
    /// Addresses from handshakes. They let members that have moved elect the leader that then records the move.
    announced: Mutex<HashMap<NodeId, Arc<str>>>,
    /// The addresses in shard 0. A data shard needs them if its replicas have moved and have never called each other.
    recorded: Mutex<HashMap<NodeId, Arc<str>>>,
}

struct Queue {
    sender: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
    used_at: Instant,
}

struct Queued {
    to: Member,
    parts: Vec<Bytes>,
    room: OwnedSemaphorePermit,
}

impl Network {
    /// The connections run on `runtime`, which needs its I/O driver.
    pub fn new(credentials: Credentials, shard: ShardId, runtime: Handle) -> Self {
        let (inbound, announced, recorded) = Default::default();
        let shared = NetworkInner { credentials, main: shard, inbound, announced, recorded };
        Self { shared: Arc::new(shared), shard, queues: Arc::default(), runtime }
    }

    /// Separate connections for this node's replica of a data shard, with the same member port.
    pub fn for_data_shard(&self, shard: ShardId) -> Self {
        Self { shard, queues: Arc::default(), ..self.clone() }
    }

    /// Sets the receiver of this shard's incoming messages. While none is running, they are dropped.
    pub fn deliver_to(&self, inbound: Inbound) {
        self.shared.inbound.write().insert(self.shard, inbound);
    }

    /// Sets the addresses that data shards prefer to those in their own logs.
    pub fn set_recorded_addresses(&self, addresses: HashMap<NodeId, Arc<str>>) {
        *self.shared.recorded.lock() = addresses;
    }

    pub fn credentials(&self) -> &Credentials {
        &self.shared.credentials
    }

    /// The address that the member last announced, or else the given one.
    pub fn address_of(&self, member: &Member) -> Arc<str> {
        self.shared.address_of(self.shard, member)
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    pub(crate) fn note_address(&self, member: &Member) {
        self.shared.announced.lock().insert(member.id.node, Arc::clone(&member.address));
    }

    pub(crate) async fn receive_all(&self, shard: ShardId, mut stream: PeerStream) -> Result<(), PeerError> {
        let received = metrics::counter!("daybook_cluster_received_bytes_total");
        loop {
            let message = stream.receive_bytes().await?;
            received.increment(message.len() as u64);
            if let Some(inbound) = self.shared.inbound_of(shard) {
                inbound.deliver(message).map_err(|_| PeerError::Protocol)?;
            }
        }
    }
}

impl Transport for Network {
    fn send(&self, to: &Member, lane: Lane, parts: Vec<Bytes>) {
        let is_main = self.shard == self.shared.main;
        let now = Instant::now();
        let bytes_max = if is_main { QUEUE_BYTES_MAX } else { DATA_SHARD_QUEUE_BYTES_MAX };

        // The connection to a deleted replica does not end by itself, because its node keeps running.
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.sender.is_closed() && (is_main || now < queue.used_at + IDLE_TIMEOUT));
        let queue = queues.entry((to.id, lane)).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.runtime.spawn(Arc::clone(&self.shared).run_queue(self.shard, lane, receiver));
            Queue { sender, room: Arc::new(Semaphore::new(bytes_max)), used_at: now }
        });
        queue.used_at = now;

        let bytes = parts.iter().map(Bytes::len).sum::<usize>().clamp(MESSAGE_BYTES_MIN, bytes_max / 2);
        match Arc::clone(&queue.room).try_acquire_many_owned(bytes as u32) {
            Ok(room) => drop(queue.sender.send(Queued { to: to.clone(), parts, room })),
            Err(_) => metrics::counter!("daybook_cluster_messages_dropped_total").increment(1),
        }
    }
}

impl NetworkInner {
    fn inbound_of(&self, shard: ShardId) -> Option<Inbound> {
        self.inbound.read().get(&shard).cloned()
    }

    fn address_of(&self, shard: ShardId, member: &Member) -> Arc<str> {
        let announced = self.announced.lock().get(&member.id.node).cloned();
        let recorded = || self.recorded.lock().get(&member.id.node).filter(|_| shard != self.main).cloned();
        announced.or_else(recorded).unwrap_or_else(|| Arc::clone(&member.address))
    }

    async fn run_queue(self: Arc<Self>, shard: ShardId, lane: Lane, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let request = Request { shard: shard.0, kind: Some(request::Kind::Messages(Empty {})) };
        // Whether the failure that was last logged is retriable. One line is logged per outage and kind of failure.
        let mut logged = None;
        while let Ok(Some(first)) = timeout(IDLE_TIMEOUT, queue.recv()).await {
            let member = first.to.id;
            let address = self.address_of(shard, &first.to);
            let sent = async {
                let stream = self.credentials.connect(&address, &request).await?;
                if logged.take().is_some() {
                    tracing::info!(node = member.node.0, %address, "connected to a member again");
                }
                self.send_all(shard, stream, &address, first, &mut queue).await
            };
            let Err(error) = sent.await else { continue };
            // The announced address has failed, so use the recorded one next. The queued messages are dropped, because
            // consensus repeats what it still needs.
            self.announced.lock().retain(|id, announced| *id != member.node || *announced != address);
            while queue.try_recv().is_ok() {}
            if lane == Lane::Control {
                if shard == self.main && logged.replace(error.is_retriable()) != Some(error.is_retriable()) {
                    tracing::warn!(node = member.node.0, %address, %error, "cannot reach a member");
                }
                if let Some(inbound) = self.inbound_of(shard) {
                    inbound.disconnected(member);
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Returns `Ok` when the queue is closed or the member has another address.
    async fn send_all(
        &self,
        shard: ShardId,
        mut stream: PeerStream,
        address: &str,
        first: Queued,
        queue: &mut mpsc::UnboundedReceiver<Queued>,
    ) -> Result<(), PeerError> {
        let mut next = Some(first);
        while let Some(Queued { parts, room, .. }) = next.filter(|next| *self.address_of(shard, &next.to) == *address) {
            stream.send_parts(parts).await?;
            drop(room);
            next = tokio::select! {
                biased;
                next = queue.recv() => next,
                error = stream.ended() => return Err(error),
            };
        }
        Ok(())
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("credentials", &self.shared.credentials).finish_non_exhaustive()
    }
}
