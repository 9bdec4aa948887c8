//! The data file of a segment, with its holes filled from kept files.
//!
//! What a kept file lacks reads as zeros. The checks of batches then report the segment as damaged, and a repair keeps
//! its other batches.

use std::io::IoSlice;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use daybook_world::{DiskError, DiskFile, FilePart};
use parking_lot::Mutex;

use super::list::HEAD_BYTES;
use super::read_ahead::ReadAhead;
use super::{KeptFileId, KeptWal, Reference, ReferenceList, if_exists};

/// Batches that are at most this far apart are requested from the disk together.
const GAP_BYTES_MAX: u64 = 8 * 1024;
/// If a kept file has this much of the segment in one run, the kernel reads ahead. It is faster, because it uses larger pages.
const RUN_BYTES_MIN: u64 = 4 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct JoinedFile {
    kept: Arc<KeptWal>,
    list: Arc<ReferenceList>,
    data: Arc<dyn DiskFile>,
    /// The kept file that was used last.
    last: Mutex<Option<Source>>,
    ahead: Mutex<ReadAhead>,
}

/// An open file that has pieces of the segment.
#[derive(Clone, Debug)]
struct Source {
    /// `None` for the data file.
    id: Option<KeptFileId>,
    file: Arc<dyn DiskFile>,
    has_kernel_read_ahead: bool,
}

/// Consecutive bytes of a segment that are either all in its data file, or all of one reference.
#[derive(Clone)]
struct Piece {
    in_segment: Range<u64>,
    reference: Option<Reference>,
}

impl JoinedFile {
    pub fn new(kept: Arc<KeptWal>, list: Arc<ReferenceList>, data: Arc<dyn DiskFile>) -> Self {
        // The kernel would fill the page cache with the zeros of holes.
        data.disable_read_ahead();
        Self { kept, list, data, last: Mutex::default(), ahead: Mutex::default() }
    }

    /// The first piece of `range`, which must not be empty.
    fn piece(&self, range: Range<u64>) -> Result<Piece, DiskError> {
        let (end, reference) = match self.list.at_or_after(range.start)? {
            Some(found) if found.in_segment().contains(&range.start) => (found.in_segment().end, Some(found)),
            Some(next) => (next.in_segment().start, None),
            None => (range.end, None),
        };
        assert!(range.start < end, "a piece is not empty");
        Ok(Piece { in_segment: range.start..end.min(range.end), reference })
    }

    /// Opens the file that has `piece`.
    fn source(&self, piece: &Piece) -> Result<Source, DiskError> {
        let id = piece.file();
        let Some(kept) = id else {
            return Ok(Source { id, file: Arc::clone(&self.data), has_kernel_read_ahead: false });
        };
        if let Some(last) = self.last.lock().as_ref().filter(|last| last.id == id) {
            return Ok(last.clone());
        }

        let file = self.kept.disk.open(&self.kept.path(kept))?;
        let probe = piece.in_segment.start..piece.in_segment.start + RUN_BYTES_MIN;
        let has_kernel_read_ahead = self.run(probe.clone())?.1.in_segment.end == probe.end;
        if !has_kernel_read_ahead {
            file.disable_read_ahead();
        }
        Ok(self.last.lock().insert(Source { id, file, has_kernel_read_ahead }).clone())
    }

    /// The first piece of `range`, and the last of those that follow it closely in the same file.
    fn run(&self, range: Range<u64>) -> Result<(Piece, Piece), DiskError> {
        let first = self.piece(range.clone())?;
        let mut last = first.clone();
        while last.in_segment.end < range.end {
            let next = self.piece(last.in_segment.end..range.end)?;
            let gap = next.stored().start.checked_sub(last.stored().end);
            if next.file() != last.file() || gap.is_none_or(|gap| gap > GAP_BYTES_MAX) {
                break;
            }
            last = next;
        }
        Ok((first, last))
    }

    /// Starts to load `range` of the segment into the page cache, where the kernel does not.
    fn request(&self, mut range: Range<u64>) -> Result<(), DiskError> {
        while !range.is_empty() {
            let (first, last) = self.run(range.clone())?;
            let source = self.source(&first)?;
            if !source.has_kernel_read_ahead {
                source.file.read_ahead(first.stored().start..last.stored().end);
            }
            range.start = last.in_segment.end;
        }
        Ok(())
    }
}

impl Piece {
    fn file(&self) -> Option<KeptFileId> {
        self.reference.map(|reference| reference.target.file)
    }

    /// The first bytes of the piece, if they come from the list.
    fn head(&self) -> &[u8] {
        let Some(reference) = &self.reference else { return &[] };
        let within = |position: u64| HEAD_BYTES.min((position - reference.in_segment().start) as usize);
        &reference.head[within(self.in_segment.start)..within(self.in_segment.end)]
    }

    /// Where the bytes after the head are in [`Self::file`].
    fn stored(&self) -> Range<u64> {
        let Some(reference) = &self.reference else { return self.in_segment.clone() };
        let moved = |position: u64| position - reference.in_segment().start + reference.in_kept_file().start;
        moved(self.in_segment.start) + self.head().len() as u64..moved(self.in_segment.end)
    }
}

impl DiskFile for JoinedFile {
    fn read_at(&self, buffer: &mut [u8], at: u64) -> Result<usize, DiskError> {
        let length = self.len()?;
        let end = length.clamp(at, at.saturating_add(buffer.len() as u64));
        let first = if at < end { if_exists(self.source(&self.piece(at..end)?))? } else { None };
        let is_left_to_kernel = first.is_some_and(|source| source.has_kernel_read_ahead);
        let wanted = if is_left_to_kernel { None } else { self.ahead.lock().advance(at..end) };
        if let Some(wanted) = wanted {
            self.read_ahead(wanted.start..wanted.end.min(length));
        }

        let mut next = at;
        while next < end {
            let piece = self.piece(next..end)?;
            let part = &mut buffer[(next - at) as usize..(piece.in_segment.end - at) as usize];
            let (head, rest) = part.split_at_mut(piece.head().len());
            head.copy_from_slice(piece.head());

            let source = if_exists(self.source(&piece))?;
            let read = source.map_or(Ok(0), |source| source.file.read_at(rest, piece.stored().start))?;
            rest[read..].fill(0);
            next = piece.in_segment.end;
        }
        Ok((end - at) as usize)
    }

    fn read_ahead(&self, range: Range<u64>) {
        // The read that needs those bytes returns the error.
        let _ = self.request(range);
    }

    fn first_part(&self, range: Range<u64>) -> Result<Option<FilePart>, DiskError> {
        let piece = self.piece(range)?;
        if let Some(file) = piece.file() {
            let key = (self.list.id()?, file);
            self.kept.sent.lock().insert(key, Instant::now());
        }
        Ok(Some(FilePart { head: piece.head().to_vec(), file: self.source(&piece)?.file, range: piece.stored() }))
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], at: u64) -> Result<(), DiskError> {
        self.data.write_all_at(parts, at)
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.data.sync_data()
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.data.len()
    }

    fn set_len(&self, bytes: u64) -> Result<(), DiskError> {
        self.data.set_len(bytes)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.data.descriptor()
    }
}
