//! Describes how a partition is stored, without its records: its size, its segments, and the sizes of its batches.
//! Monitoring uses this, for example to estimate the lag of a reader in bytes.
//!
//! These reads wait neither for a replica that is behind nor for the bucket. `None` means that the value is not known
//! now, and must not be shown as zero.
//!
//! A partition can have a `placement`: from that offset on, its records are in a *data shard*, a further Raft group,
//! and a replica of that shard supplies the figures. Methods that end in `_here` look only at this shard.
//!
//! The methods extend `ShardHandle` (`handle.rs`), a member's access to one replicated log. `files` has the segments.
//! `look_at` and `log.look` lock the *tail* of a partition, which has its ends and the batches from `memory_start` on.
//! A *checkpoint* moves those batches to the segments. `ask_replicas` sends a read to a replica of the data shard, on
//! this member or another.

use std::ops::Range;

use daybook_record::BatchHeader;
use daybook_segment::SegmentEnds;
use daybook_types::codec::{Codec, ToEnd};
use daybook_types::{Offset, PartitionId};

use crate::ShardHandle;
use crate::spread_read::{ReadKind, ReadValue};

const SUMMARIES_MAX: usize = 256;

/// How the records of a partition are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct PartitionLayout {
    pub in_memory: Range<Offset>,
    /// In segments and in memory.
    pub bytes: u64,
    /// Changes when segments are rewritten.
    pub rewrites: u64,
    /// Ascending. The first ones can be below the start of the partition.
    #[codec(with = ToEnd)]
    pub segments: Vec<SegmentEnds>,
}

/// A batch without its records.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct BatchSummary {
    pub offsets: Range<Offset>,
    pub records: u32,
    pub bytes: u64,
    pub is_marker: bool,
    pub is_aborted: bool,
}

impl ShardHandle {
    /// Approximate size of one copy of the partition in bytes, in files and in memory. Does not block.
    pub fn partition_bytes(&self, id: PartitionId) -> Option<u64> {
        let here = self.bytes_here(id)?;
        let spread = self.look_at(id, |tail| tail.placement.filter(|placement| placement.from < tail.end)).ok()?;
        let Some(placement) = spread else { return Some(here) };

        let local = self.replica_handle(placement.shard).and_then(|replica| replica.bytes_here(id));
        let spread = local.or_else(|| self.log.data_shards.remote.read().as_ref()?.partition_bytes(id))?;
        Some(here.saturating_add(spread))
    }

    /// The segments in this shard, followed by those in a replica. Can block for a request to another member.
    pub fn layout(&self, id: PartitionId) -> Option<PartitionLayout> {
        let here = self.layout_here(id)?;
        let Some(placement) = self.placement(id) else { return Some(here) };
        let Ok(ReadValue::Layout(spread)) = self.ask_replicas(placement.shard, id, ReadKind::Layout) else {
            return None;
        };

        // The segments must be listed without a gap. If this shard still has batches in memory from before the
        // placement, the segments of the replica would not follow its own, so they are omitted.
        let bytes = here.bytes.saturating_add(spread.bytes);
        if here.in_memory.start.max(self.partition(id)?.start_offset) < placement.from {
            return Some(PartitionLayout { bytes, ..here });
        }
        Some(PartitionLayout { segments: [here.segments, spread.segments].concat(), bytes, ..spread })
    }

    /// The next batches from `from` on that are below the last stable offset. Can block for files or another member.
    pub fn batch_summaries(&self, id: PartitionId, from: Offset) -> Option<Vec<BatchSummary>> {
        let Some(placement) = self.placement(id).filter(|placement| from >= placement.from) else {
            return self.summaries_here(id, from);
        };

        match self.ask_replicas(placement.shard, id, ReadKind::Summaries(from)) {
            Ok(ReadValue::Summaries(batches)) => Some(batches),
            _ => None,
        }
    }

    /// Whether reading this shard's files at `offset` needs a download.
    pub fn is_only_in_bucket(&self, id: PartitionId, offset: Offset) -> bool {
        self.files.get(id).is_some_and(|files| offset < files.tiered_offsets().local_from)
    }

    pub(crate) fn layout_here(&self, id: PartitionId) -> Option<PartitionLayout> {
        // Before the segments, because batches can move to the files at any time.
        let (memory_start, end) = self.look_at(id, |tail| (tail.memory_start, tail.end)).ok()?;
        let rewrites = self.rewrite_count(id);
        let segments = self.files.get(id).map(|files| files.segments()).unwrap_or_default();

        let in_memory = segments.last().map_or(memory_start, |last| last.next_offset.max(memory_start))..end;
        Some(PartitionLayout { segments, in_memory, bytes: self.bytes_here(id)?, rewrites })
    }

    /// Summarizes the batches from `from` on. A read error gives `None`, because the files report their own damage.
    /// `in_memory` fails with the first offset in memory if `from` is below that.
    pub(crate) fn summaries_here(&self, id: PartitionId, from: Offset) -> Option<Vec<BatchSummary>> {
        let log = self.log(id)?;
        let in_memory = |from: Offset| {
            log.look(|tail| {
                let batches = tail.batches.range(tail.batch_at(from)..).take(SUMMARIES_MAX);
                let headers = batches.filter_map(|batch| {
                    Some(BatchHeader { base_offset: batch.base_offset, ..BatchHeader::read(&batch.bytes).ok()? })
                });
                if from >= tail.memory_start { Ok(Vec::from_iter(headers)) } else { Err(tail.memory_start) }
            })
        };

        let headers = match in_memory(from) {
            Ok(headers) => headers,
            Err(_) if self.is_only_in_bucket(id, from) => return None,
            Err(memory_start) => {
                let in_files = self.files.get(id)?.headers(from, SUMMARIES_MAX).ok()?;
                if in_files.is_empty() { in_memory(memory_start).ok()? } else { in_files }
            }
        };

        Some(log.look(|tail| {
            let summary = |header: &BatchHeader| BatchSummary {
                offsets: header.base_offset..header.next_offset(),
                records: header.record_count.unsigned_abs(),
                bytes: header.batch_bytes as u64,
                is_marker: header.is_control(),
                is_aborted: header.is_transactional()
                    && tail.aborted.of_record(header.producer_id, header.base_offset).is_some(),
            };
            headers.iter().take_while(|header| header.base_offset < tail.stable).map(summary).collect()
        }))
    }

    fn bytes_here(&self, id: PartitionId) -> Option<u64> {
        let (in_files, next) = self.files.get(id).map_or((0, None), |files| (files.bytes(), files.next_offset()));
        let in_memory = self.log(id)?.look(|tail| {
            let waiting =
                tail.batches.iter().rev().take_while(|batch| next.is_none_or(|next| batch.base_offset >= next));
            waiting.map(|batch| batch.bytes.len() as u64).sum::<u64>()
        });
        Some(in_files + in_memory)
    }
}
