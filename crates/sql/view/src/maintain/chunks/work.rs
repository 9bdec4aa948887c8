//! Writes the columnar files (*chunks*) that make scans of a table or view fast. The thread of the column cache calls
//! `work`, which does one task and tells it when to call again.
//!
//! The keys of the relation are divided into ranges. A file cannot be modified, but the relation must not stop while
//! one is written. So each range also appends its changes to a *log* in memory, and a scan combines the files with that
//! log.
//!
//! For example, a range has the rows `a, b, c`. `write_base` reads them from the key-value store, and writes the *base*
//! chunk. Meanwhile `b` is deleted and `d` is inserted, which the log records. Later, `write_patch` moves the log into
//! a second chunk, the *patch*, which has `d` and a bitmap that says that `a` and `c` remain. Each task notes how many
//! segments the log had when it began, so that later changes stay in the log. If a task fails, the range usually drops
//! its chunks, and is read from the store again.
//!
//! The methods belong to `RelationChunks`, which has the `ranges` of one open relation. Only the thread that holds its
//! lock `working` divides or combines ranges, so the index of a range stays valid during a task. A relation gets a new
//! `RelationChunks` whenever it opens or applies an erasure, and the pointer comparisons detect that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use datafusion::arrow::array::{Int32Array, RecordBatch};
use daybook_table::column_cache::{CacheError, Chunk, ChunkSet, ChunkWriter, IndexedAs, WorkStatus};
use daybook_types::Lsn;
use hashbrown::HashSet;

use crate::read::snapshot::Entries;
use crate::read::store_ranges::open_ranges;
use crate::relation::{Stop, StoredRelation};
use crate::state::chunks::RelationChunks;
use crate::state::chunks::change_log::{LaterChanges, NetChanges};
use crate::state::chunks::load::LoadState;
use crate::state::chunks::range_chunks::{
    ChunkIds, ChunkLabel, ChunksById, RangeChunks, hash_of, in_batches, selected,
};
use crate::state::chunks::ranges::Task;
use crate::state::chunks::row_order::time_column;
use crate::store::row_codec::{BATCH_BYTES, BATCH_ROWS};

/// The pause while the relation is in the middle of a large step, or waits for more rows of a load.
const STEP_PAUSE: Duration = Duration::from_secs(1);
/// A chunk has each copy of a row. If a key has more copies than this, the chunk ends before that key, and the rest of
/// the range is read from the store.
const COPIES_MAX: i64 = 1 << 20;
/// A chunk is written in memory. This limits the copies of one key, and the rows of a patch.
const UNDIVIDED_BYTES_MAX: usize = 64 << 20;

/// The rows of a range at the moment at which its new base begins.
struct BaseStart {
    entries: Entries,
    rows: usize,
    /// The number of segments of the log that these rows contain.
    segments: usize,
}

impl RelationChunks {
    /// Deletes the chunks that no range uses, and does the most urgent task.
    pub(crate) fn work(&self, shared: &StoredRelation, set: &ChunkSet) -> Result<WorkStatus, CacheError> {
        let _working = self.working.lock();
        if !self.is_open_in(shared) {
            return Ok(WorkStatus::Done);
        }

        let rows_min = self.rows_min(shared, set);
        let mut ranges = self.ranges.lock();
        let has_indexes = !ranges.indexes.is_empty();
        let rows = ranges.rows();
        let load = ranges.load.state(rows, Instant::now());
        let pause_left = ranges.load.pause_left(Instant::now());
        // The end of a load counts as a scan, so that the new rows get chunks before the first query.
        if load == LoadState::Ended {
            ranges.note_scan();
        }

        let chunks = ChunksById::of(set);
        ranges.drop_useless_chunks(&chunks, rows_min);
        let next = ranges.next_task(&chunks, rows_min).or_else(|| ranges.task_of_load(set.chunk_rows()));
        if next.is_none() {
            ranges.load.finish();
        }
        let next = next.map(|(task, index)| (task, index, ranges.all[index].chunks.and_then(|ids| chunks.find(ids))));
        let mut used = HashSet::from_iter(ranges.all.iter().filter_map(|range| range.chunks).flat_map(ChunkIds::all));
        used.extend(self.stored_ids.lock().iter().flatten());
        self.has_unused_chunks.store(false, Ordering::Release);
        drop((ranges, chunks));
        delete_others(set, &used)?;

        let Some((task, index, chunks)) = next else {
            return Ok(pause_left.map_or(WorkStatus::Done, |left| WorkStatus::After(left.min(STEP_PAUSE))));
        };
        let progress = match (task, &chunks) {
            (Task::WriteBase | Task::WriteLoaded, _) => self.write_base(shared, set, index, task),
            (Task::WritePatch, Some(chunks)) => self.write_patch(shared, set, index, chunks).map(|()| WorkStatus::More),
            (Task::WritePatch | Task::Forget, _) => Ok(WorkStatus::More),
        };

        // Without room for new chunks, the old ones are still exact.
        if progress.as_ref().is_err_and(|error| chunks.is_none() || !matches!(error, CacheError::Full)) {
            self.ranges.lock().drop_chunks(index);
            self.has_unused_chunks.store(true, Ordering::Release);
        }

        // While a load is applied, the machine is busy. With the usual pauses, its chunks would be minutes late.
        match progress {
            Ok(WorkStatus::More) if has_indexes => Ok(WorkStatus::Required),
            Ok(WorkStatus::More) if load != LoadState::None => Ok(WorkStatus::Urgent),
            other => other,
        }
    }

    /// Writes the rows of a range from the store. If they are too many for one chunk, the range is divided.
    fn write_base(
        &self,
        shared: &StoredRelation,
        set: &ChunkSet,
        index: usize,
        task: Task,
    ) -> Result<WorkStatus, CacheError> {
        let mut writer = set.writer()?;
        writer.add_indexes(self.ranges.lock().indexes.clone());
        let Some(start) = self.begin_base(shared, index) else { return Ok(WorkStatus::After(STEP_PAUSE)) };

        // Equal parts leave no rest that is too small for a chunk.
        let equal_rows = start.rows.div_ceil(start.rows.div_ceil(set.chunk_rows()).max(1));
        let rows_max = if task == Task::WriteLoaded { set.chunk_rows() } else { equal_rows };
        let end = self.write_entries(&mut writer, start.entries, rows_max)?;
        self.ranges.lock().all[index].is_scanned = false;
        if writer.rows() == 0 {
            self.ranges.lock().drop_chunks(index);
            return Ok(WorkStatus::More);
        }

        // If `row_order.rs` finds a suitable time column, the chunk is sorted by it instead of by the key.
        let time = shared.key.as_deref().and_then(|key| time_column(self.codec.schema(), key, &writer));
        if let Some(column) = time {
            writer.sort_by(column)?;
        }

        let label = ChunkLabel::of_base(time.is_none());
        let rows = writer.rows();
        let lsn = *shared.lsn.borrow();
        set.replace(&[], vec![writer.finish(&label, lsn)?])?;

        let mut ranges = self.ranges.lock();
        ranges.install(index, ChunkIds { base: label.id, patch: None }, rows, start.segments, end);
        if task == Task::WriteLoaded {
            ranges.note_loaded(index);
        }
        drop(ranges);
        self.note_new_chunk(shared);
        Ok(WorkStatus::More)
    }

    /// `None` if the rows cannot be read now.
    fn begin_base(&self, shared: &StoredRelation, index: usize) -> Option<BaseStart> {
        let published = shared.states.read();
        let published = published
            .as_deref()
            .filter(|published| std::ptr::eq(&*published.chunks, self) && !published.awaits_erasure(&shared.shard))?;

        // A load is nearly always in the middle of a large step. Chunks do not depend on LSNs, so it need not be complete.
        let mut ranges = self.ranges.lock();
        let is_loading = ranges.load.is_ascending() && self.is_between_parts.load(Ordering::Acquire);
        if !published.is_exact && !is_loading {
            return None;
        }

        let entries = open_ranges(&published.result, &[ranges.bounds(index)]).pop()?;
        let range = &mut ranges.all[index];
        Some(BaseStart {
            entries,
            rows: range.row_count(),
            segments: range.log.get_or_insert_default().segments().len(),
        })
    }

    /// Returns the first storage key that it has not written, if there is one.
    fn write_entries(
        &self,
        writer: &mut ChunkWriter,
        entries: Entries,
        rows_max: usize,
    ) -> Result<Option<Bytes>, CacheError> {
        let mut pending = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut end = None;
        for entry in entries {
            let (storage_key, rows) = entry.map_err(CacheError::of_source)?;
            let copies: i64 = rows.iter().map(|(_, copies)| copies).sum();
            let key_bytes = bytes_of_copies(&rows);
            let is_too_large = copies > COPIES_MAX || copies > 1 && key_bytes > UNDIVIDED_BYTES_MAX;
            if is_too_large || copies > 0 && (count >= rows_max || writer.is_full()) {
                // A slice would keep a block of the store in memory.
                end = Some(Bytes::copy_from_slice(&storage_key));
                break;
            }

            count += copies as usize;
            bytes += key_bytes;
            pending.extend(rows.into_iter().map(|(row, copies)| (Bytes::from(row), copies)));
            if pending.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
                self.write_rows(writer, std::mem::take(&mut pending))?;
                bytes = 0;
            }
        }
        self.write_rows(writer, pending).map(|()| end)
    }

    /// Replaces the patch of a range by one that also has the changes in its log. If that would be too large, the range
    /// loses its chunks.
    fn write_patch(
        &self,
        shared: &StoredRelation,
        set: &ChunkSet,
        index: usize,
        chunks: &RangeChunks,
    ) -> Result<(), CacheError> {
        let mut writer = set.writer()?;
        let mut ranges = self.ranges.lock();
        // A patch is soon written again, and has so few vectors that a search can compare them all.
        writer.add_indexes(ranges.indexes.iter().filter(|index| matches!(index.kind, IndexedAs::Terms(_))).cloned());
        let range = &mut ranges.all[index];
        let Some((ids, log)) = range.chunks.zip(range.log.as_mut()) else { return Ok(()) };
        let segments = log.segments().to_vec();
        drop(ranges);

        let changes = NetChanges::of(&segments, &LaterChanges::new());
        let remaining = chunks.remaining(&self.codec, &changes.removed)?;
        let mut bytes = bytes_of_copies(&changes.added);
        if let Some(patch) = &chunks.patch {
            let columns = Vec::from_iter(0..self.schema.fields().len());
            for rows in selected(patch.read(&columns)?, remaining.patch) {
                let rows = rows?;
                bytes = bytes.saturating_add(rows.get_array_memory_size());
                writer.write(&rows)?;
            }
        }

        if bytes > UNDIVIDED_BYTES_MAX {
            self.ranges.lock().drop_chunks(index);
            self.has_unused_chunks.store(true, Ordering::Release);
            return Ok(());
        }
        self.write_rows(&mut writer, changes.added)?;

        let label = ChunkLabel::of_patch(&remaining.base);
        let rows = remaining.base.count_set_bits() + writer.rows();
        let lsn = *shared.lsn.borrow();
        set.replace(&[], vec![writer.finish(&label, lsn)?])?;
        self.ranges.lock().install(index, ChunkIds { patch: Some(label.id), ..ids }, rows, segments.len(), None);
        self.note_new_chunk(shared);
        Ok(())
    }

    /// Writes encoded rows with their counts.
    fn write_rows(&self, writer: &mut ChunkWriter, rows: Vec<(Bytes, i64)>) -> Result<(), CacheError> {
        for rows in in_batches(rows) {
            let decoded = self.codec.decode(rows.iter().map(|row| &row[..]))?;
            let mut columns = decoded.columns().to_vec();
            columns.push(Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| hash_of(row)))));
            writer.write(&RecordBatch::try_new(Arc::clone(&self.schema), columns)?)?;
        }
        Ok(())
    }

    /// An idle relation takes no checkpoint unless it is woken.
    fn note_new_chunk(&self, shared: &StoredRelation) {
        if !self.has_new_chunks.swap(true, Ordering::AcqRel) {
            shared.interest.wake(Lsn(0));
        }
    }

    /// False once the relation is stopping, because its last checkpoint can name chunks that the ranges no longer use.
    fn is_open_in(&self, shared: &StoredRelation) -> bool {
        let is_running = shared.requests.stop() == Stop::Not;
        is_running && shared.states.read().as_deref().is_some_and(|published| std::ptr::eq(&*published.chunks, self))
    }
}

/// The size of encoded rows if each is repeated as often as its count says.
fn bytes_of_copies<R: AsRef<[u8]>>(rows: &[(R, i64)]) -> usize {
    let sizes = rows.iter().map(|(row, count)| row.as_ref().len().saturating_mul(*count as usize));
    sizes.fold(0, usize::saturating_add)
}

fn delete_others(set: &ChunkSet, used: &HashSet<u128>) -> Result<(), CacheError> {
    let is_unused = |chunk: &&Chunk| chunk.covers::<ChunkLabel>().is_none_or(|label| !used.contains(&label.id));
    let unused = Vec::from_iter(set.chunks().iter().filter(is_unused).cloned());
    if unused.is_empty() { Ok(()) } else { set.replace(&unused, Vec::new()) }
}
