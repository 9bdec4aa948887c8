//! Remembers which bytes of a segment file had their checksums verified recently.
//!
//! `sendfile` passes a file to a consumer without a copy that could be checked, so the range must be read and verified
//! before. Doing that for each consumer would remove the benefit. So one verification counts for 30 seconds.

use std::iter;
use std::ops::Range;
use std::time::{Duration, Instant};

/// How long sendfile relies on a verification. A range that is read continuously is verified once in this time.
pub const VERIFICATION_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of separate ranges. Beyond it, random reads verify some data again.
const RANGES_MAX: usize = 64;

/// Ranges that all expire with the oldest one.
#[derive(Debug, Default)]
pub(crate) struct ExpiringRanges(Option<(Instant, Ranges)>);

impl ExpiringRanges {
    pub(crate) fn at(&mut self, now: Instant) -> &mut Ranges {
        self.0.take_if(|(since, _)| now.duration_since(*since) >= VERIFICATION_LIFETIME);
        &mut self.0.get_or_insert_with(|| (now, Ranges::default())).1
    }

    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }
}

/// A set of bytes as ascending ranges that don't touch.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    ranges: Vec<Range<u64>>,
}

impl Ranges {
    /// The parts of `wanted` that aren't in the set, ascending.
    pub(crate) fn missing(&self, wanted: Range<u64>) -> Vec<Range<u64>> {
        let mut missing = Vec::new();
        let mut from = wanted.start;
        for range in &self.ranges {
            if range.end <= from {
                continue;
            }
            if range.start >= wanted.end {
                break;
            }
            if range.start > from {
                missing.push(from..range.start);
            }
            from = range.end;
        }
        if from < wanted.end {
            missing.push(from..wanted.end);
        }
        missing
    }

    /// Adds `added`, and forgets the smallest range if there are too many.
    pub(crate) fn insert(&mut self, added: Range<u64>) {
        if added.is_empty() {
            return;
        }
        let first = self.ranges.partition_point(|range| range.end < added.start);
        let last = self.ranges.partition_point(|range| range.start <= added.end);
        let touched = &self.ranges[first..last];
        let start = touched.first().map_or(added.start, |range| range.start.min(added.start));
        let end = touched.last().map_or(added.end, |range| range.end.max(added.end));
        self.ranges.splice(first..last, iter::once(start..end));
        if self.ranges.len() > RANGES_MAX {
            let smallest = (0..self.ranges.len()).min_by_key(|&index| {
                let range = &self.ranges[index];
                range.end - range.start
            });
            smallest.map(|index| self.ranges.remove(index));
        }
    }
}

#[cfg(test)]
mod tests;
