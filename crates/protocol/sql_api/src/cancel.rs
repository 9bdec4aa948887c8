//! Implements PostgreSQL's cancel requests, and limits the number of SQL connections.
//!
//! A connection is busy while its statement runs. So a client cancels by opening a second connection, and sending the
//! secret *cancel key* that the first one was given. The map from keys to connections has an entry for every session,
//! so it also enforces the limits for the server and for each user.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_auth::Limit;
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
    user: String,
    backend: Arc<Backend>,
}

/// A connection's registration, removed on drop.
#[derive(Debug)]
pub struct CancelKey {
    cancels: Cancels,
    pub process: i32,
    pub secret: i32,
}

/// The limit that a new connection would exceed.
#[derive(Clone, Copy, Debug)]
pub enum Full {
    Listener,
    /// The user has this many connections.
    ShareOfUser(usize),
    /// The `CONNECTION LIMIT` of the user or its role.
    LimitOfRole(usize),
}

impl Cancels {
    /// Registers a connection and returns its cancel key, unless a limit is reached. `user` may have `share_percent` of
    /// the connections that other users leave of `connections_max`, and at least one.
    pub fn register(
        &self,
        session: &Session,
        user: &str,
        connections_max: usize,
        share_percent: usize,
    ) -> Result<CancelKey, Full> {
        let mut connections = self.connections.lock();
        if connections.len() >= connections_max {
            return Err(Full::Listener);
        }

        let own = connections.values().filter(|slot| slot.user == user).count();
        if let Some(max) = session.limits().get(Limit::Connections).filter(|max| own >= *max) {
            return Err(Full::LimitOfRole(max));
        }
        let left_by_others = connections_max - (connections.len() - own);
        if own >= (left_by_others * share_percent / 100).max(1) {
            return Err(Full::ShareOfUser(own));
        }

        let process = session.process();
        let secret = rand::random();
        connections.insert(process, Slot { secret, user: user.to_owned(), backend: session.backend() });
        Ok(CancelKey { cancels: self.clone(), process, secret })
    }

    /// Cancels the running statement of the connection with this key. As in PostgreSQL, the client does not learn
    /// whether the key was valid.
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
