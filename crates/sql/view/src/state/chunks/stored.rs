//! Lets a table or view use its files in the column cache again after a restart.
//!
//! The cache has columnar copies (*chunks*) of ranges of the relation's keys. Only the relation knows which chunk has
//! which range, and which rows have changed since a chunk was written (its *log*). Without that, every restart would
//! have to write all chunks again.
//!
//! For example, one chunk has the keys below 5000, and the row 7 was deleted after it was written. `commit_into` stores
//! the start of that range, the id of the chunk and the deletion, and `open` restores them. `live/output.rs` calls
//! both.
//!
//! The ranges are written in the same atomic batch as the rows (the *checkpoint*), so they describe these rows after
//! any crash, restore or copy. A chunk that they do not name is deleted, and a range whose chunk is missing is read
//! from the key-value store. `docs/formats/views.md` describes the format.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use daybook_kv::{KvTable, TablesBatch};
use daybook_table::Relation;
use daybook_table::column_cache::ColumnCache;
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Reader};

use super::RelationChunks;
use super::change_log::{ChangeLog, entries};
use super::range_chunks::ChunkIds;
use super::ranges::{ChunkRange, ChunkRanges, INDEXED_LOG_BYTES_MAX};
use crate::store::checkpoint::CheckpointSummary;
use crate::store::row_codec::RowCodec;
use crate::types::run_error::{RunError, lost, state_failed};

/// The key among the metadata of a checkpoint.
pub(crate) const CHUNKS: &[u8] = b"chunks";
const FORMAT_VERSION: u8 = 2;
/// Each checkpoint writes the logs again. Except in the last one before a stop, larger ones would slow the steps.
const LOG_BYTES_MAX: usize = 32 * 1024;

#[derive(Codec)]
struct StoredRange {
    start: Bytes,
    rows: i64,
    chunks: Option<ChunkIds>,
    log: Vec<Bytes>,
}

impl RelationChunks {
    /// Restores the ranges of a checkpoint. `erased` is the last erasure that the rows of a table reflect.
    pub fn open(
        cache: &ColumnCache,
        inputs: &[Arc<Relation>],
        meta: &KvTable,
        codec: &Arc<RowCodec>,
        progress: CheckpointSummary,
        erased: Option<Lsn>,
    ) -> Result<Arc<Self>, RunError> {
        let bytes = meta.get(CHUNKS).map_err(lost)?.filter(|_| cache.options().disk_bytes_max > 0);
        let stored = bytes.and_then(|bytes| {
            daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get::<Vec<StoredRange>>).ok()
        });

        let mut ranges = match stored {
            Some(stored) => ChunkRanges::new(stored.into_iter().map(StoredRange::restore).collect()),
            None => ChunkRanges::without_chunks(progress.rows as i64),
        };
        ranges.resume_load();
        Ok(Self::new(cache, inputs, codec, erased, ranges))
    }

    /// Adds the ranges to a checkpoint. A range whose log is omitted is stored without its chunks.
    pub fn commit_into(
        &self,
        meta: &KvTable,
        progress: CheckpointSummary,
        is_last: bool,
        batch: &mut TablesBatch,
    ) -> Result<(), RunError> {
        self.has_new_chunks.store(false, Ordering::Release);
        let has_indexes = !self.ranges.lock().indexes.is_empty();
        let room = if has_indexes { 2 * INDEXED_LOG_BYTES_MAX } else { LOG_BYTES_MAX };
        let mut room = if is_last { usize::MAX } else { room };

        let mut ranges = Vec::<StoredRange>::new();
        let mut present = self.ranges.lock();
        for range in &mut present.all {
            let chunks = range.chunks.filter(|_| range.log_bytes() <= room);
            // Neighboring ranges without chunks are stored as one.
            if let Some(previous) = ranges.last_mut().filter(|previous| previous.chunks.or(chunks).is_none()) {
                previous.rows += range.rows;
                continue;
            }

            room -= if chunks.is_some() { range.log_bytes() } else { 0 };
            let log = range.log.as_mut().filter(|_| chunks.is_some()).map(|log| log.segments().to_vec());
            ranges.push(StoredRange {
                start: range.start.clone(),
                rows: range.rows,
                chunks,
                log: log.unwrap_or_default(),
            });
        }
        let named = ranges.iter().filter_map(|range| range.chunks.filter(|_| has_indexes));
        self.stored_ids.lock()[1] = named.flat_map(ChunkIds::all).collect();
        drop(present);
        assert_eq!(
            ranges.iter().map(|range| range.rows).sum::<i64>(),
            progress.rows as i64,
            "the ranges have all rows"
        );

        if ranges.iter().all(|range| range.chunks.is_none()) {
            return batch.remove(meta, CHUNKS).map_err(state_failed);
        }
        batch
            .put(meta, CHUNKS, daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(&ranges)))
            .map_err(state_failed)
    }

    /// Call it when the checkpoint is stored.
    pub fn committed(&self) {
        let [last, next] = &mut *self.stored_ids.lock();
        self.has_unused_chunks.fetch_or(last != next, Ordering::AcqRel);
        last.clone_from(next);
    }
}

impl StoredRange {
    fn restore(self) -> ChunkRange {
        // A slice would keep the whole stored value in memory.
        let start = Bytes::copy_from_slice(&self.start);
        let log = self.chunks.map(|_| ChangeLog::from_iter(entries(&self.log)));
        ChunkRange { start, rows: self.rows, chunks: self.chunks, log, ..ChunkRange::default() }
    }
}
