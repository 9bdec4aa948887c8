//! The thread that prepares the next segment file of the WAL in advance, and reuses the segments that were purged. An
//! fsync is faster if the file already has its blocks, because the file system then has no metadata to write. A
//! prepared file is called a *spare*.
//!
//! A spare is a full-length file that contains written zeros (so that a later fdatasync need not convert extents) or
//! old segment data. Failures here do not poison the log: the current segment remains writable, and a writer that finds
//! no spare tries to create one.
//!
//! Free segments are renamed or removed oldest first, each durably before the next, so a power failure never leaves a
//! gap in the log. A file is reused only after that, so its old name never refers to new content.
//!
//! An *erasure* must remove the bytes of old entries from the disk, and a reused file would keep them. So it begins a
//! new segment, and all earlier ones are removed instead of reused.
//!
//! A `Seq` is the number of a record in the WAL, and a segment is known by that of its first record, `first_seq`. A
//! segment is *purged* when a checkpoint has made its entries unnecessary. To *poison* the log is to fail all further
//! writes. The `Syncer` runs the fsyncs, and learns of removed files, so that it no longer syncs them.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use daybook_world::{Disk, DiskError, DiskFile, Verb};
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::directory::{Listing, spare_path};
use crate::error::Failure;
use crate::format::{SEGMENT_HEADER_BYTES, SegmentHeader, Seq};
use crate::index::SegmentFile;
use crate::sync::Syncer;

/// Zeros are written in pieces of this length. In the background each is synced, because a sync of records waits for the
/// bytes that are ahead of it in the disk's queue.
const PIECE_BYTES: usize = 512 * 1024;
/// The length of segments on a nearly full disk, and of the segment that begins an erasure.
pub(crate) const SHORT_SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// A disk is nearly full if it has no room for this many segments. Checkpoints need the remaining space.
const FREE_SEGMENTS_MIN: u64 = 4;

#[derive(Debug)]
pub(crate) struct Spare {
    pub path: PathBuf,
    pub file: Arc<dyn DiskFile>,
}

#[derive(Debug)]
pub(crate) struct Spares {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    spares_max: usize,
    state: Mutex<SpareFilesState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SpareFilesState {
    ready: Vec<Spare>,
    next_number: u64,
    /// The writer has asked for a spare.
    wanted: bool,
    making: bool,
    /// Segments to recycle, oldest first. If a rename fails, that segment and later ones wait until more are added.
    free: VecDeque<Arc<SegmentFile>>,
    /// The oldest free segment could not be recycled, so it is not tried again until more are added.
    stuck: bool,
    /// A directory sync failed. It is unknown which names are durable, so no more are removed.
    broken: bool,
    /// Segments that begin before this record are removed instead of reused.
    erase_before: Seq,
    stopping: bool,
}

impl Spares {
    /// Adopts the existing spares that are suitable.
    ///
    /// A segment that a power failure renamed back to a spare is never suitable. The log would restart the lost segment
    /// with an identical header, which would make its old records valid again. Such a file has a header that begins at
    /// or after `next_seq`, the number of the next record.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        spares_max: usize,
        listing: &Listing,
        next_seq: Seq,
    ) -> Result<Self, DiskError> {
        let mut ready = Vec::new();
        for path in &listing.spares {
            let file = disk.open(path)?;
            let fits = file.len()? == segment_bytes && !may_come_back(&*file, next_seq)?;
            if fits && ready.len() < spares_max {
                ready.push(Spare { path: path.clone(), file });
            } else {
                disk.remove(path)?;
            }
        }
        let state = SpareFilesState { ready, next_number: listing.next_spare, ..SpareFilesState::default() };
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            segment_bytes,
            spares_max,
            state: Mutex::new(state),
            changed: Condvar::new(),
        })
    }

    pub(crate) fn is_ready(&self) -> bool {
        !self.state.lock().ready.is_empty()
    }

    /// The length for the next segment.
    pub(crate) fn next_bytes(&self) -> u64 {
        let has_spare = {
            let state = self.state.lock();
            state.making || !state.ready.is_empty()
        };
        if !has_spare && self.is_space_low() { SHORT_SEGMENT_BYTES } else { self.segment_bytes }
    }

    fn is_space_low(&self) -> bool {
        self.segment_bytes > SHORT_SEGMENT_BYTES
            && self.disk.bytes_free_in(&self.dir).is_ok_and(|free| free < FREE_SEGMENTS_MIN * self.segment_bytes)
    }

    /// Removes all spares, and calls `begin` with a short file of zeros and its length. `begin` returns the number of the
    /// first record in that file. Earlier segments are never reused.
    pub(crate) fn begin_erasure(&self, begin: impl FnOnce(Spare, u64) -> Result<Seq, Failure>) -> Result<(), Failure> {
        // Until the first record of the new file is known, no segment at all may be reused.
        let earlier = std::mem::replace(&mut self.state.lock().erase_before, Seq(u64::MAX));
        let bytes = self.segment_bytes.min(SHORT_SEGMENT_BYTES);
        let spare = self.remove_ready().and_then(|()| self.take(bytes));
        let begun = spare.map_err(Failure::from).and_then(|spare| begin(spare, bytes));
        self.state.lock().erase_before = *begun.as_ref().unwrap_or(&earlier);
        begun.map(drop)
    }

    /// Segments that begin before record `seq` are removed instead of reused.
    pub(crate) fn never_reuse_before(&self, seq: Seq) {
        let mut state = self.state.lock();
        state.erase_before = state.erase_before.max(seq);
    }

    /// Whether the files before the last erasure are removed. `oldest` begins the oldest segment that was not given back.
    pub(crate) fn is_erased(&self, oldest: Seq) -> bool {
        let state = self.wait_until_recycled();
        state.free.is_empty() && oldest >= state.erase_before
    }

    fn remove_ready(&self) -> Result<(), DiskError> {
        let ready = std::mem::take(&mut self.wait_until_recycled().ready);
        ready.iter().try_for_each(|spare| self.disk.remove(&spare.path))?;
        self.disk.sync_dir(&self.dir)
    }

    fn wait_until_recycled(&self) -> MutexGuard<'_, SpareFilesState> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !state.free.is_empty() && !state.stuck && !state.stopping);
        state
    }

    /// A file of `bytes` to write a segment in.
    pub(crate) fn take(&self, bytes: u64) -> Result<Spare, DiskError> {
        let number = {
            let mut state = self.state.lock();
            if bytes == self.segment_bytes {
                while state.ready.is_empty() && state.making {
                    self.changed.wait(&mut state);
                }
                if let Some(spare) = state.ready.pop() {
                    return Ok(spare);
                }
            }
            state.number()
        };
        self.make(number, bytes, |_| Ok(true)).map(|spare| spare.expect("nothing stops it"))
    }

    /// Requests a spare from the background thread if there is none.
    pub(crate) fn ask(&self) {
        if self.spares_max > 0 && !self.is_space_low() {
            self.state.lock().wanted = true;
            self.changed.notify_all();
        }
    }

    /// Queues segments for recycling, oldest first.
    pub(crate) fn give(&self, free: Vec<Arc<SegmentFile>>) {
        let mut state = self.state.lock();
        state.free.extend(free);
        state.stuck = state.broken;
        drop(state);
        self.changed.notify_all();
    }

    /// Lets `run` return once the queued segments are recycled.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.changed.notify_all();
    }

    /// The thread.
    pub(crate) fn run(&self, syncer: &Syncer) {
        self.work(syncer, true);
    }

    pub(crate) fn run_until_idle(&self, syncer: &Syncer) {
        self.work(syncer, false);
    }

    fn work(&self, syncer: &Syncer, until_stopped: bool) {
        let mut state = self.state.lock();
        loop {
            if !state.stuck
                && let Some(oldest) = state.free.front().cloned()
            {
                let keep = oldest.capacity == self.segment_bytes
                    && oldest.first_seq >= state.erase_before
                    && state.ready.len() < self.spares_max;
                let number = keep.then(|| state.number());
                drop(state);
                let taken_back = self.recycle(&oldest, number).inspect(|_| syncer.note_removed(&oldest));
                state = self.state.lock();
                match taken_back {
                    Ok(spare) => {
                        state.free.pop_front();
                        state.ready.extend(spare);
                    }
                    Err(error) => {
                        state.stuck = true;
                        state.broken = error.verb == Verb::Sync;
                        tracing::warn!(%error, "can't recycle an unused segment; keeping it for now");
                    }
                }
                self.changed.notify_all();
                // Closing a removed file frees its pages, which the writer must not wait for.
                MutexGuard::unlocked(&mut state, || drop(oldest));
            } else if state.stopping {
                return;
            } else if std::mem::take(&mut state.wanted) && state.ready.is_empty() {
                state.making = true;
                let number = state.number();
                drop(state);
                let made = self.make_if_room(number);
                state = self.state.lock();
                state.making = false;
                match made {
                    Ok(spare) => state.ready.extend(spare),
                    Err(error) => {
                        tracing::warn!(%error, disk_full = error.is_full(), "can't prepare the next segment of the log");
                    }
                }
                self.changed.notify_all();
            } else if until_stopped {
                self.changed.wait(&mut state);
            } else {
                return;
            }
        }
    }

    fn make_if_room(&self, number: u64) -> Result<Option<Spare>, DiskError> {
        let free_bytes = self.disk.bytes_free_in(&self.dir)?;
        if free_bytes < self.segment_bytes {
            tracing::warn!(
                free_bytes,
                needed_bytes = self.segment_bytes,
                "not enough disk space to prepare the next segment of the log"
            );
            return Ok(None);
        }
        self.make(number, self.segment_bytes, |file| file.sync_data().map(|()| !self.state.lock().stopping))
    }

    /// Creates a zero-filled file; `None` if stopped. The file is removed after a stop or failure.
    fn make(
        &self,
        number: u64,
        bytes: u64,
        between_pieces: impl Fn(&dyn DiskFile) -> Result<bool, DiskError>,
    ) -> Result<Option<Spare>, DiskError> {
        let path = spare_path(&self.dir, number);
        let file = self.disk.create(&path)?;
        match write_zeros(&*file, bytes, between_pieces) {
            Ok(true) => Ok(Some(Spare { path, file })),
            stopped => {
                if let Err(error) = self.disk.remove(&path) {
                    tracing::warn!(%error, "an unfinished segment stays until the next start");
                }
                stopped.map(|_| None)
            }
        }
    }

    fn recycle(&self, segment: &SegmentFile, number: Option<u64>) -> Result<Option<Spare>, DiskError> {
        let path = number.map(|number| spare_path(&self.dir, number));
        let gone = match &path {
            Some(path) => self.disk.rename(&segment.path, path),
            None => self.disk.remove(&segment.path),
        };
        match gone {
            // An earlier try got this far.
            Err(error) if error.is_missing() => return self.disk.sync_dir(&self.dir).map(|()| None),
            gone => gone?,
        }
        self.disk.sync_dir(&self.dir)?;
        // Reopen the file, so that errors report its new name.
        path.map(|path| Ok(Spare { file: self.disk.open(&path)?, path })).transpose()
    }
}

/// Whether the file was a segment that the log may begin again.
fn may_come_back(file: &dyn DiskFile, next_seq: Seq) -> Result<bool, DiskError> {
    let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
    file.read_at(&mut bytes, 0)?;
    Ok(SegmentHeader::decode(&bytes).is_ok_and(|(header, _)| header.first_seq >= next_seq))
}

impl SpareFilesState {
    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }
}

/// False if `between_pieces` stopped it by returning false.
fn write_zeros(
    file: &dyn DiskFile,
    bytes: u64,
    between_pieces: impl Fn(&dyn DiskFile) -> Result<bool, DiskError>,
) -> Result<bool, DiskError> {
    let zeros = vec![0; PIECE_BYTES.min(usize::try_from(bytes).unwrap_or(usize::MAX))];
    let mut at = 0;
    while at < bytes {
        if at > 0 && !between_pieces(file)? {
            return Ok(false);
        }
        let count = zeros.len().min(usize::try_from(bytes - at).unwrap_or(usize::MAX));
        file.write_all_at(&[IoSlice::new(&zeros[..count])], at)?;
        at += count as u64;
    }
    file.sync_data()?;
    Ok(true)
}
