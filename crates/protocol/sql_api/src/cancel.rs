//! Cancel requests: maps cancel keys to connections.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// All connections whose running statement can be canceled. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Cancels {
    connections: Arc<Mutex<HashMap<i32, Slot>>>,
}

#[derive(Debug)]
struct Slot {
    secret: i32,
    cancel: watch::Sender<()>,
}

/// A connection's registration, removed on drop.
#[derive(Debug)]
pub struct CancelKey {
    cancels: Cancels,
    pub process: i32,
    pub secret: i32,
    pub cancelled: watch::Receiver<()>,
}

impl Cancels {
    /// `process` is the connection's unique number.
    pub fn register(&self, process: i32) -> CancelKey {
        let (cancel, cancelled) = watch::channel(());
        let secret = rand::random();
        self.connections.lock().insert(process, Slot { secret, cancel });
        CancelKey { cancels: self.clone(), process, secret, cancelled }
    }

    /// As in PostgreSQL, the client does not learn whether the key was valid.
    pub fn cancel(&self, process: i32, secret: i32) {
        if let Some(slot) = self.connections.lock().get(&process)
            && slot.secret == secret
        {
            slot.cancel.send_replace(());
        }
    }
}

impl Drop for CancelKey {
    fn drop(&mut self) {
        self.cancels.connections.lock().remove(&self.process);
    }
}
