//! Decides when to ask the column cache to write columnar files (*chunks*) for a table or view.
//!
//! Chunks make scans fast, but writing them is expensive, and many relations are never scanned. A chunk cannot be
//! modified either, so the later changes of its rows collect in a *log* in memory. Work is therefore requested only for
//! a reason:
//!
//! - `note_scan`: a query scans the relation, and new chunks would make the next scan faster.
//! - `notice_load`: a table has gained many rows, as when a source first copies it.
//! - `maintain`: the logs are large, or the cache has files that are no longer used.
//! - `keep_indexes`: the relation has search indexes, which are a part of its chunks.
//!
//! For example, a view with a million rows gets no chunks while it is only updated. Its first full scan reads the
//! key-value store, and requests chunks. The thread of the cache then writes them (`work.rs`) for the next scan.
//!
//! The methods belong to `RelationChunks`, which divides the keys of one relation into `ranges`, each with its own
//! chunks and log. Scans call the first method, and the job that maintains the relation calls the others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_table::column_cache::{CacheError, CachedRelation, ChunkSet, SearchIndex, SetIdentity, WorkStatus};

use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::state::chunks::RelationChunks;
use crate::state::chunks::range_chunks::ChunksById;

/// A load adds at least this fraction of a full chunk. A smaller table is scanned quickly without chunks.
const LOAD_CHUNK_DIVISOR: usize = 2;
/// Or it adds rows of this size together.
const LOAD_BYTES_MIN: u64 = 16 << 20;
/// Rows of this size together are worth a chunk, however few they are.
const CHUNK_BYTES_MIN: u64 = 4 << 20;
/// So are this many rows with a search index. Each takes as long to search as a hundred others to scan.
const INDEXED_ROWS_MIN: usize = 32;

/// The stored rows of a relation.
#[derive(Default)]
struct Size {
    rows: u64,
    bytes: u64,
}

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

        let size = Size::of(shared);
        let added_min = options.chunk_rows.div_ceil(LOAD_CHUNK_DIVISOR);
        let added_min = size.rows_in(LOAD_BYTES_MIN).map_or(added_min, |rows| rows.clamp(1, added_min));

        let mut ranges = self.ranges.lock();
        let rows = ranges.rows();
        let has_begun = ranges.load.has_begun(rows, added_min);
        drop(ranges);

        if has_begun && let Some(set) = self.cache_files(shared) {
            self.ranges.lock().load.observe(rows, size.bytes, Instant::now());
            // The work itself waits for the end of the load.
            set.request_after(Duration::ZERO, self.next_work(shared));
        }
    }

    /// Requests the work that would make the next scan faster. The caller must hold no lock.
    pub(crate) fn note_scan(self: &Arc<Self>, shared: &Arc<StoredRelation>, set: &ChunkSet) {
        set.note_scan();
        self.ranges.lock().note_scan();
        self.request_if_due(shared, set);
    }

    /// Requests the work for search indexes if these have changed, or with `is_periodic` if there are any. The caller must
    /// hold no lock.
    pub fn keep_indexes(self: &Arc<Self>, shared: &Arc<StoredRelation>, is_periodic: bool) {
        let links = shared.links();
        let wanted = || links.search_indexes.iter().filter(|index| index.fits(&self.schema));
        let is_same = self.ranges.lock().indexes.iter().map(|own| own.id).eq(wanted().map(|index| index.id));
        if is_same && (links.search_indexes.is_empty() || !is_periodic) {
            return;
        }

        let Some(set) = self.cache_files(shared) else { return };
        let wanted = Vec::from_iter(wanted().cloned());
        set.set_has_indexes(!wanted.is_empty());
        self.ranges.lock().want_indexes(&wanted);
        self.request_if_due(shared, &set);
    }

    /// The share of the rows that has all `indexes` or is too small to need them, and the size of these.
    pub fn coverage(&self, shared: &StoredRelation, indexes: &[Arc<SearchIndex>]) -> Option<(f64, u64)> {
        let set = self.cache_files(shared)?;
        let rows_min = INDEXED_ROWS_MIN.min(set.rows_min());
        let ranges = self.ranges.lock();
        let chunks = ChunksById::of(&set);

        let mut lacking = 0;
        let mut bytes = 0;
        for range in &ranges.all {
            let base = range.chunks.and_then(|ids| chunks.find(ids)).map(|own| own.base);
            let own = base.and_then(|base| indexes.iter().map(|index| base.index_bytes(index)).sum::<Option<u64>>());
            bytes += own.unwrap_or(0);
            lacking += if own.is_none() && range.row_count() >= rows_min { range.row_count() } else { 0 };
        }
        Some((1.0 - lacking as f64 / ranges.rows().max(1) as f64, bytes))
    }

    /// The fewest rows for which a range gets a base. The caller must hold no lock.
    pub(super) fn rows_min(&self, shared: &StoredRelation, set: &ChunkSet) -> usize {
        let by_size = Size::of(shared).rows_in(CHUNK_BYTES_MIN);
        let by_size = by_size.filter(|_| self.ranges.lock().indexes.is_empty()).unwrap_or(0);
        by_size.max(INDEXED_ROWS_MIN).min(set.rows_min())
    }

    fn request_if_due(self: &Arc<Self>, shared: &Arc<StoredRelation>, set: &ChunkSet) {
        let rows_min = self.rows_min(shared, set);
        let is_due = self.ranges.lock().next_task(&ChunksById::of(set), rows_min).is_some();
        if is_due {
            self.request(shared, set);
        }
    }

    fn request(self: &Arc<Self>, shared: &Arc<StoredRelation>, set: &ChunkSet) {
        set.request(self.next_work(shared));
    }

    fn next_work(
        self: &Arc<Self>,
        shared: &Arc<StoredRelation>,
    ) -> impl FnMut(&ChunkSet) -> Result<WorkStatus, CacheError> + use<> {
        let chunks = Arc::downgrade(self);
        let shared = Arc::downgrade(shared);
        move |set| match chunks.upgrade().zip(shared.upgrade()) {
            Some((chunks, shared)) => chunks.work(&shared, set),
            None => Ok(WorkStatus::Done),
        }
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

impl Size {
    fn of(shared: &StoredRelation) -> Self {
        let state = shared.states.recent();
        state.map(|state| Self { rows: state.result.count(), bytes: state.result.total_bytes() }).unwrap_or_default()
    }

    /// How many average rows have these `bytes`. `None` without rows.
    fn rows_in(&self, bytes: u64) -> Option<usize> {
        bytes.saturating_mul(self.rows).checked_div(self.bytes).map(|rows| rows as usize)
    }
}

/// `None` unless the relation is the one that has its name now.
fn cached_relation(shared: &StoredRelation) -> Option<CachedRelation> {
    let links = shared.links();
    links.id.filter(|_| matches!(links.role, Role::Current { .. })).map(CachedRelation::Definition)
}
