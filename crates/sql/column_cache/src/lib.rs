//! The column cache: immutable Parquet files that hold copies of rows, and the scan that reads them (decision 186).
//!
//! A [`ChunkSet`] has the chunks of one relation. The cache does not know what a chunk covers. The owner of the set
//! describes that with a value of its own type, supplies the work that writes chunks, and divides a scan into [`Part`]s.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Statistics};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use daybook_codec::Codec;
use daybook_command::DefinitionId;
use daybook_types::{Lsn, TopicId};

#[derive(Clone, Debug)]
pub struct CacheOptions {
    /// The budget on disk. 0 turns the cache off.
    pub disk_bytes_max: u64,
    /// The rows of a full chunk. The default is 131,072.
    pub chunk_rows: usize,
    /// For tests: [`ChunkSet::request`] does the work before it returns, and scans verify the chunks that they skip.
    pub is_immediate: bool,
}

/// Clones are cheap. The default is off. The one of the process is `Views::column_cache()`, or `ViewOptions::column_cache`.
#[derive(Clone, Debug, Default)]
pub struct ColumnCache {}

impl ColumnCache {
    /// Loads the chunks that `dir` has. If the directory is not usable, nothing is cached.
    pub fn open(dir: std::path::PathBuf, options: CacheOptions) -> Self {
        todo!()
    }

    pub fn options(&self) -> &CacheOptions {
        todo!()
    }

    /// The set of `identity.relation`, which is empty at first. If its chunks have another identity or schema, they are
    /// deleted. This needs no disk access otherwise, so call it for each scan.
    ///
    /// `None` if the cache is off, if a column has a type that it cannot store, or if one of the topics has an erasure
    /// after `identity.erased_to`.
    pub fn set(&self, identity: &SetIdentity, schema: &SchemaRef) -> Option<ChunkSet> {
        todo!()
    }

    /// All sets, including those that were loaded from disk and have not been used since.
    pub fn sets(&self) -> Vec<ChunkSet> {
        todo!()
    }
}

/// What the rows of a set belong to. The set is deleted when that is dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub enum CachedRelation {
    /// The id of a table or of a materialized view.
    Definition(DefinitionId),
    /// The records or events of a topic. The text distinguishes the relations over one topic.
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

/// Clones are cheap. After the set was deleted, it has no chunks and accepts none.
#[derive(Clone, Debug)]
pub struct ChunkSet {}

impl ChunkSet {
    pub fn identity(&self) -> &SetIdentity {
        todo!()
    }

    /// The rows of a full chunk.
    pub fn chunk_rows(&self) -> usize {
        todo!()
    }

    /// Fewer rows than this are not worth a chunk, or a request: a sixteenth of a chunk, and at least 1.
    pub fn rows_min(&self) -> usize {
        todo!()
    }

    /// The current chunks, in no order. Any chunk can disappear at any time (eviction, damage), so expect gaps. After a
    /// crash in [`Self::replace`], removed and added chunks can both exist, so expect overlaps too.
    pub fn chunks(&self) -> Arc<Vec<Chunk>> {
        todo!()
    }

    /// Has the background thread call `work` until it returns [`Progress::Done`] or fails. One call should write about
    /// one chunk, because all sets take turns. A set has one work at a time: a request replaces the earlier one after
    /// the current call. Requests are ignored for some time after a failure, such as a full cache.
    ///
    /// With `is_immediate` the caller does the work, so request before calling [`Self::chunks`], and hold no lock.
    pub fn request(&self, work: impl FnMut(&ChunkSet) -> Result<Progress, CacheError> + Send + 'static) {
        todo!()
    }

    /// Begins a chunk, with the schema that was given to [`ColumnCache::set`].
    pub fn writer(&self) -> Result<ChunkWriter, CacheError> {
        todo!()
    }

    /// Removes and adds chunks in one step. Removed chunks that the set no longer has are ignored.
    pub fn replace(&self, removed: &[Chunk], added: Vec<NewChunk>) -> Result<(), CacheError> {
        todo!()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    /// Call again after this time. With `is_immediate` it means `Done`.
    After(Duration),
    Done,
}

#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error("the cache is full")]
    Full,
    #[error("the chunks were deleted")]
    Deleted,
    /// The owner of the set could not read the rows. See [`Self::source`].
    #[error("{0}")]
    Source(Box<dyn std::error::Error + Send + Sync>),
    // More variants follow: I/O, Parquet, Arrow (with From), damage.
}

impl CacheError {
    pub fn of_source(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Source(error.into())
    }
}

pub struct ChunkWriter {}

impl ChunkWriter {
    /// Appends rows. They keep their order.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<(), CacheError> {
        todo!()
    }

    pub fn rows(&self) -> usize {
        todo!()
    }

    /// Whether it has enough rows or bytes. Finish it at the next possible boundary; more rows are accepted.
    pub fn is_full(&self) -> bool {
        todo!()
    }

    /// `covers` describes the rows for [`Chunk::covers`]. They were read from the log up to `lsn`. A chunk can be empty.
    pub fn finish<T: Codec>(self, covers: &T, lsn: Lsn) -> Result<NewChunk, CacheError> {
        todo!()
    }
}

/// A chunk that [`ChunkSet::replace`] has not added yet. It is in memory, so add each one soon.
pub struct NewChunk {}

/// Clones are cheap, and equal. A replaced chunk stays readable while a clone exists, unless it is erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {}

impl Chunk {
    /// Unique in this process.
    pub fn id(&self) -> u64 {
        todo!()
    }

    /// What was given to [`ChunkWriter::finish`]. It is decoded once. `None` if it has another type.
    pub fn covers<T: Codec + Send + Sync + 'static>(&self) -> Option<&T> {
        todo!()
    }

    pub fn lsn(&self) -> Lsn {
        todo!()
    }

    pub fn rows(&self) -> usize {
        todo!()
    }

    pub fn bytes(&self) -> u64 {
        todo!()
    }

    /// All rows of some columns of the set's schema, in the order in which they were written. Blocks. Damage is found
    /// before this returns, and removes the chunk from its set.
    pub fn read(&self, columns: &[usize]) -> Result<Batches, CacheError> {
        todo!()
    }
}

pub type Batches = Box<dyn Iterator<Item = Result<RecordBatch, DataFusionError>> + Send>;

/// Some rows of a scan: those of a chunk, or rows that have none.
pub trait Part: Send + Sync {
    fn chunk(&self) -> Option<&Chunk>;

    /// The estimated number of rows.
    fn rows(&self) -> usize;

    /// Which rows of the chunk belong to the part, with one bit for each row. `None` means all. It is called only if the
    /// chunk is not skipped, and can use [`Chunk::read`]. After an error, the scan calls [`Self::read_source`].
    fn selection(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        Ok(None)
    }

    /// The same rows without the chunk, with these columns. It is called if the part has no chunk, or if that is damaged
    /// or gone; no row of the chunk has been returned then. It runs on a thread that may block.
    fn read_source(&self, columns: &[usize]) -> Result<Batches, DataFusionError>;
}

/// A scan of parts. It also works without any chunk.
pub struct ChunkScan<'a> {
    /// Shown by `EXPLAIN`.
    pub name: String,
    /// The schema of the relation. Chunks have these columns first, and can have more.
    pub schema: SchemaRef,
    pub projection: Option<&'a [usize]>,
    /// Conditions on `schema`, pushed down as `Inexact`. The scan uses the comparisons with constants among them to omit
    /// chunks and rows. It evaluates nothing that can fail.
    pub filters: &'a [Expr],
    pub parts: Vec<Arc<dyn Part>>,
    /// The most partitions of the plan. Each gets consecutive parts, so with 1 the rows keep their order.
    pub threads: usize,
    /// `EXPLAIN ANALYZE` shows the rows that `read_source` has returned under this name, such as `rows_from_log`.
    pub source_metric: &'static str,
    /// Whether `EXPLAIN ANALYZE` may show the numbers of chunks and rows to this user.
    pub shows_counts: bool,
}

impl ChunkScan<'_> {
    /// The plan has the statistics of the parts that are not skipped.
    pub fn plan(self) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        todo!()
    }
}

/// The rows, value ranges, null counts and distinct values of `chunks`, for all columns of `schema`. All are inexact.
pub fn statistics(schema: &SchemaRef, chunks: &[Chunk]) -> Statistics {
    todo!()
}
