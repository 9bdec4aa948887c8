//! Carries the consensus messages of one shard: a queue and a connection for each member and lane.
//!
//! Sending never blocks. Messages are dropped when a queue is full or a connection fails; consensus repeats them.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use daybook_shard::{Inbound, Lane, Member, MemberId, Transport};
use daybook_types::ShardId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::error::PeerError;
use crate::handshake::Credentials;
use crate::stream::PeerStream;
use crate::wire::{Empty, Request, request};

const QUEUE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// What a small message counts as, so that the number of messages is bounded too.
const MESSAGE_BYTES_MIN: usize = 4096;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// After this time without a connection or a message, the queue of a member is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The outgoing connections of a member. Clones are cheap; the connections close when the last one is dropped.
#[derive(Clone)]
pub struct Network {
    shared: Arc<Shared>,
    queues: Arc<Mutex<HashMap<(MemberId, Lane), Queue>>>,
    runtime: Handle,
}

struct Shared {
    credentials: Credentials,
    shard: ShardId,
    inbound: OnceLock<Inbound>,
    /// Addresses from handshakes. They let members that have moved elect the leader that then records the move.
    announced: Mutex<HashMap<MemberId, Arc<str>>>,
}

struct Queue {
    sender: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
}

struct Queued {
    to: Member,
    parts: Vec<Bytes>,
    room: OwnedSemaphorePermit,
}

impl Network {
    /// The connections run on `runtime`, which needs its I/O driver.
    pub fn new(credentials: Credentials, shard: ShardId, runtime: Handle) -> Self {
        let shared = Shared { credentials, shard, inbound: OnceLock::new(), announced: Mutex::default() };
        Self { shared: Arc::new(shared), queues: Arc::default(), runtime }
    }

    /// Sets the receiver of incoming messages, once. Earlier messages are dropped.
    pub fn deliver_to(&self, inbound: Inbound) {
        let _ = self.shared.inbound.set(inbound);
    }

    pub fn credentials(&self) -> &Credentials {
        &self.shared.credentials
    }

    /// The address that the member last announced, or else the given one.
    pub fn address_of(&self, member: &Member) -> Arc<str> {
        self.shared.address_of(member)
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shared.shard
    }

    pub(crate) fn note_address(&self, member: &Member) {
        self.shared.announced.lock().insert(member.id, Arc::clone(&member.address));
    }

    pub(crate) async fn receive_all(&self, mut stream: PeerStream) -> Result<(), PeerError> {
        let received = metrics::counter!("daybook_cluster_received_bytes_total");
        loop {
            let message = stream.receive_bytes().await?;
            received.increment(message.len() as u64);
            if let Some(inbound) = self.shared.inbound.get() {
                inbound.deliver(message).map_err(|_| PeerError::Protocol)?;
            }
        }
    }
}

impl Transport for Network {
    fn send(&self, to: &Member, lane: Lane, parts: Vec<Bytes>) {
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.sender.is_closed());
        let queue = queues.entry((to.id, lane)).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.runtime.spawn(Arc::clone(&self.shared).run_queue(lane, receiver));
            Queue { sender, room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)) }
        });
        let bytes = parts.iter().map(Bytes::len).sum::<usize>().clamp(MESSAGE_BYTES_MIN, QUEUE_BYTES_MAX / 2);
        match Arc::clone(&queue.room).try_acquire_many_owned(bytes as u32) {
            Ok(room) => drop(queue.sender.send(Queued { to: to.clone(), parts, room })),
            Err(_) => metrics::counter!("daybook_cluster_messages_dropped_total").increment(1),
        }
    }
}

impl Shared {
    fn address_of(&self, member: &Member) -> Arc<str> {
        Arc::clone(self.announced.lock().get(&member.id).unwrap_or(&member.address))
    }

    async fn run_queue(self: Arc<Self>, lane: Lane, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let request = Request { shard: self.shard.0, kind: Some(request::Kind::Messages(Empty {})) };
        // Whether the failure that was last logged is retriable. One line is logged per outage and kind of failure.
        let mut logged = None;
        while let Ok(Some(first)) = timeout(IDLE_TIMEOUT, queue.recv()).await {
            let (member, address) = (first.to.id, self.address_of(&first.to));
            let sent = async {
                let stream = self.credentials.open(&address, &request).await?;
                if logged.take().is_some() {
                    tracing::info!(node = member.node.0, %address, "connected to a member again");
                }
                self.send_all(stream, &address, first, &mut queue).await
            };
            let Err(error) = sent.await else { continue };
            self.announced.lock().retain(|id, announced| *id != member || *announced != address);
            while queue.try_recv().is_ok() {}
            if lane == Lane::Control {
                if logged.replace(error.is_retriable()) != Some(error.is_retriable()) {
                    tracing::warn!(node = member.node.0, %address, %error, "cannot reach a member");
                }
                if let Some(inbound) = self.inbound.get() {
                    inbound.disconnected(member);
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Returns `Ok` when the queue is closed or the member has another address.
    async fn send_all(
        &self,
        mut stream: PeerStream,
        address: &str,
        first: Queued,
        queue: &mut mpsc::UnboundedReceiver<Queued>,
    ) -> Result<(), PeerError> {
        let mut next = Some(first);
        while let Some(Queued { parts, room, .. }) = next.filter(|next| *self.address_of(&next.to) == *address) {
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
