//! [`ChunkSet`], the cached chunks of one relation. A *chunk* is an immutable Parquet file with copies of some rows.
//!
//! The code that knows the relation is the *owner* of the set. It lists the chunks for a scan, requests background work
//! that writes missing ones, and replaces outdated ones. The cache can remove any chunk at any time.
//!
//! A [`SetIdentity`] names everything on which all rows of the set depend, such as the definition of the columns and
//! the last erasure. If the owner asks for the set with another identity, all its chunks are deleted.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_command::DefinitionId;
use daybook_types::codec::Codec;
use daybook_types::{Lsn, TopicId};
use parking_lot::Mutex;

use crate::column_cache::cache::CacheInner;
use crate::column_cache::files::{Files, Size};
use crate::column_cache::search::KnownDocuments;
use crate::column_cache::summary::Membership;
use crate::column_cache::{CacheError, CacheOptions, Chunk, ChunkWriter, NewChunk, WorkStatus};

/// How long requests are ignored after the rows could not be read, and after other failures.
const SOURCE_PAUSE: Duration = Duration::from_secs(5);
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// How long requests are ignored after the cache was full. A set that is not scanned cannot evict others, so another
/// attempt would most likely fail too. A scan shortens the pause.
pub(crate) const UNSCANNED_FULL_PAUSE: Duration = Duration::from_secs(3600);

/// What the rows of a set belong to. The set is deleted when that is dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub enum CachedRelation {
    /// A table or a materialized view.
    #[codec(tag = 0)]
    Definition(DefinitionId),
    /// The records or events of a topic. The text distinguishes the relations over one topic.
    #[codec(tag = 1)]
    Topic(TopicId, String),
}

/// Everything that the rows of all chunks of a set depend on.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct SetIdentity {
    pub relation: CachedRelation,
    /// Chosen by the owner: the definition of the columns, the state of a view, and so on.
    pub version: Bytes,
    /// The existing topics from which the rows come, also through other views. Deleting one deletes the set.
    pub topics: Vec<TopicId>,
    /// The last erasure in `topics` that the rows reflect, or `Lsn(0)`. Determine it before reading any row. A later
    /// erasure deletes the set, and makes its writers fail.
    pub erased_to: Lsn,
}

/// A handle to the chunks of one relation. Clones are cheap. After the set was deleted, it has no chunks and accepts
/// none.
#[derive(Clone)]
pub struct ChunkSet(pub(crate) Arc<SetInner>);

pub(crate) struct SetInner {
    pub membership: Arc<Membership>,
    pub files: Arc<Files>,
    pub options: Arc<CacheOptions>,
    pub known_documents: OnceLock<KnownDocuments>,
    cache: Weak<CacheInner>,
    state: Mutex<SetState>,
    /// Held while a caller does the work of its request.
    immediate_work: Mutex<()>,
}

#[derive(Default)]
struct SetState {
    chunks: Arc<Vec<Chunk>>,
    /// `None` for a set from disk, until its owner asks for it.
    layout: Option<Layout>,
    scanned_at: Option<Instant>,
    has_indexes: bool,
    /// When the last work has failed, and how long requests are ignored after that.
    failure: Option<(Instant, Duration)>,
    is_deleted: bool,
}

/// The columns of the relation, and the same columns with the names and types that they have in the Parquet files.
#[derive(Clone)]
pub(crate) struct Layout {
    pub schema: SchemaRef,
    pub stored: SchemaRef,
}

impl ChunkSet {
    pub fn identity(&self) -> &SetIdentity {
        &self.0.membership.identity
    }

    /// The number of rows in a full chunk.
    pub fn chunk_rows(&self) -> usize {
        self.0.options.chunk_rows
    }

    /// The fewest rows for which a chunk should be written or requested: a sixteenth of a full chunk, and at least 1.
    pub fn rows_min(&self) -> usize {
        (self.chunk_rows() / 16).max(1)
    }

    /// The current chunks, in no order. Any chunk can disappear at any time (eviction, damage), so expect gaps. After a
    /// crash, replaced chunks can exist again beside their replacements, so expect overlaps too.
    pub fn chunks(&self) -> Arc<Vec<Chunk>> {
        Arc::clone(&self.0.state.lock().chunks)
    }

    /// Records that a query needs these rows. If the cache is full, the sets that no query needs lose their chunks.
    pub fn note_scan(&self) {
        self.note_scan_at(Instant::now());
    }

    /// A set with search indexes always counts as just scanned, so no other set evicts its chunks.
    pub fn set_has_indexes(&self, has_indexes: bool) {
        self.0.state.lock().has_indexes = has_indexes;
    }

    /// Has the background thread call `work` until it returns [`WorkStatus::Done`] or fails. One call should write about
    /// one chunk, because all sets take turns. A set has one work at a time: a request replaces the earlier one after
    /// the current call. Requests are ignored for some time after a failure, such as a full cache.
    ///
    /// With the option `is_immediate`, which only tests set, the calling thread does the work. So request before
    /// calling [`Self::chunks`], and hold no lock.
    pub fn request(&self, work: impl FnMut(&ChunkSet) -> Result<WorkStatus, CacheError> + Send + 'static) {
        self.request_after(super::worker::REQUEST_DELAY, work);
    }

    /// Like [`Self::request`], for a caller that knows when the work is due.
    pub fn request_after(
        &self,
        delay: Duration,
        mut work: impl FnMut(&ChunkSet) -> Result<WorkStatus, CacheError> + Send + 'static,
    ) {
        if self.0.options.is_immediate {
            let _working = self.0.immediate_work.lock();
            while !self.is_deleted()
                && matches!(work(self), Ok(WorkStatus::More | WorkStatus::Urgent | WorkStatus::Required))
            {}
        } else if self.accepts_work()
            && let Some(cache) = self.0.cache.upgrade()
        {
            cache.worker.add(self.clone(), Box::new(work), delay);
        }
    }

    /// Begins a chunk, with the schema that was given to [`crate::column_cache::ColumnCache::set`].
    pub fn writer(&self) -> Result<ChunkWriter, CacheError> {
        Ok(ChunkWriter::new(Arc::clone(&self.0.membership), self.layout()?, &self.0.options))
    }

    /// Removes and adds chunks in one step. Removed chunks that the set no longer has are ignored. After an error, the set
    /// is unchanged.
    pub fn replace(&self, removed: &[Chunk], added: Vec<NewChunk>) -> Result<(), CacheError> {
        if added.is_empty() {
            return self.exchange(removed, Vec::new()).map(drop);
        }
        assert!(added.iter().all(|chunk| chunk.membership == self.0.membership), "chunks are added to their own set");

        let cache = self.0.cache.upgrade().ok_or(CacheError::Deleted)?;
        let _writing = cache.writing.lock();
        if self.is_deleted() {
            return Err(CacheError::Deleted);
        }

        let size_of = |chunk: &NewChunk| Size::of(chunk.file.len() as u64, &chunk.summary);
        let held = self.chunks();
        let freed = removed.iter().filter(|chunk| held.contains(chunk)).map(Chunk::size);
        let needed = added.iter().map(size_of).fold(Size::default(), Size::plus);
        cache.make_room(self, needed, freed.fold(Size::default(), Size::plus))?;

        let mut written = Vec::new();
        let result = added.into_iter().try_for_each(|chunk| {
            let id = self.0.files.write(&chunk)?;
            let size = size_of(&chunk);
            written.push(Chunk::new(id, chunk.summary, size, self));
            Ok::<_, CacheError>(())
        });
        let result = result.and_then(|()| self.exchange(removed, written.clone()));
        result.map(drop).inspect_err(|_| written.iter().for_each(Chunk::mark_replaced))
    }

    pub(crate) fn new(membership: Membership, cache: &Arc<CacheInner>) -> Self {
        Self(Arc::new(SetInner {
            membership: Arc::new(membership),
            files: Arc::clone(&cache.files),
            options: Arc::clone(&cache.options),
            known_documents: OnceLock::new(),
            cache: Arc::downgrade(cache),
            state: Mutex::default(),
            immediate_work: Mutex::default(),
        }))
    }

    pub(crate) fn layout(&self) -> Result<Layout, CacheError> {
        self.0.state.lock().layout.clone().ok_or(CacheError::Deleted)
    }

    pub(crate) fn set_layout(&self, layout: Layout) {
        self.0.state.lock().layout = Some(layout);
    }

    /// Returns how many of `removed` the set had. Their files are deleted when no query reads them.
    pub(crate) fn exchange(&self, removed: &[Chunk], added: Vec<Chunk>) -> Result<usize, CacheError> {
        let removed = BTreeSet::from_iter(removed.iter().map(Chunk::id));
        let mut state = self.0.state.lock();
        if state.is_deleted {
            return Err(CacheError::Deleted);
        }

        let (gone, mut kept): (Vec<_>, Vec<_>) =
            state.chunks.iter().cloned().partition(|chunk| removed.contains(&chunk.id()));
        gone.iter().for_each(Chunk::mark_replaced);
        kept.extend(added);
        state.chunks = Arc::new(kept);

        // Dropping `gone` can delete files.
        drop(state);
        Ok(gone.len())
    }

    /// Removes chunks and deletes their files now. Returns how many of them the set had.
    pub(crate) fn remove(&self, chunks: &[Chunk]) -> usize {
        let count = self.exchange(chunks, Vec::new()).unwrap_or(0);
        chunks.iter().for_each(|chunk| self.0.files.remove(chunk.id()));
        count
    }

    pub(crate) fn delete(&self) {
        self.close().iter().for_each(|chunk| self.0.files.remove(chunk.id()));
    }

    /// Like [`Self::delete`], but returns the chunks and keeps their files.
    pub(crate) fn close(&self) -> Arc<Vec<Chunk>> {
        let mut state = self.0.state.lock();
        state.is_deleted = true;
        std::mem::take(&mut state.chunks)
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.0.state.lock().is_deleted
    }

    pub(crate) fn scanned_at(&self) -> Option<Instant> {
        let state = self.0.state.lock();
        if state.has_indexes { Some(Instant::now()) } else { state.scanned_at }
    }

    pub(crate) fn note_scan_at(&self, time: Instant) {
        let mut state = self.0.state.lock();
        state.scanned_at = Some(time);
        state.failure = state.failure.map(|(at, pause)| (at, pause.min(FAILURE_PAUSE)));
    }

    pub(crate) fn accepts_work(&self) -> bool {
        let state = self.0.state.lock();
        !state.is_deleted && state.failure.is_none_or(|(at, pause)| at.elapsed() >= pause)
    }

    pub(crate) fn note_failure(&self, error: &CacheError) {
        let relation = &self.identity().relation;
        let pause = match error {
            CacheError::Deleted => return,
            CacheError::Full => {
                metrics::counter!("daybook_column_cache_refused_chunks_total").increment(1);
                UNSCANNED_FULL_PAUSE
            }
            // The text of the error is not logged, because it can quote a row.
            CacheError::Source(_) => {
                tracing::debug!(?relation, "cannot read the rows for a chunk of the column cache");
                SOURCE_PAUSE
            }
            CacheError::Arrow(_) | CacheError::Parquet(_) => {
                tracing::warn!(?relation, "cannot encode a chunk of the column cache; queries read its source");
                FAILURE_PAUSE
            }
            CacheError::Damaged | CacheError::Io(_) => {
                tracing::warn!(?relation, %error, "cannot write a chunk of the column cache; queries read its source");
                FAILURE_PAUSE
            }
        };
        self.pause_work(pause);
    }

    pub(crate) fn pause_work(&self, pause: Duration) {
        self.0.state.lock().failure = Some((Instant::now(), pause));
    }
}

impl fmt::Debug for ChunkSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkSet").field("relation", &self.identity().relation).finish_non_exhaustive()
    }
}
