//! [`ColumnCache`], the entry point of the column cache. It keeps one *set* of *chunks* (Parquet files with copies of
//! rows) for each relation, and limits the disk and memory that all of them use. It also deletes a set when its
//! relation is dropped, or when an erasure affects its rows.
//!
//! If the cache is full, a new chunk can evict only those of a relation that was last scanned ten minutes before its
//! own. With plain LRU, a scan of more rows than fit would evict each chunk before its next use. With this rule, some
//! rows stay uncached instead, and no chunk is written again and again.
//!
//! An *erasure* permanently removes chosen records from a topic, so no chunk may keep their rows. The *owner* of a set
//! is the code that knows its relation, and writes its chunks on the background thread (`worker`). A `Membership`
//! identifies the set to which a file belongs, by the identity of its rows and a hash of their types. A `Layout` has
//! the columns of the relation, and the *stored* types that they have in Parquet. Each chunk has a *summary* with its
//! statistics, which stays in memory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use datafusion::arrow::datatypes::SchemaRef;
use daybook_record::erasure_rule::Erasures;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::column_cache::files::{DiskRoom, Files, Size, unless_missing};
use crate::column_cache::set::{Layout, UNSCANNED_FULL_PAUSE};
use crate::column_cache::stored_types::{hash_of_types, stored_schema};
use crate::column_cache::summary::Membership;
use crate::column_cache::worker::Worker;
use crate::column_cache::{CacheError, CacheOptions, CachedRelation, Chunk, ChunkSet, ColumnSource, SetIdentity};

/// A set can evict the chunks of those that were last scanned this long before it.
pub(crate) const EVICTION_AGE: Duration = Duration::from_secs(600);
/// The memory for the summaries of all chunks. It is enough for about 20,000 chunks with 16 columns.
const SUMMARY_BYTES_MAX: u64 = 128 << 20;
/// Sets without chunks do not wake the background thread, so dropped ones are also removed after this many new sets.
const NEW_SETS_PER_CHECK: u64 = 256;

static OFF: LazyLock<CacheOptions> = LazyLock::new(|| CacheOptions { disk_bytes_max: 0, ..CacheOptions::default() });

type Exists = Arc<dyn Fn(&SetIdentity) -> bool + Send + Sync>;

/// A handle to the cached chunks of all relations. Clones are cheap. The default value is a cache that is off.
#[derive(Clone, Default)]
pub struct ColumnCache(Option<Arc<CacheInner>>);

pub(crate) struct CacheInner {
    pub options: Arc<CacheOptions>,
    pub files: Arc<Files>,
    pub worker: Arc<Worker>,
    /// Held while files are added, and during an erasure. It is locked before `sets`.
    pub writing: Mutex<()>,
    sets: Mutex<Sets>,
    exists: Mutex<Option<Exists>>,
    /// How many erasures are done.
    erased: AtomicUsize,
}

#[derive(Default)]
struct Sets {
    by_relation: BTreeMap<CachedRelation, ChunkSet>,
    erasures: Arc<Erasures>,
    created: u64,
}

/// What the cache has of one relation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    pub rows: u64,
    pub bytes: u64,
}

impl ColumnCache {
    /// Loads the chunks that `dir` has, or deletes them if the budget is 0. Blocks.
    ///
    /// # Errors
    /// If `dir` can have files that the cache can neither use nor delete, and which an erasure would therefore miss.
    pub fn open(dir: PathBuf, options: CacheOptions) -> io::Result<Self> {
        if options.disk_bytes_max == 0 {
            return unless_missing(fs::remove_dir_all(dir)).map(|()| Self(None));
        }

        let inner = Arc::new(CacheInner {
            files: Arc::new(Files::new(dir, options.memory_bytes_max)),
            options: Arc::new(options),
            worker: Arc::default(),
            writing: Mutex::default(),
            sets: Mutex::default(),
            exists: Mutex::default(),
            erased: AtomicUsize::new(0),
        });
        inner.load()?;

        // The budget can be smaller than in the previous run.
        inner.evict(|_| true, || inner.fits(Size::default(), Size::default()));
        Worker::start(&inner)?;
        Ok(Self(Some(inner)))
    }

    pub fn options(&self) -> &CacheOptions {
        self.0.as_ref().map_or(&*OFF, |inner| &*inner.options)
    }

    /// The set of `identity.relation`, which is empty at first. An identity names all that the rows depend on, such as
    /// the definition of the columns and the last erasure that they reflect. If the existing chunks have another
    /// identity or other types, they are deleted. This needs no disk access otherwise, so call it for each scan.
    ///
    /// `None` if the cache is off, if a column has a type that it cannot store, or if one of the topics has an erasure
    /// after `identity.erased_to`.
    pub fn set(&self, identity: &SetIdentity, schema: &SchemaRef) -> Option<ChunkSet> {
        let inner = self.0.as_ref()?;
        let stored = stored_schema(schema)?;
        let membership =
            Membership { origin: inner.origin(), identity: identity.clone(), types: hash_of_types(&stored) };

        let mut sets = inner.sets.lock();
        if is_erased(identity, &sets.erasures) {
            return None;
        }
        let layout = Layout { schema: Arc::clone(schema), stored };
        if let Some(set) = sets.by_relation.get(&identity.relation).filter(|set| *set.0.membership == membership) {
            set.set_layout(layout);
            return Some(set.clone());
        }

        let set = ChunkSet::new(membership, inner);
        set.set_layout(layout);
        let earlier = sets.by_relation.insert(identity.relation.clone(), set.clone());
        sets.created += 1;
        if sets.created.is_multiple_of(NEW_SETS_PER_CHECK) {
            inner.worker.request_check();
        }

        // An erasure must not find the earlier set missing while that still accepts chunks.
        earlier.inspect(ChunkSet::delete);
        Some(set)
    }

    /// Keeps the chunks of `relation` across a migration: gives them the schema `new`, if they have the schema `old`.
    /// `sources` says for each column of `new` where its values come from. No file changes, so after a restart the
    /// files have the wrong types, and are deleted.
    pub fn adapt(&self, relation: &CachedRelation, [old, new]: [SchemaRef; 2], sources: &[ColumnSource]) {
        assert_eq!(sources.len(), new.fields().len(), "each column has a source");
        let Some(inner) = &self.0 else { return };
        let Some((old_stored, stored)) = stored_schema(&old).zip(stored_schema(&new)) else { return };

        let mut sets = inner.sets.lock();
        let found = sets.by_relation.get_mut(relation);
        let Some(earlier) = found.filter(|set| set.0.membership.types == hash_of_types(&old_stored)) else { return };

        let membership = Membership { types: hash_of_types(&stored), ..Membership::clone(&earlier.0.membership) };
        let set = ChunkSet::new(membership, inner);
        set.set_layout(Layout { schema: new, stored });
        earlier.scanned_at().into_iter().for_each(|time| set.note_scan_at(time));

        let chunks = earlier.close().iter().map(|chunk| chunk.adapted(&set, &old_stored, sources)).collect();
        set.exchange(&[], chunks).expect("a new set is not deleted");
        *earlier = set;
    }

    /// All sets, including those that were loaded from disk and have not been used since.
    pub fn sets(&self) -> Vec<ChunkSet> {
        self.0.as_ref().map(|inner| inner.all()).unwrap_or_default()
    }

    /// Reports what the cache holds of `relation`. `None` if the cache is off.
    pub fn usage(&self, relation: &CachedRelation) -> Option<CacheUsage> {
        let set = self.0.as_ref()?.sets.lock().by_relation.get(relation).cloned();
        let chunks = set.map(|set| set.chunks()).unwrap_or_default();
        let rows = chunks.iter().map(|chunk| chunk.rows() as u64).sum();
        Some(CacheUsage { rows, bytes: chunks.iter().map(Chunk::bytes).sum() })
    }

    /// Deletes all files that can have rows from before one of `erasures`, and refuses such chunks from now on. Blocks.
    pub fn erase(&self, erasures: &Arc<Erasures>) -> io::Result<()> {
        let Some(inner) = &self.0 else { return Ok(()) };
        if erasures.iter().len() <= inner.erased.load(Ordering::Acquire) {
            return Ok(());
        }

        let _writing = inner.writing.lock();
        inner.sets.lock().erasures = Arc::clone(erasures);
        inner.delete_sets(|identity| is_erased(identity, erasures));
        inner.remove_dropped();
        inner.files.remove_durably(|identity| is_erased(identity, erasures))?;

        inner.erased.store(erasures.iter().len(), Ordering::Release);
        Ok(())
    }

    /// Registers a test for dropped relations. The sets for which `exists` returns false are deleted within a few
    /// seconds.
    pub fn keep_only(&self, exists: impl Fn(&SetIdentity) -> bool + Send + Sync + 'static) {
        if let Some(inner) = &self.0 {
            *inner.exists.lock() = Some(Arc::new(exists));
        }
    }

    /// Deletes the sets that the test of [`Self::keep_only`] rejects, without the usual delay. Blocks.
    pub fn remove_dropped(&self) {
        self.0.iter().for_each(|inner| inner.remove_dropped());
    }

    /// Deletes chunks of `bytes` in total, for a view that needs the disk. If the cache is smaller, it keeps all chunks and
    /// returns false. Blocks.
    pub fn release_disk(&self, bytes: u64) -> bool {
        let Some(inner) = &self.0 else { return false };
        let Some(kept_bytes) = inner.files.total().disk_bytes.checked_sub(bytes) else { return false };
        inner.evict(|_| true, || inner.files.total().disk_bytes <= kept_bytes)
    }

    /// Ends all requested work, and releases what it and [`Self::keep_only`] refer to. Blocks.
    pub fn stop_work(&self) {
        if let Some(inner) = &self.0 {
            *inner.exists.lock() = None;
            inner.worker.clear();
        }
    }
}

impl CacheInner {
    /// Evicts chunks until `needed` fits in place of `freed`. The caller holds `writing`.
    pub fn make_room(&self, set: &ChunkSet, needed: Size, freed: Size) -> Result<(), CacheError> {
        let is_free = |room: DiskRoom| room.free_bytes + freed.disk_bytes >= room.reserved_bytes + needed.disk_bytes;
        let fits = || self.fits(needed, freed) && self.disk_room().is_none_or(is_free);

        let scanned_at = set.scanned_at();
        let is_older = |other: &ChunkSet| match (other.scanned_at(), scanned_at) {
            (Some(other), Some(own)) => other + EVICTION_AGE <= own,
            (other, own) => other < own,
        };
        if self.evict(is_older, fits) { Ok(()) } else { Err(CacheError::Full) }
    }

    /// The periodic work: drops unused hot columns, deletes the sets of dropped relations, and evicts chunks if the disk is nearly full. Records
    /// need the disk more than chunks do.
    pub fn check(&self) {
        self.files.hot.drop_idle(Instant::now());
        self.remove_dropped();
        self.evict(|_| true, || self.disk_room().is_none_or(|room| room.free_bytes >= room.reserved_bytes / 2));
    }

    fn disk_room(&self) -> Option<DiskRoom> {
        self.files.disk_room(self.options.reserved_bytes_max)
    }

    fn load(self: &Arc<Self>) -> io::Result<()> {
        let mut loaded: BTreeMap<CachedRelation, (ChunkSet, Vec<Chunk>)> = BTreeMap::new();
        for found in self.files.find(self.origin())? {
            // After a crash, a relation can have chunks of several identities. The newest file has the last one.
            let entry = loaded.entry(found.membership.identity.relation.clone());
            let (set, chunks) = entry.or_insert_with(|| (ChunkSet::new(found.membership.clone(), self), Vec::new()));

            let size = Size::of(found.file_bytes, &found.summary);
            if *set.0.membership == found.membership {
                self.files.register(found.id, &set.0.membership, size);
                chunks.push(Chunk::new(found.id, found.summary, size, set));
            } else {
                self.files.register(found.id, &Arc::new(found.membership), size);
                self.files.remove(found.id);
            }
        }

        for (relation, (set, chunks)) in loaded {
            set.exchange(&[], chunks).map_err(io::Error::other)?;
            self.sets.lock().by_relation.insert(relation, set);
        }
        Ok(())
    }

    /// Each file stores this hash. A file with another one is deleted when the cache is opened.
    fn origin(&self) -> u64 {
        xxh3_64(self.options.origin.as_bytes())
    }

    fn all(&self) -> Vec<ChunkSet> {
        self.sets.lock().by_relation.values().cloned().collect()
    }

    fn fits(&self, needed: Size, freed: Size) -> bool {
        let total = self.files.total().plus(needed).minus(freed);
        total.disk_bytes <= self.options.disk_bytes_max && total.memory_bytes <= SUMMARY_BYTES_MAX
    }

    /// Deletes chunks until `is_enough`, beginning with the set that was scanned least recently. Returns `is_enough`.
    fn evict(&self, is_evictable: impl Fn(&ChunkSet) -> bool, is_enough: impl Fn() -> bool) -> bool {
        if is_enough() {
            return true;
        }

        let mut sets = Vec::from_iter(self.all().into_iter().filter(is_evictable));
        sets.sort_by_cached_key(ChunkSet::scanned_at);
        for set in sets {
            let mut chunks = set.chunks().to_vec();
            chunks.sort_by_key(Chunk::id);
            for chunk in chunks {
                // Otherwise its owner would write the chunk again at once.
                set.pause_work(UNSCANNED_FULL_PAUSE);
                set.remove(&[chunk]);
                metrics::counter!("daybook_column_cache_evicted_chunks_total").increment(1);
                if is_enough() {
                    return true;
                }
            }
        }
        false
    }

    fn remove_dropped(&self) {
        let Some(exists) = self.exists.lock().clone() else { return };
        self.delete_sets(|identity| !exists(identity));
    }

    /// `is_deleted` is called without a lock.
    fn delete_sets(&self, is_deleted: impl Fn(&SetIdentity) -> bool) {
        for set in self.all().into_iter().filter(|set| is_deleted(set.identity())) {
            set.delete();
            let mut sets = self.sets.lock();
            let relation = &set.identity().relation;
            if sets.by_relation.get(relation).is_some_and(ChunkSet::is_deleted) {
                sets.by_relation.remove(relation);
            }
        }
    }
}

fn is_erased(identity: &SetIdentity, erasures: &Erasures) -> bool {
    identity.topics.iter().any(|topic| erasures.last_of(*topic) > identity.erased_to)
}

impl Drop for CacheInner {
    fn drop(&mut self) {
        self.worker.close();
    }
}

impl fmt::Debug for ColumnCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ColumnCache").field(self.options()).finish()
    }
}
