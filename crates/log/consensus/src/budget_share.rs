//! Divides limits of memory and disk among the replicas of data shards in one process.
//!
//! A member can hold up to 64 replicas, and each runs the same code as shard 0. If each had the full limits, memory
//! would grow with their number. So they share one set: with 8 replicas, a cache of 16 MiB becomes 2 MiB for each. The
//! node updates the number when replicas come and go.
//!
//! *Shard 0* is the Raft group of all members. A *data shard* is a further group that stores some of the partitions,
//! and a *replica* is its copy on one member.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook_types::ENTRY_BYTES_MAX;

/// The part of each limit that one shard may use; by default all of it. Clones share the number of shards, which can
/// change while they run.
#[derive(Clone, Debug, Default)]
pub struct BudgetShare(Arc<AtomicUsize>);

impl BudgetShare {
    pub fn set_shards(&self, count: usize) {
        self.0.store(count, Ordering::Relaxed);
    }

    /// The number of shards that divide each limit among them; at least 1.
    pub fn shards(&self) -> usize {
        self.0.load(Ordering::Relaxed).max(1)
    }

    /// One shard's part of `bytes`. Dividing never reduces a limit below the size of a full entry.
    pub fn of(&self, bytes: u64) -> u64 {
        (bytes / self.shards() as u64).max(bytes.min(ENTRY_BYTES_MAX as u64))
    }

    /// [`Self::of`] for a size in memory.
    pub fn of_memory(&self, bytes: usize) -> usize {
        self.of(bytes as u64) as usize
    }
}
