//! Rewrites segments without obsolete records. Compaction, the removal of deleted events and the erasure of a person's
//! data call this, each with a [`RewriteFilter`] that decides which records to remove or change.
//!
//! For example, a segment has the offsets 0 to 99, and the filter rejects 10 to 59:
//!
//! 1. A first pass estimates the savings. If they are too small, nothing happens.
//! 2. The segment is *closed* (`rewrites.running`), so that concurrent appends start a new one.
//! 3. The remaining batches go to a new pair of files with the next *generation* number. They keep their offsets, so 10
//!    to 59 become a gap. The result waits in `rewrites.done`, and `shared.rewritten` lists the partition.
//! 4. The next *checkpoint*, the durable list of all segments, *adopts* the result: it lists the new files instead of
//!    the old ones. Only then does the new segment become `visible` to readers.
//!
//! A segment with no records left is deleted. But the end offset of the partition must not change, so its last batch
//! stays or becomes a *filler*, a batch that only occupies its offsets.
//!
//! Adjacent segments, a *run*, can be rewritten into one, so that small segments do not accumulate.

mod progress;
mod repair;
mod writer;

use std::ops::Range;

use bytes::Bytes;
use daybook_record::{BatchError, BatchHeader, BatchMerger, Record, RecordChange, change_batch};
use daybook_types::Offset;
use daybook_world::DiskError;
use thiserror::Error;

use self::progress::Replacement;
pub(crate) use self::progress::Rewrites;
pub use self::repair::DamagedSegment;
use self::writer::GenerationWriter;
pub(crate) use self::writer::SYNC_BYTES;
use crate::append::SEGMENT_BYTES_MAX;
use crate::file_names::SegmentName;
use crate::files::Segment;
use crate::read::View;
use crate::{PartitionFiles, ReadError, SegmentEnds};

/// A segment that would shrink by less than this is not worth rewriting.
const SAVED_PERCENT_MIN: u64 = 5;
/// Disk space that a rewrite must leave free, so that the log can continue.
pub(crate) const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Decides what a rewrite keeps, and how fast it goes.
pub trait RewriteFilter {
    type Error;

    /// Whether to keep a record. Called in up to two passes, each in offset order. The answer for a record may change
    /// from true to false, but never back.
    fn keep(&mut self, record: &Record) -> Result<bool, Self::Error>;

    /// For a filter that also replaces values. The rewrite calls only this, and not [`Self::keep`].
    fn change(&mut self, record: &Record) -> Result<RecordChange, Self::Error> {
        Ok(if self.keep(record)? { RecordChange::Keep } else { RecordChange::Remove })
    }

    /// Reports a batch that is kept because its records cannot be decoded.
    fn kept_invalid(&mut self) {}

    /// Decides on a whole batch before its records are examined, under the same rules. By default, control batches are
    /// kept.
    fn batch(&mut self, batch: &BatchHeader) -> Result<BatchDecision, Self::Error> {
        Ok(if batch.is_control() { BatchDecision::KeepBatch } else { BatchDecision::FilterRecords })
    }

    /// Whether to rewrite even if the segment would shrink only slightly.
    fn is_thorough(&self) -> bool {
        false
    }

    /// Joins the small batches that remain. For a thorough filter, that alone is a reason to rewrite.
    fn merger(&self) -> Option<BatchMerger> {
        None
    }

    /// What may happen to the partition's last batch.
    fn last_batch(&self) -> LastBatch {
        LastBatch::Keep
    }

    /// Reports the bytes read or written since the last call. May block. An error aborts the rewrite without any
    /// change.
    fn worked(&mut self, bytes: u64) -> Result<(), Self::Error>;
}

/// How a rewrite preserves the end offset of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastBatch {
    Keep,
    /// Its other records are filtered.
    KeepLastRecord,
    /// It is treated like the other batches. If nothing is left, a [`daybook_record::filler`] takes its offsets.
    Filter,
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchDecision {
    KeepBatch,
    RemoveBatch,
    /// Filter each record separately. A batch that cannot be decoded is kept.
    FilterRecords,
}

/// The result of rewriting a segment, or of merging several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rewritten {
    /// Whether the segment was replaced; false if too little would have been removed.
    pub is_replaced: bool,
    pub bytes_before: u64,
    /// Bytes of records, as `bytes_before`; 0 where nothing is left.
    pub bytes_after: u64,
    pub records_removed: u64,
}

#[derive(Debug, Error)]
pub enum RewriteError<E> {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the segment is being appended to or rewritten; try again after the current checkpoint")]
    Busy,
    #[error("rewriting a segment needs {need} bytes, but the disk has {free} free; free disk space first")]
    NoRoom { need: u64, free: u64 },
    #[error("{0}")]
    RewriteFilter(E),
}

impl PartitionFiles {
    /// Rewrites the segment that begins at `base` without the records that the filter rejects, if that saves enough
    /// space. `None` if the segment does not exist. The result takes effect once a checkpoint has adopted it. Reads the
    /// segment once to estimate the savings, and again to rewrite it.
    pub fn rewrite<S: RewriteFilter>(
        &self,
        base: Offset,
        index_interval_bytes: u64,
        record_filter: &mut S,
    ) -> Result<Option<Rewritten>, RewriteError<S::Error>> {
        self.rewrite_run(base..base.next(), index_interval_bytes, record_filter)
    }

    /// Like [`Self::rewrite`], but merges all segments that begin in `bases`. Two or more segments are always
    /// rewritten. The caller must ensure that their total size fits in one segment.
    pub fn rewrite_run<S: RewriteFilter>(
        &self,
        bases: Range<Offset>,
        index_interval_bytes: u64,
        record_filter: &mut S,
    ) -> Result<Option<Rewritten>, RewriteError<S::Error>> {
        let (run, has_last) = self.run(&bases);
        let bytes_before = run.iter().map(|segment| segment.ends.data_bytes).sum();
        let unchanged = Rewritten { bytes_before, bytes_after: bytes_before, ..Rewritten::default() };
        let mut need = bytes_before;
        if let [segment] = run.as_slice() {
            let Some(view) = self.open_segment(segment)? else { return Ok(None) };
            let thorough = record_filter.is_thorough();
            let mut expected =
                RewriteEstimate { merges: record_filter.merger().is_some(), ..RewriteEstimate::default() };
            each_batch(&view, has_last, record_filter, |left| expected.add(&left, thorough))?;
            if !expected.is_worth(bytes_before, thorough) {
                return Ok(Some(unchanged));
            }
            // The estimate of a thorough filter stops at the first removal, so only the others know the new size.
            if !thorough {
                need = expected.bytes;
            }
        }
        if run.is_empty() {
            return Ok(None);
        }
        assert!(bytes_before <= SEGMENT_BYTES_MAX, "a segment's index has 31 bits for a position");
        self.has_room(need)?;
        let Some((closed, has_last)) = self.close_run(&bases, &run)? else { return Ok(None) };
        let result = self.write_replacement(&closed, has_last, index_interval_bytes, record_filter);
        self.rewrites.lock().running.clear();
        result
    }

    /// Whether a rewrite needs a checkpoint before it takes effect.
    pub fn has_unpublished_rewrites(&self) -> bool {
        !self.is_removed() && self.rewrites.lock().is_waiting()
    }

    /// Records that everything below `to` is compacted. Takes effect with the next checkpoint.
    pub fn note_compacted(&self, to: Offset) {
        let mut rewrites = self.rewrites.lock();
        if to > rewrites.compacted_to {
            // `false` says that no checkpoint has adopted the new offset yet.
            rewrites.next_compacted_to = Some((to, false));
            drop(rewrites);
            self.shared.rewritten.lock().insert(self.id);
        }
    }

    /// The offset up to which the published files are compacted.
    pub fn compacted_to(&self) -> Offset {
        self.rewrites.lock().compacted_to
    }

    /// The segments that begin in `bases`, and whether they include the partition's last segment.
    fn run(&self, bases: &Range<Offset>) -> (Vec<Segment>, bool) {
        let visible = self.visible.read();
        let run: Vec<Segment> =
            visible.iter().filter(|segment| bases.contains(&segment.ends.base_offset)).cloned().collect();
        let last = visible.last().map(|segment| segment.ends.name());
        let has_last = run.last().is_some_and(|segment| Some(segment.ends.name()) == last);
        (run, has_last)
    }

    fn has_room<E>(&self, need: u64) -> Result<(), RewriteError<E>> {
        let free = self.shared.disk.bytes_free()?;
        if free < need.saturating_add(FREE_BYTES_MIN) { Err(RewriteError::NoRoom { need, free }) } else { Ok(()) }
    }

    /// Closes the segments for appends. Returns their current state and whether they include the last segment; `None`
    /// if they no longer exist.
    fn close_run<E>(
        &self,
        bases: &Range<Offset>,
        run: &[Segment],
    ) -> Result<Option<(Vec<Segment>, bool)>, RewriteError<E>> {
        let names: Vec<SegmentName> = run.iter().map(|segment| segment.ends.name()).collect();
        let pending = self.pending.lock();
        let mut rewrites = self.rewrites.lock();
        let growing = |ends: &SegmentEnds| names.contains(&ends.name());
        let growing = pending.iter().flat_map(|pending| &pending.segments).find(|ends| growing(ends));
        // A checkpoint is appending to one of the segments. Marking it as `closing` makes later appends start a new
        // segment, so that the next attempt succeeds even if the partition is written all the time.
        if let Some(ends) = growing {
            rewrites.closing = Some(ends.name());
        }
        if growing.is_some() || !rewrites.running.is_empty() || names.iter().any(|name| rewrites.is_done(*name)) {
            return Err(RewriteError::Busy);
        }
        rewrites.closing = None;
        let (found, has_last) = self.run(bases);
        if !found.iter().map(|segment| segment.ends.name()).eq(names.iter().copied()) {
            return Ok(None);
        }
        rewrites.running = names;
        Ok(Some((found, has_last)))
    }

    /// Whether a visible segment is closed for appends.
    pub(crate) fn is_closed(&self, segment: SegmentName) -> bool {
        let rewrites = self.rewrites.lock();
        rewrites.running.contains(&segment) || rewrites.closing == Some(segment) || rewrites.is_done(segment)
    }

    /// Writes the next generation of the closed segments, and leaves it for the next checkpoint. The new files are
    /// removed again if they save too little, or if an old segment was trimmed meanwhile, which gives `None`.
    fn write_replacement<S: RewriteFilter>(
        &self,
        old: &[Segment],
        has_last: bool,
        index_interval_bytes: u64,
        record_filter: &mut S,
    ) -> Result<Option<Rewritten>, RewriteError<S::Error>> {
        let old_ends: Vec<SegmentEnds> = old.iter().map(|segment| segment.ends).collect();
        let mut writer = GenerationWriter::new(self, &old_ends, index_interval_bytes);
        writer.merger = record_filter.merger();
        let written = self.write_all(&mut writer, old, has_last, record_filter);
        let records_removed = match written {
            Ok(Some(removed)) => removed,
            Ok(None) => {
                writer.remove();
                return Ok(None);
            }
            Err(error) => {
                writer.remove();
                return Err(error);
            }
        };
        let new = writer.ends;
        let bytes_after = new.map_or(0, |ends| ends.data_bytes);
        let bytes_before = old_ends.iter().map(|ends| ends.data_bytes).sum();
        // The estimated savings may be wrong for compressed batches, so check the actual size.
        let is_worth = old.len() > 1
            || if record_filter.is_thorough() {
                let has_merged = writer.merger.as_ref().is_some_and(BatchMerger::has_merged);
                records_removed > 0 || writer.has_changed_values || has_merged || new.is_none()
            } else {
                saves_enough(bytes_after, bytes_before)
            };
        if !is_worth {
            writer.remove();
            return Ok(Some(Rewritten { bytes_before, bytes_after: bytes_before, ..Rewritten::default() }));
        }
        if !self.finish_rewrite(old_ends, new) {
            writer.remove();
            return Ok(None);
        }
        Ok(Some(Rewritten { is_replaced: true, bytes_before, bytes_after, records_removed }))
    }

    /// Returns the number of removed records; `None` if a segment was trimmed meanwhile.
    fn write_all<S: RewriteFilter>(
        &self,
        writer: &mut GenerationWriter<'_>,
        old: &[Segment],
        has_last: bool,
        record_filter: &mut S,
    ) -> Result<Option<u64>, RewriteError<S::Error>> {
        let mut removed = 0;
        for (number, segment) in old.iter().enumerate() {
            let Some(view) = self.open_segment(segment)? else { return Ok(None) };
            removed += writer.run(&view, has_last && number + 1 == old.len(), record_filter)?;
            if number + 1 == old.len() {
                writer.finish_merging::<S::Error>(&view)?;
            }
        }
        writer.flush()?;
        writer.finish()?;
        Ok(Some(removed))
    }

    /// `false` if one of the old segments was trimmed meanwhile.
    fn finish_rewrite(&self, old: Vec<SegmentEnds>, new: Option<SegmentEnds>) -> bool {
        let mut rewrites = self.rewrites.lock();
        if !old.iter().all(|ends| self.has(ends.name())) {
            return false;
        }
        rewrites.done.push(Replacement { old, new, is_adopted: false });
        drop(rewrites);
        self.shared.rewritten.lock().insert(self.id);
        true
    }

    /// Marks the finished rewrites as part of the checkpoint that begins. Returns whether there are any.
    pub(crate) fn adopt_rewritten(&self) -> bool {
        let mut rewrites = self.rewrites.lock();
        rewrites.mark(true);
        rewrites.is_waiting()
    }

    /// Leaves adopted rewrites for the next checkpoint after a checkpoint has failed.
    pub(crate) fn release_rewritten(&self) {
        let mut rewrites = self.rewrites.lock();
        rewrites.mark(false);
        let has_some = rewrites.is_waiting();
        drop(rewrites);
        if has_some {
            self.shared.rewritten.lock().insert(self.id);
        }
    }
}

fn saves_enough(after: u64, before: u64) -> bool {
    after.saturating_mul(100) <= before.saturating_mul(100 - SAVED_PERCENT_MIN)
}

/// What is left of a batch.
enum BatchRemainder {
    All(BatchHeader, Bytes),
    Some(daybook_record::FilteredBatch),
    /// This many records were removed.
    Nothing(u64),
    /// All records of the last batch were removed.
    Filler(BatchHeader),
}

/// The estimated result of a rewrite.
#[derive(Default)]
struct RewriteEstimate {
    bytes: u64,
    /// Whether a record is removed or changed, or a batch is merged with the previous one.
    has_removed: bool,
    merges: bool,
    is_previous_mergeable: bool,
}

impl RewriteEstimate {
    fn add<E>(&mut self, left: &BatchRemainder, until_removed: bool) -> Result<BatchOutcome, RewriteError<E>> {
        let (bytes, removed) = match left {
            BatchRemainder::All(header, _) => {
                let is_mergeable = self.merges && header.is_mergeable();
                let is_merged = is_mergeable && self.is_previous_mergeable;
                self.is_previous_mergeable = is_mergeable;
                (header.batch_bytes, is_merged)
            }
            BatchRemainder::Some(filtered) => (filtered.estimated_bytes(), true),
            BatchRemainder::Nothing(_) | BatchRemainder::Filler(_) => (0, true),
        };
        self.bytes += bytes as u64;
        self.has_removed |= removed;
        Ok(if until_removed && removed { BatchOutcome::End } else { BatchOutcome::Wrote(0) })
    }

    fn is_worth(&self, before: u64, thorough: bool) -> bool {
        if thorough { self.has_removed } else { saves_enough(self.bytes, before) }
    }
}

/// How the scan of a segment continues.
enum BatchOutcome {
    /// This many bytes were written.
    Wrote(u64),
    End,
}

/// Passes each filtered batch to `each`, which returns the number of bytes it wrote.
fn each_batch<S: RewriteFilter>(
    view: &View<'_>,
    keeps_last: bool,
    record_filter: &mut S,
    mut each: impl FnMut(BatchRemainder) -> Result<BatchOutcome, RewriteError<S::Error>>,
) -> Result<(), RewriteError<S::Error>> {
    let mut scan = view.scan(0, view.ends.base_offset);
    while let Some(placed) = scan.next()? {
        let header = placed.header;
        let bytes = view.batch(placed)?;
        let is_last = keeps_last && placed.end() == view.ends.data_bytes;
        let left = remainder(header, bytes, is_last, record_filter).map_err(RewriteError::RewriteFilter)?;
        let outcome = each(left)?;
        let BatchOutcome::Wrote(written) = outcome else { return Ok(()) };
        record_filter.worked(header.batch_bytes as u64 + written).map_err(RewriteError::RewriteFilter)?;
    }
    Ok(())
}

/// Applies the filter to one batch. `is_last` says that it is the last batch of the partition.
fn remainder<S: RewriteFilter>(
    header: BatchHeader,
    bytes: Bytes,
    is_last: bool,
    record_filter: &mut S,
) -> Result<BatchRemainder, S::Error> {
    let treatment = if is_last { record_filter.last_batch() } else { LastBatch::Filter };
    let decision = match treatment {
        LastBatch::Keep => BatchDecision::KeepBatch,
        LastBatch::KeepLastRecord => BatchDecision::FilterRecords,
        LastBatch::Filter => record_filter.batch(&header)?,
    };
    let nothing = match is_last {
        true => BatchRemainder::Filler(header),
        false => BatchRemainder::Nothing(header.record_count.unsigned_abs().into()),
    };

    let mut records_left = header.record_count;
    let change = |record: &Record| {
        records_left -= 1;
        match treatment {
            LastBatch::KeepLastRecord if records_left == 0 => Ok(RecordChange::Keep),
            _ => record_filter.change(record).map_err(Stop::RewriteFilter),
        }
    };
    Ok(match decision {
        BatchDecision::KeepBatch => BatchRemainder::All(header, bytes),
        BatchDecision::RemoveBatch => nothing,
        BatchDecision::FilterRecords => match change_batch(&bytes, change) {
            Ok(left) if left.removed_records() + left.changed_records() == 0 => BatchRemainder::All(header, bytes),
            Ok(left) if left.kept_records() == 0 => nothing,
            Ok(left) => BatchRemainder::Some(left),
            // The checksum is correct, so the producer sent these bytes.
            Err(Stop::InvalidRecords) => {
                record_filter.kept_invalid();
                BatchRemainder::All(header, bytes)
            }
            Err(Stop::RewriteFilter(error)) => return Err(error),
        },
    })
}

/// Why filtering a batch stopped early.
enum Stop<E> {
    InvalidRecords,
    RewriteFilter(E),
}

impl<E> From<BatchError> for Stop<E> {
    fn from(_: BatchError) -> Self {
        Self::InvalidRecords
    }
}
