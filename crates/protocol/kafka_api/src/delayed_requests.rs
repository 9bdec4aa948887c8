//! Keeps a delayed request of a transactional producer from affecting its next transaction.
//!
//! Without KIP-890, as in librdkafka, all transactions of a producer have the same id and epoch. So an EndTxn request
//! does not say which transaction it ends. Suppose that the network delays such a request:
//!
//! 1. The producer sends EndTxn on connection 1, whose last transactional request was answered at LSN 40.
//! 2. It gets no answer, and repeats the request on connection 2. The transaction commits at LSN 50.
//! 3. It begins its next transaction, and writes half of the records.
//! 4. The first EndTxn arrives. Without a check, it would commit that half.
//!
//! A client sends a transactional request only after the previous one on that connection was answered. So each
//! connection remembers the LSN that was applied at its last such answer, or when it was accepted. The handlers put
//! this LSN into their commands as `seen`, and apply refuses a command if the producer has ended a transaction after
//! it. In step 4, `seen` is 40 and the end was at 50, so the request is refused. A client that still waits for the
//! answer repeats the request, and then succeeds.
//!
//! AddPartitionsToTxn and AddOffsetsToTxn are checked in the same way. TxnOffsetCommit is compared with the producer's
//! last TxnOffsetCommit instead. See `docs/design/kafka.md`.
//!
//! An *LSN* is the number of an entry in the replicated log, and *apply* is the step that executes committed entries in
//! order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use daybook_handle::ShardHandle;
use daybook_types::Lsn;

/// The LSN that dates the next transactional request of one connection. Such requests are handled one at a time.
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

    /// The LSN of an entry that was certainly applied before the client sent the current request.
    pub fn seen(&self) -> Lsn {
        Lsn(self.seen.load(Ordering::Relaxed))
    }

    /// Call this after apply has decided a transactional request, and before its answer is sent.
    pub fn note_answer(&self, shard: &ShardHandle) {
        self.seen.store(shard.applied().0, Ordering::Relaxed);
    }

    /// Ends the connection after the current answer. Further copies of a refused EndTxn can follow on it, and would
    /// pass the check.
    pub fn close(&self) {
        self.must_close.store(true, Ordering::Relaxed);
    }

    pub fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }
}
