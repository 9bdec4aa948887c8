//! Computes how much of a partition `retention.ms` and `retention.bytes` allow to be deleted.
//!
//! As in Kafka, only whole segments are removed, oldest first. The result is the new start offset, which
//! `propose_trims.rs` proposes to the log. This file does no I/O.

use daybook_catalog::TopicSettings;
use daybook_segment::SegmentEnds;
use daybook_types::{Offset, TimestampMs};

/// The retention limits of a partition; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Kafka's `retention.ms`: a segment is removed when its latest record is older than this.
    pub age_ms: Option<i64>,
    /// Kafka's `retention.bytes`: a segment is removed if at least this many bytes remain without it.
    pub bytes: Option<u64>,
}

impl Limits {
    pub fn of(settings: &TopicSettings) -> Self {
        Self { age_ms: settings.retention_ms_limit(), bytes: settings.retention_bytes_limit() }
    }

    pub fn is_none(&self) -> bool {
        self.age_ms.is_none() && self.bytes.is_none()
    }
}

/// The new start offset, if any segment should be removed. `segments` is in ascending order. Segments entirely below
/// `start` are already removed; those that extend past `stable` are kept, since they may contain an open transaction.
/// The active segment may be removed too; the next write then starts a new one. Segments without timestamps never
/// expire by age.
pub fn start_kept(
    segments: &[SegmentEnds],
    start: Offset,
    stable: Offset,
    limits: Limits,
    now: TimestampMs,
) -> Option<Offset> {
    let held: Vec<&SegmentEnds> = segments.iter().filter(|segment| segment.next_offset > start).collect();
    let mut bytes: u64 = held.iter().map(|segment| segment.data_bytes).sum();
    let mut kept_from = None;
    for segment in held {
        let is_old = limits.age_ms.is_some_and(|age| {
            segment.max_timestamp >= TimestampMs(0) && now.0.saturating_sub(segment.max_timestamp.0) > age
        });
        let is_too_much = limits.bytes.is_some_and(|limit| bytes.saturating_sub(segment.data_bytes) >= limit);
        if !(is_old || is_too_much) || segment.next_offset > stable {
            break;
        }
        bytes -= segment.data_bytes;
        kept_from = Some(segment.next_offset);
    }
    kept_from
}

#[cfg(test)]
mod tests;
