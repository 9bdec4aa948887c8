//! Finds the segments that have many small batches, and rewrites them with merged batches. A row that arrives alone is
//! a batch of its own, which hardly compresses, so such a topic can be many times larger than its table.
//!
//! This removes no record. So it needs no decision in the log, waits for no reader, and also serves topics that are not
//! compacted. Each member does it for its own files, in the topics that have `daybook.compaction.delay.ms`.
//!
//! `Worker` (in `cleaner.rs`) runs retention and compaction on a thread of its own, on each member. `small_batches` has
//! its counts for each partition, and `failed` the partitions that wait after a failure. `only_holder` returns the
//! replicated log (*shard*) that has all files of a partition, and `rewrite` copies segments through a filter (both are
//! in `compact.rs`). A `Takeover` waits for the next *checkpoint*, which saves the state of that shard and installs the
//! rewritten files. Until then they are *unpublished*. `Pace` limits the bytes per second.

use std::ops::Range;
use std::time::Instant;

use daybook_catalog::TopicSettings;
use daybook_record::{BatchHeader, BatchMerger, Record};
use daybook_segment::{BatchDecision, PartitionFiles, ReadError, RewriteFilter, SegmentEnds};
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;
use crate::early_compaction::EARLY_BYTES_MIN;
use crate::error::CleanerError;
use crate::rewrite::{Pace, Takeover};

/// A rewrite copies the whole segment, which may therefore have at most this many times the bytes of its small batches.
const COPIED_FACTOR_MAX: u64 = 8;
const HEADERS_PER_READ: usize = 4096;
/// After a restart, only so many offsets at the end of a partition are counted again. They are enough to find that a
/// rewrite is due, and counting all would read the whole log.
const RECOUNTED_OFFSETS: i64 = 100_000;

/// How far the batches of a partition were counted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SmallBatches {
    next: Offset,
    /// The base offset of the segment that was counted last, and its generation, which changes with each rewrite.
    segment: (Offset, u32),
    /// The size of the small batches that were found in that segment.
    bytes: u64,
}

/// Keeps all records.
struct MergeFilter<'a> {
    settings: &'a TopicSettings,
    pace: Pace,
}

impl Worker {
    /// Rewrites at most one segment in each partition. Returns whether it has found any that needs it. A failure is
    /// logged, and that partition is skipped for a while.
    pub fn merge_small_batches(&mut self) -> Result<bool, CleanerError> {
        let catalog = self.shard.catalog();
        self.small_batches.retain(|partition, _| catalog.topic_by_id(partition.topic).is_some());

        let mut has_worked = false;
        for topic in catalog.topics().filter(|topic| topic.settings.batch_merger().is_some()) {
            for partition in topic.partition_ids() {
                self.stop.look()?;
                match self.merge_in(partition, &topic.settings) {
                    Ok(was_due) => has_worked |= was_due,
                    Err(error) if error.is_end() => {}
                    Err(error) => {
                        tracing::warn!(%partition, topic = %topic.name, %error, "can't merge small batches; trying again later");
                        self.failed.insert(partition, Instant::now());
                    }
                }
            }
        }
        Ok(has_worked)
    }

    fn merge_in(&mut self, partition: PartitionId, settings: &TopicSettings) -> Result<bool, CleanerError> {
        let Some(holder) = self.only_holder(partition) else { return Ok(false) };
        let Some(files) = holder.files().get(partition) else { return Ok(false) };
        let counted = self.small_batches.entry(partition).or_insert_with(|| SmallBatches::near_end(&files));
        if files.bytes() < EARLY_BYTES_MIN || files.has_unpublished_rewrites() || self.failed.contains_key(&partition) {
            return Ok(false);
        }
        let Some(segment) = counted.next_due(&files, settings)? else { return Ok(false) };

        // The count returns to the start of the segment, so that its batches are found again if the rewrite fails.
        *counted = SmallBatches { next: segment.base_offset, ..SmallBatches::default() };
        let stop = self.stop.or_closed(holder.status());
        let mut filter = MergeFilter { settings, pace: Pace::new(self.options.bytes_per_second_max, stop.clone()) };
        let bases = with_small_predecessor(&files, segment, settings)?;
        let Some(rewritten) = self.rewrite(&files, bases, settings, &mut filter)? else { return Ok(false) };
        self.small_batches.insert(partition, SmallBatches { next: segment.next_offset, ..SmallBatches::default() });

        // The new file replaces the old one only at a checkpoint, so request one and wait.
        let mut takeover = Takeover::new(holder, self.runtime.clone(), stop);
        takeover.add(&files, rewritten.bytes_before);
        takeover.wait()?;

        let bytes_freed = rewritten.bytes_before.saturating_sub(rewritten.bytes_after);
        metrics::counter!("daybook_compaction_bytes_freed_total").increment(bytes_freed);
        tracing::debug!(%partition, bytes_freed, "merged small batches");
        Ok(true)
    }
}

impl SmallBatches {
    fn near_end(files: &PartitionFiles) -> Self {
        let start = |last: &SegmentEnds| last.base_offset.max(Offset(last.next_offset.0 - RECOUNTED_OFFSETS));
        Self { next: files.segments().last().map_or(Offset(0), start), ..Self::default() }
    }

    /// Counts the new batches, until it has found a segment that is worth a rewrite.
    fn next_due(&mut self, files: &PartitionFiles, settings: &TopicSettings) -> Result<Option<SegmentEnds>, ReadError> {
        // Segments that are only in the bucket use no disk.
        let from = self.next.max(files.tiered_offsets().local_from);
        let bytes_min = EARLY_BYTES_MIN.min(settings.segment_bytes / 2);

        for segment in files.segments().into_iter().filter(|segment| segment.next_offset > from) {
            let name = (segment.base_offset, segment.generation);
            if self.segment != name {
                *self = Self { next: from.max(segment.base_offset), segment: name, bytes: 0 };
            }

            while self.next < segment.next_offset {
                let headers = files.headers(self.next, HEADERS_PER_READ)?;
                let small = headers.iter().filter(|header| header.is_mergeable());
                self.bytes += small.map(|header| header.batch_bytes as u64).sum::<u64>();
                self.next = headers.last().map_or(segment.next_offset, BatchHeader::next_offset);
            }
            if self.bytes >= bytes_min.max(segment.data_bytes / COPIED_FACTOR_MAX) {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }
}

/// The base offsets of the segments to rewrite. Each rewrite leaves a small segment, so the next one includes it, as far
/// as the topic's limits for a segment allow.
fn with_small_predecessor(
    files: &PartitionFiles,
    segment: SegmentEnds,
    settings: &TopicSettings,
) -> Result<Range<Offset>, ReadError> {
    // The margin is for the last segment, which can still grow.
    let is_small = |previous: &SegmentEnds| {
        previous.data_bytes < EARLY_BYTES_MIN && previous.data_bytes + segment.data_bytes <= settings.segment_bytes / 2
    };
    let previous = files.segments().into_iter().rfind(|other| other.base_offset < segment.base_offset);

    let mut bases = segment.base_offset..segment.base_offset.next();
    if let Some(previous) = previous.filter(is_small)
        && let Some(first_time) = files.first_timestamp(previous.base_offset)?
        && segment.max_timestamp.0.saturating_sub(first_time.0) <= settings.segment_ms_max()
    {
        bases.start = previous.base_offset;
    }
    Ok(bases)
}

impl RewriteFilter for MergeFilter<'_> {
    type Error = CleanerError;

    fn keep(&mut self, _: &Record) -> Result<bool, CleanerError> {
        Ok(true)
    }

    fn batch(&mut self, _: &BatchHeader) -> Result<BatchDecision, CleanerError> {
        Ok(BatchDecision::KeepBatch)
    }

    fn is_thorough(&self) -> bool {
        true
    }

    fn merger(&self) -> Option<BatchMerger> {
        self.settings.batch_merger()
    }

    fn worked(&mut self, bytes: u64) -> Result<(), CleanerError> {
        Ok(self.pace.worked(bytes)?)
    }
}
