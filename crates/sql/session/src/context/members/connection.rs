//! The connection to the SQL process of one other member. It carries all queries that are forwarded to that member,
//! because it stores their inputs and this one does not.
//!
//! Each forwarded statement is a *call* with its own id. A call has a *window*: the number of bytes that the other
//! member may send before our client has taken them. So the socket can always be read, and a slow client delays no
//! other one.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::NodeId;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::mpsc;

use super::message::{self, CallId, Message, Reply, Request, VERSION};
use crate::context::notices::Notices;

/// The SQLSTATE for a member that stops in the middle of a result. Clients retry it, and keep their own connection.
pub(crate) const MEMBER_LOST: &str = sqlstate::SERIALIZATION_FAILURE;

/// Where the replies of each open call go. `None` once the connection has ended.
type Calls = Mutex<Option<HashMap<CallId, mpsc::UnboundedSender<Message>>>>;

/// Dropping it closes the connection.
pub(crate) struct Connection {
    node: NodeId,
    outgoing: mpsc::UnboundedSender<(CallId, Message)>,
    calls: Arc<Calls>,
    next_call: AtomicU64,
}

/// One forwarded statement. Dropping it cancels the statement.
pub(crate) struct Call {
    connection: Arc<Connection>,
    id: CallId,
    replies: mpsc::UnboundedReceiver<Message>,
    pub notices: Notices,
    window_bytes: usize,
    /// The cost of the replies that were taken since the last [`Request::Credit`].
    taken_bytes: usize,
}

impl Connection {
    /// Waits until the SQL process at the other end of `socket` is ready.
    pub async fn open(node: NodeId, mut socket: UnixStream) -> io::Result<Arc<Self>> {
        if socket.read_u8().await? != VERSION {
            return Err(io::ErrorKind::InvalidData.into());
        }

        let (outgoing, queue) = mpsc::unbounded_channel();
        let calls = Arc::new(Mutex::new(Some(HashMap::new())));
        let connection = Self { node, outgoing, calls: Arc::clone(&calls), next_call: AtomicU64::new(0) };
        tokio::spawn(async move {
            let (reader, writer) = socket.into_split();
            tokio::select! {
                _ = message::write_all(writer, queue) => {}
                () = deliver_replies(reader, &calls) => {}
            }
            *calls.lock() = None;
        });
        Ok(Arc::new(connection))
    }

    /// The number of open calls. `None` if the connection has ended.
    pub fn call_count(&self) -> Option<usize> {
        self.calls.lock().as_ref().map(HashMap::len)
    }

    /// Sends a [`Request::Start`]. The notices of its statement will go to `notices`.
    pub fn call(self: Arc<Self>, start: Message, window_bytes: usize, notices: Notices) -> Call {
        let id = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, replies) = mpsc::unbounded_channel();
        if let Some(calls) = self.calls.lock().as_mut() {
            calls.insert(id, sender);
        }

        let _ = self.outgoing.send((id, start));
        Call { connection: self, id, replies, notices, window_bytes, taken_bytes: 0 }
    }
}

async fn deliver_replies(reader: OwnedReadHalf, calls: &Calls) {
    let mut reader = BufReader::new(reader);
    while let Ok((id, reply)) = message::read(&mut reader).await {
        if let Some(call) = calls.lock().as_ref().and_then(|calls| calls.get(&id)) {
            let _ = call.send(reply);
        }
    }
}

impl Call {
    pub fn node(&self) -> NodeId {
        self.connection.node
    }

    /// Waits for the next reply that is not a notice. Cancel safe.
    pub async fn receive(&mut self) -> Result<(Reply, Message), SqlError> {
        loop {
            let Some(message) = self.replies.recv().await else {
                let message = format!("the connection to node {}, which ran the query, was lost", self.node());
                return Err(SqlError::new(MEMBER_LOST, message).with_hint("run the statement again"));
            };

            self.taken_bytes += message.cost(self.window_bytes);
            if self.taken_bytes >= self.window_bytes / 4 {
                self.send(&Request::Credit(self.taken_bytes));
                self.taken_bytes = 0;
            }

            match message.head()? {
                Reply::Notice(notice) => self.notices.push(notice),
                Reply::Error(error) => return Err(error),
                reply => return Ok((reply, message)),
            }
        }
    }

    /// Queues a request. If the connection has ended, [`Self::receive`] reports that.
    pub fn send(&self, request: &Request) {
        let _ = self.connection.outgoing.send((self.id, Message::new(request)));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.send(&Request::Close);
        if let Some(calls) = self.connection.calls.lock().as_mut() {
            calls.remove(&self.id);
        }
    }
}
