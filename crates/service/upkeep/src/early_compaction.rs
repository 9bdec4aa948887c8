//! Compacts the topics of tables before their segments are full.
//!
//! Kafka's rule waits for a full segment, which by default is 1 GiB or a week of records. A table of 30 MB whose rows
//! change often would then have a topic of 1 GiB. Smaller segments would help, but a consumer that pauses for a minute
//! would then miss changes.
//!
//! So a topic with `daybook.compaction.delay.ms` is compacted early, also inside its last segment, but only as far as
//! all known readers have come. A consumer that never returns must not fill the disk. Therefore Kafka's rule still applies
//! when the records that wait would fill a segment, by their size or by their age. `holds.rs` says for whom that rule waits.
//!
//! `compact.rs` calls `plan_early` while it chooses the next partition. Suppose that the offsets from 1,000 on were
//! never compacted (they are *dirty*), that those from 9,000 on are younger than the delay, and that a consumer group
//! has come to 7,000. The plan then covers 1,000 to 6,999, if these records have at least 4 MiB and are a large enough
//! part of the partition. One *pass* compacts as many of them as fit into the *key map*, which has the latest offset of
//! each key.

use std::ops::Range;
use std::time::Duration;

use daybook_catalog::{Topic, TopicSettings};
use daybook_segment::{PartitionFiles, ReadError};
use daybook_types::{Offset, TimestampMs};

use crate::cleaner::Worker;
use crate::compaction_plan::{Compactable, Dirty, Plan};
use crate::holds::HoldList;
use crate::key_map::BYTES_PER_KEY_MAX;

/// A rewrite needs a checkpoint, which fewer bytes do not justify. Small tables therefore cause no work.
pub(crate) const EARLY_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// When the writes have ended, waiting saves no work. `min.cleanable.dirty.ratio` is then divided by this.
const IDLE_RATIO_DIVISOR: f64 = 4.0;
/// After a start, a partition waits one minute for each part of this size, up to the maximum.
const BYTES_PER_START_MINUTE: u64 = 512 * 1024 * 1024;
const START_MINUTES_MAX: u64 = 10;

impl Worker {
    /// Returns the early compaction that is due for a partition, if any.
    pub(crate) fn plan_early(
        &self,
        topic: &Topic,
        files: &PartitionFiles,
        compactable: Compactable<'_>,
        holds: &HoldList,
    ) -> Result<Option<Plan>, ReadError> {
        let settings = &topic.settings;
        let (Some(delay_ms), Some(last)) = (settings.compaction_delay_ms, compactable.segments.last()) else {
            return Ok(None);
        };
        // Compaction joins old segments with new ones. If it did that all the time, none would ever expire.
        if settings.retention_ms_limit().is_some() || files.bytes() < EARLY_BYTES_MIN {
            return Ok(None);
        }

        // This check is repeated often, so it must not download anything.
        let from = compactable.dirty_from();
        let end = last.next_offset.min(compactable.stable);
        // The records before `local_from` are only in object storage.
        if from < files.tiered_offsets().local_from || stored_bytes(files, from..end)? < EARLY_BYTES_MIN {
            return Ok(None);
        }
        // Some reader of this topic needs the records that later ones have replaced, which compaction would remove.
        if self.options.holds.needs_replaced_records(topic.name.as_str()) {
            return Ok(None);
        }

        let age_ms = delay_ms.max(settings.min_compaction_lag_ms);
        let young_since = TimestampMs(self.time_for_age(age_ms).0.saturating_sub(age_ms).saturating_add(1));
        let first_young = files.offset_for_timestamp(young_since, from)?.map(|(offset, _)| offset);
        // `holds` has the first offsets that the tables, views and sinks, and the consumer groups, have not read.
        let first_unread = [holds.of(topic, files.id()).first(), holds.of_groups(files.id())];
        let to = first_unread.into_iter().flatten().chain(first_young).fold(end, Ord::min);

        let dirty_bytes = stored_bytes(files, from..to)?;
        let clean_bytes = files.bytes().saturating_sub(stored_bytes(files, from..Offset(i64::MAX))?);
        let dirty_ratio = dirty_bytes as f64 / (clean_bytes + dirty_bytes).max(1) as f64;

        // Each pass reads all earlier records, so the lower ratio applies only if one pass is enough.
        let is_last_pass = to.0.abs_diff(from.0) <= self.options.key_map_bytes_max / BYTES_PER_KEY_MAX;
        // If the plan reaches the end of the committed records (`stable`), the writes have ended.
        let divisor = if to == compactable.stable && is_last_pass { IDLE_RATIO_DIVISOR } else { 1.0 };
        let is_due = dirty_bytes >= EARLY_BYTES_MIN && dirty_ratio > settings.min_cleanable_dirty_ratio / divisor;
        Ok(is_due.then_some(Plan { dirty: Dirty { from, to }, dirty_ratio, is_resumed: false }))
    }

    /// Whether the node has started too recently to compact this partition of a table.
    ///
    /// A pass over a large partition takes minutes, and a crash discards it. If it began again at once, it would slow the
    /// tables, views and sinks while they catch up.
    pub(crate) fn waits_after_start(&self, settings: &TopicSettings, files: &PartitionFiles) -> bool {
        let minutes = (files.bytes() / BYTES_PER_START_MINUTE).min(START_MINUTES_MAX);
        settings.compaction_delay_ms.is_some() && self.started.elapsed() < Duration::from_secs(60 * minutes)
    }
}

/// Whether the records that were never compacted would fill a segment. A rewrite closes the last segment, so in a topic
/// that is compacted early, a closed segment does not prove that.
pub(crate) fn fills_segment(
    settings: &TopicSettings,
    files: &PartitionFiles,
    compactable: Compactable<'_>,
) -> Result<bool, ReadError> {
    let from = compactable.dirty_from();
    let dirty = || compactable.segments.iter().filter(|segment| segment.next_offset > from);
    let first_time = files.headers(from, 1)?.first().map_or(compactable.now, |first| first.max_timestamp);
    let last_time = dirty().map(|segment| segment.max_timestamp).fold(compactable.now, Ord::max);

    let is_old = last_time.0.saturating_sub(first_time.0) > settings.segment_ms_max();
    Ok(is_old || stored_bytes(files, from..Offset(i64::MAX))? > settings.segment_bytes)
}

/// The size of the batches that have records in `offsets`. Reads only some headers at both ends.
fn stored_bytes(files: &PartitionFiles, offsets: Range<Offset>) -> Result<u64, ReadError> {
    let mut bytes = 0;
    for segment in files.segments() {
        let part = offsets.start.max(segment.base_offset)..offsets.end.min(segment.next_offset);
        if part == (segment.base_offset..segment.next_offset) {
            bytes += segment.data_bytes;
        } else if !part.is_empty() {
            bytes += files.read_below(part.start, part.end, usize::MAX)?.map_or(0, |slice| slice.bytes as u64);
        }
    }
    Ok(bytes)
}
