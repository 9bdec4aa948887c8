//! Rewrites damaged segments with the batches that are intact, for `daybook log repair`.
//!
//! Lost offsets become gaps, as after compaction. If the end of a segment is lost, a batch without records takes its
//! place, so that consumers still reach the end of the partition.
//!
//! `PartitionStore` has the segment files of all partitions of a log. The node is stopped, so the segment is opened by
//! itself, from its `SegmentEnds`: its offsets, the lengths of its files, and its *generation*, which counts its
//! rewrites and is part of its file names. A `GenerationWriter` writes the next generation.

use std::ops::Range;
use std::path::PathBuf;

use daybook_record::{BatchHeader, empty_batch, verify};
use daybook_types::{LeaderEpoch, Offset, PartitionId};
use daybook_world::DiskError;

use super::writer::GenerationWriter;
use crate::file_names::FileKind;
use crate::tiered::check_reachable;
use crate::{FileEnds, PartitionFiles, PartitionStore, ReadError, SegmentEnds};

/// Kafka's default. The topic's own value affects only the speed of lookups.
const INDEX_INTERVAL_BYTES: u64 = 4096;

/// A segment that failed verification.
#[derive(Debug)]
pub struct DamagedSegment {
    pub cause: ReadError,
    /// The data file and the index file.
    pub files: [PathBuf; 2],
    /// Offsets whose records cannot be read. Empty if, for example, only the index is damaged.
    pub lost: Vec<Range<Offset>>,
    /// The segment's next generation, if it was written.
    pub replacement: Option<SegmentEnds>,
}

impl PartitionStore {
    /// Verifies a segment of a partition that is not open, and returns `None` if it is intact. With `write`, the intact
    /// batches are written durably as its next generation, which the caller must then record in place of `ends`. The
    /// old files are unchanged. A damaged segment is read into memory, which takes up to 2 GiB.
    pub fn repair(&self, id: PartitionId, ends: SegmentEnds, write: bool) -> Result<Option<DamagedSegment>, DiskError> {
        self.paths(id, &ends).iter().try_for_each(|file| check_reachable(&*self.shared.disk, file))?;
        let files =
            PartitionFiles::new(id, self.shared.clone(), &FileEnds { segments: vec![ends], ..FileEnds::default() });
        let cause = match files.verify(|_| {}) {
            Ok(_) => return Ok(None),
            Err(ReadError::Disk(error)) if !error.is_missing() => return Err(error),
            Err(cause) => cause,
        };
        let mut bytes = vec![0; ends.data_bytes as usize];
        let count = match files.file(ends.name(), FileKind::Data) {
            Err(error) if error.is_missing() => 0,
            file => file?.read_at(&mut bytes, 0)?,
        };
        let mut writer = GenerationWriter::new(&files, &[ends], INDEX_INTERVAL_BYTES);
        if write {
            self.shared.disk.create_dir_all(&files.dir())?;
        }
        let keep = |header: &BatchHeader, batch: &[u8]| if write { writer.push(header, batch) } else { Ok(()) };
        let lost = each_intact_batch(&mut bytes[..count], ends, keep)?;
        writer.flush()?;
        writer.finish()?;
        Ok(Some(DamagedSegment { cause, files: self.paths(id, &ends), lost, replacement: writer.ends }))
    }
}

/// Passes each intact batch to `keep`, and returns the lost offsets. After damage, it looks for the next batch with a
/// correct checksum at every byte. `has_skipped` says that bytes were skipped since the last kept batch.
fn each_intact_batch(
    bytes: &mut [u8],
    ends: SegmentEnds,
    mut keep: impl FnMut(&BatchHeader, &[u8]) -> Result<(), DiskError>,
) -> Result<Vec<Range<Offset>>, DiskError> {
    let mut lost = Vec::new();
    let mut at = 0;
    let mut next = ends.base_offset;
    let mut epoch = LeaderEpoch(-1);
    let mut has_skipped = false;
    while at < bytes.len() {
        let Some(mut header) = intact_batch(&bytes[at..]) else {
            at += 1;
            has_skipped = true;
            continue;
        };
        let span = at..at + header.batch_bytes;
        at = span.end;
        // No checksum covers the base offset. A segment that was never rewritten has no gaps, so the offset is known.
        // Otherwise it must fit between those of the neighbors.
        let mut limit = ends.next_offset;
        if ends.generation == 0 && !has_skipped {
            header.base_offset = next;
        } else if let Some(following) = intact_batch(&bytes[at..]).filter(|following| following.base_offset > next) {
            limit = limit.min(following.base_offset);
        }
        if header.base_offset < next || header.last_offset() >= limit {
            has_skipped = true;
            continue;
        }
        if has_skipped && next < header.base_offset {
            lost.push(next..header.base_offset);
        }
        let batch = &mut bytes[span];
        batch[..8].copy_from_slice(&header.base_offset.0.to_be_bytes());
        keep(&header, batch)?;
        next = header.next_offset();
        epoch = header.leader_epoch;
        has_skipped = false;
    }
    if next < ends.next_offset {
        lost.push(next..ends.next_offset);
        let (header, batch) = empty_batch(Offset(ends.next_offset.0 - 1), epoch);
        keep(&header, &batch)?;
    }
    Ok(lost)
}

/// The batch at the start of `bytes`, if its checksum is right.
fn intact_batch(bytes: &[u8]) -> Option<BatchHeader> {
    verify(bytes.get(..BatchHeader::read(bytes).ok()?.batch_bytes)?).ok()
}
