//! Decides whether a partition needs compaction, up to which offset, and which segments are merged. It does no I/O. The
//! records that were never compacted are called *dirty*.
//!
//! As in Kafka, the active segment is excluded, as are segments that extend past the last stable offset or are younger
//! than `min.compaction.lag.ms`. Compaction is due if the dirty ratio is high enough or if records have waited longer
//! than `max.compaction.lag.ms`. `early_compaction.rs` has a second rule, for the topics of tables.

use std::ops::Range;

use daybook_catalog::TopicSettings;
use daybook_segment::SegmentEnds;
use daybook_types::{Offset, TimestampMs};

/// The input of [`plan`].
#[derive(Clone, Copy, Debug)]
pub struct Compactable<'a> {
    /// Ascending.
    pub segments: &'a [SegmentEnds],
    /// Where the partition begins.
    pub start: Offset,
    /// Last stable offset.
    pub stable: Offset,
    /// How far its files are compacted.
    pub compacted_to: Offset,
    /// The target offset recorded in the log. An interrupted compaction is always completed.
    pub decided_to: Offset,
    pub now: TimestampMs,
}

impl Compactable<'_> {
    /// The first offset that has never been compacted.
    pub fn dirty_from(&self) -> Offset {
        self.compacted_to.max(self.start)
    }
}

/// A compaction that is due.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Plan {
    /// The offsets that have never been compacted.
    pub dirty: Dirty,
    /// The fraction of the eligible bytes that have never been compacted.
    pub dirty_ratio: f64,
    /// Whether this resumes an interrupted compaction.
    pub is_resumed: bool,
}

/// A range of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dirty {
    pub from: Offset,
    pub to: Offset,
}

/// Chooses the offsets of a partition to compact, or returns `None` if no compaction is due. `first_timestamp` returns
/// the time of a segment's first batch, if it is readable. It is called only if a maximum lag is set.
pub fn plan(
    settings: &TopicSettings,
    look: Compactable<'_>,
    first_timestamp: impl Fn(Offset) -> Option<TimestampMs>,
) -> Option<Plan> {
    let (active, closed) = look.segments.split_last()?;
    let from = look.dirty_from();
    if look.decided_to > from {
        // This resumes a compaction that the log has decided, but that this member's files do not have yet. An *early*
        // one, which `compaction_delay_ms` permits before a segment is full, can end inside the active segment.
        let includes_active = settings.compaction_delay_ms.is_some() && active.next_offset >= look.decided_to;
        let segments = if includes_active { look.segments } else { closed };
        let to = segments.iter().map(|segment| segment.next_offset.min(look.decided_to)).max()?;
        return (to > from).then_some(Plan { dirty: Dirty { from, to }, dirty_ratio: 1.0, is_resumed: true });
    }
    let lag = settings.min_compaction_lag_ms;
    let is_young = |segment: &SegmentEnds| lag > 0 && segment.max_timestamp.0 > look.now.0.saturating_sub(lag);
    let is_dirty = |segment: &SegmentEnds| segment.next_offset > from;
    let may_not = |segment: &SegmentEnds| segment.next_offset > look.stable || (is_dirty(segment) && is_young(segment));
    let cleanable = &closed[..closed.iter().position(may_not).unwrap_or(closed.len())];
    let to = cleanable.last().map(|segment| segment.next_offset).filter(|to| *to > from)?;
    let bytes = |dirty: bool| -> u64 {
        let held = cleanable.iter().filter(|segment| segment.next_offset > look.start);
        held.filter(|segment| is_dirty(segment) == dirty).map(|segment| segment.data_bytes).sum()
    };
    let clean = bytes(false);
    let dirty = bytes(true);
    let dirty_ratio = dirty as f64 / (clean + dirty).max(1) as f64;
    let waits_too_long = || {
        let since = look.now.0.saturating_sub(settings.max_compaction_lag_ms);
        let first = cleanable.iter().filter(|segment| is_dirty(segment)).map(|segment| segment.base_offset);
        settings.max_compaction_lag_ms < i64::MAX
            && first.filter_map(first_timestamp).any(|first| first.0 > 0 && first.0 < since)
    };
    let is_due = dirty_ratio > settings.min_cleanable_dirty_ratio || waits_too_long();
    is_due.then_some(Plan { dirty: Dirty { from, to }, dirty_ratio, is_resumed: false })
}

/// Ranges of base offsets of segments to merge: adjacent segments that begin below `to` and together do not exceed
/// `segment_bytes`. The active segment can still grow, so it is not merged with others.
pub fn groups(segments: &[SegmentEnds], to: Offset, segment_bytes: u64) -> Vec<Range<Offset>> {
    let Some((active, closed)) = segments.split_last() else { return Vec::new() };
    let segment_bytes = segment_bytes.min(i32::MAX as u64);
    let mut groups: Vec<(Range<Offset>, u64)> = Vec::new();
    for segment in closed.iter().filter(|segment| segment.base_offset < to) {
        let end = segment.base_offset.next();
        match groups.last_mut() {
            Some((bases, bytes)) if *bytes + segment.data_bytes <= segment_bytes => {
                bases.end = end;
                *bytes += segment.data_bytes;
            }
            _ => groups.push((segment.base_offset..end, segment.data_bytes)),
        }
    }
    let active = (active.base_offset < to).then(|| active.base_offset..active.base_offset.next());
    groups.into_iter().map(|(bases, _)| bases).chain(active).collect()
}

#[cfg(test)]
mod tests;
