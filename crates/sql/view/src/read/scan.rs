//! Scans all rows of a table or view at one LSN, for queries, for new views and for a sink that sends all rows.
//!
//! A scan should use several threads, and read columnar files (*chunks*) from the column cache where they exist. But
//! chunks are older than the wanted LSN, and the key-value store of the relation can be newer. The relation must also
//! be able to advance during a long scan.
//!
//! The keys of a relation are divided into ranges, and each range becomes a *part* that one thread reads. For example,
//! a query reads at LSN 100, and the relation is at LSN 105:
//!
//! - The first range has chunks. Its rows are those of the *base* chunk, corrected by the *patch* chunk with newer
//!   changes, and by the *log* in memory with the newest ones.
//! - The second range has none, so its rows come from a snapshot of the store.
//! - Both parts then undo the changes from LSN 101 to 105, which the code calls `later`.
//!
//! `scan_parts` serves queries, `scan_from` serves readers that must be able to continue at a cursor, and
//! `ColumnRows::scan` reads some columns in one thread.
//!
//! All parts are chosen under one lock of the relation, and each keeps what it needs: its chunks and their log, or its
//! snapshot. Only a part whose chunks turn out to be unreadable falls back to the store, and then needs the relation's
//! recent changes again.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::stats::Precision;
use datafusion::common::{ColumnStatistics, DataFusionError, ScalarValue};
use daybook_query::SqlError;
use daybook_table::column_cache::{Batches, CacheError, Chunk, ChunkSet, Part};
use daybook_types::Lsn;
use parking_lot::Mutex;

use super::store_ranges::{keys_between, open_ranges};
use crate::read::handle::ViewHandle;
use crate::read::snapshot::{CHANGED_DURING_SCAN, Snapshot, SnapshotRows, check_scan_is_valid};
use crate::relation::StoredRelation;
use crate::state::chunks::change_log::{LaterChanges, NetChanges, Resolved, SharedLog};
use crate::state::chunks::range_chunks::{ChunksById, RangeChunks, Remaining, in_batches, selected};
use crate::state::chunks::ranges::KeyBounds;
use crate::state::result::Rows;
use crate::store::row_codec::RowCodec;
use crate::types::error::SnapshotError;

/// A range without chunks is divided into parts of at least this fraction of a full chunk.
const PARTS_PER_CHUNK: usize = 8;
/// Keys are not spread evenly, so each thread gets several parts.
const PARTS_PER_THREAD: usize = 4;
/// The cursor does not advance among the rows of a patch, so an interrupted scan returns them again. A reader with
/// smaller batches than this would have to repeat too many batches, and reads the store instead.
const CHUNK_READER_ROWS_MIN: usize = 1024;

/// Makes the error for a client from the name of the relation and the cause.
pub type ExplainError = fn(&str, SnapshotError) -> SqlError;
type RowBatches = Box<dyn Iterator<Item = Result<RecordBatch, SnapshotError>> + Send>;

/// The rows of a relation at one LSN.
pub struct ScanParts(Vec<RangeRows>);

/// Unordered batches with some columns of the rows at one LSN. Blocks while reading from disk.
pub struct ColumnRows {
    pub lsn: Lsn,
    pub(crate) batches: RowBatches,
}

/// The rows at one LSN, by ascending ranges of keys. Blocks while reading from disk.
pub struct ResumableRows {
    pub lsn: Lsn,
    pub batches: Box<dyn Iterator<Item = Result<ScannedRows, SnapshotError>> + Send>,
}

/// A batch with at least one row.
pub struct ScannedRows {
    pub rows: RecordBatch,
    /// Where a later scan can continue, on any member. This scan has returned every key before the cursor, unless the row
    /// of that key has changed after the LSN of the scan.
    pub cursor: Vec<u8>,
}

/// The rows of one range of keys.
struct RangeRows {
    view: Arc<StoredRelation>,
    /// The codec with which the scan has begun. A relation gets a new one whenever it opens its state, so this shows
    /// whether the scan is still valid.
    codec: Arc<RowCodec>,
    at: Lsn,
    bounds: KeyBounds,
    /// An estimate, unless the range has chunks.
    rows: usize,
    source: Source,
}

/// The order in which a reader needs the rows of a base. If a base has another order, the store is read instead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Any,
    ByKey,
}

enum Source {
    /// The rows come from the store. The first read takes this snapshot, and a later one opens another.
    Store(Box<Mutex<Option<SnapshotRows>>>),
    Chunks(Box<CachedRows>),
}

struct CachedRows {
    chunks: RangeChunks,
    log: SharedLog,
    later: LaterChanges,
}

/// One part of a scan, copied from the list of ranges while that was locked. `cached` has its chunks and their log, and
/// is `None` if it must be read from the store.
struct Planned {
    bounds: KeyBounds,
    rows: usize,
    cached: Option<(RangeChunks, SharedLog)>,
}

struct QueryPart {
    rows: RangeRows,
    schema: SchemaRef,
    explain: ExplainError,
}

impl ViewHandle {
    /// The rows as of exactly `at` for a query with this many threads. It also requests the chunks that are missing.
    pub fn scan_parts(&self, at: Lsn, threads: usize) -> Result<ScanParts, SnapshotError> {
        let view = self.shared.version_at(at)?;
        // After a migration, a table has only a copy of its earlier state until it is open again. That copy has no
        // chunks, so waiting is faster than scanning it. `refusal` is the error that says so.
        if view.is_reopening() {
            return Err(view.refusal(at));
        }

        let chunks = Arc::clone(&view.state_to_read(at)?.chunks);
        // `set` has the files of the relation in the column cache, and is `None` if it cannot use the cache now.
        let set = chunks.cache_files(&view);
        set.iter().for_each(|set| chunks.note_scan(&view, set));

        let keys = dividing_keys(&view, at, threads);
        let parts = Snapshot::at(&view, at)?.scan(set.as_ref(), &keys, Order::Any)?;
        self.needed.check(&view, at, None).map(|()| ScanParts(parts))
    }

    /// Like [`Self::scan`], for a reader that can be interrupted. It returns at least the rows from the cursor `from` on,
    /// in batches of up to `rows_max`. The first cursor is empty. The caller must check for failing and unfit rows.
    pub(crate) fn scan_from(&self, at: Lsn, from: &[u8], rows_max: usize) -> Result<ResumableRows, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let chunks = Arc::clone(&Snapshot::of_current_state(&view, at)?.state.chunks);
        // Chunks can only be read from their beginning, so a scan that continues at a cursor reads the store.
        let set = chunks.cache_files(&view).filter(|_| from.is_empty() && rows_max >= CHUNK_READER_ROWS_MIN);

        // Cursors need the rows in the order of their keys. But if there is only one range without chunks,
        // `Snapshot::scan` takes a shortcut that returns them in no order. So the keys are always divided: at the cursor,
        // or else at `[0]`, the smallest key that is not empty.
        let division = Bytes::copy_from_slice(if from.is_empty() { &[0] } else { from });
        let mut ranges = Snapshot::at(&view, at)?.scan(set.as_ref(), &[division], Order::ByKey)?;
        ranges.retain(|range| range.bounds.end[..] > *from);

        let batches = ranges.into_iter().flat_map(move |range| range.read_with_cursors(rows_max));
        Ok(ResumableRows { lsn: at, batches: Box::new(batches) })
    }
}

impl ScanParts {
    /// Returns the parts that a query reads in parallel. `schema` can have other metadata than the stored rows, such as
    /// more labels of an enum.
    pub fn into_parts(self, schema: &SchemaRef, explain: ExplainError) -> Vec<Arc<dyn Part>> {
        let part = |rows| Arc::new(QueryPart { rows, schema: Arc::clone(schema), explain }) as Arc<dyn Part>;
        self.0.into_iter().map(part).collect()
    }
}

impl ColumnRows {
    /// The ascending `columns` of the rows at `at`, from the chunks that exist.
    pub(crate) fn scan(relation: &Arc<StoredRelation>, at: Lsn, columns: Vec<usize>) -> Result<Self, SnapshotError> {
        let chunks = Arc::clone(&Snapshot::of_current_state(relation, at)?.state.chunks);
        let set = chunks.cache_files(relation);
        let ranges = Snapshot::at(relation, at)?.scan(set.as_ref(), &[], Order::Any)?;
        Ok(Self { lsn: at, batches: Box::new(ranges.into_iter().flat_map(move |range| range.read(&columns))) })
    }
}

impl Iterator for ColumnRows {
    type Item = Result<RecordBatch, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.batches.find(|rows| !rows.as_ref().is_ok_and(|rows| rows.num_rows() == 0))
    }
}

impl Snapshot<'_> {
    /// A range without chunks is divided at the ascending `keys`.
    fn scan(&self, set: Option<&ChunkSet>, keys: &[Bytes], order: Order) -> Result<Vec<RangeRows>, SnapshotError> {
        let published = &*self.state;
        let part = |bounds, rows, source| RangeRows {
            view: Arc::clone(self.relation),
            codec: Arc::clone(&published.codec),
            at: self.lsn,
            bounds,
            rows,
            source,
        };

        let planned = plan_ranges(&published.chunks, set, keys, order);
        // A single range without chunks is the whole relation. A plain snapshot serves it, which takes the rows that
        // are in memory from there, in no order.
        if let [Planned { bounds, rows, cached: None }] = &planned[..] {
            let whole = Box::new(Mutex::new(Some(self.rows()?)));
            return Ok(vec![part(bounds.clone(), *rows, Source::Store(whole))]);
        }

        let later = self.weights_after_by_range(&Vec::from_iter(planned.iter().map(|range| range.bounds.clone())))?;
        let uncached = planned.iter().filter(|range| range.cached.is_none()).map(|range| range.bounds.clone());
        let mut entries = open_ranges(&published.result, &Vec::from_iter(uncached)).into_iter();

        let mut parts = Vec::new();
        for (Planned { bounds, rows, cached }, later) in planned.into_iter().zip(later) {
            // The range counts its latest rows, so the later changes are subtracted to get the number at `at`.
            let rows = usize::try_from(rows as i64 - later.values().sum::<i64>()).unwrap_or(0);
            let source = match cached {
                Some((chunks, mut log)) => {
                    // Only the scans of the latest rows share their result.
                    if !later.is_empty() {
                        log.resolved = Arc::default();
                    }
                    Source::Chunks(Box::new(CachedRows { chunks, log, later }))
                }
                None => {
                    let snapshot = entries.next().map(|entries| SnapshotRows::of_entries(self, entries, later));
                    Source::Store(Box::new(Mutex::new(snapshot)))
                }
            };
            parts.push(part(bounds, rows, source));
        }
        Ok(parts)
    }
}

/// Keys that divide the large ranges without chunks. Any keys give the same rows, so the store is read without the lock.
fn dividing_keys(relation: &StoredRelation, at: Lsn, threads: usize) -> Vec<Bytes> {
    let guard = relation.state_to_read(at).ok();
    let Some(published) = guard.as_deref().filter(|_| threads > 1) else { return Vec::new() };
    let part_rows = (published.chunks.cache.options().chunk_rows / PARTS_PER_CHUNK).max(1);

    let ranges = published.chunks.ranges.lock();
    let large =
        ranges.all.iter().enumerate().filter(|(_, range)| range.chunks.is_none() && range.row_count() >= 2 * part_rows);
    let large = Vec::from_iter(large.map(|(index, range)| {
        let bounds = ranges.bounds(index);
        let count = (range.row_count() / part_rows).min(threads * PARTS_PER_THREAD);
        (published.result.stored_range(&bounds.start, &bounds.end), count)
    }));
    drop(ranges);
    drop(guard);

    let keys = large.into_iter().filter_map(|(mut entries, count)| {
        let (first, _) = entries.next()?.ok()?;
        let (last, _) = entries.next_back()?.ok()?;
        Some(keys_between(&first, &last, count))
    });
    keys.flatten().collect()
}

/// The values of `column` in the rows with the lowest and the highest storage key. For the first column of the key,
/// they estimate its minimum and its maximum. `None` unless the column has integers or times.
fn values_at_ends(relation: &StoredRelation, column: usize) -> Option<[ScalarValue; 2]> {
    let data_type = relation.schema.field(column).data_type();
    let guard = relation.states.recent();
    let published = guard.as_deref().filter(|_| data_type.is_integer() || data_type.is_temporal())?;

    let changed = || published.result.changed().filter(|(_, rows)| !rows.is_empty());
    let ends =
        [changed().min_by_key(|(storage_key, _)| *storage_key), changed().max_by_key(|(storage_key, _)| *storage_key)];
    let ends =
        ends.into_iter().flatten().map(|(storage_key, rows)| (Bytes::copy_from_slice(storage_key), rows.clone()));
    let mut ends: Vec<(Bytes, Rows)> = ends.collect();
    let codec = Arc::clone(&published.codec);
    let mut stored = published.result.stored_range(&[], &[u8::MAX]);
    drop(guard);

    ends.extend([stored.next(), stored.next_back()].into_iter().flatten().flatten());
    ends.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
    let rows = codec.decode([&ends.first()?.1.first()?.0[..], &ends.last()?.1.first()?.0[..]]).ok()?;
    let value = |row| ScalarValue::try_from_array(rows.column(column), row).ok().filter(|value| !value.is_null());
    Some([value(0)?, value(1)?])
}

/// Lists the ranges with their chunks, and divides those without usable chunks at `keys`. The caller must hold the lock
/// of the relation.
fn plan_ranges(
    relation: &crate::state::chunks::RelationChunks,
    set: Option<&ChunkSet>,
    keys: &[Bytes],
    order: Order,
) -> Vec<Planned> {
    let mut ranges = relation.ranges.lock();
    let chunks = set.map(ChunksById::of).unwrap_or_default();

    let mut planned = Vec::new();
    for index in 0..ranges.all.len() {
        let bounds = ranges.bounds(index);
        let range = &mut ranges.all[index];
        let rows = range.row_count();
        let own = range.chunks.and_then(|ids| chunks.find(ids));
        let own = own.filter(|own| order == Order::Any || own.has_base_in_key_order());
        if let Some((chunks, log)) = own.zip(range.log.as_mut()) {
            planned.push(Planned { bounds, rows, cached: Some((chunks, log.share())) });
            continue;
        }

        let inner = keys.iter().filter(|key| bounds.start < **key && **key < bounds.end).cloned();
        let limits = Vec::from_iter([bounds.start.clone()].into_iter().chain(inner).chain([bounds.end.clone()]));
        let rows = rows.div_ceil(limits.len() - 1);
        let parts =
            limits.windows(2).map(|pair| Planned { bounds: pair[0].clone()..pair[1].clone(), rows, cached: None });
        planned.extend(parts);
    }
    planned
}

impl RangeRows {
    fn read_with_cursors(self, rows_max: usize) -> impl Iterator<Item = Result<ScannedRows, SnapshotError>> {
        let [ordered, additions] = self.read_parts(&Vec::from_iter(0..self.view.schema.fields().len()));
        // The additions have no order, so they come first, with the start of the range as their cursor. The cursor
        // advances only with the ordered rows.
        let batches = additions.map(|batch| (batch, false)).chain(ordered.map(|batch| (batch, true)));

        batches.flat_map(move |(batch, is_ordered)| match batch {
            Ok(rows) => {
                let part = |first: usize| rows.slice(first, rows_max.min(rows.num_rows() - first));
                (0..rows.num_rows()).step_by(rows_max).map(|first| self.with_cursor(part(first), is_ordered)).collect()
            }
            Err(error) => vec![Err(error)],
        })
    }

    fn with_cursor(&self, rows: RecordBatch, is_ordered: bool) -> Result<ScannedRows, SnapshotError> {
        if !is_ordered {
            return Ok(ScannedRows { rows, cursor: self.bounds.start.to_vec() });
        }

        let last = self.codec.encode(&rows.slice(rows.num_rows() - 1, 1));
        let mut cursor = last.map_err(|error| self.view.unreadable(error))?.storage_key(0).into_owned();
        // Appending a zero gives the smallest key after the last returned one.
        cursor.push(0);
        Ok(ScannedRows { rows, cursor })
    }

    fn read(&self, columns: &[usize]) -> RowBatches {
        Box::new(self.read_parts(columns).into_iter().flatten())
    }

    /// The rows of the store or of the base, and the rows that were added to that base.
    fn read_parts(&self, columns: &[usize]) -> [RowBatches; 2] {
        let Some(parts) = self.cached().and_then(|cached| self.read_chunks(cached, columns).ok()) else {
            let stored = self.read_store(columns).unwrap_or_else(|error| Box::new(std::iter::once(Err(error))));
            return [stored, Box::new(std::iter::empty())];
        };

        // `check_scan_is_valid` ends the scan with an error if the table was erased or written again since it began.
        parts.map(|batches| {
            let view = Arc::clone(&self.view);
            let codec = Arc::clone(&self.codec);
            let at = self.at;
            let checked = batches.map(move |rows| {
                check_scan_is_valid(&view, &codec, at).and(rows.map_err(|error| view.unreadable(error)))
            });
            Box::new(checked) as RowBatches
        })
    }

    fn read_chunks(&self, cached: &CachedRows, columns: &[usize]) -> Result<[Batches; 2], CacheError> {
        let remaining = &self.resolve(cached)?.remaining;
        let base = selected(cached.chunks.base.read(columns)?, remaining.base.clone());
        let patch = cached.chunks.patch.as_ref().map(|patch| patch.read(columns)).transpose()?;
        let patch = patch.map(|rows| selected(rows, remaining.patch.clone()));
        Ok([base, Box::new(patch.into_iter().flatten().chain(self.read_logged(cached, columns)?))])
    }

    /// The rows that are in neither chunk.
    fn read_logged(&self, cached: &CachedRows, columns: &[usize]) -> Result<Batches, CacheError> {
        let resolved = self.resolve(cached)?;
        let codec = Arc::clone(&self.codec);
        let columns = columns.to_vec();
        let decode = move |rows: Vec<Bytes>| -> Result<RecordBatch, DataFusionError> {
            Ok(codec.decode(rows.iter().map(|row| &row[..]))?.project(&columns)?)
        };
        Ok(Box::new(in_batches(resolved.added.clone()).map(decode)))
    }

    fn resolve(&self, cached: &CachedRows) -> Result<Arc<Resolved>, CacheError> {
        let mut resolved = cached.log.resolved.lock();
        if let Some(resolved) = &*resolved {
            return Ok(Arc::clone(resolved));
        }

        let NetChanges { added, removed } = NetChanges::of(&cached.log.segments, &cached.later);
        let remaining = cached.chunks.remaining(&self.codec, &removed)?;
        let added_rows: i64 = added.iter().map(|(_, count)| count).sum();
        let rows = remaining.base.count_set_bits() + remaining.patch.count_set_bits() + added_rows as usize;
        assert_eq!(rows, self.rows, "the chunks of a range and their log have its rows");
        Ok(Arc::clone(resolved.insert(Arc::new(Resolved { remaining, added }))))
    }

    fn read_store(&self, columns: &[usize]) -> Result<RowBatches, SnapshotError> {
        let opened = if let Source::Store(first) = &self.source { first.lock().take() } else { None };
        let snapshot = opened.map_or_else(|| self.open_store(), Ok)?;
        Ok(Box::new(snapshot.project(columns.to_vec())))
    }

    fn open_store(&self) -> Result<SnapshotRows, SnapshotError> {
        let bounds = std::slice::from_ref(&self.bounds);
        let snapshot = Snapshot::at(&self.view, self.at)?;
        if !snapshot.state.allows_scan(&self.codec) {
            return Err(snapshot.unreadable(CHANGED_DURING_SCAN));
        }

        let entries = open_ranges(&snapshot.state.result, bounds).remove(0);
        let later = snapshot.weights_after_by_range(bounds)?.remove(0);
        Ok(SnapshotRows::of_entries(&snapshot, entries, later))
    }

    fn cached(&self) -> Option<&CachedRows> {
        if let Source::Chunks(cached) = &self.source { Some(cached) } else { None }
    }
}

impl Part for QueryPart {
    fn chunk(&self) -> Option<&Chunk> {
        self.rows.cached().map(|cached| &cached.chunks.base)
    }

    fn rows(&self) -> usize {
        self.rows.rows
    }

    fn selection(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        self.remaining(|remaining| &remaining.base)
    }

    fn additional_rows(&self) -> usize {
        let Some(cached) = self.rows.cached() else { return 0 };
        cached.chunks.added_rows() + cached.log.entries + cached.later.len()
    }

    fn patch(&self) -> Option<&Chunk> {
        self.rows.cached()?.chunks.patch.as_ref()
    }

    fn selection_in_patch(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        self.remaining(|remaining| &remaining.patch)
    }

    fn read_additional(&self, columns: &[usize]) -> Result<Batches, CacheError> {
        let Some(cached) = self.rows.cached() else { return Ok(Box::new(std::iter::empty())) };
        Ok(self.with_schema(self.rows.read_logged(cached, columns)?, columns)?)
    }

    /// Only the first column of the key is known without reading all rows.
    fn estimate(&self, column: usize) -> ColumnStatistics {
        let view = &self.rows.view;
        let mut statistics = ColumnStatistics::new_unknown();
        let Some(key) = view.key.as_deref().filter(|key| key.first() == Some(&column)) else { return statistics };

        if let Some(published) = view.states.recent().filter(|_| key.len() == 1) {
            statistics.distinct_count = Precision::Inexact(published.result.count() as usize);
        }
        if let Some([min, max]) = values_at_ends(view, column) {
            statistics.min_value = Precision::Inexact(min);
            statistics.max_value = Precision::Inexact(max);
        }
        statistics
    }

    fn read_source(&self, columns: &[usize]) -> Result<Batches, DataFusionError> {
        let name = self.rows.view.name();
        let explain = self.explain;
        let failed = move |error| DataFusionError::External(Box::new(explain(&name, error)));
        let batches = self.rows.read_store(columns).map_err(&failed)?;
        self.with_schema(Box::new(batches.map(move |rows| rows.map_err(&failed))), columns)
    }
}

impl QueryPart {
    /// The rows that remain of one of the chunks. `None` means all.
    fn remaining(&self, of_chunk: fn(&Remaining) -> &BooleanBuffer) -> Result<Option<BooleanBuffer>, CacheError> {
        let Some(cached) = self.rows.cached() else { return Ok(None) };
        let remaining = of_chunk(&self.rows.resolve(cached)?.remaining).clone();
        Ok(Some(remaining).filter(|bits| bits.count_set_bits() < bits.len()))
    }

    fn with_schema(&self, batches: Batches, columns: &[usize]) -> Result<Batches, DataFusionError> {
        let schema = Arc::new(self.schema.project(columns)?);
        Ok(Box::new(batches.map(move |rows| {
            let (_, columns, count) = rows?.into_parts();
            let options = RecordBatchOptions::new().with_row_count(Some(count));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options)?)
        })))
    }
}
