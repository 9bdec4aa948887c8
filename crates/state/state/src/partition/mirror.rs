//! Appends the batches of a mirrored topic, which keep the offsets that they have in another Kafka cluster.
//!
//! The original can have gaps, from compaction or from transactions that are not copied. But the offsets of a partition
//! here must be consecutive. So a gap is covered by a *filler*, a batch that has no data for consumers. For example, if
//! the next batch begins at 15 and the partition ends at 10, a filler covers 10 to 14.
//!
//! `Partition` (`decide.rs`) is the side of a partition that only the state machine changes. Its `log` is shared with
//! readers, and has the `Tail`: the start, end and last stable offsets, and the batches that are not in a file yet.
//! `changed` says what the next checkpoint must store. `push` adds a batch at the end. `stored().contents` is a hash of
//! all batches so far, and is 0 before the first. A `MirrorAppend` has the start offset of the original, the batches,
//! and the offset at which they end.

use bytes::Bytes;
use daybook_command::{MirrorAppend, MirrorRefusal};
use daybook_record::{BatchHeader, batches, filler};
use daybook_types::{Offset, TimestampMs};

use crate::partition::{AppendContext, Partition, TailBatch};

/// Leaves room for all later appends.
const END_MAX: Offset = Offset(1 << 62);
/// The offsets of one append. This limits its fillers, of which each covers less than 2^31.
const OFFSETS_MAX: i64 = 1 << 42;

impl Partition {
    /// Whether [`Self::append_mirrored`] may be called.
    pub fn check_mirrored(&self, append: &MirrorAppend) -> Result<(), MirrorRefusal> {
        let stored = self.stored();
        let invalid = || MirrorRefusal::InvalidBatches { partition: self.log.id, end: stored.end };
        let mut end = if stored.end == Offset(0) { append.start } else { stored.end };
        if end < Offset(0) || !(end..=END_MAX).contains(&append.end) || append.end.0 - end.0 > OFFSETS_MAX {
            return Err(invalid());
        }

        // A partition can begin inside its first batch.
        let mut base_min = if stored.contents == 0 { Offset(0) } else { end };
        for batch in batches(append.batches.clone()) {
            let (header, _) = batch.map_err(|_| invalid())?;
            let is_plain = !(header.has_producer_id() || header.is_transactional() || header.is_control());
            let is_in_order = (base_min..=header.last_offset()).contains(&header.base_offset);
            if !is_plain || !is_in_order || !(end..append.end).contains(&header.last_offset()) {
                return Err(invalid());
            }
            base_min = header.next_offset();
            end = header.next_offset();
        }
        Ok(())
    }

    /// Appends batches of another cluster at their original offsets. Keeps all timestamps, also under log append time.
    /// The caller must then call `PartitionLog::wake`.
    pub fn append_mirrored(&mut self, append: &MirrorAppend, at: AppendContext) {
        let mut tail = self.log.hold();
        // An empty partition begins where the original begins, so it needs no filler for the trimmed offsets.
        if tail.end == Offset(0) {
            [tail.start, tail.memory_start, tail.stable, tail.end] = [append.start; 4];
            self.changed.partition = true;
        }
        drop(tail);

        for (header, bytes) in batches(append.batches.clone()).flatten() {
            self.fill_to(header.base_offset, header.max_timestamp, at);
            self.push_at_own_offset(&header, bytes, at);
        }
        self.fill_to(append.end, at.time, at);
    }

    /// Extends the partition with batches without records. Such a filler is not newer than the records around it, so that
    /// it does not delay their retention.
    pub fn fill_to(&mut self, to: Offset, time_max: TimestampMs, at: AppendContext) {
        let (mut end, latest) = self.log.look(|tail| (tail.end, tail.max_timestamp));
        let time = latest.map_or(time_max, |(latest, _)| latest.min(time_max));

        while end < to {
            let offsets = i32::try_from(to.0 - end.0).unwrap_or(i32::MAX);
            let (header, bytes) = filler(end, offsets - 1, time);
            self.push_at_own_offset(&header, bytes, at);
            end = header.next_offset();
        }
    }

    fn push_at_own_offset(&mut self, header: &BatchHeader, bytes: Bytes, at: AppendContext) {
        let batch = TailBatch {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            leader_epoch: at.leader_epoch,
            max_timestamp: header.max_timestamp,
            bytes,
        };
        self.push(batch, header.batch_bytes, header.crc.into());
    }
}
