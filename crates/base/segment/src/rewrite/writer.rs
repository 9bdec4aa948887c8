//! Writes the new version of a segment, which is called its next *generation*, for compaction, a *scavenge* of deleted
//! events, or an *erasure* of personal data.
//!
//! It reads one or more old segments, asks the caller's filter which records stay, and writes them to a new file with a
//! new index. It can also merge small batches. The file is synced in steps, so that the fsyncs of the log do not wait
//! behind it.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;
use daybook_record::{BatchError, BatchHeader, BatchMerger, HEADER_BYTES, filler};
use daybook_world::{DiskError, DiskFile};

use super::{BatchOutcome, BatchRemainder, RewriteError, RewriteFilter, each_batch};
use crate::file_names::{FileKind, SegmentName};
use crate::read::View;
use crate::{PartitionFiles, SegmentEnds};

/// Size of one write.
const WRITE_BYTES: usize = 1024 * 1024;

/// Bytes between syncs, so that the log's fsyncs do not wait behind gigabytes of data.
pub(crate) const SYNC_BYTES: u64 = 16 * 1024 * 1024;

/// Writes a new generation of a segment.
pub(super) struct GenerationWriter<'a> {
    files: &'a PartitionFiles,
    generation: u32,
    index_interval_bytes: u64,
    /// The *ends* of the new segment, which are its name, its offsets and the lengths of its files, after the batches
    /// so far. `None` before the first batch.
    pub ends: Option<SegmentEnds>,
    pub has_changed_values: bool,
    pub merger: Option<BatchMerger>,
    data: Option<Arc<dyn DiskFile>>,
    /// Batches that aren't in the file yet.
    buffer: Vec<u8>,
    unsynced: u64,
    entries: Vec<u8>,
    indexed_at: u64,
}

impl<'a> GenerationWriter<'a> {
    pub fn new(files: &'a PartitionFiles, old: &[SegmentEnds], index_interval_bytes: u64) -> Self {
        Self {
            files,
            // Four billion rewrites of one segment don't happen.
            generation: old.iter().map(|ends| ends.generation).max().unwrap_or_default().saturating_add(1),
            index_interval_bytes,
            ends: None,
            has_changed_values: false,
            merger: None,
            data: None,
            buffer: Vec::new(),
            unsynced: 0,
            entries: Vec::new(),
            indexed_at: 0,
        }
    }

    /// Writes the kept records of `view`. Returns the number of removed records. A `View` is one old segment. With
    /// `keeps_last`, its last batch leaves a filler if it loses all records.
    pub fn run<S: RewriteFilter>(
        &mut self,
        view: &View<'_>,
        keeps_last: bool,
        record_filter: &mut S,
    ) -> Result<u64, RewriteError<S::Error>> {
        let mut removed = 0;
        each_batch(view, keeps_last, record_filter, |left| {
            let (header, bytes) = match left {
                BatchRemainder::All(header, bytes) => (header, bytes),
                BatchRemainder::Nothing(records) => {
                    removed += records;
                    return Ok(BatchOutcome::Wrote(0));
                }
                // The last batch of the partition has lost all records. A filler, which consumers skip, keeps its
                // offsets.
                BatchRemainder::Filler(old) => {
                    removed += u64::from(old.record_count.unsigned_abs());
                    let (header, bytes) = filler(old.base_offset, old.last_offset_delta, old.max_timestamp);
                    let header = BatchHeader { leader_epoch: old.leader_epoch, ..header };
                    (header, [&header.to_bytes()[..], &bytes[HEADER_BYTES..]].concat().into())
                }
                BatchRemainder::Some(filtered) => {
                    self.has_changed_values |= filtered.changed_records() > 0;
                    removed += u64::from(filtered.removed_records().unsigned_abs());
                    let built = |fault| RewriteError::Read(view.undecodable(0, view.ends.base_offset, fault));
                    let bytes = filtered.build().map_err(built)?;
                    (BatchHeader::read(&bytes).map_err(built)?, bytes)
                }
            };
            if let Some(merger) = &mut self.merger {
                let complete = merger.push(bytes);
                return self.push_merged(view, complete).map(BatchOutcome::Wrote);
            }
            self.push(&header, &bytes)?;
            Ok(BatchOutcome::Wrote(bytes.len() as u64))
        })?;
        Ok(removed)
    }

    /// Writes the batch that the merger still has. `view` is the last segment that was read.
    pub fn finish_merging<E>(&mut self, view: &View<'_>) -> Result<(), RewriteError<E>> {
        let Some(merger) = &mut self.merger else { return Ok(()) };
        let last = merger.finish().map(Vec::from_iter);
        self.push_merged(view, last).map(drop)
    }

    /// Returns the number of written bytes.
    fn push_merged<E>(
        &mut self,
        view: &View<'_>,
        batches: Result<Vec<Bytes>, BatchError>,
    ) -> Result<u64, RewriteError<E>> {
        let undecodable = |fault| view.undecodable(0, view.ends.base_offset, fault);
        let mut bytes = 0;
        for batch in batches.map_err(undecodable)? {
            self.push(&BatchHeader::read(&batch).map_err(undecodable)?, &batch)?;
            bytes += batch.len() as u64;
        }
        Ok(bytes)
    }

    pub fn push(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<(), DiskError> {
        let ends = match &mut self.ends {
            Some(ends) => ends,
            none => {
                let name = SegmentName { base: header.base_offset, generation: self.generation };
                // Record the file first, so that it is removed if creating it fails.
                let ends = none.insert(SegmentEnds::empty(name));
                self.data = Some(self.files.create_file(name, FileKind::Data)?);
                ends
            }
        };
        if let Some(entry) = ends.add(header, self.indexed_at, self.index_interval_bytes) {
            self.indexed_at = entry.at.into();
            self.entries.extend(entry.to_bytes());
        }
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    pub fn flush(&mut self) -> Result<(), DiskError> {
        let (Some(ends), Some(data)) = (&self.ends, &self.data) else { return Ok(()) };
        let at = ends.data_bytes - self.buffer.len() as u64;
        data.write_all_at(&[IoSlice::new(&self.buffer)], at)?;
        self.unsynced += self.buffer.len() as u64;
        self.buffer.clear();
        if self.unsynced >= SYNC_BYTES {
            data.sync_data()?;
            self.unsynced = 0;
        }
        Ok(())
    }

    pub fn finish(&self) -> Result<(), DiskError> {
        let (Some(ends), Some(data)) = (&self.ends, &self.data) else { return Ok(()) };
        data.sync_data()?;
        if !self.entries.is_empty() {
            let index = self.files.create_file(ends.name(), FileKind::Index)?;
            index.write_all_at(&[IoSlice::new(&self.entries)], 0)?;
            index.sync_data()?;
        }
        self.files.shared.disk.sync_dir(&self.files.dir())
    }

    /// Removes the written files. If that fails, the next start removes them.
    pub fn remove(&self) {
        let Some(ends) = &self.ends else { return };
        if let Err(error) = self.files.remove_segment(ends)
            && !self.files.is_removed()
        {
            tracing::warn!(partition = %self.files.id, %error, "can't yet remove an incomplete segment");
        }
    }
}
