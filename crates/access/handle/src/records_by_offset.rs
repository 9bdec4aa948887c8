//! Reads single records by their offsets. The event store needs this: its index gives the offsets of a stream's events,
//! which are scattered among the records of other streams.
//!
//! Only the requested records of a batch are parsed; earlier ones are skipped by length. The most recent data is
//! cached, because readers of a stream or `$all` usually want adjacent records next.
//!
//! A `ShardHandle` (`handle.rs`) gives access to the partitions. Its `tail_batch` finds a batch among the newest ones,
//! which are in memory, and `file_batch` reads a single one from a segment. A *run* is a series of requests for
//! consecutive offsets, for which many batches are read at once. *Erasures* remove records or fields at once for all
//! readers, before the files are rewritten, so they are applied to each record here.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use daybook_record::{
    BatchError, Compression, EXPANDED_BYTES_MAX, InvalidRecords, Record, Records, batches, records_within,
};
use daybook_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};

use crate::handle::ShardHandle;
use crate::records::ReadError;

/// Read size for sequential access.
const RUN_BYTES: usize = 256 * 1024;
/// What skipping a record counts. A backward read skips from the start of the batch for each record.
const SKIPPED_RECORD_BYTES: usize = 4;
/// Maximum number of partitions with cached data.
const PARTITIONS_MAX: usize = 64;

/// Reads individual records of one shard. It caches data, so use it for one read and then drop it.
#[derive(Debug)]
pub struct RecordPicker<'a> {
    shard: &'a ShardHandle,
    partitions: HashMap<PartitionId, Picked>,
    bytes_max: usize,
    expanded_bytes: usize,
    is_exhausted: bool,
}

/// What is stored at an offset.
#[derive(Debug, Serialize, Deserialize)]
pub enum PickedRecord {
    Found(Record),
    /// The record was removed, or the offset belongs to a transaction marker.
    Removed,
    Invalid(InvalidRecords),
}

#[derive(Debug, Default)]
struct Picked {
    /// The most recently opened batch.
    open: Option<OpenBatch>,
    /// Batches read from files but not opened yet.
    ahead: Vec<Batch>,
    /// The offset range read from files. Offsets in it that no batch contains were removed.
    covered: Range<Offset>,
    /// The offset after the last record picked.
    expected: Option<Offset>,
}

#[derive(Clone, Debug)]
struct Batch {
    /// The offsets it spans; some may have no record any more.
    span: Range<Offset>,
    bytes: Bytes,
}

#[derive(Debug)]
struct OpenBatch {
    batch: Batch,
    /// All records of the batch, for restarting from its beginning.
    whole: Records,
    /// The records of the batch from the offset `next` on.
    left: Records,
    next: Offset,
}

impl<'a> RecordPicker<'a> {
    /// Creates a picker that decodes about `bytes_max` bytes, counted after expansion. The last batch can exceed that
    /// budget by the same amount. With [`EXPANDED_BYTES_MAX`], the first pick always has a result.
    pub fn new(shard: &'a ShardHandle, bytes_max: usize) -> Self {
        Self { shard, partitions: HashMap::new(), bytes_max, expanded_bytes: 0, is_exhausted: false }
    }

    /// The record at `offset`, after erasures; `None` if the budget is not enough. Blocks if the record is in a file.
    pub fn pick(&mut self, partition: PartitionId, offset: Offset) -> Result<Option<PickedRecord>, ReadError> {
        self.is_exhausted |= self.expanded_bytes >= self.bytes_max;
        if self.is_exhausted {
            return Ok(None);
        }

        if self.partitions.len() >= PARTITIONS_MAX && !self.partitions.contains_key(&partition) {
            self.partitions.clear();
        }
        let picked = self.partitions.entry(partition).or_default();
        let is_run = picked.expected.replace(offset.next()) == Some(offset);

        let open = match &mut picked.open {
            Some(open) if open.batch.span.contains(&offset) => open,
            _ => {
                picked.open = None;
                let Some(batch) = picked.find(self.shard, partition, offset, is_run)? else {
                    return Ok(Some(PickedRecord::Removed));
                };
                let open = match OpenBatch::new(&batch, self.bytes_max) {
                    Ok(open) => open,
                    Err(fault) => return self.undecodable(&batch.bytes, offset, fault),
                };
                self.expanded_bytes += open.decompressed_bytes();
                picked.open.insert(open)
            }
        };

        let skipped_from = if offset < open.next { open.batch.span.start } else { open.next };
        self.expanded_bytes += (offset.0 - skipped_from.0) as usize * SKIPPED_RECORD_BYTES;

        match open.pick(offset) {
            Ok(record) => {
                self.expanded_bytes += record.as_ref().map_or(0, Record::expanded_bytes);
                let record = record.and_then(|record| self.shard.erasures().apply(partition, record));
                Ok(Some(record.map_or(PickedRecord::Removed, PickedRecord::Found)))
            }
            Err(fault) => {
                let batch = open.batch.bytes.clone();
                self.undecodable(&batch, offset, fault)
            }
        }
    }

    /// Whether a pick has returned `None`.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    /// Handles a batch that could not be decoded. With a small budget, it may only have been too large, so this returns
    /// `None` and the caller can try a larger one. With the largest budget, the batch is invalid.
    fn undecodable(
        &mut self,
        batch: &[u8],
        offset: Offset,
        fault: BatchError,
    ) -> Result<Option<PickedRecord>, ReadError> {
        // The attempt may have used the whole budget.
        self.expanded_bytes += self.bytes_max;
        if self.bytes_max < EXPANDED_BYTES_MAX {
            self.is_exhausted = true;
            return Ok(None);
        }

        let invalid = InvalidRecords { offsets: offset..offset.next(), ..InvalidRecords::of(batch, fault)? };
        Ok(Some(PickedRecord::Invalid(invalid)))
    }
}

impl Picked {
    /// The batch that holds `offset`, unless it was removed.
    fn find(
        &mut self,
        shard: &ShardHandle,
        partition: PartitionId,
        offset: Offset,
        is_run: bool,
    ) -> Result<Option<Batch>, ReadError> {
        let among = |batches: &[Batch]| batches.iter().find(|batch| batch.span.contains(&offset)).cloned();
        if let Some(batch) = among(&self.ahead) {
            return Ok(Some(batch));
        }
        if let Some(batch) = shard.tail_batch(partition, offset) {
            return Ok(Some(Batch { span: batch.base_offset..batch.next_offset, bytes: batch.bytes }));
        }
        if self.covered.contains(&offset) {
            return Ok(None);
        }

        let Some((ahead, next)) = read_ahead(shard, partition, offset, is_run)? else { return Ok(None) };
        self.ahead = ahead;
        self.covered = offset..next;
        Ok(among(&self.ahead))
    }
}

impl OpenBatch {
    fn new(batch: &Batch, bytes_max: usize) -> Result<Self, BatchError> {
        let next = batch.span.start;
        let whole = records_within(&batch.bytes, bytes_max)?.based_at(next);
        Ok(Self { batch: batch.clone(), left: whole.clone(), whole, next })
    }

    fn decompressed_bytes(&self) -> usize {
        if self.whole.header().compression() == Compression::None { 0 } else { self.whole.body().len() }
    }

    fn pick(&mut self, offset: Offset) -> Result<Option<Record>, BatchError> {
        if self.whole.header().is_control() {
            return Ok(None);
        }
        if offset < self.next {
            self.left = self.whole.clone();
        }
        self.left.skip_to(offset)?;
        let mut found = self.left.next().transpose()?;
        self.next = found.as_ref().map_or(self.batch.span.end, |record| record.offset.next());

        // A record is a slice of the decompressed batch, and would keep all of it in memory. Callers count only the
        // size of the record, so one that is much smaller than its batch is copied.
        if let Some(record) = &mut found
            && record.expanded_bytes() < self.decompressed_bytes() / 2
        {
            record.detach();
        }
        Ok(found.filter(|record| record.offset == offset))
    }
}

/// Reads the batch that holds `offset` and, for sequential access, the following ones. Also returns the offset after
/// them.
fn read_ahead(
    shard: &ShardHandle,
    partition: PartitionId,
    offset: Offset,
    is_run: bool,
) -> Result<Option<(Vec<Batch>, Offset)>, ReadError> {
    if !is_run && let Some(batch) = shard.file_batch(partition, offset)? {
        let only = split(batch)?;
        let next = only.last().map_or(offset, |batch| batch.span.end);
        return Ok(Some((only, next)));
    }
    match shard.read(partition, offset, RUN_BYTES, true) {
        Ok(fetched) => Ok(Some((split(fetched.to_bytes()?)?, fetched.next_offset))),
        Err(ReadError::UnknownPartition { .. } | ReadError::OffsetOutOfRange { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn split(fetched: Bytes) -> Result<Vec<Batch>, ReadError> {
    let mut found = Vec::new();
    for batch in batches(fetched) {
        let (header, bytes) = batch?;
        found.push(Batch { span: header.base_offset..header.next_offset(), bytes });
    }
    Ok(found)
}
