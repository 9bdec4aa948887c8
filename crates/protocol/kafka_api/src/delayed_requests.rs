//! What a connection knows about the time at which its transactional requests were sent (decision 149).
//!
//! A client sends such a request only after the previous one on that connection was answered. So every entry that was applied
//! at that answer, or when the connection was accepted, is older than the request, however long the network has delayed it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use daybook_handle::ShardHandle;
use daybook_types::Lsn;

/// Belongs to one connection, whose transactional requests are handled one at a time.
#[derive(Debug, Default)]
pub(crate) struct DelayedRequests {
    seen: AtomicU64,
    must_close: AtomicBool,
}

impl DelayedRequests {
    /// Creates the state of a connection that has just been accepted, starting at the shard's applied LSN.
    pub fn new(shard: &ShardHandle) -> Self {
        Self { seen: AtomicU64::new(shard.applied().0), must_close: AtomicBool::new(false) }
    }

    /// An entry that was applied before the client sent the current request.
    pub fn seen(&self) -> Lsn {
        Lsn(self.seen.load(Ordering::Relaxed))
    }

    /// Records that apply has decided a request, which is answered next.
    pub fn note_answer(&self, shard: &ShardHandle) {
        self.seen.store(shard.applied().0, Ordering::Relaxed);
    }

    /// Ends the connection after the current answer.
    pub fn close(&self) {
        self.must_close.store(true, Ordering::Relaxed);
    }

    pub fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }
}
