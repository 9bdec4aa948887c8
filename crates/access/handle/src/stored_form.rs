//! Tells a reader that keeps copies of records whether those copies are still current. One such reader is the *column
//! cache*, which has rows in Parquet files.
//!
//! Compaction, the removal of deleted events and the erasure of a person's data all rewrite segment files. Each member
//! does that at its own time, so the log does not say when it has happened. `ShardHandle::stored_form` therefore lists
//! the rewritten ranges of offsets on this member.
//!
//! For example, the cache has copied the offsets 0 to 999, and the list was empty. Compaction then rewrites their
//! segment. The list now has the range `0..1000` with the *generation* 1, which counts its rewrites, so the copy is out
//! of date.
//!
//! The newest batches, from `memory_start` on, are in memory, in the *tail* of the partition, and are not rewritten. If
//! a partition has a `placement`, its records from that offset on are in a *data shard*, a further Raft group. Its
//! replicas rewrite their own files, and this member may have none of them.
//!
//! Two further methods tell such a reader which records need a download, and whether a batch was lost and replaced.

use std::ops::Range;

use daybook_record::BatchHeader;
use daybook_state::apply::SKIPPED_BATCHES;
use daybook_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};

use crate::{ReadError, ShardHandle};

/// The removals from a partition. A copy of some offsets is current while the rewrites that overlap them stay the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredForm {
    pub start: Offset,
    /// Compaction may remove records below this offset.
    pub compacted_to: Offset,
    /// Below this offset, `rewrites` can be incomplete, because the replicas of a data shard have their own files.
    pub known_from: Offset,
    /// Ascending.
    pub rewrites: Vec<Rewrite>,
}

/// A segment that was rewritten, offsets whose segments were removed as empty, or those in a recovered data shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    pub offsets: Range<Offset>,
    /// The number of rewrites or recoveries. 0 for removed segments.
    pub generation: u64,
    /// 0 without a segment.
    pub bytes: u64,
}

impl ShardHandle {
    /// Describes what has been removed from a partition, or returns `None` if it does not exist. Does not block.
    pub fn stored_form(&self, id: PartitionId) -> Option<StoredForm> {
        // In this order, so that batches that move to the files, or a trim, cannot appear as a gap.
        let memory_start = self.look_at(id, |tail| tail.memory_start).ok()?;
        let segments = self.files.get(id).map(|files| files.segments()).unwrap_or_default();
        let (start, compacted_to, placement) =
            self.look_at(id, |tail| (tail.start, tail.compaction.to, tail.placement)).ok()?;

        let gap =
            |offsets: Range<Offset>| (!offsets.is_empty()).then_some(Rewrite { offsets, generation: 0, bytes: 0 });
        let mut rewrites = Vec::new();
        let mut next = start;
        for segment in segments {
            rewrites.extend(gap(next..segment.base_offset));
            next = next.max(segment.next_offset);
            if segment.generation > 0 {
                let offsets = segment.base_offset..segment.next_offset;
                rewrites.push(Rewrite { offsets, generation: segment.generation.into(), bytes: segment.data_bytes });
            }
        }
        rewrites.extend(gap(next..memory_start));

        // The later records can be in a data shard. The recovery of that shard from one replica can lose records at any
        // offset. Each recovery skips `SKIPPED_BATCHES` batch numbers, so the division counts the recoveries.
        if let Some(placement) = placement
            && let Some(progress) = self.order_progress(placement.shard)
            && let recoveries @ 1.. = progress.borrow().ordered.0 / SKIPPED_BATCHES
        {
            rewrites.push(Rewrite { offsets: placement.from..Offset(i64::MAX), generation: recoveries, bytes: 0 });
        }

        let known_from = if placement.is_some() { compacted_to } else { Offset(0) };
        Some(StoredForm { start, compacted_to, known_from, rewrites })
    }

    /// The offset from which reads need no download from the bucket. `None` if that is not known now. Can block for
    /// requests to another member.
    pub fn local_from(&self, id: PartitionId) -> Option<Offset> {
        let of = |shard: &Self| shard.files.get(id).map_or(Offset(0), |files| files.tiered_offsets().local_from);
        let Some(placement) = self.placement(id) else { return Some(of(self)) };
        if let Some(replica) = self.replica_handle(placement.shard) {
            return Some(of(self).max(of(&replica)));
        }

        // This member has no replica, so it asks others. A replica returns no summaries for the segments that it has
        // only in the bucket, and these are the oldest ones. So a binary search finds the first local segment.
        let segments = self.layout(id)?.segments;
        let evicted = segments.partition_point(|segment| self.batch_summaries(id, segment.base_offset).is_none());
        Some(segments[..evicted].last().map_or(Offset(0), |segment| segment.next_offset).max(of(self)))
    }

    /// The leader epoch of the batch at `offset`, or of the next one. After a power failure has lost a batch, its
    /// replacement has a later epoch.
    ///
    /// `None` for batches that cannot be lost in that way: those that are trimmed, only in the bucket, or in a data shard.
    pub fn epoch_at(&self, id: PartitionId, offset: Offset) -> Result<Option<LeaderEpoch>, ReadError> {
        if self.is_only_in_bucket(id, offset) {
            return Ok(None);
        }

        // A limit of 0 bytes with `at_least_one` reads exactly one batch.
        match self.read_here(id, offset..Offset(i64::MAX), 0, true) {
            Ok(fetched) if fetched.bytes == 0 => Ok(Some(self.leader_epoch())),
            Ok(fetched) => Ok(Some(BatchHeader::read(&fetched.to_bytes()?)?.leader_epoch)),
            Err(ReadError::OffsetOutOfRange { start, .. }) if offset < start => Ok(None),
            Err(ReadError::Unavailable { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
