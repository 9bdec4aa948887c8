//! A range of a segment file that a read has found, before its bytes are fetched. The caller either copies it, which
//! verifies the checksums of its batches, or sends it to a socket with `sendfile`.
//!
//! sendfile makes no copy, so it relies on an earlier verification, which expires.

use std::fmt;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use daybook_record::{BatchHeader, HEADER_BYTES};
use daybook_types::{Offset, PartitionId};
use daybook_world::DiskFile;
use parking_lot::MutexGuard;

use crate::batch_check::BatchCheck;
use crate::file_names::FileKind;
use crate::files::{ReadCache, StoreContext};
use crate::{Damage, ReadError, SegmentEnds};

/// Read size when verifying. It stays in the processor's cache.
pub(crate) const CHUNK_BYTES: u64 = 128 * 1024;
/// A thread verifies about this much before other readers can use the result.
const STEP_BYTES: u64 = 1024 * 1024;
/// How many more slices of the same size are verified ahead of a consumer, and their maximum size together.
const AHEAD_SLICES: u64 = 4;
const AHEAD_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// A damaged length must not cause a larger allocation.
const UNVERIFIED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Whole batches in a file.
#[derive(Clone, Debug)]
pub struct FileSlice {
    pub(crate) segment: OpenSegment,
    pub at: u64,
    pub bytes: usize,
    /// Base offset of the first batch.
    pub first_offset: Offset,
    /// Where reading continues.
    pub next_offset: Offset,
}

/// Copies a slice in parts.
pub struct SliceReader<'a> {
    slice: &'a FileSlice,
    check: BatchCheck,
}

/// The data file of a segment. An error that means damage also puts the segment on the list of those that wait for a
/// repair.
#[derive(Clone)]
pub(crate) struct OpenSegment {
    pub shared: Arc<StoreContext>,
    pub partition: PartitionId,
    /// The name and the offsets of the segment, and in `data_bytes` the length up to which its file is valid.
    pub ends: SegmentEnds,
    /// What all readers of the segment share: the ranges that were verified recently, and the locks for verifying.
    pub seen: Arc<ReadCache>,
    pub file: Arc<dyn DiskFile>,
}

impl FileSlice {
    /// A verified copy.
    pub fn to_bytes(&self) -> Result<Bytes, ReadError> {
        if self.bytes > UNVERIFIED_BYTES_MAX {
            self.segment.verify(self.at..self.end(), self.first_offset)?;
        }

        let mut bytes = vec![0; self.bytes];
        self.reader().read(&mut bytes)?;
        Ok(bytes.into())
    }

    pub fn reader(&self) -> SliceReader<'_> {
        SliceReader { slice: self, check: BatchCheck::new(self.at..self.end(), self.first_offset) }
    }

    /// `None` unless the file is on a local disk. Call [`Self::verify_for_sendfile`] before sending from it.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.segment.file.descriptor()
    }

    /// Verifies the parts that have not been verified within [`crate::VERIFICATION_LIFETIME`] before `now`.
    pub fn verify_for_sendfile(&self, now: Instant) -> Result<(), ReadError> {
        self.segment.verify_missing(self.at..self.end(), self.first_offset, now)
    }

    /// Verifies the batches that a consumer will request next. Blocks; call it while this slice is being sent.
    pub fn verify_ahead(&self, now: Instant) {
        let Some(_only_thread) = self.segment.seen.verifying_ahead.try_lock() else { return };
        let until = self.end() + AHEAD_BYTES_MAX.min(AHEAD_SLICES * self.bytes as u64);

        // The read that needs those batches returns the error.
        let _ = self.segment.verify_missing(self.end()..until.min(self.segment.ends.data_bytes), self.next_offset, now);
    }

    fn end(&self) -> u64 {
        self.at + self.bytes as u64
    }
}

impl SliceReader<'_> {
    /// Returns the number of bytes read, which is 0 at the end. Earlier parts are valid only if the last one succeeds.
    pub fn read(&mut self, buffer: &mut [u8]) -> Result<usize, ReadError> {
        let segment = &self.slice.segment;
        let end = self.slice.end();
        let count = buffer.len().min((end - self.check.received_to) as usize);
        segment.read_next(&mut self.check, &mut buffer[..count])?;

        if count > 0 && self.check.at == end {
            segment.check_following(end, self.check.next_offset)?;
        }
        Ok(count)
    }
}

impl OpenSegment {
    /// Verifies the batches that begin in `range`, and returns the end of the last one.
    pub fn verify(&self, range: Range<u64>, first_min: Offset) -> Result<u64, ReadError> {
        let mut check = BatchCheck::from_at_least(range.start..self.ends.data_bytes, first_min);
        let mut buffer = Vec::new();
        while check.at < range.end {
            let wanted = range.end.saturating_sub(check.received_to).max(check.needed());
            let count = wanted.min(CHUNK_BYTES).min(self.ends.data_bytes - check.received_to) as usize;
            buffer.resize(buffer.len().max(count), 0);
            self.read_next(&mut check, &mut buffer[..count])?;
        }

        self.check_following(check.at, check.next_offset)?;
        Ok(check.at)
    }

    /// No checksum covers a base offset, so the batch before `at` is compared with the next one.
    pub fn check_following(&self, at: u64, next_offset: Offset) -> Result<(), ReadError> {
        if at == self.ends.data_bytes {
            let found = next_offset;
            let expected = self.ends.next_offset;
            return if found == expected {
                Ok(())
            } else {
                Err(self.damaged(at, found, Damage::End { found, expected }))
            };
        }

        // If the next header cannot be read, that affects only its own batch.
        let mut head = [0; HEADER_BYTES];
        let count = self.file.read_at(&mut head, at).unwrap_or(0);
        match BatchHeader::read(&head[..count]).map(|header| header.base_offset) {
            Ok(found) if found < next_offset => {
                Err(self.damaged(at, next_offset, Damage::Order { found, expected: next_offset }))
            }
            _ => Ok(()),
        }
    }

    pub fn fill(&self, buffer: &mut [u8], at: u64, offset: Offset) -> Result<(), ReadError> {
        let read = self.file.read_at(buffer, at).map_err(|error| self.reported(error.into()))?;
        if read < buffer.len() {
            return Err(self.damaged(at + read as u64, offset, Damage::Short { end: self.ends.data_bytes }));
        }
        Ok(())
    }

    pub fn damaged(&self, at: u64, offset: Offset, damage: Damage) -> ReadError {
        let file = self.shared.path(self.partition, self.ends.name(), FileKind::Data);
        self.reported(ReadError::Damaged { file, at, offset, damage })
    }

    fn reported(&self, error: ReadError) -> ReadError {
        self.seen.verified.lock().clear();
        self.shared.reported(self.partition, self.ends.name(), error)
    }

    fn read_next(&self, check: &mut BatchCheck, buffer: &mut [u8]) -> Result<(), ReadError> {
        self.fill(buffer, check.received_to, check.next_offset)?;
        check.update(buffer, drop).map_err(|damage| self.damaged(check.at, check.next_offset, damage))
    }

    /// Verifies the parts of `left` that are not in `seen.verified`, the ranges of this file that were verified
    /// recently. Threads take turns, so that none repeats the work of another.
    fn verify_missing(&self, mut left: Range<u64>, first_min: Offset, now: Instant) -> Result<(), ReadError> {
        let first_missing =
            |left: &Range<u64>| self.seen.verified.lock().at(now).missing(left.clone()).into_iter().next();
        while !left.is_empty() && first_missing(&left).is_some() {
            let turn = self.seen.verifying.lock();
            let Some(part) = first_missing(&left) else { break };

            left.start = self.verify(part.start..part.end.min(part.start + STEP_BYTES), first_min)?;
            self.seen.verified.lock().at(now).insert(part.start..left.start);
            MutexGuard::unlock_fair(turn);
        }
        Ok(())
    }
}

impl fmt::Debug for OpenSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}
