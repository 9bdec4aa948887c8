//! Reads the record batches of a partition by offset or by time, for Kafka's Fetch and for all other readers.
//!
//! The newest batches are in memory, in the `Tail` of the partition, which also has its start, its end and its aborted
//! transactions. The batches below `memory_start` are in segment files. This file joins the two, and can return a range
//! of a file for `sendfile` instead of a copy. It reads only what one shard stores. If a partition has a `placement`,
//! its records from that offset on are in a *data shard*, a further Raft group, and `spread_read.rs` reads those.
//!
//! The methods extend `ShardHandle` (`handle.rs`), a member's access to one replicated log. `derived.log(id)` is the
//! state of a partition, whose `look` locks the tail for one call, and `files.get(id)` has its segments. A checkpoint
//! can move batches from the tail to the files between any two such calls. Methods that end in `_here` read only this
//! shard. With `at_least_one`, the first batch is returned even if it exceeds `bytes_max`.

use std::ops::Range;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use daybook_command::CompactionBounds;
use daybook_record::{BatchError, STAMP_BYTES, batches};
use daybook_segment::FileSlice;
use daybook_state::partition::{Tail, TailBatch};
use daybook_types::codec::{Codec, Rest};
use daybook_types::{FaultKind, Offset, PartitionId, ShardId, TimestampMs};
use daybook_world::{DiskError, scan_step};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::aborted_records::{Isolation, until};
use crate::handle::ShardHandle;

/// Smaller batches are copied: two parts of a vectored write cost more than so few bytes.
const REFERENCED_BYTES_MIN: usize = 1024;

/// Stored batches, with all that a reader needs to decide which records are visible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct BatchRange {
    /// The offset after the last batch, or the requested offset if there is none.
    pub next_offset: Offset,
    /// As of a time after the batches were read.
    pub compaction: CompactionBounds,
    /// The base offsets of the batches whose transaction was aborted, ascending.
    pub aborted: Vec<Offset>,
    /// Whole batches in Kafka's format. Empty if compaction has removed all records of the range.
    #[codec(with = Rest)]
    pub batches: Bytes,
}

/// Whole batches, to be sent one piece after the other.
#[derive(Debug, Default)]
pub struct Fetched {
    pub pieces: Vec<Piece>,
    pub bytes: usize,
    pub start_offset: Offset,
    /// High watermark.
    pub end_offset: Offset,
    /// Last stable offset.
    pub stable_offset: Offset,
    /// The offset after the last returned batch, or the requested offset if there is none.
    pub next_offset: Offset,
}

#[derive(Debug)]
pub enum Piece {
    Memory(Bytes),
    /// Recently verified, for sendfile.
    File(FileSlice),
}

/// How a read returns the batches that are in files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Copy,
    Sendfile,
}

#[derive(Debug, Error)]
pub enum ReadError {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("offset {asked} is out of range: the partition holds {start} up to {end}")]
    OffsetOutOfRange { asked: Offset, start: Offset, end: Offset },
    #[error("no replica of data shard {} can serve this read; check `daybook cluster status`, then try again", shard.0)]
    Unavailable { shard: ShardId },
    #[error(transparent)]
    Segment(#[from] daybook_segment::ReadError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("a batch in memory is damaged: {0}")]
    Batch(#[from] BatchError),
}

impl ReadError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::UnknownPartition { .. } | Self::OffsetOutOfRange { .. } => FaultKind::Reject,
            Self::Segment(error) => error.kind(),
            Self::Disk(_) | Self::Unavailable { .. } => FaultKind::RetryLater,
            Self::Batch(_) => FaultKind::Corrupt,
        }
    }
}

impl ShardHandle {
    /// Whether `read` from here answers from memory, without touching the disk.
    pub fn is_hot(&self, id: PartitionId, from: Offset) -> bool {
        let is_hot = |tail: &Tail| {
            let is_here = tail.placement.is_none_or(|placement| from < placement.from);
            (is_here && from >= tail.memory_start) || from < tail.start || from > tail.end
        };
        self.look_at(id, is_hot).unwrap_or(true)
    }

    /// [`Self::read`] with an isolation level. The result is empty at the end, or if the next records are not stable.
    /// Only this read returns ranges of files. Call it on the [`Self::holder`]: records in another shard are `Unavailable`.
    pub fn read_isolated(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
        isolation: Isolation,
    ) -> Result<Fetched, ReadError> {
        self.read_until(id, from, bytes_max, at_least_one, Delivery::Sendfile, |tail| until(tail, isolation))
    }

    /// Like [`Self::read`], for the batches in this shard that have records in `offsets`.
    pub(crate) fn read_here(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Fetched, ReadError> {
        self.read_until(id, offsets.start, bytes_max, at_least_one, Delivery::Copy, |_| offsets.end)
    }

    pub(crate) fn batches_here(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<BatchRange, ReadError> {
        let fetched = scan_step(|| self.read_here(id, offsets.clone(), bytes_max, true))?;
        let bytes = fetched.to_bytes()?;

        let mut transactional = Vec::new();
        for batch in batches(bytes.clone()) {
            let (header, _) = batch?;
            transactional.extend(header.is_transactional().then_some((header.producer_id, header.base_offset)));
        }

        self.look_at(id, |tail| {
            // A trim during the read has also removed the list of aborted transactions.
            if !transactional.is_empty() {
                check_range(tail, offsets.start)?;
            }

            transactional.retain(|(producer, offset)| tail.aborted.of_record(*producer, *offset).is_some());
            let aborted = transactional.iter().map(|(_, offset)| *offset).collect();
            Ok(BatchRange { batches: bytes, next_offset: fetched.next_offset, aborted, compaction: tail.compaction })
        })?
    }

    pub(crate) fn look_at<T>(&self, id: PartitionId, look: impl FnOnce(&Tail) -> T) -> Result<T, ReadError> {
        Ok(self.derived.log(id).ok_or(ReadError::UnknownPartition { partition: id })?.look(look))
    }

    /// The first stored batches in `offsets`, for the repair of another member. They can be below the partition's start.
    /// Empty if they were all removed.
    pub fn stored_batches(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Bytes, ReadError> {
        let log = self.derived.log(id).ok_or(ReadError::UnknownPartition { partition: id })?;
        let (start, end) = log.look(|tail| (tail.start, tail.end));
        if offsets.start >= end {
            return Err(ReadError::OffsetOutOfRange { asked: offsets.start, start, end });
        }

        match self.read_files(id, offsets.clone(), bytes_max, true, Delivery::Copy)? {
            Some(fetched) => fetched.to_bytes(),
            None => self.read_here(id, offsets.start.max(start)..offsets.end, bytes_max, true)?.to_bytes(),
        }
    }

    /// Reads from `from` up to the offset that `until` chooses under the lock of the tail. The read is *hot* if it
    /// needs no file.
    fn read_until(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
        delivery: Delivery,
        until: impl Fn(&Tail) -> Offset,
    ) -> Result<Fetched, ReadError> {
        let log = self.derived.log(id).ok_or(ReadError::UnknownPartition { partition: id })?;
        let looked = log.look(|tail| {
            let until = until(tail);
            check_range(tail, from)?;
            check_stored_here(tail, from..until)?;

            let hot = from >= tail.memory_start || from >= until.min(tail.end);
            let batches = if hot { pick(tail, from, until, bytes_max, at_least_one) } else { Vec::new() };
            Ok::<_, ReadError>((Fetched::empty(tail, from), until, hot, batches))
        });
        let (mut fetched, until, hot, batches) = looked?;
        if hot {
            fetched.add_memory(&batches);
            return Ok(fetched);
        }

        if let Some(read) = self.read_files(id, from..until, bytes_max, at_least_one, delivery)? {
            return Ok(Fetched { pieces: read.pieces, bytes: read.bytes, next_offset: read.next_offset, ..fetched });
        }

        // The files have no batch from `from` on, although it is below `memory_start`. So records were removed there,
        // and the read continues with the first batch in memory.
        let batches = log.look(|tail| {
            // A trim can also have removed the files since the tail was first locked, so the range is checked again.
            check_range(tail, from)?;
            check_stored_here(tail, tail.memory_start..until)?;
            Ok::<_, ReadError>(pick(tail, tail.memory_start, until, bytes_max, at_least_one))
        })?;
        fetched.add_memory(&batches);
        Ok(fetched)
    }

    /// The batch that holds `offset`, if it is in memory.
    pub(crate) fn tail_batch(&self, id: PartitionId, offset: Offset) -> Option<TailBatch> {
        self.derived.log(id)?.look(|tail| {
            let batch = tail.batches.get(tail.batch_at(offset))?;
            (tail.start <= offset && batch.base_offset <= offset).then(|| batch.clone())
        })
    }

    /// The batch that holds `offset`, or comes after it, if files have it.
    pub(crate) fn file_batch(&self, id: PartitionId, offset: Offset) -> Result<Option<Bytes>, ReadError> {
        let is_here =
            |tail: &Tail| offset >= tail.start && tail.placement.is_none_or(|placement| offset < placement.from);
        match self.files.get(id) {
            Some(files) if self.look_at(id, is_here).unwrap_or(false) => Ok(files.read_one(offset)?),
            _ => Ok(None),
        }
    }

    pub(crate) fn offset_for_timestamp_here(
        &self,
        id: PartitionId,
        at: TimestampMs,
    ) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let log = self.derived.log(id).ok_or(ReadError::UnknownPartition { partition: id })?;
        // The boundary and the batches in memory are taken under one lock, because batches can move to the files at any
        // time.
        let (start, memory_start, candidates) = log.look(|tail| {
            let candidates: Vec<_> = tail.batches.iter().filter(|batch| batch.max_timestamp >= at).cloned().collect();
            (tail.start, tail.memory_start, candidates)
        });

        if start < memory_start {
            let found = self.files.get(id).map(|files| files.offset_for_timestamp(at, start)).transpose()?.flatten();
            if found.is_some() {
                return Ok(found);
            }
        }

        first_at(&candidates, start, at)
    }

    pub(crate) fn max_timestamp_here(&self, id: PartitionId) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let log = self.derived.log(id).ok_or(ReadError::UnknownPartition { partition: id })?;
        let (start, latest) = log.look(|tail| (tail.start, tail.max_timestamp));
        let Some((timestamp, _)) = latest else { return Ok(None) };
        let found = self.offset_for_timestamp_here(id, timestamp)?;
        if found.is_some() {
            return Ok(found);
        }

        // That record was deleted, or is in a data shard. Search the others, first in memory, because they can move to the files.
        let left = |batch: &&TailBatch| batch.next_offset > start;
        let batches = log.look(|tail| tail.batches.iter().filter(left).cloned().collect::<Vec<_>>());
        let in_files = self.files.get(id).map(|files| files.max_timestamp(start)).transpose()?.flatten();
        let latest = batches.iter().map(|batch| batch.max_timestamp).max();
        let in_memory = latest.map(|latest| first_at(&batches, start, latest)).transpose()?.flatten();

        // On a tie, prefer the earlier record.
        let is_later = |memory: &(Offset, TimestampMs)| in_files.is_none_or(|(_, timestamp)| memory.1 > timestamp);
        Ok(in_memory.filter(is_later).or(in_files))
    }

    /// The result lacks the ends of the partition.
    fn read_files(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
        delivery: Delivery,
    ) -> Result<Option<Fetched>, ReadError> {
        let Some(files) = self.files.get(id) else { return Ok(None) };
        let deliver = |slice: FileSlice| {
            let bytes = slice.bytes;
            let next_offset = slice.next_offset;
            if bytes > bytes_max && !at_least_one {
                return Ok(Fetched { next_offset: offsets.start, ..Fetched::default() });
            }

            // A file in the bucket is read now, while a failure can still be reported to the client.
            let piece = match delivery == Delivery::Sendfile && slice.descriptor().is_some() {
                true => slice.verify_for_sendfile(Instant::now()).map(|()| Piece::File(slice)),
                false => slice.to_bytes().map(Piece::Memory),
            };
            piece.map(|piece| Fetched { pieces: vec![piece], bytes, next_offset, ..Fetched::default() })
        };

        let mut limit = bytes_max;
        loop {
            match files.read_below(offsets.start, offsets.end, limit).and_then(|slice| slice.map(deliver).transpose()) {
                // Serve the batches before the damage, so that the reader fails exactly there.
                Err(error) if error.is_damage() && limit > 0 => limit /= 4,
                read => return Ok(read?),
            }
        }
    }
}

impl Fetched {
    pub(crate) fn empty(tail: &Tail, next_offset: Offset) -> Self {
        Self {
            start_offset: tail.start,
            end_offset: tail.end,
            stable_offset: tail.stable,
            next_offset,
            ..Self::default()
        }
    }

    /// Copies all batches into one buffer. May read files.
    pub fn to_bytes(&self) -> Result<Bytes, ReadError> {
        if let [Piece::Memory(bytes)] = &self.pieces[..] {
            return Ok(bytes.clone());
        }

        let mut whole = BytesMut::with_capacity(self.bytes);
        for piece in &self.pieces {
            match piece {
                Piece::Memory(bytes) => whole.extend_from_slice(bytes),
                Piece::File(slice) => whole.extend_from_slice(&slice.to_bytes()?),
            }
        }
        Ok(whole.freeze())
    }

    /// Adds batches in wire format: the first bytes are set by the log, and the rest shares the producer's buffer.
    fn add_memory(&mut self, batches: &[TailBatch]) {
        let Some(last) = batches.last() else { return };
        let copied: usize = batches
            .iter()
            .map(|batch| if batch.bytes.len() < REFERENCED_BYTES_MIN { batch.bytes.len() } else { STAMP_BYTES })
            .sum();
        let mut arena = BytesMut::with_capacity(copied);

        for batch in batches {
            arena.extend_from_slice(&batch.head());
            let body = batch.bytes.slice(STAMP_BYTES..);
            if batch.bytes.len() < REFERENCED_BYTES_MIN {
                arena.extend_from_slice(&body);
            } else {
                self.pieces.push(Piece::Memory(arena.split().freeze()));
                self.pieces.push(Piece::Memory(body));
            }
            self.bytes += batch.bytes.len();
        }

        if !arena.is_empty() {
            self.pieces.push(Piece::Memory(arena.freeze()));
        }
        self.next_offset = last.next_offset;
    }
}

pub(crate) fn check_range(tail: &Tail, asked: Offset) -> Result<(), ReadError> {
    let start = tail.start;
    let end = tail.end;
    if (start..=end).contains(&asked) { Ok(()) } else { Err(ReadError::OffsetOutOfRange { asked, start, end }) }
}

/// Fails if the first record of `offsets` is in a data shard. An empty result would mean that compaction has removed it.
fn check_stored_here(tail: &Tail, offsets: Range<Offset>) -> Result<(), ReadError> {
    match tail.placement.filter(|placement| (placement.from..offsets.end.min(tail.end)).contains(&offsets.start)) {
        Some(placement) => Err(ReadError::Unavailable { shard: placement.shard }),
        None => Ok(()),
    }
}

fn pick(tail: &Tail, from: Offset, until: Offset, bytes_max: usize, at_least_one: bool) -> Vec<TailBatch> {
    let mut room = bytes_max;
    let mut picked = Vec::new();
    for batch in tail.batches.range(tail.batch_at(from)..) {
        let is_due_anyway = at_least_one && picked.is_empty();
        if batch.base_offset >= until || batch.bytes.len() > room && !is_due_anyway {
            break;
        }

        room = room.saturating_sub(batch.bytes.len());
        picked.push(batch.clone());
    }
    picked
}

fn first_at(batches: &[TailBatch], start: Offset, at: TimestampMs) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
    for batch in batches.iter().filter(|batch| batch.max_timestamp >= at && batch.next_offset > start) {
        let mut whole = BytesMut::from(batch.bytes.as_ref());
        whole[..STAMP_BYTES].copy_from_slice(&batch.head());
        let found = daybook_record::offset_for_timestamp(&whole, at, start)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}
