//! Reads the committed records of several partitions as one sequence, ordered by their timestamps, forwards or
//! backwards. The HTTP route that browses a topic uses this, for example to show its newest records. It reads files, so
//! it can block.
//!
//! Within a partition, records are always in the order of their offsets. A partition is read in windows of offsets, which grow
//! while records are small or missing, and shrink when they are large.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use daybook_handle::{QueryError, ShardClient};
use daybook_record::{DecodedRecords, Record, batches};
use daybook_types::{Offset, PartitionId};

/// The limit of the buffers of all partitions together. Beyond it, a partition that must wait drops its records, and
/// reads them again later.
pub const BUFFERED_BYTES_MAX: usize = 16 * 1024 * 1024;
const WINDOW_BYTES: usize = 256 * 1024;
const EXPANDED_BYTES_MAX: usize = 4 * 1024 * 1024;

pub struct Found {
    pub partition: PartitionId,
    pub record: Record,
    /// The record is empty, and stands for a batch that cannot be decoded.
    pub invalid: Option<String>,
}

pub struct Merge {
    shard: ShardClient,
    is_backwards: bool,
    readers: Vec<PartitionReader>,
    /// The indexes of the unfinished readers, with the one to use next on top. The rank is the timestamp of a reader's
    /// next record, with its bits inverted when reading backwards. A reader that has not read that record yet has the
    /// lowest rank, because its record may be the next.
    turns: BinaryHeap<Reverse<(i64, usize)>>,
    buffered_bytes: usize,
    /// The offsets that were returned or skipped.
    pub scanned: u64,
    pub total: u64,
}

struct PartitionReader {
    id: PartitionId,
    /// Includes the buffered records.
    remaining: Range<i64>,
    /// In the order in which they are returned.
    buffer: VecDeque<Found>,
    window: i64,
}

impl Merge {
    pub fn new(shard: ShardClient, ranges: Vec<(PartitionId, Range<i64>)>, is_backwards: bool) -> Self {
        let readers = ranges.into_iter().map(|(id, remaining)| PartitionReader {
            id,
            remaining,
            buffer: VecDeque::new(),
            window: 1,
        });
        let readers: Vec<_> = readers.collect();

        let turns =
            (0..readers.len()).filter(|at| readers[*at].offsets() > 0).map(|at| Reverse((i64::MIN, at))).collect();
        let total = readers.iter().map(PartitionReader::offsets).fold(0, u64::saturating_add);
        Self { shard, is_backwards, readers, turns, buffered_bytes: 0, scanned: 0, total }
    }

    pub fn is_finished(&self) -> bool {
        self.turns.is_empty()
    }

    /// Each partition's number, and the offset at which it continues.
    pub fn positions(&self) -> impl Iterator<Item = (i32, i64)> {
        let position = |range: &Range<i64>| if self.is_backwards { range.end } else { range.start };
        self.readers.iter().map(move |reader| (reader.id.index.0, position(&reader.remaining)))
    }

    /// Returns the next record, or makes one read.
    pub fn step(&mut self) -> Result<Option<Found>, QueryError> {
        let Some(Reverse((_, at))) = self.turns.pop() else { return Ok(None) };
        let window_bytes = WINDOW_BYTES.min(BUFFERED_BYTES_MAX / (self.turns.len() + 1));
        let reader = &mut self.readers[at];
        let before = reader.offsets();
        let found = reader.buffer.pop_front();

        if let Some(found) = &found {
            reader.pass(found.record.offset.0..found.record.offset.0 + 1, self.is_backwards);
            self.buffered_bytes -= found.bytes();
        } else {
            self.buffered_bytes += reader.fill(&self.shard, self.is_backwards, window_bytes)?;
        }
        self.scanned = self.scanned.saturating_add(before - reader.offsets());

        if reader.offsets() > 0 {
            let time = reader.buffer.front().map(|next| next.record.timestamp.0);
            let turn = Reverse((time.map_or(i64::MIN, |time| if self.is_backwards { !time } else { time }), at));
            self.turns.push(turn);
            if self.buffered_bytes > BUFFERED_BYTES_MAX && self.turns.peek() != Some(&turn) {
                self.buffered_bytes -= std::mem::take(&mut reader.buffer).iter().map(Found::bytes).sum::<usize>();
            }
        }
        Ok(found)
    }
}

impl PartitionReader {
    fn offsets(&self) -> u64 {
        (self.remaining.end - self.remaining.start).max(0) as u64
    }

    fn pass(&mut self, offsets: Range<i64>, is_backwards: bool) {
        match is_backwards {
            true => self.remaining.end = offsets.start,
            false => self.remaining.start = offsets.end,
        }
    }

    /// Reads the next window into the empty buffer, and adapts the size of the window. Returns the bytes that are
    /// buffered now.
    fn fill(&mut self, shard: &ShardClient, is_backwards: bool, window_bytes: usize) -> Result<usize, QueryError> {
        let Range { start, end } = self.remaining;
        let length = self.window.min(end - start);
        let wanted = if is_backwards { end - length..end } else { start..start + length };

        let (mut records, reached) = match read(shard, self.id, wanted.clone()) {
            // Retention has removed them meanwhile.
            Err(QueryError::OffsetOutOfRange { start, .. }) if start.0 > wanted.start => {
                self.remaining.start = start.0.min(end);
                return Ok(0);
            }
            result => result?,
        };

        let bytes = records.iter().map(Found::bytes).sum();
        let is_partial = reached < wanted.end;
        if is_partial || bytes > window_bytes {
            self.window = (length / 2).max(1);
        } else if bytes <= window_bytes / 2 {
            self.window = length.saturating_mul(2);
        }
        // A read returns the start of the window, but going backwards needs its end first. So try again with the
        // smaller window.
        if is_backwards && is_partial {
            return Ok(0);
        }

        if records.is_empty() {
            self.pass(wanted.start..reached, is_backwards);
        } else if is_backwards {
            records.reverse();
        }
        self.buffer = records.into();
        Ok(bytes)
    }
}

impl Found {
    /// Copies the record, so that it does not keep its whole batch in memory.
    fn copied(partition: PartitionId, record: &Record) -> Self {
        let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
        let headers = record.headers.iter().map(|(name, value)| (Bytes::copy_from_slice(name), copy(value))).collect();
        Self {
            partition,
            record: Record { key: copy(&record.key), value: copy(&record.value), headers, ..*record },
            invalid: None,
        }
    }

    fn bytes(&self) -> usize {
        let Record { key, value, headers, .. } = &self.record;
        let parts = key.iter().chain(value).chain(headers.iter().flat_map(|(name, value)| value.iter().chain([name])));
        size_of::<Self>() + size_of_val(&headers[..]) + parts.map(Bytes::len).sum::<usize>()
    }
}

/// The first records in `wanted`, and the offset up to which they are complete. That is always after `wanted.start`.
fn read(shard: &ShardClient, partition: PartitionId, wanted: Range<i64>) -> Result<(Vec<Found>, i64), QueryError> {
    let fetched = shard.batches(partition, Offset(wanted.start)..Offset(wanted.end))?;
    let mut decoded = DecodedRecords::default();
    let mut reached = fetched.next_offset.0;

    for batch in batches(fetched.batches) {
        let (header, bytes) = batch?;
        if !header.is_control() && fetched.aborted.binary_search(&header.base_offset).is_err() {
            decoded.add(&bytes, |offset| wanted.contains(&offset.0))?;
        }
        if decoded.invalid.is_some() || decoded.expanded_bytes > EXPANDED_BYTES_MAX {
            reached = header.next_offset().0;
            break;
        }
    }

    // Records that were erased on request can still be in the files, and must not be shown.
    shard.erasures().apply_all(partition, &mut decoded.records);
    let mut records: Vec<_> = decoded.records.iter().map(|record| Found::copied(partition, record)).collect();
    if let Some(batch) = decoded.invalid.filter(|batch| wanted.contains(&(batch.offsets.end.0 - 1))) {
        let offset = Offset(batch.offsets.end.0 - 1);
        let record = Record { offset, timestamp: batch.timestamp, key: None, value: None, headers: Vec::new() };
        let reason = format!("the offsets {} to {offset} cannot be decoded: {}", batch.offsets.start, batch.reason);
        records.push(Found { partition, record, invalid: Some(reason) });
    }

    // An empty read means that compaction has removed the records.
    Ok((records, if reached > wanted.start { reached.min(wanted.end) } else { wanted.end }))
}
