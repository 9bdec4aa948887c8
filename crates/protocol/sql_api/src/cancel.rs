//! Cancel requests: maps cancel keys to connections.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_session::{Backend, Session};
use parking_lot::Mutex;

/// All connections whose running statement can be canceled. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Cancels {
    connections: Arc<Mutex<HashMap<i32, Slot>>>,
}

#[derive(Debug)]
struct Slot {
    secret: i32,
    backend: Arc<Backend>,
}

/// A connection's registration, removed on drop.
#[derive(Debug)]
pub struct CancelKey {
    cancels: Cancels,
    pub process: i32,
    pub secret: i32,
}

impl Cancels {
    /// `None` if `connections_max` connections are already registered.
    pub fn register(&self, session: &Session, connections_max: usize) -> Option<CancelKey> {
        let mut connections = self.connections.lock();
        if connections.len() >= connections_max {
            return None;
        }

        let (process, secret) = (session.process(), rand::random());
        connections.insert(process, Slot { secret, backend: session.backend() });
        Some(CancelKey { cancels: self.clone(), process, secret })
    }

    /// As in PostgreSQL, the client does not learn whether the key was valid.
    pub fn cancel(&self, process: i32, secret: i32) {
        if let Some(slot) = self.connections.lock().get(&process)
            && slot.secret == secret
        {
            slot.backend.cancel();
        }
    }
}

impl Drop for CancelKey {
    fn drop(&mut self) {
        self.cancels.connections.lock().remove(&self.process);
    }
}
