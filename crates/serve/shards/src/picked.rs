//! Random access to individual records by offset.
//!
//! Only the requested records of a batch are parsed; earlier ones are skipped by length. The most recent data is
//! cached, because readers of a stream or `$all` usually want adjacent records next.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use daybook_record::{Record, Records, batches, records};
use daybook_types::{Offset, PartitionId};

use crate::handle::ShardHandle;
use crate::records::ReadError;

/// Read size for sequential access.
const RUN_BYTES: usize = 256 * 1024;
/// Maximum number of partitions with cached data.
const PARTITIONS_MAX: usize = 64;

/// Reads individual records of one shard. It caches data, so use it for one read and then drop it.
#[derive(Debug)]
pub struct RecordPicker<'a> {
    shard: &'a ShardHandle,
    partitions: HashMap<PartitionId, Picked>,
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
    span: Range<Offset>,
    /// All records of the batch, for restarting from its beginning.
    whole: Records,
    /// Those from `next` on.
    left: Records,
    next: Offset,
}

impl<'a> RecordPicker<'a> {
    pub fn new(shard: &'a ShardHandle) -> Self {
        Self { shard, partitions: HashMap::new() }
    }

    /// The record at `offset`; `None` if it was removed. Blocks if the record is in a file.
    pub fn pick(&mut self, partition: PartitionId, offset: Offset) -> Result<Option<Record>, ReadError> {
        if self.partitions.len() >= PARTITIONS_MAX && !self.partitions.contains_key(&partition) {
            self.partitions.clear();
        }
        let picked = self.partitions.entry(partition).or_default();
        let is_run = picked.expected == Some(offset);
        picked.expected = Some(offset.next());
        if !picked.is_open_at(offset) && !picked.open_ahead(offset)? {
            if let Some(batch) = self.shard.tail_batch(partition, offset) {
                picked.open(&Batch { span: batch.base_offset..batch.next_offset, bytes: batch.bytes })?;
            } else if picked.covered.contains(&offset) {
                return Ok(None);
            } else {
                let Some((ahead, next)) = read_ahead(self.shard, partition, offset, is_run)? else { return Ok(None) };
                (picked.ahead, picked.covered) = (ahead, offset..next);
                if !picked.open_ahead(offset)? {
                    return Ok(None);
                }
            }
        }
        picked.open.as_mut().map_or(Ok(None), |open| open.pick(offset))
    }
}

impl Picked {
    fn is_open_at(&self, offset: Offset) -> bool {
        self.open.as_ref().is_some_and(|open| open.span.contains(&offset))
    }

    /// Opens the batch that holds `offset`, if it was read.
    fn open_ahead(&mut self, offset: Offset) -> Result<bool, ReadError> {
        let Some(batch) = self.ahead.iter().find(|batch| batch.span.contains(&offset)).cloned() else {
            return Ok(false);
        };
        self.open(&batch)?;
        Ok(true)
    }

    fn open(&mut self, batch: &Batch) -> Result<(), ReadError> {
        let Range { start: next, .. } = batch.span;
        let whole = records(&batch.bytes)?.based_at(next);
        self.open = Some(OpenBatch { span: batch.span.clone(), left: whole.clone(), whole, next });
        Ok(())
    }
}

impl OpenBatch {
    fn pick(&mut self, offset: Offset) -> Result<Option<Record>, ReadError> {
        if offset < self.next {
            self.left = self.whole.clone();
        }
        self.left.skip_to(offset)?;
        let found = self.left.next().transpose()?;
        self.next = found.as_ref().map_or(self.span.end, |record| record.offset.next());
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
