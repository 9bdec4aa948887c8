//! Divides the keys of a table or view into ranges, and decides which range needs work in the column cache next.
//!
//! A range can have a *base* (a columnar file with all its rows at one moment), a *patch* (a file with later changes)
//! and a *log* (the newest changes, in memory). Each change of the relation is added to the log of its range here.
//! `next_task` then weighs the cost of writing a file against the cost of scans:
//!
//! - A range that queries read gets a new base if it has none, or if about a tenth of its rows has changed.
//! - A log is moved into the patch when scans have spent enough time on it, or when the logs use too much memory.
//! - A range that no query reads gives up its files when half of its rows have changed.
//! - With search indexes, every range counts as read, and a base that has other indexes is written again.
//!
//! `work.rs` executes these tasks. Bases and patches are both called *chunks*. A *storage key* is the encoded key of a
//! row. A *load* is a period in which a table gains many rows, as when a source first copies it. If its keys ascend,
//! full chunks are written while it is still running.
//!
//! Invariants: the ranges are ascending, and the first one begins with the empty key. A range with chunks has a log.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use daybook_table::column_cache::SearchIndex;

use super::change_log::{ChangeLog, LogEntry, entries};
use super::load::Load;
use super::range_chunks::{ChunkIds, ChunksById};
use crate::store::row_codec::{EncodedRows, STORAGE_KEY_BYTES_MAX};

/// Sorts after all storage keys, because it is longer than any of them.
static END: [u8; STORAGE_KEY_BYTES_MAX + 17] = [u8::MAX; STORAGE_KEY_BYTES_MAX + 17];
/// Logs are moved into patches if they exceed this together, or a quarter of the memory that they may use.
const LOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The same with search indexes. Each search reads these logs, and each checkpoint stores them.
pub(super) const INDEXED_LOG_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The numbers of changed rows at which a range gets a new base, and at which it gives up its chunks. Each is a
/// fraction of the rows of its base, with a minimum.
const REWRITTEN_AT: Limit = Limit { divisor: 10, min: 4 };
const FORGOTTEN_AT: Limit = Limit { divisor: 2, min: 16 };
/// Writing a patch takes about as long as scans need for this many entries of a log.
const PATCHED_AT: Limit = Limit { divisor: 4, min: 8 };
/// Counts for each scan, so that even a short log is eventually moved.
const COST_OF_ANY_LOG: Limit = Limit { divisor: 2048, min: 0 };
/// The rows that get no chunk while a load is running, as a fraction of a full chunk.
const NEWEST_ROWS: Limit = Limit { divisor: 4, min: 1 };

/// From the first storage key of a range up to that of the next one.
pub(crate) type KeyBounds = Range<Bytes>;

pub(crate) struct ChunkRanges {
    pub all: Vec<ChunkRange>,
    pub load: Load,
    /// What the chunks should have.
    pub indexes: Vec<Arc<SearchIndex>>,
    log_bytes: usize,
    bitmap_bytes: usize,
    /// The last limit for [`Self::memory_bytes`].
    bytes_max: usize,
}

#[derive(Default)]
pub(crate) struct ChunkRange {
    pub start: Bytes,
    /// The exact number of its rows.
    pub rows: i64,
    pub chunks: Option<ChunkIds>,
    /// Also exists while the first chunk is written.
    pub log: Option<ChangeLog>,
    /// Whether a query has read it since its base was written, or a load has ended. Otherwise a new base is not worth its cost.
    pub is_scanned: bool,
    /// The entries of the log that scans have read.
    pub scan_cost: usize,
}

/// The work on one range, the most urgent kind first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    Forget,
    WritePatch,
    WriteBase,
    /// One full chunk from the beginning of the last range, while a load appends to that range.
    WriteLoaded,
}

struct Limit {
    divisor: usize,
    min: usize,
}

impl ChunkRanges {
    pub fn without_chunks(rows: i64) -> Self {
        Self::new(vec![ChunkRange { rows, ..ChunkRange::default() }])
    }

    pub fn new(all: Vec<ChunkRange>) -> Self {
        let load = Load::new(all.iter().map(ChunkRange::row_count).sum());
        let mut ranges = Self { all, load, indexes: Vec::new(), log_bytes: 0, bitmap_bytes: 0, bytes_max: usize::MAX };
        ranges.recount();
        ranges
    }

    pub fn rows(&self) -> usize {
        self.all.iter().map(ChunkRange::row_count).sum()
    }

    pub fn bounds(&self, index: usize) -> KeyBounds {
        let end = self.all.get(index + 1).map_or(Bytes::from_static(&END), |next| next.start.clone());
        self.all[index].start.clone()..end
    }

    pub fn apply(&mut self, rows: &EncodedRows, weights: &[i64]) {
        if let [only @ ChunkRange { log: None, .. }] = &mut self.all[..] {
            only.rows += weights.iter().sum::<i64>();
            return;
        }

        for (index, weight) in weights.iter().copied().enumerate() {
            let storage_key = rows.storage_key(index);
            let found = self.all.partition_point(|range| range.start[..] <= storage_key[..]) - 1;
            if found + 1 < self.all.len() {
                self.load.postpone();
            }

            let range = &mut self.all[found];
            range.rows += weight;

            if let Some(log) = &mut range.log {
                let before = log.bytes;
                log.push(LogEntry { storage_key: &storage_key, row: rows.row(index), weight });
                self.log_bytes += log.bytes - before;
            }
        }
    }

    /// Has all ranges get chunks with these indexes. A running load is awaited, because it would soon outdate them.
    pub fn want_indexes(&mut self, indexes: &[Arc<SearchIndex>]) {
        self.indexes = indexes.to_vec();
        if !self.load.is_running() {
            self.all.iter_mut().for_each(|range| range.is_scanned = true);
        }
    }

    pub fn note_scan(&mut self) {
        for range in &mut self.all {
            range.is_scanned = true;
            if range.log_entries() > 0 {
                let unread = if range.log.as_ref().is_some_and(ChangeLog::is_new) { range.log_entries() } else { 0 };
                range.scan_cost += unread + COST_OF_ANY_LOG.of(range.row_count());
            }
        }
    }

    /// The most urgent work, and the index of its range.
    pub fn next_task(&self, chunks: &ChunksById, rows_min: usize) -> Option<(Task, usize)> {
        let numbered = || self.all.iter().enumerate();
        let due =
            numbered().filter_map(|(index, range)| Some((range.task(chunks, rows_min, &self.indexes)?, index))).min();
        if !self.has_large_logs() || due.is_some_and(|(task, _)| task < Task::WriteBase) {
            return due;
        }

        let logged = numbered().filter(|(_, range)| range.chunks.is_some() && range.log_entries() > 0);
        let largest = logged.max_by_key(|(_, range)| range.log_bytes());
        // A patch would have to hold all rows that a growing range has gained.
        let task = |(index, range): (usize, &ChunkRange)| {
            (range.task(chunks, rows_min, &self.indexes).unwrap_or(Task::WritePatch), index)
        };
        largest.map(task).or(due)
    }

    /// The work for a running load with ascending keys. It leaves the newest rows, among which further ones can arrive.
    pub fn task_of_load(&self, chunk_rows: usize) -> Option<(Task, usize)> {
        let index = self.all.len() - 1;
        let last = &self.all[index];
        let has_full_chunk = last.chunks.is_none() && last.row_count() > chunk_rows + NEWEST_ROWS.of(chunk_rows);
        (self.load.is_ascending() && has_full_chunk).then_some((Task::WriteLoaded, index))
    }

    /// Call it after [`Task::WriteLoaded`] for the range at `index`.
    pub fn note_loaded(&mut self, index: usize) {
        match self.all.get_mut(index + 1) {
            Some(rest) => rest.is_scanned = false,
            // The chunk was given up for lack of memory, and the next one would be too.
            None => self.load.postpone(),
        }
    }

    /// Counts the rows without chunks as a load, because a restart can have interrupted one.
    pub fn resume_load(&mut self) {
        let with_chunks = self.all.iter().filter(|range| range.chunks.is_some());
        self.load = Load::new(with_chunks.map(ChunkRange::row_count).sum());
    }

    /// Gives up the chunks that the cache no longer has or that are no longer useful, and combines the ranges without any.
    pub fn drop_useless_chunks(&mut self, chunks: &ChunksById, rows_min: usize) {
        let useless =
            self.all.iter_mut().filter(|range| range.task(chunks, rows_min, &self.indexes) == Some(Task::Forget));
        useless.for_each(ChunkRange::drop_chunks);

        self.all.dedup_by(|next, previous| {
            let is_combined = previous.log.is_none() && next.log.is_none();
            if is_combined {
                previous.rows += next.rows;
                previous.is_scanned |= next.is_scanned;
            }
            is_combined
        });
        self.recount();
    }

    /// Gives a range its new `chunks`. A log is a list of segments, and the chunks already contain the changes in the
    /// first `segments` of them, so only the later ones stay in the log. The chunks have `rows` rows, with the keys
    /// before `end`. The later keys become a range without chunks. Does nothing if the range has lost its log
    /// meanwhile.
    pub fn install(&mut self, index: usize, chunks: ChunkIds, rows: usize, segments: usize, end: Option<Bytes>) {
        let range = &mut self.all[index];
        let Some(mut old) = range.log.take() else { return };
        let later = entries(&old.segments()[segments..]);
        let log =
            ChangeLog::from_iter(later.filter(|entry| end.as_ref().is_none_or(|end| entry.storage_key < &end[..])));

        let rows = rows as i64 + log.growth;
        let remaining = range.rows - rows;
        assert!(remaining == 0 || end.is_some() && remaining > 0, "new chunks and their log have the rows of a range");
        range.rows = rows;
        range.chunks = Some(chunks);
        range.log = Some(log);
        range.scan_cost = 0;

        if let Some(start) = end {
            self.all
                .insert(index + 1, ChunkRange { start, rows: remaining, is_scanned: true, ..ChunkRange::default() });
        }
        self.recount();
    }

    pub fn drop_chunks(&mut self, index: usize) {
        self.all[index].drop_chunks();
        self.recount();
    }

    pub fn memory_bytes(&self) -> usize {
        self.log_bytes + self.bitmap_bytes + (self.all.len() - 1) * size_of::<ChunkRange>()
    }

    pub fn has_large_logs(&self) -> bool {
        let limit = if self.indexes.is_empty() { LOG_BYTES_MAX } else { INDEXED_LOG_BYTES_MAX };
        self.log_bytes > limit.min(self.bytes_max / 4)
    }

    /// Gives up the chunks of the ranges that use the most memory. Returns whether there were any.
    pub fn limit_memory(&mut self, bytes_max: usize) -> bool {
        self.bytes_max = bytes_max;
        let mut bytes = self.log_bytes + self.bitmap_bytes;
        if bytes <= bytes_max {
            return false;
        }

        let mut largest_first = Vec::from_iter(self.all.iter_mut());
        largest_first.sort_by_key(|range| Reverse(range.log_bytes() + range.bitmap_bytes()));
        for range in largest_first {
            if bytes <= bytes_max {
                break;
            }
            bytes -= range.log_bytes() + range.bitmap_bytes();
            range.drop_chunks();
            range.is_scanned = false;
        }
        self.recount();
        true
    }

    fn recount(&mut self) {
        self.log_bytes = self.all.iter().map(ChunkRange::log_bytes).sum();
        self.bitmap_bytes = self.all.iter().map(ChunkRange::bitmap_bytes).sum();
    }
}

impl ChunkRange {
    pub fn row_count(&self) -> usize {
        usize::try_from(self.rows).expect("a range has no negative number of rows")
    }

    pub fn log_bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.bytes)
    }

    fn log_entries(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.entries)
    }

    fn bitmap_bytes(&self) -> usize {
        if self.chunks.is_some_and(|ids| ids.patch.is_some()) { self.row_count() / 8 } else { 0 }
    }

    fn drop_chunks(&mut self) {
        self.chunks = None;
        self.log = None;
        self.scan_cost = 0;
    }

    fn task(&self, chunks: &ChunksById, rows_min: usize, indexes: &[Arc<SearchIndex>]) -> Option<Task> {
        let is_worth_a_base = self.is_scanned && self.row_count() >= rows_min;
        let Some((ids, log)) = self.chunks.zip(self.log.as_ref()) else {
            return is_worth_a_base.then_some(Task::WriteBase);
        };
        let Some(chunks) = chunks.find(ids) else { return Some(Task::Forget) };

        // A log can change the same row many times, so only its growth counts.
        let [gained, lost] = [log.growth, -log.growth].map(|rows| usize::try_from(rows).unwrap_or(0));
        let changed = (chunks.added_rows() + gained).max(chunks.removed_rows() + lost);
        let base_rows = chunks.base.rows();

        if (changed >= REWRITTEN_AT.of(base_rows) || !chunks.base.has_only(indexes)) && self.is_scanned {
            Some(if is_worth_a_base { Task::WriteBase } else { Task::Forget })
        } else if changed >= FORGOTTEN_AT.of(base_rows) {
            Some(Task::Forget)
        } else {
            (self.scan_cost >= PATCHED_AT.of(base_rows)).then_some(Task::WritePatch)
        }
    }
}

impl Limit {
    fn of(&self, rows: usize) -> usize {
        (rows / self.divisor).max(self.min)
    }
}
