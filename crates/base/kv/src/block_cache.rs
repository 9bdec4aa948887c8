//! The memory in which recently read blocks of sorted files are cached.
//!
//! A process has the *index store*, in which checkpoints save their state, and a store for each of possibly thousands
//! of views. With a cache for each, memory would grow with their number. So they share one, with one limit.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fjall::{Config, Database};
use lsm_tree::Cache;

/// A cache of blocks. Clones share the memory and its limit.
#[derive(Clone)]
pub struct BlockCache(Arc<Cache>);

impl BlockCache {
    pub fn new(bytes_max: u64) -> Self {
        Self(Arc::new(Cache::with_capacity_bytes(bytes_max)))
    }

    /// A number under which a file can cache its blocks. The engine counts its own numbers from zero upwards.
    pub(crate) fn unused_key() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(u64::MAX);
        NEXT.fetch_sub(1, Ordering::Relaxed)
    }

    pub(crate) fn blocks(&self) -> Arc<Cache> {
        Arc::clone(&self.0)
    }

    /// Opens a database that uses this cache. The keys of blocks include a number that is unique in the process.
    pub(crate) fn open(&self, mut config: Config) -> fjall::Result<Database> {
        config.cache = self.blocks();
        Database::open(config)
    }
}

impl Default for BlockCache {
    fn default() -> Self {
        Self::new(16 * 1024 * 1024)
    }
}

impl fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockCache").field("bytes", &self.0.size()).finish()
    }
}
