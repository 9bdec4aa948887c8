//! A *chunk*: one immutable Parquet file of the column cache, with copies of some rows of a relation. `read` returns them.
//!
//! The file can be damaged or deleted at any time. So all pages of the wanted rows are loaded and verified before the
//! first row is returned. After a failure, the chunk is removed, and the scan can still take the same rows from the log
//! or the stored table without returning any twice.
//!
//! A chunk survives a migration that adds or widens columns. It then has a [`ColumnSource`] for each present column,
//! and converts the columns of its file while it is read.
//!
//! A chunk belongs to a *set*, which has all chunks of one relation. Its *summary* is always in memory, and has the
//! statistics, the position and the checksum of each column. The *stored* types are those that the columns have in
//! Parquet.

mod read;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::DataFusionError;
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Reader};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

pub(crate) use self::read::{DICTIONARY_REPEATS_MIN, Wanted};
use crate::column_cache::files::{Files, Size};
use crate::column_cache::pages::Footer;
use crate::column_cache::set::{Layout, SetInner};
use crate::column_cache::summary::{ColumnSummary, Extent, Summary};
use crate::column_cache::{CacheError, ChunkSet, bloom};

pub(crate) const BATCH_ROWS: usize = 8192;

/// The rows of a read, one batch at a time.
pub type Batches = Box<dyn Iterator<Item = Result<RecordBatch, DataFusionError>> + Send>;

/// A handle to one immutable file of cached rows. Clones are cheap, and equal. A replaced chunk stays readable while a
/// clone exists, unless it is erased.
#[derive(Clone)]
pub struct Chunk(Arc<ChunkInner>);

struct ChunkInner {
    id: u64,
    summary: Summary,
    size: Size,
    files: Arc<Files>,
    set: Weak<SetInner>,
    /// Whether the last clone deletes the file.
    is_replaced: AtomicBool,
    covers: OnceLock<Option<Box<dyn Any + Send + Sync>>>,
    /// Set if the file has the columns that its relation had before a migration. `summary` has the present ones.
    earlier_file: Option<EarlierFile>,
}

/// Where a column of a migrated relation gets its values in the existing chunks.
#[derive(Clone, Debug)]
pub enum ColumnSource {
    /// From the earlier column with this index. Its type can be narrower.
    Stored(usize),
    /// All rows have the only element of this array.
    Constant(ArrayRef),
}

struct EarlierFile {
    stored: SchemaRef,
    /// For each present column, where it gets its values.
    sources: Vec<ColumnSource>,
}

impl Chunk {
    /// A number that identifies the chunk within this process.
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// The description of the rows that was given to [`crate::column_cache::ChunkWriter::finish`]. It is decoded once. `None` if it
    /// has another type.
    pub fn covers<T: Codec + Send + Sync + 'static>(&self) -> Option<&T> {
        let decoded = self.0.covers.get_or_init(|| {
            let mut from = Reader::new(self.0.summary.covers.clone());
            let value = from.get::<T>().ok().filter(|_| from.is_at_end())?;
            Some(Box::new(value) as Box<dyn Any + Send + Sync>)
        });
        decoded.as_ref()?.downcast_ref()
    }

    pub fn lsn(&self) -> Lsn {
        self.0.summary.lsn
    }

    pub fn rows(&self) -> usize {
        self.0.summary.rows
    }

    pub fn bytes(&self) -> u64 {
        self.0.size.disk_bytes
    }

    pub(crate) fn new(id: u64, summary: Summary, size: Size, set: &ChunkSet) -> Self {
        Self::of_file(id, summary, size, set, None)
    }

    /// The same file as a chunk of `set`, whose columns have these `sources`. `stored` has the types of its set so far.
    pub(crate) fn adapted(&self, set: &ChunkSet, stored: &SchemaRef, sources: &[ColumnSource]) -> Self {
        let ChunkInner { id, summary, size, earlier_file, .. } = &*self.0;
        let adapt = |source: &ColumnSource| match source {
            ColumnSource::Stored(column) => (self.source_of(*column), summary.columns[*column].clone()),
            ColumnSource::Constant(value) => (source.clone(), ColumnSummary::of_constant(value, summary.rows)),
        };
        let (sources, columns) = sources.iter().map(adapt).unzip();

        let stored = Arc::clone(earlier_file.as_ref().map_or(stored, |file| &file.stored));
        let summary = Summary { covers: summary.covers.clone(), columns, indexes: summary.indexes.clone(), ..*summary };
        Self::of_file(*id, summary, *size, set, Some(EarlierFile { stored, sources }))
    }

    pub(crate) fn position_in_file(&self, column: usize) -> Option<usize> {
        if let ColumnSource::Stored(in_file) = self.source_of(column) { Some(in_file) } else { None }
    }

    fn source_of(&self, column: usize) -> ColumnSource {
        self.0.earlier_file.as_ref().map_or(ColumnSource::Stored(column), |file| file.sources[column].clone())
    }

    fn of_file(id: u64, summary: Summary, size: Size, set: &ChunkSet, earlier_file: Option<EarlierFile>) -> Self {
        Self(Arc::new(ChunkInner {
            id,
            summary,
            size,
            files: Arc::clone(&set.0.files),
            set: Arc::downgrade(&set.0),
            is_replaced: AtomicBool::new(false),
            covers: OnceLock::new(),
            earlier_file,
        }))
    }

    pub(crate) fn summary(&self) -> &Summary {
        &self.0.summary
    }

    pub(crate) fn size(&self) -> Size {
        self.0.size
    }

    pub(crate) fn set(&self) -> Option<ChunkSet> {
        self.0.set.upgrade().map(ChunkSet)
    }

    pub(crate) fn mark_replaced(&self) {
        self.0.is_replaced.store(true, Ordering::Relaxed);
    }

    /// Reads `rows` of a column of texts, or all rows, as one array of the type `Dictionary(Int32, Utf8)` for each batch.
    /// `None` if the file has no such column.
    pub(crate) fn read_as_dictionary(
        &self,
        column: usize,
        rows: Option<BooleanBuffer>,
        batch_rows: usize,
    ) -> Result<Option<ParquetRecordBatchReader>, CacheError> {
        let ColumnSource::Stored(in_file) = self.source_of(column) else { return Ok(None) };
        let is_text = |schema: &SchemaRef, at: usize| *schema.field(at).data_type() == DataType::Utf8;
        if !is_text(&self.layout()?.stored, column) || !is_text(&self.types_in_file()?, in_file) {
            return Ok(None);
        }

        let pages = BTreeMap::from([(in_file, self.0.summary.columns[column].pages)]);
        let batches = self.open(&pages, rows, batch_rows, |footer| footer.with_dictionary(in_file));
        batches.inspect_err(|error| self.discard(error)).map(Some)
    }

    pub(crate) fn read_extent(&self, extent: &Extent) -> Result<Bytes, CacheError> {
        let ChunkInner { id, files, .. } = &*self.0;
        let read = || extent.read(&files.open(*id)?, &files.path(*id));
        read().inspect_err(|error| self.discard(error))
    }

    /// False only if the Bloom filter of the column has none of the hashes.
    pub(crate) fn may_contain(&self, column: usize, hashes: &[u64]) -> bool {
        let column = &self.0.summary.columns[column];
        let search = || {
            let file = self.0.files.open(self.0.id)?;
            let mut block = [0; bloom::BLOCK_BYTES];
            for hash in hashes {
                let number = bloom::block_of(*hash, column.bloom_blocks);
                file.read_exact_at(&mut block, column.bloom_start + number * bloom::BLOCK_BYTES as u64)?;
                if bloom::may_contain(&block, column.bloom_seed(), number, *hash).ok_or(CacheError::Damaged)? {
                    return Ok(true);
                }
            }
            Ok::<_, CacheError>(false)
        };
        column.bloom_blocks == 0 || search().inspect_err(|error| self.discard(error)).unwrap_or(true)
    }

    fn open(
        &self,
        columns: &BTreeMap<usize, Extent>,
        rows: Option<BooleanBuffer>,
        batch_rows: usize,
        adapt: impl FnOnce(Footer) -> Result<Footer, CacheError>,
    ) -> Result<ParquetRecordBatchReader, CacheError> {
        let ChunkInner { id, summary, files, .. } = &*self.0;
        let file = files.open(*id)?;
        let path = files.path(*id);
        let footer = match files.footers.get(id) {
            Some(footer) => footer,
            None => {
                let footer = Footer::load(summary, self.types_in_file()?, &file, &path)?;
                files.footers.insert(*id, footer.clone());
                footer
            }
        };
        adapt(footer)?.open((&file, &path), columns, rows, batch_rows)
    }

    fn types_in_file(&self) -> Result<SchemaRef, CacheError> {
        match &self.0.earlier_file {
            Some(file) => Ok(Arc::clone(&file.stored)),
            None => Ok(self.layout()?.stored),
        }
    }

    fn layout(&self) -> Result<Layout, CacheError> {
        self.set().ok_or(CacheError::Deleted)?.layout()
    }

    /// Removes the chunk, so that its owner writes it again.
    fn discard(&self, error: &CacheError) {
        if self.set().is_some_and(|set| set.remove(std::slice::from_ref(self)) > 0) {
            metrics::counter!("daybook_column_cache_unreadable_chunks_total").increment(1);
            tracing::info!(chunk = self.0.id, %error, "removed a chunk of the column cache that cannot be read");
        }
    }
}

impl PartialEq for Chunk {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Chunk {}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunk").field("id", &self.0.id).field("rows", &self.rows()).finish_non_exhaustive()
    }
}

impl Drop for ChunkInner {
    fn drop(&mut self) {
        if *self.is_replaced.get_mut() {
            self.files.remove(self.id);
        }
    }
}
