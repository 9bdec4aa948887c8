//! Writes records to the files of the WAL, and continues in the next file when one is full.
//!
//! A *record* is an entry or a note about a truncation or a purge. Its header has a sequence number, its checksum, and
//! the checksum of the previous record. By this chain, recovery recognizes old bytes in a reused file. Payloads are
//! written directly from the caller's buffers, without a copy.
//!
//! Invariants: records are written in the order of their numbers, each directly behind the one before; a segment gets
//! its final name only once its header is durable; the index learns of a record only once its write has succeeded.
//!
//! A *segment* is one file. It begins in a *spare*, which is a file of zeros or old data that was prepared in advance,
//! or else in a *provisional* file, which has a temporary name until its header is synced. A *mark* is a record without
//! content, which only confirms that the earlier ones are durable.
//!
//! The `index` says in memory where each entry is. The `syncer` runs the fsyncs, and `syncer.fail` stops all further
//! writes. `spares` prepares files in the background.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::{Lsn, Term};
use daybook_world::{Disk, DiskError, DiskFile};
use parking_lot::RwLock;

use crate::directory::segment_path;
use crate::error::Failure;
use crate::format::{
    LogId, PAYLOAD_BYTES_MAX, RECORD_HEADER_BYTES, RecordHeader, RecordType, SEGMENT_HEADER_BYTES, Seed, SegmentHeader,
    Seq, padding, record_bytes,
};
use crate::index::{Index, SegmentFile};
use crate::options::SyncPolicy;
use crate::preallocate_and_recycle::{SHORT_SEGMENT_BYTES, Spare, Spares};
use crate::provisional;
use crate::sync::{Syncer, Written};

/// An entry to append; `parts` one after the other are its payload.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    pub term: Term,
    pub lsn: Lsn,
    /// Defined by the caller.
    pub kind: u8,
    pub parts: &'a [Bytes],
}

impl RecordRef<'_> {
    fn payload_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

/// The next segment is requested once 1/`ASK_AT` of the current one is used: an idle log then takes no extra space, and
/// a busy log gets the segment in time.
const ASK_AT: u64 = 8;

/// A file of zeros spares each sync an update of the file system's metadata, but doubles the bytes that reach the disk. That
/// pays only if none of the last `RECENT_WRITES` writes had `LARGE_WRITE_BYTES`.
const RECENT_WRITES: u32 = 256;
const LARGE_WRITE_BYTES: u64 = 64 * 1024;

/// The smallest unit of the page cache.
const PAGE_BYTES: u64 = 4096;
static ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];

/// State that the writer shares with other threads.
#[derive(Debug, Clone)]
pub(crate) struct WalContext {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub policy: SyncPolicy,
    pub index: Arc<RwLock<Index>>,
    pub syncer: Arc<Syncer>,
    pub spares: Arc<Spares>,
}

#[derive(Debug)]
pub(crate) struct WalWriter {
    shared: WalContext,
    active: Arc<SegmentFile>,
    /// The byte of the active segment at which the next record begins.
    at: u64,
    next_seq: Seq,
    /// The checksum of the previous record.
    prev: u32,
    /// The last record is a mark.
    marked: bool,
    asked_for_next: bool,
    /// The active segment did not begin in a spare.
    is_new_file: bool,
    /// Writes since the last large one.
    small_writes: u32,
    /// Reused between appends to avoid allocations.
    headers: Vec<[u8; RECORD_HEADER_BYTES as usize]>,
    spans: Vec<(LogId, u64, u64)>,
}

impl WalWriter {
    pub(crate) fn new(
        shared: WalContext,
        active: Arc<SegmentFile>,
        at: u64,
        next_seq: Seq,
        prev: u32,
        marked: bool,
    ) -> Self {
        Self {
            shared,
            active,
            at,
            next_seq,
            prev,
            marked,
            asked_for_next: false,
            is_new_file: false,
            small_writes: RECENT_WRITES,
            headers: Vec::new(),
            spans: Vec::new(),
        }
    }

    /// Writes entries; the caller has checked that the log hasn't failed.
    pub(crate) fn entries(&mut self, records: &[RecordRef<'_>]) -> Result<(), Failure> {
        let mut next = self.shared.index.read().next();
        for record in records {
            assert!(
                next.is_none_or(|next| next == record.lsn) && record.lsn.0 != u64::MAX,
                "append of LSN {}, expected {next:?}",
                record.lsn
            );
            assert!(record.payload_bytes() <= PAYLOAD_BYTES_MAX, "a payload of {} bytes", record.payload_bytes());
            next = Some(record.lsn.next());
        }
        // This segment began without a spare, and one is ready now. Change to it, because its syncs are faster.
        if self.is_new_file && self.wants_zeros() && self.shared.spares.is_ready() {
            self.next_segment(0)?;
        }
        let mut rest = records;
        while let Some(first) = rest.first() {
            let fitting = self.fitting(rest);
            if fitting == 0 {
                self.next_segment(record_bytes(first.payload_bytes() as u64))?;
                continue;
            }
            let (now, later) = rest.split_at(fitting);
            self.write(now).map_err(|error| self.shared.syncer.fail(error))?;
            rest = later;
        }
        if !self.asked_for_next && self.wants_zeros() && (self.is_new_file || self.at > self.active.capacity / ASK_AT) {
            self.asked_for_next = true;
            self.shared.spares.ask();
        }
        Ok(())
    }

    /// Continues in a new segment, if the active one is the one that begins with record `first_seq`.
    pub(crate) fn leave(&mut self, first_seq: Seq) -> Result<(), Failure> {
        if self.active.first_seq == first_seq { self.next_segment(0) } else { Ok(()) }
    }

    /// Whether a prepared file of zeros is worth its cost: each append is synced, and the recent writes were small.
    fn wants_zeros(&self) -> bool {
        self.shared.policy == SyncPolicy::Always && self.small_writes >= RECENT_WRITES
    }

    /// The log ends with `last` from now on.
    pub(crate) fn truncate(&mut self, last: Option<LogId>) -> Result<(), Failure> {
        let shared = self.shared.clone();
        self.control(RecordType::Truncate, last, || {
            shared.index.write().truncate(last);
            shared.syncer.note_truncated(last.map(|(_, lsn)| lsn));
        })
    }

    /// Nothing at or below `purged` is kept from now on. Returns the segments that are free once this is durable.
    pub(crate) fn purge(&mut self, purged: LogId) -> Result<Vec<Arc<SegmentFile>>, Failure> {
        let shared = self.shared.clone();
        self.control(RecordType::Purge, Some(purged), || shared.index.write().purge(purged))?;
        Ok(self.shared.index.write().take_free())
    }

    /// Writes a mark that confirms the durable records, if there is room and no mark yet. Returns whether one was
    /// written.
    pub(crate) fn mark(&mut self) -> Result<bool, Failure> {
        if self.marked || self.next_seq == Seq::FIRST || self.at + record_bytes(0) > self.active.capacity {
            return Ok(false);
        }
        self.control(RecordType::Mark, None, || {})?;
        self.marked = true;
        Ok(true)
    }

    /// Writes a record that is not an entry. `apply` updates the index after the write has succeeded.
    fn control(&mut self, what: RecordType, log_id: Option<LogId>, apply: impl FnOnce()) -> Result<(), Failure> {
        if self.at + record_bytes(0) > self.active.capacity {
            self.next_segment(record_bytes(0))?;
        }
        let (bytes, header) = self.encode(what, 0, log_id, &[]);
        let end = self.at + header.record_bytes();
        let parts = [IoSlice::new(&bytes), IoSlice::new(self.rest_of_page(end))];
        let written = self.active.file.write_all_at(&parts, self.at);
        written.map_err(|error| self.shared.syncer.fail(error))?;
        self.shared.index.write().add_control(end);
        apply();
        self.advance(end);
        Ok(())
    }

    /// How many leading records fit in the current segment.
    fn fitting(&self, records: &[RecordRef<'_>]) -> usize {
        let mut room = self.active.capacity - self.at;
        let fits = |record: &&RecordRef<'_>| match room.checked_sub(record_bytes(record.payload_bytes() as u64)) {
            Some(left) => {
                room = left;
                true
            }
            None => false,
        };
        records.iter().take_while(fits).count()
    }

    fn write(&mut self, records: &[RecordRef<'_>]) -> Result<(), DiskError> {
        self.headers.clear();
        self.spans.clear();
        let start = self.at;
        let mut at = start;
        assert!(self.shared.index.read().ends_at(&self.active, start), "a record follows the one before it");

        for record in records {
            let log_id = (record.term, record.lsn);
            let (bytes, header) = self.encode(RecordType::Entry, record.kind, Some(log_id), record.parts);
            let end = at + header.record_bytes();
            self.headers.push(bytes);
            self.spans.push((log_id, at, end));
            at = end;
        }
        let parts: usize = records.iter().map(|record| record.parts.len() + 2).sum();
        let mut slices = Vec::with_capacity(parts + 1);
        for (record, header) in records.iter().zip(&self.headers) {
            slices.push(IoSlice::new(header));
            slices.extend(record.parts.iter().map(|part| IoSlice::new(part)));
            slices.push(IoSlice::new(padding(record.payload_bytes() as u32)));
        }
        slices.push(IoSlice::new(self.rest_of_page(at)));
        self.active.file.write_all_at(&slices, start)?;

        let mut index = self.shared.index.write();
        for (log_id, at, end) in &self.spans {
            index.add_entry(*log_id, *at, *end);
        }
        drop(index);
        self.advance(at);
        Ok(())
    }

    /// Zeros that pad a write to the end of its page. Without them the kernel would first read the page to preserve the
    /// rest, and the writer would wait for the disk.
    fn rest_of_page(&self, end: u64) -> &'static [u8] {
        let page_end = end.next_multiple_of(PAGE_BYTES).min(self.active.capacity);
        &ZEROS[..page_end.saturating_sub(end) as usize]
    }

    /// Encodes the next record's header and advances the checksum chain.
    fn encode(
        &mut self,
        what: RecordType,
        kind: u8,
        log_id: Option<LogId>,
        parts: &[Bytes],
    ) -> ([u8; RECORD_HEADER_BYTES as usize], RecordHeader) {
        let payload_bytes: usize = parts.iter().map(Bytes::len).sum();
        let mut header = RecordHeader {
            crc: 0,
            payload_bytes: u32::try_from(payload_bytes).expect("checked against the maximum"),
            prev: self.prev,
            what,
            kind,
            seq: self.next_seq,
            synced: self.shared.syncer.durable_seq(),
            log_id,
        };
        assert!(header.synced < header.seq, "a record cannot be durable before it is written");

        let bytes = header.encode(&self.active.seed, parts);
        self.prev = header.crc;
        self.next_seq = self.next_seq.next();
        (bytes, header)
    }

    fn advance(&mut self, to: u64) {
        assert!(self.at < to && to <= self.active.capacity, "a write from byte {} to {to} of a segment", self.at);

        let bytes = to - self.at;
        self.small_writes = if bytes >= LARGE_WRITE_BYTES { 0 } else { self.small_writes.saturating_add(1) };
        self.at = to;
        self.marked = false;
        let last = self.shared.index.read().last().map(|(_, lsn)| lsn);
        self.shared.syncer.note_written(&self.active, bytes, Written { seq: self.next_seq.before(), last });
    }

    /// Continues in a new segment with room for a record of at least `least` bytes.
    fn next_segment(&mut self, least: u64) -> Result<(), Failure> {
        let bytes = self.shared.spares.next_bytes().max(SEGMENT_HEADER_BYTES + least);
        // The writer waits only for a short file of zeros. It changes to a long one when that is ready.
        let waits = self.wants_zeros() && bytes <= SHORT_SEGMENT_BYTES;
        let spare = (waits || self.shared.spares.is_ready()).then(|| self.shared.spares.take(bytes));
        let spare = spare.transpose().map_err(|error| self.shared.syncer.fail(error))?;
        self.continue_in(spare, bytes).map(drop)
    }

    /// Continues in `spare`, or else in a new provisional file, of `bytes`. Returns the number of its first record.
    pub(crate) fn continue_in(&mut self, spare: Option<Spare>, bytes: u64) -> Result<Seq, Failure> {
        if self.at == SEGMENT_HEADER_BYTES {
            // Otherwise two segments would begin with the same number, and their order would be ambiguous.
            self.control(RecordType::Mark, None, || {})?;
        }
        assert!(self.active.first_seq < self.next_seq, "each segment begins with another record");

        let WalContext { disk, dir, index, syncer, .. } = &self.shared;
        let before = index.read().last();
        let new = NewSegment { bytes, first_seq: self.next_seq, synced: syncer.durable_seq(), before, prev: self.prev };
        self.is_new_file = spare.is_none();
        let made = match spare {
            Some(spare) => activate(&**disk, dir, spare, &new).inspect(|_| syncer.note_name()),
            None => begin_provisional(&**disk, dir, &new).inspect(|segment| syncer.note_provisional(segment)),
        };
        self.active = made.map_err(|error| syncer.fail(error))?;
        self.at = SEGMENT_HEADER_BYTES;
        self.asked_for_next = false;
        index.write().add_segment(self.active.clone());
        Ok(self.next_seq)
    }
}

/// The header fields of a new segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewSegment {
    pub bytes: u64,
    pub first_seq: Seq,
    pub synced: Seq,
    pub before: Option<LogId>,
    pub prev: u32,
}

impl NewSegment {
    fn first_lsn(&self) -> Lsn {
        self.before.map(|(_, lsn)| lsn.next()).unwrap_or_default()
    }

    fn write_header(&self, file: &dyn DiskFile) -> Result<Seed, DiskError> {
        let Self { bytes, first_seq, synced, before, prev } = *self;
        let capacity = u32::try_from(bytes).expect("segments are shorter than 4 GiB");
        let (header, seed) =
            SegmentHeader { capacity, first_seq, synced, before, first_lsn: self.first_lsn(), prev }.encode();
        file.write_all_at(&[IoSlice::new(&header)], 0)?;
        Ok(seed)
    }
}

/// Puts a header in a spare file and names it. The name is durable with the next sync of the directory.
pub(crate) fn activate(
    disk: &dyn Disk,
    dir: &Path,
    spare: Spare,
    new: &NewSegment,
) -> Result<Arc<SegmentFile>, DiskError> {
    let seed = new.write_header(&*spare.file)?;
    spare.file.sync_data()?;
    let path = unused_path(disk, dir, new.first_lsn(), new.first_seq)?;
    disk.rename(&spare.path, &path)?;
    // Reopen the file, so that errors report its new name.
    let file = disk.open(&path)?;
    Ok(Arc::new(SegmentFile { path, file, seed, first_seq: new.first_seq, capacity: new.bytes }))
}

fn begin_provisional(disk: &dyn Disk, dir: &Path, new: &NewSegment) -> Result<Arc<SegmentFile>, DiskError> {
    let path = unused_path(disk, dir, new.first_lsn(), new.first_seq)?;
    let file = provisional::create(disk, &path, new.bytes)?;
    let seed = new.write_header(&*file)?;
    Ok(Arc::new(SegmentFile { path, file, seed, first_seq: new.first_seq, capacity: new.bytes }))
}

/// A final name for a new segment.
pub(crate) fn unused_path(disk: &dyn Disk, dir: &Path, first_lsn: Lsn, first_seq: Seq) -> Result<PathBuf, DiskError> {
    let short = segment_path(dir, first_lsn, None);
    // The sync thread renames a provisional file to its final name. Checking the provisional name first therefore
    // cannot miss both.
    let is_used = disk.exists(&provisional::path_of(&short))? || disk.exists(&short)?;
    Ok(if is_used { segment_path(dir, first_lsn, Some(first_seq)) } else { short })
}
