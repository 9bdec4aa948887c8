//! Divides the one setting for cache memory, `memory.cache_bytes_max`, among the caches of a node.
//!
//! The shares are fixed. The index store cannot resize its cache, and with shares that followed the load, reads could
//! delay writes. The records that are not in segment files yet get the largest, because they determine the peak under a
//! write load. `docs/guides/operations.md` lists the shares.
//!
//! The *index store* is the key-value store in which a checkpoint saves all state other than records. A *segment* is a
//! file with records of one partition.

#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheBudget {
    /// Records that are not in segment files yet.
    pub tail_bytes: u64,
    /// Streams and events that were read recently.
    pub event_bytes: u64,
    /// Blocks of the index store.
    pub block_bytes: u64,
    /// Blocks of the indexes of segments.
    pub segment_index_bytes: u64,
    /// Entries of the index store that are not in table files yet. This is in addition to the shares of the caches.
    pub memtable_bytes: u64,
}

impl CacheBudget {
    pub fn of(bytes: u64) -> Self {
        let percent = |share: u64| bytes.saturating_mul(share) / 100;
        Self {
            tail_bytes: percent(60),
            event_bytes: percent(20),
            block_bytes: percent(15),
            segment_index_bytes: percent(5),
            memtable_bytes: percent(10),
        }
    }
}
