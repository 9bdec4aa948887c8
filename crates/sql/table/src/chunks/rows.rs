//! Lets a new view or sink read the existing rows of an append-only table from the column cache, instead of decoding
//! all its records.
//!
//! A *chunk* is a cached file with the rows of one range of offsets. [`TopicChunks::ranges`] tells the reader which
//! ranges have one, and a [`ChunkReader`] returns its rows in the order of their offsets. The reader takes all other
//! offsets from the log, and also the rest of a chunk that cannot be read.
//!
//! Views and sinks must report each invalid record, and each offset that was removed before they read it. A chunk does
//! not list these, so only the chunks that have neither are used.
//!
//! This file extends `TopicChunks` (`chunks.rs`), the cached chunks of one relation over one topic. `begin_read` marks
//! them as needed, and `usable` returns those that are still valid for a partition. To decide that, it needs the `form`
//! of the partition, which says what retention and compaction have removed. `divide` splits a range of offsets at the
//! ends of the chunks that its last argument accepts. `rejected` counts the invalid records of a chunk, and
//! `has_missed` says that some of its offsets had been removed.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Int64Type, SchemaRef};
use daybook_handle::PartitionCut;
use daybook_types::{Offset, PartitionId};

use super::{LogChunk, TopicChunks, divide, stable_end};
use crate::column_cache::Batches;
use crate::decode::Decoded;

/// The rows that a chunk has for some offsets.
#[derive(Debug)]
pub struct ChunkRows {
    chunk: LogChunk,
    offsets: Range<Offset>,
}

/// Returns the rows of a chunk, a few at a time.
pub struct ChunkReader {
    chunk: LogChunk,
    batches: Batches,
    /// Rows that were read and not returned yet.
    ahead: Option<RecordBatch>,
    /// The offsets whose rows were not returned yet.
    left: Range<Offset>,
    schema: SchemaRef,
}

impl TopicChunks {
    /// Divides the offsets from `start` up to `cut` into consecutive ranges, each with its rows if a chunk has them.
    /// `cut` says where the partition ended at the reader's LSN, and which transactions were open. No chunk is used
    /// from the first of these on.
    pub fn ranges(
        &self,
        partition: PartitionId,
        start: Offset,
        cut: &PartitionCut,
    ) -> Vec<(Range<Offset>, Option<ChunkRows>)> {
        self.begin_read();
        let Some(form) = self.shard.stored_forms(vec![partition]).remove(&partition) else {
            return vec![(start..cut.end, None)];
        };

        // Retention has removed the offsets before `form.start`. They get a range without a chunk, so that the reader
        // tries the log, and reports them as missed.
        let kept = form.start.clamp(start.min(cut.end), cut.end);
        let chunks = self.usable(partition, cut, &form);
        let pieces =
            divide(kept..cut.end, (&chunks, stable_end(cut)), |chunk, _| chunk.rejected == 0 && !chunk.has_missed);

        let trimmed = (start < kept).then_some((start..kept, None));
        let ranges = trimmed.into_iter().chain(pieces);
        ranges.map(|(offsets, chunk)| (offsets.clone(), chunk.map(|chunk| ChunkRows { chunk, offsets }))).collect()
    }
}

impl ChunkRows {
    /// Starts to read the rows. The rows get `schema`, which is that of the reader's relation. `None` if the chunk
    /// cannot be read.
    pub fn open(self, schema: &SchemaRef) -> Option<ChunkReader> {
        // The range is inclusive, because a chunk has one more column, with the offset of each row.
        let batches = self.chunk.0.read(&Vec::from_iter(0..=schema.fields().len())).ok()?;
        Some(ChunkReader { chunk: self.chunk, batches, ahead: None, left: self.offsets, schema: Arc::clone(schema) })
    }
}

impl ChunkReader {
    /// The offset at which the reader continues. All rows before this offset were returned.
    pub fn next_offset(&self) -> Offset {
        self.left.start
    }

    pub fn is_at_end(&self) -> bool {
        self.left.is_empty()
    }

    /// Whether its next rows are the first of `rows`.
    pub fn continues_with(&self, rows: &ChunkRows) -> bool {
        self.chunk == rows.chunk && self.left.start == rows.offsets.start && self.left.end <= rows.offsets.end
    }

    /// Reads at least one row, and at most `rows_max`. Returns `None` at the end, and also if the chunk cannot be read.
    /// In that case, read the remaining rows from the log, starting at [`Self::next_offset`].
    pub fn next_rows(&mut self, rows_max: usize) -> Option<Decoded> {
        while !self.is_at_end() {
            let Some(batch) = self.ahead.take().map(Ok).or_else(|| self.batches.next()) else { break };
            let batch = batch.ok()?;
            let (offsets, columns) = batch.columns().split_last()?;
            let offsets = offsets.as_primitive_opt::<Int64Type>()?.values();

            let index_of = |offset: Offset| offsets.partition_point(|found| *found < offset.0);
            let first = index_of(self.left.start);
            let end = index_of(self.left.end);
            let count = (end - first).min(rows_max.max(1));
            // The batch has no wanted row. If it has rows after the range, the range has ended. Otherwise all its rows
            // are before the range, and the next batch is tried.
            if count == 0 && end < offsets.len() {
                break;
            } else if count == 0 {
                continue;
            }

            let columns = columns.iter().map(|column| column.slice(first, count)).collect();
            let options = RecordBatchOptions::new().with_row_count(Some(count));
            let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).ok()?;
            let offsets = Vec::from_iter(offsets[first..first + count].iter().copied().map(Offset));

            self.left.start = offsets[count - 1].next();
            self.ahead = (first + count < batch.num_rows()).then_some(batch);
            return Some(Decoded { rows, offsets, changes: None, rejected: Vec::new() });
        }

        self.left.start = self.left.end;
        None
    }
}
