//! The rows of a stored relation in the column cache (decision 188).
//!
//! The storage keys are divided into ranges. A range can have a *base*, which is a chunk with all its rows at one moment.
//! Each later change is appended to the *log* of the range, in memory. From time to time the log is moved into the *patch*,
//! which is a second chunk with the added rows and a bitmap of the removed rows of the base.
//!
//! Invariant: whenever the lock of the relation is free, the rows of a range with chunks are those of its base, its patch
//! and its log together. This does not depend on LSNs. A scan at an earlier LSN undoes the later changes, like any read.
//!
//! Locks are taken in this order: `working`, that of the relation, `ranges`.

mod change_log;
mod range_chunks;
mod ranges;
mod scan;
mod store_ranges;
mod stored;
mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use daybook_column_cache::{CachedRelation, ChunkSet, ColumnCache, Progress, SetIdentity};
use daybook_relation::Relation;
use daybook_types::Lsn;
use parking_lot::Mutex;

use self::range_chunks::ChunksById;
use self::ranges::ChunkRanges;
pub use self::scan::{ColumnRows, ExplainError, ResumableRows, ScanParts, ScannedRows};
pub(crate) use self::stored::CHUNKS;
use crate::links::Role;
use crate::row_codec::{EncodedRows, RowCodec};
use crate::runner::Runner;
use crate::shared::SharedView;

/// The last column of each chunk. It finds a removed row without the other columns. SQL cannot give a column this name.
const HASH_COLUMN: &str = "\0hash";

/// The chunks of one opening of a relation.
pub(crate) struct RelationChunks {
    cache: ColumnCache,
    codec: Arc<RowCodec>,
    /// The columns of the relation, and the hash.
    schema: SchemaRef,
    /// What the relation reads, also through other views.
    inputs: Vec<Arc<Relation>>,
    /// For a table, the last erasure that its rows reflect.
    erased: Option<Lsn>,
    ranges: Mutex<ChunkRanges>,
    /// Only its holder divides and combines ranges, or gives them chunks.
    working: Mutex<()>,
    /// Whether the last checkpoint lacks a chunk.
    has_new_chunks: AtomicBool,
    /// Whether the cache can have chunks of this relation that no range uses.
    has_unused_chunks: AtomicBool,
}

impl RelationChunks {
    fn new(runner: &Runner, codec: &Arc<RowCodec>, erased: Option<Lsn>, ranges: ChunkRanges) -> Arc<Self> {
        let hash = Arc::new(Field::new(HASH_COLUMN, DataType::Int32, false));
        let fields = Vec::from_iter(codec.schema().fields().iter().cloned().chain([hash]));
        Arc::new(Self {
            cache: runner.options.column_cache.clone(),
            codec: Arc::clone(codec),
            schema: Arc::new(Schema::new(fields)),
            inputs: runner.compiled.all_inputs.clone(),
            erased,
            ranges: Mutex::new(ranges),
            working: Mutex::default(),
            has_new_chunks: false.into(),
            has_unused_chunks: true.into(),
        })
    }

    /// Call it for each change of the rows, before their lock is released.
    pub fn apply(&self, rows: &EncodedRows, weights: &[i64]) {
        self.ranges.lock().apply(rows, weights);
    }

    pub fn memory_bytes(&self) -> usize {
        self.ranges.lock().memory_bytes()
    }

    /// Whether a checkpoint is needed so that the chunks survive a crash.
    pub fn take_changed(&self) -> bool {
        self.has_new_chunks.swap(false, Ordering::AcqRel)
    }

    /// Gives up chunks until the logs fit into `bytes_max`, and requests the work that does not wait for a scan. The
    /// caller must hold no lock.
    pub fn maintain(self: &Arc<Self>, shared: &Arc<SharedView>, bytes_max: usize) {
        let mut ranges = self.ranges.lock();
        let has_forgotten = ranges.limit_memory(bytes_max);
        let has_large_logs = ranges.has_large_logs();
        drop(ranges);

        let has_unused = self.has_unused_chunks.fetch_or(has_forgotten, Ordering::AcqRel) || has_forgotten;
        if !has_large_logs && !has_unused {
            return;
        }

        // Most relations never have chunks, and need no set.
        let Some(relation) = cached_relation(shared) else { return };
        if !has_large_logs && !self.cache.sets().iter().any(|set| set.identity().relation == relation) {
            return self.has_unused_chunks.store(false, Ordering::Release);
        }

        match self.set(shared) {
            Some(set) => self.request(shared, &set),
            None if has_large_logs => _ = self.ranges.lock().limit_memory(0),
            None => {}
        }
    }

    /// Requests the work that would make the next scan faster. The caller must hold no lock.
    fn note_scan(self: &Arc<Self>, shared: &Arc<SharedView>, set: &ChunkSet) {
        set.note_scan();
        let mut ranges = self.ranges.lock();
        ranges.note_scan();
        let is_due = ranges.next_task(&ChunksById::of(set), set.rows_min()).is_some();
        drop(ranges);

        if is_due {
            self.request(shared, set);
        }
    }

    fn request(self: &Arc<Self>, shared: &Arc<SharedView>, set: &ChunkSet) {
        let chunks = Arc::downgrade(self);
        let shared = Arc::downgrade(shared);
        set.request(move |set| match chunks.upgrade().zip(shared.upgrade()) {
            Some((chunks, shared)) => chunks.work(&shared, set),
            None => Ok(Progress::Done),
        });
    }

    /// `None` if the relation cannot use the cache now. That includes rows which may have an erased record.
    fn set(&self, shared: &SharedView) -> Option<ChunkSet> {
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
        if self.erased.unwrap_or_else(|| *shared.free_of_erased_up_to.lock()) < erased_to {
            return None;
        }

        let version = Bytes::copy_from_slice(&shared.links().origin.0.to_be_bytes());
        self.cache.set(&SetIdentity { relation, version, topics, erased_to }, &self.schema)
    }
}

/// `None` unless the relation is the one that has its name now.
fn cached_relation(shared: &SharedView) -> Option<CachedRelation> {
    let links = shared.links();
    links.id.filter(|_| matches!(links.role, Role::Current { .. })).map(CachedRelation::Definition)
}
