//! Decides when compaction may remove a *tombstone*, the record that deletes a key. For that, each partition remembers
//! how far it was compacted at which time.
//!
//! A tombstone is kept for a grace period after its first compaction, so that a reader that saw the value also sees the
//! deletion. Apache Kafka stores that time in each batch (KIP-534). Here it is derived from the compaction entries in
//! the log, so batches are unchanged and every member gets the same result.

use daybook_command::CompactionBounds;
use daybook_types::codec::{Codec, ToEnd};
use daybook_types::{Offset, TimestampMs};

const FORMAT_VERSION: u8 = 1;
/// The grace period is tracked in this many steps. Passes closer together are merged, using the later time.
const STEPS: i64 = 16;
/// Passes exceed the number of steps only if the grace period was shortened. At this limit the earliest two are merged.
const PASSES_MAX: usize = 2 * STEPS as usize;

/// The compaction state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct Compaction {
    /// Records below `to` may be compacted, and tombstones below `tombstones_below` may be removed.
    pub bounds: CompactionBounds,
    /// Passes still in their grace period, ordered by offset and time.
    #[codec(with = ToEnd)]
    passes: Vec<Pass>,
}

/// One compaction, or several in quick succession.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
struct Pass {
    to: Offset,
    /// The earliest of them.
    since: TimestampMs,
    /// The latest of them.
    time: TimestampMs,
}

impl Compaction {
    /// A compaction up to `to` was decided at `time`. `grace_ms` is the topic's `delete.retention.ms`.
    pub(crate) fn pass(&mut self, to: Offset, time: TimestampMs, grace_ms: i64) {
        let over = |pass: &Pass| time.0.saturating_sub(pass.time.0) >= grace_ms;
        // Times ascend, so expired passes come first.
        let gone = self.passes.partition_point(over);
        if let Some(last) = self.passes.drain(..gone).next_back() {
            self.bounds.tombstones_below = last.to;
        }
        if to <= self.bounds.to {
            return;
        }
        self.bounds.to = to;
        match self.passes.last_mut() {
            Some(last) if time.0.saturating_sub(last.since.0) < grace_ms / STEPS => {
                last.to = to;
                last.time = time;
            }
            _ => self.passes.push(Pass { to, since: time, time }),
        }
        if self.passes.len() > PASSES_MAX {
            self.passes.remove(0);
        }
    }

    pub fn is_none(&self) -> bool {
        self.bounds.to == Offset(0)
    }
}

#[cfg(test)]
mod tests;
