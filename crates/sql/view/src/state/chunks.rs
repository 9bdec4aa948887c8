//! Keeps a columnar copy of the rows of a table or view in the column cache, so that scans need not decode them from
//! the store of the relation.
//!
//! # The problem
//!
//! The store has each row under its *storage key*, which is its encoded key, or the encoded row if there is no key.
//! That suits lookups and updates, but makes a scan of a few columns slow. A *chunk* is a columnar file in the cache.
//! It is fast to scan, but cannot be changed, and writing it again for each update would cost too much.
//!
//! # How it works
//!
//! The storage keys are divided into *ranges*. A range with chunks has three layers:
//!
//! 1. The *base* is a chunk with all rows of the range at one moment.
//! 2. The *patch* is a second chunk with the rows that were added since, and a bitmap of the base's rows that remain.
//! 3. The *log* has the later changes, in memory. From time to time it is moved into a new patch. (It is not the log of
//!    the shard.)
//!
//! For example, the base has the rows `a, b, c`. The patch removes `b` and adds `d`. The log has `-a` and `+e`. A scan
//! returns `c` from the base, `d` from the patch and `e` from the log. When about a tenth of the rows has changed and a
//! query reads the range, it gets a new base. A range without chunks is read from the store.
//!
//! Invariant: whenever the lock of the relation is free, the rows of a range with chunks are those of its base, its
//! patch and its log together. This does not depend on LSNs. A scan at an earlier LSN undoes the later changes, like
//! any read.
//!
//! Locks are taken in this order: `working`, the lock of the relation, `ranges`.

pub(crate) mod change_log;
pub(crate) mod load;
pub(crate) mod range_chunks;
pub(crate) mod ranges;
pub(crate) mod row_order;
mod stored;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use daybook_table::Relation;
use daybook_table::column_cache::ColumnCache;
use daybook_types::Lsn;
use parking_lot::Mutex;

use self::ranges::ChunkRanges;
pub(crate) use self::stored::CHUNKS;
use crate::store::row_codec::{EncodedRows, RowCodec};

/// The last column of each chunk. It finds a removed row without the other columns. SQL cannot give a column this name.
const HASH_COLUMN: &str = "\0hash";

/// The chunks of one relation. A new value is created whenever the relation opens its state.
pub(crate) struct RelationChunks {
    pub cache: ColumnCache,
    pub codec: Arc<RowCodec>,
    /// The columns of the relation, and the hash.
    pub schema: SchemaRef,
    /// What the relation reads, also through other views.
    pub inputs: Vec<Arc<Relation>>,
    /// For a table, the LSN of the last erasure (a removal of a person's records) that its rows reflect.
    pub erased: Option<Lsn>,
    pub ranges: Mutex<ChunkRanges>,
    /// Only the thread that holds this lock divides and combines ranges, or gives them chunks.
    pub working: Mutex<()>,
    /// With search indexes: the chunks that the last checkpoint names, and those of the one that is being written. They are
    /// kept, so that a crash does not lose the indexes.
    pub stored_ids: Mutex<[Vec<u128>; 2]>,
    /// Whether the last checkpoint lacks a chunk.
    pub has_new_chunks: AtomicBool,
    /// Whether the cache can have chunks of this relation that no range uses.
    pub has_unused_chunks: AtomicBool,
    /// Whether the last change of the rows was one part of a large update that is applied in several, and has
    /// succeeded.
    pub is_between_parts: AtomicBool,
}

impl RelationChunks {
    fn new(
        cache: &ColumnCache,
        inputs: &[Arc<Relation>],
        codec: &Arc<RowCodec>,
        erased: Option<Lsn>,
        ranges: ChunkRanges,
    ) -> Arc<Self> {
        Arc::new(Self {
            cache: cache.clone(),
            codec: Arc::clone(codec),
            schema: with_hash_column(codec.schema()),
            inputs: inputs.to_vec(),
            erased,
            ranges: Mutex::new(ranges),
            working: Mutex::default(),
            stored_ids: Mutex::default(),
            has_new_chunks: false.into(),
            has_unused_chunks: true.into(),
            is_between_parts: false.into(),
        })
    }

    /// For a *frozen* state, which is a read-only snapshot of the relation. It has this many rows, and is always read
    /// from its store.
    pub fn without_chunks(&self, rows: u64) -> Arc<Self> {
        Self::new(&ColumnCache::default(), &[], &self.codec, self.erased, ChunkRanges::without_chunks(rows as i64))
    }

    /// The successor for a table that has applied the erasure `erased`, which deletes all chunks of its topic.
    pub fn after_erasure(&self, codec: &Arc<RowCodec>, erased: Lsn, rows: u64) -> Arc<Self> {
        Self::new(&self.cache, &self.inputs, codec, Some(erased), ChunkRanges::without_chunks(rows as i64))
    }

    /// Call it for each change of the rows, before their lock is released.
    pub fn apply(&self, rows: &EncodedRows, weights: &[i64]) {
        self.ranges.lock().apply(rows, weights);
    }

    /// Call it while holding the lock of the rows.
    pub fn set_between_parts(&self, is_between_parts: bool) {
        self.is_between_parts.store(is_between_parts, Ordering::Release);
    }

    pub fn memory_bytes(&self) -> usize {
        self.ranges.lock().memory_bytes()
    }

    /// Whether a checkpoint is needed so that the chunks survive a crash.
    pub fn take_changed(&self) -> bool {
        self.has_new_chunks.swap(false, Ordering::AcqRel)
    }
}

pub(crate) fn with_hash_column(schema: &Schema) -> SchemaRef {
    let hash = Arc::new(Field::new(HASH_COLUMN, DataType::Int32, false));
    Arc::new(Schema::new(Vec::from_iter(schema.fields().iter().cloned().chain([hash]))))
}
