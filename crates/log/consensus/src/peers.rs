//! Builds requests with answers on top of a transport that only sends messages one way, and can lose them.
//!
//! A *call* has a number, which the other member repeats in its answers. `Inbound` receives all messages: it passes an
//! answer to the call that waits for it, and queues a request for `receive.rs`. This file also remembers when each
//! *peer*, which is another member of the shard, was last heard and last acted as the leader. Elections use that.
//!
//! The transport has two *lanes* to each peer: `Log` for entries and forwarded commands, and `Control` for small
//! messages, which must not wait behind them. An *incarnation* is the part of a member's id that tells apart the
//! replicas which one node has had.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{Member, MemberId};
use daybook_types::codec::DecodeError;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use crate::message::{Answer, Body, Message, Purpose};
use crate::options::{ClusterOptions, Lane};
use crate::runtime;

/// Unanswered requests of one call at most.
pub(crate) const CALL_REQUESTS_MAX: usize = 64;
/// Peers whose address and last contact are remembered.
const CONTACTS_MAX: usize = 1024;
/// Bytes of received and unanswered requests for each lane. Further requests are dropped.
const RECEIVED_BYTES_MAX: usize = 128 << 20;
/// Each request counts as at least this many bytes, which bounds their number.
const REQUEST_BYTES_MIN: usize = 32 << 10;

/// Takes the messages of other members. It never blocks, and does nothing once the shard has stopped.
/// The default belongs to no shard.
#[derive(Clone, Debug, Default)]
pub struct Inbound(pub(crate) Weak<Peers>);

#[derive(Debug, Error)]
#[error("can't read a message of another member: {0}; check that all members run compatible versions")]
pub struct MalformedMessage(#[from] DecodeError);

#[derive(Debug)]
pub(crate) struct Peers {
    pub own: Member,
    pub options: ClusterOptions,
    /// Random, and also the first call number, so that an answer to an earlier run matches no call.
    pub session: u64,
    state: Mutex<PeersState>,
    requests: mpsc::UnboundedSender<Received>,
    control_room: Arc<Semaphore>,
    log_room: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct PeersState {
    calls_begun: u64,
    calls: BTreeMap<(u64, u64), mpsc::Sender<Answer>>,
    contacts: BTreeMap<u64, Contact>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    /// From the peer's last message, which is more recent than the membership.
    address: Option<Arc<str>>,
    /// When the last message of the peer arrived.
    pub heard_at: Option<Instant>,
    /// When the peer last acted as a leader.
    pub led_at: Option<Instant>,
    led_term: u64,
    /// Whether the peer's connection has broken, or it has resigned, since `led_at`.
    pub is_lost: bool,
    /// When the peer last forwarded commands or asked for the read index.
    pub forwarded_at: Option<Instant>,
}

/// A request, and its share of [`RECEIVED_BYTES_MAX`].
pub(crate) type Received = (Message, OwnedSemaphorePermit);

/// Requests to one peer whose answers arrive in one queue.
pub(crate) struct Call {
    peers: Arc<Peers>,
    to: Member,
    number: u64,
    /// Ends when the connection breaks.
    pub answers: mpsc::Receiver<Answer>,
}

impl Inbound {
    /// Accepts one message. A message for another member or incarnation is dropped.
    pub fn deliver(&self, message: Bytes) -> Result<(), MalformedMessage> {
        let bytes = message.len();
        let message = Message::decode(message)?;
        if let Some(peers) = self.0.upgrade().filter(|peers| peers.own.id.to_u64() == message.to) {
            peers.receive(message, bytes);
        }
        Ok(())
    }

    /// Reports that the connection to `member` broke or was refused. If a majority has lost the leader in this way, it
    /// holds an election without waiting for the timeout.
    pub fn disconnected(&self, member: MemberId) {
        let Some(peers) = self.0.upgrade() else { return };
        let mut state = peers.state.lock();
        state.contact(member).is_lost = true;
        state.calls.retain(|(peer, _), _| *peer != member.to_u64());
    }
}

impl Peers {
    pub fn new(id: MemberId, options: ClusterOptions) -> (Arc<Self>, mpsc::UnboundedReceiver<Received>) {
        let (requests, received) = mpsc::unbounded_channel();
        let peers = Self {
            own: Member { id, address: Arc::clone(&options.address) },
            options,
            session: runtime::random() >> 1,
            state: Mutex::default(),
            requests,
            control_room: Arc::new(Semaphore::new(RECEIVED_BYTES_MAX)),
            log_room: Arc::new(Semaphore::new(RECEIVED_BYTES_MAX)),
        };
        (Arc::new(peers), received)
    }

    /// Sends a small request and waits at most `limit` for its answer.
    pub async fn ask(self: &Arc<Self>, to: &Member, body: Body, limit: Duration) -> Option<Answer> {
        let mut call = self.call(to);
        call.send(Lane::Control, body);
        timeout(limit, call.answers.recv()).await.ok()?
    }

    pub fn call(self: &Arc<Self>, to: &Member) -> Call {
        let (sender, answers) = mpsc::channel(2 * CALL_REQUESTS_MAX);
        let mut state = self.state.lock();
        state.calls_begun += 1;
        let number = self.session + state.calls_begun;
        state.calls.insert((to.id.to_u64(), number), sender);
        Call { peers: Arc::clone(self), to: to.clone(), number, answers }
    }

    /// Sends a message to the member `to` without waiting for an answer, and returns its size in bytes.
    pub fn send(&self, to: &Member, lane: Lane, call: u64, body: Body) -> usize {
        let parts = Message { from: self.own.clone(), to: to.id.to_u64(), call, body }.encode();
        let bytes = parts.iter().map(Bytes::len).sum();
        let address = self.contact(to.id.to_u64()).address.unwrap_or_else(|| Arc::clone(&to.address));
        self.options.transport.send(&Member { id: to.id, address }, lane, parts);
        bytes
    }

    pub fn contact(&self, id: u64) -> Contact {
        self.state.lock().contacts.get(&id).cloned().unwrap_or_default()
    }

    pub fn set_address(&self, member: &Member) {
        self.state.lock().contact(member.id).address = Some(Arc::clone(&member.address));
    }

    fn receive(&self, message: Message, bytes: usize) {
        let mut state = self.state.lock();
        let contact = state.contact(message.from.id);
        contact.address = Some(Arc::clone(&message.from.address));
        contact.heard_at = Some(Instant::now());
        let room = match message.body {
            Body::Answer(answer) => {
                if let Some(call) = state.calls.get(&(message.from.id.to_u64(), message.call)) {
                    let _ = call.try_send(answer);
                }
                return;
            }
            Body::Resigned => {
                contact.is_lost = true;
                return;
            }
            Body::Append { purpose, ref request, .. } => {
                contact.led_at = Some(Instant::now());
                // Old entries may still arrive on their own lane after the leader was lost. So only a heartbeat or a
                // new term shows that it leads again.
                contact.is_lost &= purpose != Purpose::Heartbeat && request.vote.leader_id.term <= contact.led_term;
                contact.led_term = request.vote.leader_id.term;
                if purpose == Purpose::Replicate { &self.log_room } else { &self.control_room }
            }
            Body::Forward(_) => {
                contact.forwarded_at = Some(Instant::now());
                &self.log_room
            }
            Body::ReadIndex => {
                contact.forwarded_at = Some(Instant::now());
                &self.control_room
            }
            _ => &self.control_room,
        };
        let share = bytes.clamp(REQUEST_BYTES_MIN, RECEIVED_BYTES_MAX / 2) as u32;
        if let Ok(room) = Arc::clone(room).try_acquire_many_owned(share) {
            let _ = self.requests.send((message, room));
        }
    }
}

impl PeersState {
    fn contact(&mut self, id: MemberId) -> &mut Contact {
        if self.contacts.len() > CONTACTS_MAX {
            self.contacts.clear();
        }
        self.contacts.entry(id.to_u64()).or_default()
    }
}

impl Call {
    /// Sends a message that belongs to this call, and returns its size in bytes.
    pub fn send(&self, lane: Lane, body: Body) -> usize {
        self.peers.send(&self.to, lane, self.number, body)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.peers.state.lock().calls.remove(&(self.to.id.to_u64(), self.number));
    }
}
