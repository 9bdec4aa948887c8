//! Decides when to ask the column cache to write columnar files (*chunks*) for a table or view.
//!
//! Chunks make scans fast, but writing them is expensive, and many relations are never scanned. A chunk cannot be
//! modified either, so the later changes of its rows collect in a *log* in memory. Work is therefore requested only for
//! a reason:
//!
//! - `note_scan`: a query scans the relation, and new chunks would make the next scan faster.
//! - `notice_load`: a table has gained many rows, as when a source first copies it.
//! - `maintain`: the logs are large, or the cache has files that are no longer used.
//!
//! For example, a view with a million rows gets no chunks while it is only updated. Its first full scan reads the
//! key-value store, and requests chunks. The thread of the cache then writes them (`work.rs`) for the next scan.
//!
//! The methods belong to `RelationChunks`, which divides the keys of one relation into `ranges`, each with its own
//! chunks and log. Scans call the first method, and the job that maintains the relation calls the other two.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use daybook_table::column_cache::{CachedRelation, ChunkSet, SetIdentity, WorkStatus};

use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::state::chunks::RelationChunks;
use crate::state::chunks::range_chunks::ChunksById;

/// A load adds at least this fraction of a full chunk. A smaller table is scanned quickly without chunks.
const LOAD_CHUNK_DIVISOR: usize = 2;

impl RelationChunks {
    /// Gives up chunks until the logs fit into `bytes_max`, and requests the work that does not wait for a scan. The
    /// caller must hold no lock.
    pub fn maintain(self: &Arc<Self>, shared: &Arc<StoredRelation>, bytes_max: usize) {
        let mut ranges = self.ranges.lock();
        let has_dropped = ranges.limit_memory(bytes_max);
        let has_large_logs = ranges.has_large_logs();
        drop(ranges);

        let has_unused = self.has_unused_chunks.fetch_or(has_dropped, Ordering::AcqRel) || has_dropped;
        if !has_large_logs && !has_unused {
            return;
        }

        // Most relations never have chunks, and need no set.
        let Some(relation) = cached_relation(shared) else { return };
        if !has_large_logs && !self.cache.sets().iter().any(|set| set.identity().relation == relation) {
            return self.has_unused_chunks.store(false, Ordering::Release);
        }

        match self.cache_files(shared) {
            Some(set) => self.request(shared, &set),
            // Without a set, the logs cannot be written to files. The limit 0 frees them by giving up all chunks.
            None if has_large_logs => _ = self.ranges.lock().limit_memory(0),
            None => {}
        }
    }

    /// If a table has gained many rows, requests the work that writes its chunks when that load has ended. The caller must
    /// hold no lock.
    pub fn notice_load(self: &Arc<Self>, shared: &Arc<StoredRelation>) {
        let options = self.cache.options();
        if !shared.is_table || options.is_immediate {
            return;
        }

        let mut ranges = self.ranges.lock();
        let rows = ranges.rows();
        let has_begun = ranges.load.has_begun(rows, options.chunk_rows.div_ceil(LOAD_CHUNK_DIVISOR));
        drop(ranges);

        if has_begun && let Some(set) = self.cache_files(shared) {
            self.ranges.lock().load.observe(rows, Instant::now());
            self.request(shared, &set);
        }
    }

    /// Requests the work that would make the next scan faster. The caller must hold no lock.
    pub(crate) fn note_scan(self: &Arc<Self>, shared: &Arc<StoredRelation>, set: &ChunkSet) {
        set.note_scan();
        let mut ranges = self.ranges.lock();
        ranges.note_scan();
        let is_due = ranges.next_task(&ChunksById::of(set), set.rows_min()).is_some();
        drop(ranges);

        if is_due {
            self.request(shared, set);
        }
    }

    fn request(self: &Arc<Self>, shared: &Arc<StoredRelation>, set: &ChunkSet) {
        let chunks = Arc::downgrade(self);
        let shared = Arc::downgrade(shared);
        set.request(move |set| match chunks.upgrade().zip(shared.upgrade()) {
            Some((chunks, shared)) => chunks.work(&shared, set),
            None => Ok(WorkStatus::Done),
        });
    }

    /// `None` if the relation cannot use the cache now. That includes rows which may have an erased record.
    pub(crate) fn cache_files(&self, shared: &StoredRelation) -> Option<ChunkSet> {
        if self.cache.options().disk_bytes_max == 0 {
            return None;
        }

        let relation = cached_relation(shared)?;
        let catalog = shared.shard.catalog();
        let topics = self.inputs.iter().map(|input| input.topics(&catalog).ok());
        let mut topics = topics.collect::<Option<Vec<_>>>()?.concat();
        topics.sort_unstable();
        topics.dedup();

        let erasures = shared.shard.erasures();
        let erased_to = topics.iter().map(|topic| erasures.last_of(*topic)).max().unwrap_or_default();
        // The rows do not reflect the last erasure of an input yet, so new chunks would copy erased values.
        if self.erased.unwrap_or_else(|| shared.registration.free_of_erased_up_to()) < erased_to {
            return None;
        }

        let version = Bytes::copy_from_slice(&shared.links().origin.0.to_be_bytes());
        self.cache.set(&SetIdentity { relation, version, topics, erased_to }, &self.schema)
    }
}

/// `None` unless the relation is the one that has its name now.
fn cached_relation(shared: &StoredRelation) -> Option<CachedRelation> {
    let links = shared.links();
    links.id.filter(|_| matches!(links.role, Role::Current { .. })).map(CachedRelation::Definition)
}
