//! Reads whole segments to find damage: it checks the checksum of each batch, the order of the offsets, and the index.
//! It is used by the *scrub*, which is the periodic check of all files, by the receivers of snapshots and backups, and
//! by `daybook log verify`.
//!
//! Files are opened by name, because a cached descriptor would hide that one was deleted or replaced.
//!
//! `PartitionFiles` has the segments of one partition, `PartitionStore` all partitions of a log, and `StoreContext`
//! (`shared`) their disk. `SegmentEnds` is what was recorded about a segment when it was written: its offsets, its
//! largest timestamp, and the lengths of its data and index files. The files are checked against that. The index is
//! sparse, and an entry has the offset and the byte position (`at`) of a batch. A `BatchCheck` verifies batches as
//! their bytes arrive.

use std::ops::Range;
use std::path::{Path, PathBuf};

use daybook_types::{Offset, PartitionId, TimestampMs};
use daybook_world::DiskFile;

use crate::batch_check::BatchCheck;
use crate::file_names::FileKind;
use crate::files::StoreContext;
use crate::index::{ENTRY_BYTES, Entry};
use crate::read::LocatedBatch;
use crate::slice::CHUNK_BYTES;
use crate::{Damage, PartitionFiles, PartitionStore, ReadError, SegmentEnds};

/// Receives the number of bytes read since its last call, and returns whether to continue.
pub type Worked<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Summary of the data that was verified without finding damage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub segments: u64,
    pub batches: u64,
    pub records: u64,
    /// Size of the records.
    pub bytes: u64,
    pub index_entries: u64,
}

impl PartitionFiles {
    /// Reads every batch and every index entry: checksums, order of offsets, ends and largest timestamps as noted, entries that point
    /// at batches. `progress` gets the number of bytes read since its last call. Ends at the first damage.
    pub fn verify(&self, mut progress: impl FnMut(u64)) -> Result<Verified, ReadError> {
        let mut verified = Verified::default();
        for ends in self.segments() {
            self.shared.verify_segment(self.id, ends, &mut verified, &mut |bytes| {
                progress(bytes);
                true
            })?;
        }
        Ok(verified)
    }

    /// Verifies what the local disk has of a segment, and reports damage to [`PartitionStore::damage`].
    pub fn scrub(&self, ends: SegmentEnds, worked: Worked<'_>) -> Result<(), ReadError> {
        // A file that is only in the bucket has no descriptor, and is not downloaded for this check.
        let is_local =
            |kind| self.shared.disk.open(&self.path(ends.name(), kind)).map(|file| file.descriptor().is_some());
        let mut verify = || -> Result<(), ReadError> {
            let index_bytes = if ends.index_bytes > 0 && is_local(FileKind::Index)? { ends.index_bytes } else { 0 };
            let local = SegmentEnds { index_bytes, ..ends };
            match is_local(FileKind::Data)? {
                true => self.shared.verify_segment(self.id, local, &mut Verified::default(), worked),
                false => self.shared.verify_index_checksums(self.id, local),
            }
        };

        match verify() {
            // If the segment was deleted or rewritten meanwhile, the error is not damage.
            Err(error) if self.has(ends.name()) => Err(self.report(ends, error)),
            _ => Ok(()),
        }
    }
}

impl PartitionStore {
    /// Verifies a segment that need not be restored, such as a new copy.
    pub fn verify_segment(&self, id: PartitionId, ends: SegmentEnds) -> Result<(), ReadError> {
        self.shared.verify_segment(id, ends, &mut Verified::default(), &mut |_| true)
    }

    /// Like [`PartitionFiles::scrub`], for the file of a segment. `path` can also be a link with the same last two components.
    pub fn scrub_file(&self, path: &Path, worked: Worked<'_>) -> Result<(), ReadError> {
        match self.find_file(path) {
            Some((files, ends, FileKind::Data)) => files.scrub(ends, worked),
            Some((files, ends, FileKind::Index)) => {
                self.shared.verify_index_checksums(files.id, ends).map_err(|error| files.report(ends, error))
            }
            None => Ok(()),
        }
    }
}

impl StoreContext {
    /// Succeeds early if `worked` stops it.
    pub fn verify_segment(
        &self,
        id: PartitionId,
        ends: SegmentEnds,
        verified: &mut Verified,
        worked: Worked<'_>,
    ) -> Result<(), ReadError> {
        let path = self.path(id, ends.name(), FileKind::Data);
        let file = self.disk.open(&path)?;
        let mut index = IndexWalk::open(self, id, ends)?;
        let mut latest = TimestampMs::NONE;
        let mut index_result = Ok(());
        let each = |placed: LocatedBatch| {
            if index_result.is_ok() {
                index_result = index.pass(placed, latest);
            }
            latest = latest.max(placed.header.max_timestamp);
            verified.batches += 1;
            verified.records += placed.header.record_count as u64;
        };
        if !Extent::of(ends).verify(&*file, &path, each, worked)? {
            return Ok(());
        }

        index_result?;
        if latest != ends.max_timestamp {
            let damage = Damage::Timestamp { found: latest, expected: ends.max_timestamp };
            return Err(ReadError::Damaged { file: path, at: ends.data_bytes, offset: ends.next_offset, damage });
        }
        verified.index_entries += index.finish()?;
        verified.segments += 1;
        verified.bytes += ends.data_bytes;
        Ok(())
    }

    fn verify_index_checksums(&self, id: PartitionId, ends: SegmentEnds) -> Result<(), ReadError> {
        let index = IndexWalk::open(self, id, ends)?;
        let wrong = index.bytes.as_chunks().0.iter().position(|entry| Entry::from_bytes(entry).is_none());
        wrong.map_or(Ok(()), |number| Err(index.damaged(number * ENTRY_BYTES, Damage::EntryCrc)))
    }
}

/// Consecutive batches of a segment. The first begins at the start of `offsets`.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    pub bytes: Range<u64>,
    pub offsets: Range<Offset>,
    /// It ends with the segment, so no gap follows its last batch.
    pub is_last: bool,
}

impl Extent {
    pub fn of(ends: SegmentEnds) -> Self {
        Self { bytes: 0..ends.data_bytes, offsets: ends.base_offset..ends.next_offset, is_last: true }
    }

    /// Reads the batches in `file`. Returns false if it was stopped.
    pub fn verify(
        &self,
        file: &dyn DiskFile,
        path: &Path,
        mut each: impl FnMut(LocatedBatch),
        worked: Worked<'_>,
    ) -> Result<bool, ReadError> {
        let damaged = |at, offset, damage| ReadError::Damaged { file: path.to_owned(), at, offset, damage };
        let mut check = BatchCheck::new(self.bytes.clone(), self.offsets.start);
        let end = self.bytes.end;
        let mut buffer = Vec::new();
        while check.received_to < end {
            buffer.resize(CHUNK_BYTES.min(end - check.received_to) as usize, 0);
            let count = file.read_at(&mut buffer, check.received_to)?;
            check.update(&buffer[..count], &mut each).map_err(|damage| damaged(check.at, check.next_offset, damage))?;
            if count < buffer.len() {
                return Err(damaged(check.received_to, check.next_offset, Damage::Short { end }));
            }
            if !worked(count as u64) {
                return Ok(false);
            }
        }

        let found = check.next_offset;
        let expected = self.offsets.end;
        if self.ends_with(&check) { Ok(true) } else { Err(damaged(end, found, Damage::End { found, expected })) }
    }

    pub fn ends_with(&self, check: &BatchCheck) -> bool {
        let is_gap = !self.is_last && check.next_offset < self.offsets.end;
        check.at == self.bytes.end && (is_gap || check.next_offset == self.offsets.end)
    }
}

/// Compares index entries with the batches during a scan.
struct IndexWalk {
    path: PathBuf,
    base_offset: Offset,
    /// The whole file: at most 24 bytes for each interval of a segment.
    bytes: Vec<u8>,
    next: usize,
}

impl IndexWalk {
    fn open(shared: &StoreContext, id: PartitionId, ends: SegmentEnds) -> Result<Self, ReadError> {
        let path = shared.path(id, ends.name(), FileKind::Index);
        let end = ends.index_bytes;
        let mut index = Self { path, base_offset: ends.base_offset, bytes: vec![0; end as usize], next: 0 };
        let read = if end > 0 { shared.disk.open(&index.path)?.read_at(&mut index.bytes, 0)? } else { 0 };

        if (read as u64) < end {
            return Err(index.damaged(read, Damage::Short { end }));
        }
        if !read.is_multiple_of(ENTRY_BYTES) {
            return Err(index.damaged(read, Damage::EntryPart));
        }
        Ok(index)
    }

    /// `latest` is the largest timestamp before the batch.
    fn pass(&mut self, placed: LocatedBatch, latest: TimestampMs) -> Result<(), ReadError> {
        let Some(entry) = self.bytes[self.next * ENTRY_BYTES..].first_chunk() else { return Ok(()) };
        let at = self.next * ENTRY_BYTES;
        let entry = Entry::from_bytes(entry).ok_or_else(|| self.damaged(at, Damage::EntryCrc))?;
        if u64::from(entry.at) > placed.at {
            return Ok(());
        }
        if u64::from(entry.at) < placed.at {
            // The scan has passed this entry, so it points into a batch or backwards.
            return Err(self.damaged(at, if self.next == 0 { Damage::EntryTarget } else { Damage::EntryOrder }));
        }
        if entry.offset != placed.header.base_offset || entry.max_timestamp_before != latest {
            return Err(self.damaged(at, Damage::EntryTarget));
        }
        self.next += 1;
        Ok(())
    }

    /// Checks that every entry matched a batch, and returns the number of entries.
    fn finish(self) -> Result<u64, ReadError> {
        let count = self.bytes.len() / ENTRY_BYTES;
        if self.next < count {
            return Err(self.damaged(self.next * ENTRY_BYTES, Damage::EntryTarget));
        }
        Ok(count as u64)
    }

    fn damaged(&self, at: usize, damage: Damage) -> ReadError {
        ReadError::Damaged { file: self.path.clone(), at: at as u64, offset: self.base_offset, damage }
    }
}
