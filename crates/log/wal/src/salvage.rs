//! Rebuilds a damaged WAL from the entries that follow the last checkpoint. Earlier entries are no longer needed, so
//! damage among them loses nothing. The start of a shard and `daybook log repair` use this.
//!
//! Unlike recovery, this reads past damage. Records are numbered, so the gaps between intact records are known, and the
//! records after a gap show whether it can have contained an entry that the checkpoint lacks.
//!
//! The entries are copied to a new segment before the old segments are removed. Its numbers leave a gap, so after a
//! crash between the two steps the log still counts as damaged, and the same entries are found again.
//!
//! A *record* is an entry, or a note about a truncation or a purge. Each has a sequence number, and in `synced` the
//! highest number that was durable when it was written. A gap after the last durable record is a *torn tail*: an
//! unfinished write, which is no loss. The *hard state* is the file with Raft's vote.
//!
//! For example, the checkpoint ends at LSN 10. If the entries 7 and 8 are damaged, and 9 to 14 are intact, then 11 to
//! 14 are kept and nothing is lost. If entry 12 is damaged, only 11 is kept, and the loss is 12 to 14.
//!
//! A *checkpoint* is the applied state on disk as of one entry. A *segment* is one file of the WAL. The checksums of
//! its records depend on its `seed`, so that old records in a reused file are not valid. A *mark* is a record without
//! content, which only confirms that the earlier ones are durable.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use daybook_types::{Lsn, Term};
use daybook_world::{Disk, DiskError, Verb};

use crate::directory::{HARD_STATE, inspect, is_segment, named_lsn, spare_path};
use crate::error::OpenError;
use crate::format::{
    ALIGN, LogId, RECORD_HEADER_BYTES, RecordHeader, RecordType, SEGMENT_HEADER_BYTES, Seed, SegmentHeader, Seq,
    padding, u32_at, u64_at,
};
use crate::hard_state;
use crate::read_entries::Record;
use crate::segment_reader::{Reader, Source};
use crate::writer::unused_path;

/// More than the records that a segment can contain.
const SEQ_GAP: u64 = 1 << 32;

/// What can be kept of a log.
#[derive(Debug)]
pub struct Salvage {
    /// `None` if every durable entry after the checkpoint is kept.
    pub loss: Option<Loss>,
    /// The hard state is damaged, and a rewrite removes it.
    pub loses_hard_state: bool,
    /// The highest LSN that was purged. A checkpoint once contained it.
    pub purged: Option<Lsn>,
    checkpoint: Option<LogId>,
    dir: PathBuf,
    paths: Vec<PathBuf>,
    segments: Vec<Segment>,
    kept: Vec<IntactEntry>,
    /// Intact entries after the loss.
    lost: Vec<IntactEntry>,
    synced: Seq,
}

/// The log is incomplete from `first` on. Later entries depend on the missing ones, so they are lost too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    pub first: Lsn,
    /// The last intact entry after the damage. If there is none, the number of lost entries is unknown, and can be 0.
    pub last: Option<Lsn>,
}

#[derive(Debug)]
struct Segment {
    source: Source<'static>,
    bytes: u64,
    seed: Seed,
    first_seq: Seq,
    /// `None` if it is damaged.
    header: Option<SegmentHeader>,
}

#[derive(Debug)]
struct IntactEntry {
    id: LogId,
    segment: usize,
    at: u64,
    header: RecordHeader,
}

impl Salvage {
    /// Reads the log in `dir` without changing it. `checkpoint` is the last entry that is stored elsewhere. Fails only
    /// for I/O errors and newer formats.
    pub fn plan(disk: &dyn Disk, dir: &Path, checkpoint: Option<(Term, Lsn)>) -> Result<Self, OpenError> {
        let names = disk.list(dir)?;
        let mut paths = Vec::new();
        for name in &names {
            paths.extend(is_segment(disk, dir, name)?.then(|| dir.join(name)));
        }
        let mut segments = Vec::new();
        let mut unreadable = Vec::new();
        for path in &paths {
            match Segment::open(disk, path)? {
                Some(segment) => segments.push(segment),
                None => unreadable.push(named_lsn(path).unwrap_or(Lsn(u64::MAX))),
            }
        }
        segments.sort_by_key(|segment| segment.first_seq);
        let mut synced = Seq::default();
        for segment in &segments {
            synced = synced.max(segment.header.map(|header| header.synced).unwrap_or_default());
            segment.each_record(|_, header| synced = synced.max(header.synced))?;
        }
        let mut replay = Replay { checkpoint, synced, ..Replay::default() };
        let mut is_end_known = false;
        for (number, segment) in segments.iter().enumerate() {
            segment.header.inspect(|header| replay.segment(header));
            is_end_known = segment.each_record(|at, header| replay.record(number, at, header))?;
        }
        // An unreadable file before the newest segment has left a gap in the numbers. A later one has not.
        let newest = segments.last().and_then(|segment| segment.header).map(|header| header.first_lsn);
        if !is_end_known || replay.missing > 0 || unreadable.iter().any(|lsn| Some(*lsn) >= newest) {
            replay.lose(None);
        }
        let loses_hard_state = match hard_state::load(disk, dir) {
            Err(OpenError::Damage(_)) => true,
            loaded => loaded.map(|_| false)?,
        };
        let Replay { loss, purged, kept, lost, .. } = replay;
        Ok(Self {
            loss,
            loses_hard_state,
            purged,
            checkpoint,
            dir: dir.to_owned(),
            paths,
            segments,
            kept,
            lost,
            synced,
        })
    }

    /// Whether a rewrite loses nothing.
    pub fn is_complete(&self) -> bool {
        self.loss.is_none() && !self.loses_hard_state
    }

    /// The entries that are kept: consecutive, and directly after the checkpoint.
    pub fn entries(&self) -> impl Iterator<Item = Result<Record, DiskError>> {
        self.kept.iter().map(|entry| self.read(entry))
    }

    /// The intact entries that are dropped because an earlier one is missing.
    pub fn lost_entries(&self) -> impl Iterator<Item = Result<Record, DiskError>> {
        self.lost.iter().map(|entry| self.read(entry))
    }

    /// Drops all entries after the checkpoint.
    #[must_use]
    pub fn without_entries(self) -> Self {
        Self { kept: Vec::new(), ..self }
    }

    fn read(&self, entry: &IntactEntry) -> Result<Record, DiskError> {
        let payload = self.segments[entry.segment].reader().payload(entry.at, &entry.header)?;
        Ok(Record { term: entry.id.0, lsn: entry.id.1, kind: entry.header.kind, payload })
    }

    /// Replaces the log, which must not be open, with [`Self::entries`]. Durable on return.
    pub fn rewrite(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let path = spare_path(&self.dir, SEQ_GAP);
        let records: u64 = self.kept.iter().map(|kept| kept.header.record_bytes()).sum();
        let capacity = u32::try_from(SEGMENT_HEADER_BYTES + records + RECORD_HEADER_BYTES).map_err(|_| DiskError {
            verb: Verb::Create,
            path: path.clone(),
            source: std::io::ErrorKind::FileTooLarge.into(),
        })?;
        let newest = self.segments.last().map(|segment| segment.first_seq).unwrap_or_default();
        let first_seq = Seq(newest.max(self.synced).0.saturating_add(SEQ_GAP));
        let before = self.checkpoint;
        let first_lsn = after(self.checkpoint);
        let (bytes, seed) =
            SegmentHeader { capacity, first_seq, synced: first_seq.before(), before, first_lsn, prev: 0 }.encode();
        let file = disk.create(&path)?;
        file.write_all_at(&[IoSlice::new(&bytes)], 0)?;

        let mut at = SEGMENT_HEADER_BYTES;
        let mut seq = first_seq;
        let mut prev = 0;
        let mut write = |what, kind, log_id, payload: bytes::Bytes| {
            let payload_bytes = payload.len() as u32;
            // The file is named only when all of it is durable, so each record can confirm the previous one.
            let mut header =
                RecordHeader { crc: 0, payload_bytes, prev, what, kind, seq, synced: seq.before(), log_id };
            let bytes = header.encode(&seed, std::slice::from_ref(&payload));
            file.write_all_at(&[&bytes[..], &payload, padding(payload_bytes)].map(IoSlice::new), at)?;
            at += header.record_bytes();
            seq = seq.next();
            prev = header.crc;
            Ok::<_, DiskError>(())
        };
        for entry in self.entries() {
            let entry = entry?;
            write(RecordType::Entry, entry.kind, Some((entry.term, entry.lsn)), entry.payload)?;
        }
        write(RecordType::Mark, 0, None, bytes::Bytes::new())?;
        file.sync_data()?;
        disk.rename(&path, &unused_path(disk, &self.dir, first_lsn, first_seq)?)?;
        disk.sync_dir(&self.dir)?;
        self.paths.iter().try_for_each(|path| disk.remove(path))?;
        if self.loses_hard_state {
            disk.remove(&self.dir.join(HARD_STATE))?;
        }
        disk.sync_dir(&self.dir)
    }
}

impl Segment {
    /// `None` if its records cannot be verified.
    fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, OpenError> {
        let source = Source::File(disk.open(path)?);
        if let Err(error @ (OpenError::Disk(_) | OpenError::Version { .. })) = inspect(path, source.clone()) {
            return Err(error);
        }
        let bytes = source.len()?;
        let mut head = [0; SEGMENT_HEADER_BYTES as usize];
        source.read_at(&mut head, 0)?;
        if let Ok((header, seed)) = SegmentHeader::decode(&head) {
            return Ok(Some(Self { source, bytes, seed, first_seq: header.first_seq, header: Some(header) }));
        }
        // The seed is the header's checksum. Either the stored checksum or the rest of the header may be intact.
        let mut reader = Reader::new(source.clone(), bytes);
        let Some(first) = reader.header(SEGMENT_HEADER_BYTES)? else { return Ok(None) };
        for seed in [u32_at(&head, 60), crc_fast::crc32_iscsi(&head[..60])].map(Seed::new) {
            if reader.is_whole(SEGMENT_HEADER_BYTES, &first, &seed)? {
                return Ok(Some(Self { source, bytes, seed, first_seq: first.seq, header: None }));
            }
        }
        Ok(None)
    }

    fn reader(&self) -> Reader<'static> {
        Reader::new(self.source.clone(), self.bytes)
    }

    /// Passes the position and header of each intact record. Returns whether the whole segment could be searched.
    fn each_record(&self, mut each: impl FnMut(u64, RecordHeader)) -> Result<bool, DiskError> {
        let mut reader = self.reader();
        let mut numbers = self.first_seq.0..self.first_seq.0.saturating_add(self.bytes / RECORD_HEADER_BYTES);
        // Bounds the time for payloads that imitate record headers.
        let mut bytes_checked = 0;
        let mut at = SEGMENT_HEADER_BYTES;
        while at + RECORD_HEADER_BYTES <= self.bytes {
            let window = reader.from(at, RECORD_HEADER_BYTES as usize)?;
            // A record header has its sequence number at byte 16. Skip quickly to the next aligned place with a number
            // that this segment can have.
            let candidates = window.windows(RECORD_HEADER_BYTES as usize).step_by(ALIGN as usize);
            at += candidates.take_while(|bytes| !numbers.contains(&u64_at(bytes, 16))).count() as u64 * ALIGN;
            let is_plausible =
                |header: &RecordHeader| numbers.contains(&header.seq.0) && header.record_bytes() <= self.bytes - at;
            match reader.header(at)?.filter(is_plausible) {
                Some(header) if reader.is_whole(at, &header, &self.seed)? => {
                    each(at, header);
                    numbers.start = header.seq.next().0;
                    at += header.record_bytes();
                }
                other => {
                    bytes_checked += other.map_or(0, |header| header.record_bytes());
                    if bytes_checked > self.bytes.saturating_mul(4) {
                        return Ok(false);
                    }
                    at += ALIGN;
                }
            }
        }
        Ok(self.header.is_none_or(|header| u64::from(header.capacity) <= self.bytes))
    }
}

/// Follows the intact records in order.
#[derive(Default)]
struct Replay {
    checkpoint: Option<LogId>,
    /// The last record that is known to have been durable. A gap after it is a torn tail.
    synced: Seq,
    is_torn: bool,
    next_seq: Option<Seq>,
    /// The number of missing records whose effect is unknown.
    missing: u64,
    /// The end of the log before the missing records.
    last: Option<LogId>,
    kept: Vec<IntactEntry>,
    /// Intact entries after the loss.
    lost: Vec<IntactEntry>,
    loss: Option<Loss>,
    purged: Option<Lsn>,
}

impl Replay {
    fn segment(&mut self, header: &SegmentHeader) {
        if self.advance_to(header.first_seq) {
            self.ends_at(header.before);
        }
    }

    fn record(&mut self, segment: usize, at: u64, header: RecordHeader) {
        if !self.advance_to(header.seq) {
            return;
        }
        self.next_seq = Some(header.seq.next());
        // `first` is the first LSN that the checkpoint lacks. An earlier entry is not needed, and only shows where the
        // log ended at this point.
        let first = after(self.checkpoint);
        match (header.what, header.log_id) {
            (RecordType::Entry, Some(id)) if id.1 < first => self.ends_at(Some(id)),
            (RecordType::Entry, Some(id @ (term, lsn))) => {
                // The missing records could have replaced the entry that we have kept before this one. That takes two
                // records, a truncation and an entry, and a new term. So one missing record, or an unchanged term,
                // rules it out.
                let is_previous = |previous: LogId| self.missing <= 1 || previous.0 == term;
                let keep = (lsn.0 - first.0) as usize;
                // After a snapshot was installed, the log can still have entries of another history.
                let conflicts = after(self.last) == first && self.last != self.checkpoint && self.missing == 0;
                let follows = match keep.checked_sub(1) {
                    None => !conflicts && self.checkpoint.is_none_or(|(least, _)| least <= term),
                    Some(previous) => {
                        self.loss.is_none() && self.kept.get(previous).is_some_and(|kept| is_previous(kept.id))
                    }
                };
                // An intact entry can replace earlier ones after a truncation. Any loss among those no longer matters.
                if follows {
                    self.kept.truncate(keep);
                    self.kept.push(IntactEntry { id, segment, at, header });
                    self.loss = None;
                    self.lost.clear();
                } else {
                    self.lose(Some(lsn));
                    self.lost.push(IntactEntry { id, segment, at, header });
                }
                self.last = Some(id);
                self.missing = 0;
            }
            (RecordType::Truncate, last) => self.ends_at(last),
            (what, through) => {
                // A purge or a mark. Each missing record before it was at most one entry, so they lose nothing if even
                // that many entries end within the checkpoint.
                let are_covered = after(self.last).0.saturating_add(self.missing) <= first.0;
                if are_covered && (self.missing == 1 || what == RecordType::Purge) {
                    self.last = self.last.map(|(term, lsn)| (term, Lsn(lsn.0 + self.missing)));
                    self.missing = 0;
                }
                self.purged = self.purged.max(through.map(|(_, lsn)| lsn));
                if self.missing == 0 && through.is_some() && after(through) >= after(self.last) {
                    self.ends_at(through);
                }
            }
        }
    }

    /// Returns false within a torn tail.
    fn advance_to(&mut self, seq: Seq) -> bool {
        let expected = self.next_seq.replace(seq).unwrap_or(Seq::FIRST);
        self.is_torn |= seq > expected && expected > self.synced;
        if !self.is_torn {
            self.missing = self.missing.saturating_add(seq.0.abs_diff(expected.0));
        }
        !self.is_torn
    }

    /// At this point, the log is known to end with `last`.
    fn ends_at(&mut self, last: Option<LogId>) {
        let keep = after(last).0.saturating_sub(after(self.checkpoint).0) as usize;
        if keep == 0 || self.kept.get(keep - 1).map(|kept| kept.id) == last {
            self.kept.truncate(keep);
            self.loss = None;
            self.lost.clear();
        } else {
            self.lose(last.map(|(_, lsn)| lsn));
        }
        self.last = last;
        self.missing = 0;
    }

    fn lose(&mut self, last: Option<Lsn>) {
        let first = after(self.kept.last().map(|kept| kept.id).or(self.checkpoint));
        self.loss = Some(Loss { first, last: last.or(self.loss.and_then(|loss| loss.last)) });
    }
}

fn after(last: Option<LogId>) -> Lsn {
    last.map_or(Lsn(0), |(_, lsn)| lsn.next())
}
