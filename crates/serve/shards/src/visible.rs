//! The records of a partition that are visible at one cut and not yet at another.

use bytes::Bytes;
use daybook_command::CompactionBounds;
use daybook_partition::PartitionCut;
use daybook_record::{BatchError, BatchHeader, Record, batches, records};
use daybook_types::{Offset, PartitionId, ProducerId};
use thiserror::Error;

use crate::client::{QueryError, ShardClient};
use crate::member_reports::MissedOffsets;

#[derive(Debug, Error)]
pub enum VisibleError {
    #[error("partition {partition} now begins at offset {start}, but records from offset {wanted} are needed")]
    Trimmed { partition: PartitionId, wanted: Offset, start: Offset },
    #[error(
        "partition {partition} was compacted up to offset {to}, so its contents up to {end} are no longer available"
    )]
    Compacted { partition: PartitionId, end: Offset, to: Offset },
    #[error("partition {partition} was compacted, so its deletions after offset {from} are no longer available")]
    DeletionsGone { partition: PartitionId, from: Offset },
    #[error(transparent)]
    Read(#[from] QueryError),
}

impl From<BatchError> for VisibleError {
    fn from(error: BatchError) -> Self {
        Self::Read(error.into())
    }
}

/// Visible records in offset order, in chunks. Blocks when reading files. Ends after the first error.
#[derive(Debug)]
pub struct VisibleRecords {
    shard: ShardClient,
    partition: PartitionId,
    from: PartitionCut,
    to: PartitionCut,
    /// Transactions that were open at `from` and have ended at `to`.
    ended: Vec<(ProducerId, Offset)>,
    next: Offset,
    is_ended: bool,
    /// Each offset below this one was either found or counted as missed.
    counted: Offset,
    missed: MissedOffsets,
}

impl ShardClient {
    /// The records visible at `to` but not at `from`. If some were trimmed, reading from the beginning returns the
    /// remaining records, and reading from a later cut is an error.
    pub fn visible(&self, partition: PartitionId, from: &PartitionCut, to: &PartitionCut) -> VisibleRecords {
        let ended: Vec<_> = from.open.iter().filter(|open| !to.open.contains(open)).copied().collect();
        let first = ended.iter().map(|(_, first)| *first).min();
        VisibleRecords {
            shard: self.clone(),
            partition,
            next: first.unwrap_or(from.end),
            from: from.clone(),
            to: to.clone(),
            ended,
            is_ended: false,
            counted: first.unwrap_or(from.end),
            missed: MissedOffsets::default(),
        }
    }
}

impl Iterator for VisibleRecords {
    type Item = Result<Vec<Record>, VisibleError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.is_ended && self.next < self.to.end {
            match self.chunk() {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Some(Ok(found)),
                Err(error) => {
                    self.is_ended = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

impl VisibleRecords {
    /// About how many offsets are still ahead.
    pub fn remaining(&self) -> u64 {
        if self.is_ended { 0 } else { self.to.end.0.saturating_sub(self.next.0).max(0) as u64 }
    }

    /// The offsets since the last call whose records retention, compaction or a scavenge had removed.
    pub fn take_missed(&mut self) -> MissedOffsets {
        // Those after the last returned record belong to the next read, because a reader can stop and resume there.
        if self.next >= self.to.end {
            self.note_found(self.to.end, self.to.end);
        }
        std::mem::take(&mut self.missed)
    }

    fn note_found(&mut self, start: Offset, end: Offset) {
        let start = start.min(self.to.end);
        if start > self.counted {
            self.missed += MissedOffsets::between(self.partition, self.counted, start);
        }
        self.counted = self.counted.max(end);
    }

    fn chunk(&mut self) -> Result<Vec<Record>, VisibleError> {
        let fetched = match self.shard.batches(self.partition, self.next..self.to.end) {
            Ok(fetched) => fetched,
            Err(QueryError::OffsetOutOfRange { start, .. }) if start > self.next => {
                self.pass_trimmed(start)?;
                return Ok(Vec::new());
            }
            Err(error) => return Err(error.into()),
        };
        self.check_compaction(fetched.compaction)?;

        let next = fetched.next_offset;
        let mut found = Vec::new();
        for batch in batches(fetched.batches) {
            let (header, bytes) = batch?;
            if header.base_offset >= self.to.end {
                break;
            }
            let before = found.len();
            if fetched.aborted.binary_search(&header.base_offset).is_err() {
                self.add(&header, &bytes, &mut found)?;
            }
            if i64::from(header.record_count) == header.next_offset().0 - header.base_offset.0 {
                self.note_found(header.base_offset, header.next_offset());
            } else {
                found[before..].iter().for_each(|record| self.note_found(record.offset, record.offset.next()));
            }
        }
        // An empty read below the partition's end means that compaction removed the records.
        self.next = if next > self.next { next } else { self.to.end };
        Ok(found)
    }

    fn pass_trimmed(&mut self, start: Offset) -> Result<(), VisibleError> {
        if !self.from.is_beginning() {
            return Err(VisibleError::Trimmed { partition: self.partition, wanted: self.next, start });
        }
        // The start can be inside a batch, which is still stored whole.
        self.note_found(start, start);
        self.next = start;
        Ok(())
    }

    /// Compaction removes records that later ones supersede. If the later ones are after `to`, the state at `to` is
    /// lost.
    fn check_compaction(&self, bounds: CompactionBounds) -> Result<(), VisibleError> {
        if bounds.to > self.to.end {
            return Err(VisibleError::Compacted { partition: self.partition, end: self.to.end, to: bounds.to });
        }
        if !self.from.is_beginning() && bounds.tombstones_below > self.next {
            return Err(VisibleError::DeletionsGone { partition: self.partition, from: self.next });
        }
        Ok(())
    }

    fn add(&self, header: &BatchHeader, batch: &Bytes, found: &mut Vec<Record>) -> Result<(), VisibleError> {
        if header.is_control() {
            return Ok(());
        }
        let is_transactional = header.is_transactional();
        let producer = header.producer_id;
        // A batch belongs to one transaction, so checking its first record is enough.
        if is_transactional && self.to.is_open(producer, header.base_offset) {
            return Ok(());
        }
        let is_new = |offset: Offset| offset >= self.from.end || is_transactional && self.has_ended(producer, offset);
        if !is_new(header.base_offset) && !is_new(Offset(header.next_offset().0 - 1)) {
            return Ok(());
        }
        for record in records(batch)? {
            let record = record?;
            if record.offset >= self.next && record.offset < self.to.end && is_new(record.offset) {
                found.push(record);
            }
        }
        Ok(())
    }

    fn has_ended(&self, producer: ProducerId, offset: Offset) -> bool {
        self.ended.iter().any(|(ended, first)| *ended == producer && *first <= offset)
    }
}
