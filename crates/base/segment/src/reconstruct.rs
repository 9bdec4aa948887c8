//! Restores the original content of a damaged segment while the node runs. A background task calls
//! [`PartitionFiles::reconstruct`] for each segment in which a reader or the periodic check has found damage.
//!
//! The entries of the index divide the data file into *extents*, which are runs of whole batches. For example, the
//! extent with the offsets 120 to 159 is at the bytes 8192 to 12288, and has a wrong checksum. These batches are
//! fetched from the bucket or from another member, and written to a temporary file at the same position. The intact
//! extents are copied from the old file. If only the index is damaged, it is computed from the data.
//!
//! The fetched batches must fill exactly those bytes. Another member can have compacted further, and a mixture of both
//! states could keep a record without its tombstone.
//!
//! The new file replaces the old one under the same name and length. So the offsets and lengths (`SegmentEnds`) that
//! the last *checkpoint*, the durable record of the log's state, has for the segment stay true. A crash leaves one of
//! the two files.

use std::io::IoSlice;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::Offset;
use daybook_world::{DiskError, DiskFile};
use thiserror::Error;

use crate::batch_check::BatchCheck;
use crate::file_names::FileKind;
use crate::index::{ENTRY_BYTES, Entry};
use crate::read::LocatedBatch;
use crate::rewrite::{FREE_BYTES_MIN, SYNC_BYTES};
use crate::slice::CHUNK_BYTES;
use crate::verify::Extent;
use crate::{PartitionFiles, ReadError, SegmentEnds, Verified};

/// In the directory of the partition. A start removes it, as it does every file that no checkpoint lists.
const TEMPORARY_FILE: &str = "repair";
/// After a failed read, this much is taken as damaged without reading it. Each failure can take seconds.
const UNREADABLE_BYTES: u64 = 1024 * 1024;

/// Where else the batches of a segment are stored.
pub struct OtherCopies<'a> {
    /// The data file in the bucket.
    pub bucket: Option<Arc<dyn DiskFile>>,
    pub members: usize,
    /// Returns the first batches that a member, numbered from 0, has in a range. Empty if it has removed them all.
    pub fetch: &'a dyn Fn(usize, Range<Offset>) -> Result<Bytes, String>,
    pub is_cancelled: &'a dyn Fn() -> bool,
}

/// Why a segment is still damaged.
#[derive(Debug, Error)]
pub enum ReconstructError {
    #[error("no intact copy of offset {offset} is available: {cause}")]
    Unavailable { offset: Offset, cause: String },
    #[error("the other members have not kept the same records from offset {offset} on")]
    Different { offset: Offset },
    #[error("the repair needs {need} bytes, but the disk has {free} free; free disk space first")]
    NoRoom { need: u64, free: u64 },
    #[error("the repair was interrupted")]
    Interrupted,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

struct Reconstruction<'a> {
    files: &'a PartitionFiles,
    ends: SegmentEnds,
    copies: &'a OtherCopies<'a>,
    path: PathBuf,
    temporary: PathBuf,
}

impl PartitionFiles {
    /// Repairs a reported segment, and ends its report. Returns the bytes that were taken from other copies. Only one
    /// call may run in a partition at a time.
    pub fn reconstruct(
        &self,
        ends: SegmentEnds,
        index_interval_bytes: u64,
        copies: &OtherCopies<'_>,
    ) -> Result<u64, ReconstructError> {
        let path = self.path(ends.name(), FileKind::Data);
        let temporary = self.dir().join(TEMPORARY_FILE);
        let work = Reconstruction { files: self, ends, copies, path, temporary };

        let result = work.run(index_interval_bytes);
        let _ = self.shared.disk.remove(&work.temporary);
        result
    }
}

impl Reconstruction<'_> {
    /// Repairs the data file and then the index, as far as necessary. It then discards what readers have cached about
    /// the segment (`handles`, `index_blocks`, `seen`), and removes its report of damage.
    fn run(&self, index_interval_bytes: u64) -> Result<u64, ReconstructError> {
        let Self { files, ends, .. } = self;
        let mut replaced = 0;
        if !self.is_intact()? {
            // The directory itself can have been deleted.
            self.if_unchanged(|| files.shared.disk.create_dir_all(&files.dir()))?;
            replaced = self.repair_data()?;
            if !self.is_intact()? {
                self.rebuild_index(index_interval_bytes)?;
            }
        }

        self.if_unchanged(|| {
            // The cached descriptors and blocks can belong to the damaged files, so they are replaced.
            for (kind, _) in [(FileKind::Data, ends.data_bytes), (FileKind::Index, ends.index_bytes)]
                .into_iter()
                .filter(|file| file.1 > 0)
            {
                let key = files.key(ends.name(), kind);
                let file = files.shared.disk.open(&files.path(ends.name(), kind))?;
                files.shared.handles.put(key, file);
                files.shared.index_blocks.forget(key);
            }
            if let Some(segment) = files.visible.write().iter_mut().find(|segment| segment.ends == *ends) {
                segment.seen = Arc::default();
            }
            files.shared.damaged.lock().remove(&(files.id, ends.name()));
            Ok(replaced)
        })
    }

    fn is_intact(&self) -> Result<bool, ReconstructError> {
        let files = self.files;
        let continues = &mut |_| !(self.copies.is_cancelled)();
        Ok(unless_damaged(files.shared.verify_segment(files.id, self.ends, &mut Verified::default(), continues))?
            .is_some())
    }

    /// Replaces the data file if any extent is damaged, and returns the size of those extents.
    fn repair_data(&self) -> Result<u64, ReconstructError> {
        let disk = &self.files.shared.disk;
        let old = unless_damaged(disk.open(&self.path))?;
        let damaged = old.as_deref().map_or(Ok(vec![Extent::of(self.ends)]), |old| self.damaged_extents(old))?;
        if damaged.is_empty() {
            return Ok(0);
        }

        let need = self.ends.data_bytes + FREE_BYTES_MIN;
        let free = disk.bytes_free()?;
        if free < need {
            return Err(ReconstructError::NoRoom { need, free });
        }

        // The damaged extents come first, because they are more likely to fail.
        let new = disk.create(&self.temporary)?;
        damaged.iter().try_for_each(|extent| self.replace(extent, &*new))?;
        if let Some(old) = old {
            let starts = [0].into_iter().chain(damaged.iter().map(|extent| extent.bytes.end));
            let ends = damaged.iter().map(|extent| extent.bytes.start).chain([self.ends.data_bytes]);
            starts.zip(ends).try_for_each(|(start, end)| self.copy(&*old, &*new, start..end))?;
        }

        self.verify(&Extent::of(self.ends), &*new, drop)?;
        self.install(&*new, FileKind::Data)?;
        Ok(damaged.iter().map(|extent| extent.bytes.end - extent.bytes.start).sum())
    }

    /// Verifies each extent of `file`, and returns the damaged ones. Adjacent ones are joined.
    fn damaged_extents(&self, file: &dyn DiskFile) -> Result<Vec<Extent>, ReconstructError> {
        let mut damaged = Vec::<Extent>::new();
        let mut unreadable_to = 0;
        for extent in self.extents() {
            if extent.bytes.start >= unreadable_to {
                match self.verify(&extent, file, drop) {
                    Ok(()) => continue,
                    Err(ReconstructError::Read(ReadError::Damaged { .. })) => {}
                    Err(ReconstructError::Read(error)) if error.is_damage() => {
                        unreadable_to = extent.bytes.start + UNREADABLE_BYTES;
                    }
                    Err(error) => return Err(error),
                }
            }

            match damaged.last_mut().filter(|last| last.bytes.end == extent.bytes.start) {
                Some(last) => {
                    last.bytes.end = extent.bytes.end;
                    last.offsets.end = extent.offsets.end;
                    last.is_last = extent.is_last;
                }
                None => damaged.push(extent),
            }
        }
        Ok(damaged)
    }

    /// Divides the segment at the intact entries of its index. Without any, the whole segment is one extent.
    fn extents(&self) -> Vec<Extent> {
        let mut index = vec![0; self.ends.index_bytes as usize];
        let _ = self.files.file(self.ends.name(), FileKind::Index).and_then(|file| file.read_at(&mut index, 0));

        let mut extents = Vec::new();
        let mut rest = Extent::of(self.ends);
        for entry in index.as_chunks().0.iter().filter_map(Entry::from_bytes) {
            let at = u64::from(entry.at);
            if rest.bytes.start < at && at < rest.bytes.end {
                let bytes = rest.bytes.start..at;
                let offsets = rest.offsets.start..entry.offset;
                extents.push(Extent { bytes, offsets, is_last: false });
                rest.bytes.start = at;
                rest.offsets.start = entry.offset;
            }
        }
        extents.push(rest);
        extents
    }

    fn replace(&self, extent: &Extent, new: &dyn DiskFile) -> Result<(), ReconstructError> {
        // The first copy to try is this member's own cached descriptor, which still reaches the file if it was only
        // deleted. The bucket is next, and then the other members.
        let cached = self.files.file(self.ends.name(), FileKind::Data).ok();
        for file in cached.iter().chain(&self.copies.bucket) {
            if self.verify(extent, &**file, drop).is_ok() {
                return self.copy(&**file, new, extent.bytes.clone());
            }
        }

        // Without members, the only attempt reports that no copy is available.
        for first in 0..self.copies.members.max(1) {
            if self.fetch(extent, new, first)? {
                return Ok(());
            }
        }
        Err(ReconstructError::Different { offset: extent.offsets.start })
    }

    /// Fetches the batches of `extent` into `new`, beginning with `member`. If a member fails, the next one continues.
    /// `BatchCheck` verifies checksums and order as the bytes arrive. Returns whether the batches fill the extent
    /// exactly.
    fn fetch(&self, extent: &Extent, new: &dyn DiskFile, mut member: usize) -> Result<bool, ReconstructError> {
        let mut check = BatchCheck::new(extent.bytes.clone(), extent.offsets.start);
        let mut failures = 0;
        let mut cause = "this node has no other members".to_owned();
        while check.next_offset < extent.offsets.end {
            if failures == self.copies.members {
                return Err(ReconstructError::Unavailable { offset: check.next_offset, cause });
            }

            let at = check.received_to;
            match (self.copies.fetch)(member, check.next_offset..extent.offsets.end) {
                Err(error) => {
                    member = (member + 1) % self.copies.members;
                    failures += 1;
                    cause = error;
                }
                Ok(batches) if batches.is_empty() => break,
                Ok(batches) if check.update(&batches, drop).is_err() => return Ok(false),
                Ok(batches) => {
                    self.write(new, &batches, at)?;
                    failures = 0;
                }
            }
        }
        Ok(extent.ends_with(&check))
    }

    /// Writes a new index for the intact data. Checkpoints record its length, so it must have as many entries as
    /// before, even if the configured interval has changed. The interval shrinks until there are enough, and they are
    /// then picked evenly.
    fn rebuild_index(&self, mut interval_bytes: u64) -> Result<(), ReconstructError> {
        let data = self.files.shared.disk.open(&self.path)?;
        let count = self.ends.index_bytes as usize / ENTRY_BYTES;
        let entries = loop {
            let mut ends = SegmentEnds::empty(self.ends.name());
            let mut entries = Vec::<Entry>::new();
            self.verify(&Extent::of(self.ends), &*data, |placed| {
                let indexed_at = entries.last().map_or(0, |entry| entry.at.into());
                entries.extend(ends.add(&placed.header, indexed_at, interval_bytes));
            })?;

            if ends.max_timestamp != self.ends.max_timestamp || (entries.len() < count && interval_bytes == 0) {
                return Err(ReconstructError::Different { offset: ends.base_offset });
            }
            if entries.len() >= count {
                break entries;
            }
            interval_bytes /= 8;
        };

        let bytes: Vec<u8> = (0..count).flat_map(|number| entries[number * entries.len() / count].to_bytes()).collect();
        let new = self.files.shared.disk.create(&self.temporary)?;
        self.write(&*new, &bytes, 0)?;
        self.install(&*new, FileKind::Index)
    }

    fn install(&self, new: &dyn DiskFile, kind: FileKind) -> Result<(), ReconstructError> {
        let files = self.files;
        let disk = &self.files.shared.disk;
        new.sync_data()?;

        self.if_unchanged(|| {
            // This lock blocks the syncs of a checkpoint, which must not count on the new file before its name is
            // durable.
            let mut has_failed_sync = files.has_failed_sync.lock();
            disk.rename(&self.temporary, &files.path(self.ends.name(), kind))?;
            disk.sync_dir(&files.dir()).inspect_err(|_| *has_failed_sync = true)
        })
    }

    /// Runs `change` unless the segment has changed or is growing: an append that has begun before the report of damage
    /// can still be `pending`. The lock of `pending` excludes appends, trims and removals meanwhile.
    fn if_unchanged<T>(&self, change: impl FnOnce() -> Result<T, DiskError>) -> Result<T, ReconstructError> {
        let pending = self.files.pending.lock();
        let name = self.ends.name();
        let is_growing = pending.iter().flat_map(|pending| &pending.segments).any(|ends| ends.name() == name);
        let is_changed = self.files.is_removed() || self.files.segment(name) != Some(self.ends);

        if is_growing || is_changed || (self.copies.is_cancelled)() {
            return Err(ReconstructError::Interrupted);
        }
        Ok(change()?)
    }

    fn verify(
        &self,
        extent: &Extent,
        file: &dyn DiskFile,
        each: impl FnMut(LocatedBatch),
    ) -> Result<(), ReconstructError> {
        let is_complete = extent.verify(file, &self.path, each, &mut |_| !(self.copies.is_cancelled)())?;
        is_complete.then_some(()).ok_or(ReconstructError::Interrupted)
    }

    fn copy(&self, from: &dyn DiskFile, to: &dyn DiskFile, range: Range<u64>) -> Result<(), ReconstructError> {
        let mut buffer = Vec::new();
        for at in range.clone().step_by(CHUNK_BYTES as usize) {
            buffer.resize(CHUNK_BYTES.min(range.end - at) as usize, 0);
            let count = from.read_at(&mut buffer, at)?;
            self.write(to, &buffer[..count], at)?;
        }
        Ok(())
    }

    fn write(&self, to: &dyn DiskFile, bytes: &[u8], at: u64) -> Result<(), ReconstructError> {
        to.write_all_at(&[IoSlice::new(bytes)], at)?;
        if at % SYNC_BYTES + bytes.len() as u64 >= SYNC_BYTES {
            to.sync_data()?;
        }
        if (self.copies.is_cancelled)() { Err(ReconstructError::Interrupted) } else { Ok(()) }
    }
}

fn unless_damaged<T>(result: Result<T, impl Into<ReadError>>) -> Result<Option<T>, ReadError> {
    match result.map_err(Into::into) {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}
