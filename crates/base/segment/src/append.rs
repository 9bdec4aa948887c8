//! Appends batches to the segment files of a partition.
//!
//! New batches are first only in the log and in memory. A *checkpoint*, which makes the state durable up to one entry
//! of the log, moves them to the files. So does a *flush* between two checkpoints. Both call this file, on one thread
//! at a time.
//!
//! For example, the last segment ends at offset 100, and a checkpoint has the batches up to 150:
//!
//! 1. [`PartitionFiles::append`] writes them, with an index entry every few KiB. If the segment becomes too large or
//!    too old, it starts the next one, which is called *rolling*. The new offsets and file lengths (`SegmentEnds`) are
//!    only in `pending`. Readers use the list `visible`, which still ends at 100.
//! 2. [`PartitionFiles::sync`] makes the files durable that step 1 has listed in `unsynced`.
//! 3. [`PartitionFiles::publish`], in another file, moves `pending` to `visible`, so that readers see 150. After a
//!    failure, [`PartitionFiles::discard_unpublished`] instead truncates the files to where they ended at 100.
//!
//! The steps are separate calls, so that the caller can choose their order.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use daybook_record::{BatchHeader, HEADER_BYTES, STAMP_BYTES};
use daybook_types::{Offset, TimestampMs};
use daybook_world::{DiskError, DiskFile, Verb};

use crate::file_names::{FileKind, SegmentName};
use crate::files::Segment;
use crate::index::{ENTRY_BYTES, Entry};
use crate::{PartitionFiles, ReadError, SegmentEnds};

/// Batches written by one call to the disk; each is two parts, and the kernel takes 1024.
const BATCHES_PER_WRITE_MAX: usize = 512;
/// Maximum bytes per write, except for a single larger batch.
const BYTES_PER_WRITE_MAX: u64 = 1024 * 1024;
/// Maximum segments that one flush or checkpoint starts in a partition because of `segment_ms`. Each is another file to fsync.
const AGED_SEGMENTS_MAX: usize = 64;
/// A larger rewritten segment gets no more batches. The column cache, which has copies of rows for SQL, recognizes such
/// a segment by its size, and would decode all of it again after each append.
const CONTINUED_BYTES_MAX: u64 = 256 * 1024;
/// An index entry has 32 bits for a position.
pub(crate) const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// A batch with its assigned offsets.
#[derive(Clone, Debug)]
pub struct StampedBatch {
    /// Its first bytes as they are stored, with the base offset and the leader epoch ([`daybook_record::stamp`]).
    pub head: [u8; STAMP_BYTES],
    /// With the assigned offsets.
    pub header: BatchHeader,
    /// As the producer sent it; the first 16 bytes are not used.
    pub bytes: Bytes,
}

/// When to start a new segment and when to add an index entry.
#[derive(Clone, Copy, Debug)]
pub struct Roll {
    /// Maximum segment size; a larger batch gets its own segment. Kafka's `segment.bytes`.
    pub segment_bytes: u64,
    /// A batch starts a new segment if its largest timestamp is this much later than that of the segment's first batch.
    /// Kafka's `segment.ms`.
    pub segment_ms: i64,
    /// Bytes between index entries. Kafka's `index.interval.bytes`.
    pub index_interval_bytes: u64,
}

/// Data appended since the last publication.
#[derive(Debug, Default)]
pub(crate) struct UnpublishedAppends {
    /// The last visible segment as it is now, if it was appended to, and those after it.
    pub segments: Vec<SegmentEnds>,
    /// Where the last indexed batch of the last segment begins.
    indexed_at: u64,
    /// Largest timestamp of the last segment's first batch; unknown while there is none.
    first_timestamp: Option<TimestampMs>,
    /// Segments begun because the one before was old.
    aged_segments: usize,
}

/// The appends of a partition that are not durable yet. See [`PartitionFiles::take_unsynced`].
#[derive(Debug, Default)]
pub struct Unsynced {
    pub(crate) files: Vec<(SegmentName, FileKind)>,
    /// Approximate bytes of records.
    bytes: u64,
    has_new_names: bool,
}

/// The data that an append adds to one segment.
struct SegmentAppend<'a> {
    batches: Vec<&'a StampedBatch>,
    entries: Vec<u8>,
    ends: SegmentEnds,
}

impl PartitionFiles {
    /// Appends `batches`, which must be in order and follow the existing data. Readers do not see them before
    /// [`Self::publish`]. After an error, [`Self::discard_unpublished`] rolls back all unpublished data.
    pub fn append(&self, batches: &[StampedBatch], roll: Roll) -> Result<(), DiskError> {
        self.append_syncing(batches, roll, None)
    }

    /// Like [`Self::append`], but sends the records to the disk whenever `bytes_per_sync` have accumulated.
    pub fn append_syncing(
        &self,
        batches: &[StampedBatch],
        roll: Roll,
        bytes_per_sync: Option<u64>,
    ) -> Result<(), DiskError> {
        if batches.is_empty() {
            return Ok(());
        }
        let mut pending = self.pending.lock();
        let pending = match &mut *pending {
            Some(pending) => pending,
            none => none.insert(Box::new(self.begin()?)),
        };
        let write_bytes_max = bytes_per_sync.unwrap_or(u64::MAX).min(BYTES_PER_WRITE_MAX);
        let mut left = batches;
        while let Some(first) = left.first() {
            let last = pending.segments.last();
            let next_offset = last.map(|ends| ends.next_offset);
            assert!(next_offset.is_none_or(|next| next <= first.header.base_offset), "offsets are assigned in order");
            let fits = last.is_some_and(|ends| ends.data_bytes + first.header.batch_bytes as u64 <= bytes_max(roll));
            let is_aged = pending.is_aged(&first.header, roll);
            if !fits || is_aged {
                pending.aged_segments += usize::from(is_aged);
                self.begin_segment(pending, first.header.base_offset)?;
            }
            let addition = take_fitting_batches(&mut left, pending, roll, write_bytes_max);
            self.write(pending, addition, bytes_per_sync)?;
        }
        Ok(())
    }

    /// Makes the appended data and the file names durable.
    pub fn sync(&self) -> Result<(), DiskError> {
        self.sync_taken(self.take_unsynced())
    }

    /// The first half of [`Self::sync`]. Appends can continue during the second half, [`Self::sync_taken`].
    pub fn take_unsynced(&self) -> Unsynced {
        std::mem::take(&mut self.unsynced.lock())
    }

    pub fn sync_taken(&self, unsynced: Unsynced) -> Result<(), DiskError> {
        for (segment, kind) in unsynced.files {
            self.sync_file(&*self.file(segment, kind)?)?;
        }
        if unsynced.has_new_names { self.shared.disk.sync_dir(&self.dir()) } else { Ok(()) }
    }

    /// The kernel reports a failed write to only one sync of a descriptor. Later syncs must fail too.
    fn sync_file(&self, file: &dyn DiskFile) -> Result<(), DiskError> {
        let mut has_failed = self.has_failed_sync.lock();
        if *has_failed {
            return Err(DiskError {
                verb: Verb::Sync,
                path: self.dir(),
                source: io::Error::other("an earlier sync failed"),
            });
        }
        file.sync_data().inspect_err(|_| *has_failed = true)
    }

    /// Rolls back unpublished appends after a failed checkpoint. Appending the data again rewrites it, because a failed
    /// fsync may leave unwritten pages marked as clean. All published appends must have been synced.
    pub fn discard_unpublished(&self) -> Result<(), DiskError> {
        // The failed checkpoint was also going to publish rewritten segments. They are left for the next one.
        self.release_rewritten();
        (*self.unsynced.lock(), *self.has_failed_sync.lock()) = Default::default();
        let Some(pending) = self.pending.lock().take() else { return Ok(()) };
        let visible = self.visible.read().last().map(|segment| segment.ends);
        for ends in &pending.segments {
            match visible {
                Some(visible) if visible.name() == ends.name() => self.truncate_segment(&visible, ends)?,
                _ => self.remove_segment(ends)?,
            }
        }
        Ok(())
    }

    /// Truncates the files of a segment from the lengths in `from` to those in `to`.
    fn truncate_segment(&self, to: &SegmentEnds, from: &SegmentEnds) -> Result<(), DiskError> {
        if from.data_bytes > to.data_bytes {
            self.file(to.name(), FileKind::Data)?.set_len(to.data_bytes)?;
        }
        if from.index_bytes > to.index_bytes && to.index_bytes > 0 {
            self.file(to.name(), FileKind::Index)?.set_len(to.index_bytes)?;
        }
        Ok(())
    }

    /// Decides whether new appends continue the last visible segment. They do not if it is damaged, is closed for a
    /// rewrite, or is large and was rewritten before. Its `generation` counts its rewrites.
    fn begin(&self) -> Result<UnpublishedAppends, DiskError> {
        let Some(ends) = self.visible.read().last().map(|segment| segment.ends) else {
            return Ok(UnpublishedAppends::default());
        };
        let is_final = ends.generation > 0 && ends.data_bytes > CONTINUED_BYTES_MAX;
        if is_final || self.is_closed(ends.name()) || self.is_damaged(ends.name()) {
            // The next append starts a new segment.
            return Ok(UnpublishedAppends::default());
        }

        match self.continue_segment(ends) {
            Err(error) if daybook_world::is_damage(&error.source) => {
                self.shared.report(self.id, ends.name(), &error);
                Ok(UnpublishedAppends::default())
            }
            continued => continued,
        }
    }

    fn continue_segment(&self, ends: SegmentEnds) -> Result<UnpublishedAppends, DiskError> {
        let indexed_at = match ends.index_bytes {
            0 => 0,
            bytes => self.last_indexed(&ends, bytes)?,
        };
        let first_timestamp = self.time_of_first_batch(&ends)?;
        Ok(UnpublishedAppends { segments: vec![ends], indexed_at, first_timestamp, ..UnpublishedAppends::default() })
    }

    /// Where the last indexed batch begins; the end of the data if that can't be read, which only makes the next entry come later.
    fn last_indexed(&self, ends: &SegmentEnds, index_bytes: u64) -> Result<u64, DiskError> {
        let mut entry = [0; ENTRY_BYTES];
        let file = self.file(ends.name(), FileKind::Index)?;
        file.read_at(&mut entry, index_bytes.saturating_sub(ENTRY_BYTES as u64))?;
        Ok(Entry::from_bytes(&entry).map_or(ends.data_bytes, |entry| ends.data_bytes.min(entry.at.into())))
    }

    /// Largest timestamp in the first batch of the segment at `base`; `None` if the segment does not exist.
    pub fn first_timestamp(&self, base: Offset) -> Result<Option<TimestampMs>, ReadError> {
        let at =
            |segments: &[Segment]| segments.iter().position(|s| s.ends.base_offset == base).unwrap_or(segments.len());
        let Some(view) = self.view(at)? else { return Ok(None) };
        let mut scan = view.scan(0, base);
        Ok(scan.next()?.map(|placed| placed.header.max_timestamp))
    }

    /// `None` where it can't be read: then the segment counts as new.
    fn time_of_first_batch(&self, ends: &SegmentEnds) -> Result<Option<TimestampMs>, DiskError> {
        let mut bytes = [0; HEADER_BYTES];
        let read = self.file(ends.name(), FileKind::Data)?.read_at(&mut bytes, 0)?;
        Ok(BatchHeader::read(&bytes[..read]).ok().map(|header| header.max_timestamp))
    }

    fn begin_segment(&self, pending: &mut UnpublishedAppends, base: Offset) -> Result<(), DiskError> {
        if pending.segments.is_empty() {
            self.shared.disk.create_dir_all(&self.dir())?;
        }
        // Record the segment before creating its files, so that a failure can be rolled back completely.
        let ends = SegmentEnds::empty(SegmentName { base, generation: 0 });
        pending.segments.push(ends);
        pending.indexed_at = 0;
        pending.first_timestamp = None;
        self.unsynced.lock().has_new_names = true;
        self.create_file(ends.name(), FileKind::Data)?;
        Ok(())
    }

    /// Writes the batches and their index entries to the last segment, and records its new ends in `pending`.
    fn write(
        &self,
        pending: &mut UnpublishedAppends,
        addition: SegmentAppend<'_>,
        bytes_per_sync: Option<u64>,
    ) -> Result<(), DiskError> {
        let Some(ends) = pending.segments.last().copied() else { return Ok(()) };
        let name = ends.name();
        let mut unsynced = self.unsynced.lock();
        unsynced.touch(name, FileKind::Data);
        let data = self.file(name, FileKind::Data)?;
        write_batches(&data, &addition.batches, ends.data_bytes)?;
        unsynced.bytes += addition.ends.data_bytes - ends.data_bytes;
        if bytes_per_sync.is_some_and(|limit| unsynced.bytes >= limit) {
            self.sync_file(&*data)?;
            unsynced.bytes = 0;
        }
        if !addition.entries.is_empty() {
            unsynced.touch(name, FileKind::Index);
            let index = if ends.index_bytes == 0 {
                unsynced.has_new_names = true;
                self.create_file(name, FileKind::Index)?
            } else {
                self.file(name, FileKind::Index)?
            };
            index.write_all_at(&[IoSlice::new(&addition.entries)], ends.index_bytes)?;
        }
        if let Some(last) = pending.segments.last_mut() {
            *last = addition.ends;
        }
        Ok(())
    }
}

impl UnpublishedAppends {
    /// Whether the last segment is too old for a batch to go there.
    fn is_aged(&self, header: &BatchHeader, roll: Roll) -> bool {
        let age = |first: TimestampMs| header.max_timestamp.0.saturating_sub(first.0);
        let known = self.first_timestamp.filter(|first| *first >= TimestampMs(0));
        self.aged_segments < AGED_SEGMENTS_MAX && known.is_some_and(|first| age(first) > roll.segment_ms)
    }
}

impl Unsynced {
    fn touch(&mut self, segment: SegmentName, kind: FileKind) {
        if !self.files.contains(&(segment, kind)) {
            self.files.push((segment, kind));
        }
    }
}

/// Takes from `left` the batches that fit in the last segment; an empty segment takes at least one.
fn take_fitting_batches<'a>(
    left: &mut &'a [StampedBatch],
    pending: &mut UnpublishedAppends,
    roll: Roll,
    write_bytes_max: u64,
) -> SegmentAppend<'a> {
    let mut ends = *pending.segments.last().expect("append has created a segment");
    let begin = ends.data_bytes;
    let mut addition = SegmentAppend { batches: Vec::new(), entries: Vec::new(), ends };
    while let Some((batch, rest)) = left.split_first() {
        let header = &batch.header;
        let has_room = ends.data_bytes + header.batch_bytes as u64 <= bytes_max(roll);
        let fits = ends.data_bytes == 0 || (has_room && !pending.is_aged(header, roll));
        if ends.data_bytes == 0 {
            pending.first_timestamp = Some(header.max_timestamp);
        }
        let is_full = !addition.batches.is_empty() && ends.data_bytes - begin >= write_bytes_max;
        if !fits || is_full || addition.batches.len() == BATCHES_PER_WRITE_MAX {
            break;
        }
        assert!(ends.next_offset <= header.base_offset, "offsets are assigned in order");
        assert_eq!(header.batch_bytes, batch.bytes.len(), "a batch is as long as its header says");
        if let Some(entry) = ends.add(header, pending.indexed_at, roll.index_interval_bytes) {
            pending.indexed_at = entry.at.into();
            addition.entries.extend(entry.to_bytes());
        }
        addition.batches.push(batch);
        *left = rest;
    }
    addition.ends = ends;
    addition
}

impl SegmentEnds {
    pub(crate) fn empty(name: SegmentName) -> Self {
        Self {
            base_offset: name.base,
            generation: name.generation,
            next_offset: name.base,
            data_bytes: 0,
            index_bytes: 0,
            max_timestamp: TimestampMs::NONE,
        }
    }

    /// Advances the ends by one batch. Returns an index entry if the batch begins at least one interval after
    /// `indexed_at`. The caller must keep the segment within [`SEGMENT_BYTES_MAX`].
    pub(crate) fn add(&mut self, header: &BatchHeader, indexed_at: u64, index_interval_bytes: u64) -> Option<Entry> {
        let is_due = self.data_bytes > 0 && self.data_bytes - indexed_at >= index_interval_bytes;
        let at = self.data_bytes as u32;
        let entry =
            is_due.then_some(Entry { offset: header.base_offset, at, max_timestamp_before: self.max_timestamp });
        if is_due {
            self.index_bytes += ENTRY_BYTES as u64;
        }
        self.data_bytes += header.batch_bytes as u64;
        self.next_offset = header.next_offset();
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        entry
    }
}

fn write_batches(file: &Arc<dyn DiskFile>, batches: &[&StampedBatch], at: u64) -> Result<(), DiskError> {
    let mut parts = Vec::with_capacity(2 * batches.len());
    for batch in batches {
        parts.push(IoSlice::new(&batch.head));
        parts.push(IoSlice::new(&batch.bytes[STAMP_BYTES..]));
    }
    file.write_all_at(&parts, at)
}

fn bytes_max(roll: Roll) -> u64 {
    roll.segment_bytes.min(SEGMENT_BYTES_MAX)
}
