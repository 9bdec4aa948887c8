//! Reads the records of a WAL in order, and determines whether the log ends because of a crash or because of damage.
//!
//! Both look alike at first: the next record is missing or has a wrong checksum. But they need opposite reactions.
//! After a power failure, the last writes can be incomplete. They were never acknowledged, so recovery may remove them.
//! If a record that was durable is damaged, removing it would silently lose acknowledged writes.
//!
//! To distinguish the two, each record has a sequence number, and the field `synced`: the highest number that was known
//! to be durable when the record was written. When the *walk* through the records cannot continue, it searches the rest
//! of the files for intact records. Suppose that record 8 is unreadable, and that record 9 is intact:
//!
//! - If record 9 has `synced` = 7, then 8 and 9 were waiting for the same fsync, and the disk has written only some of
//!   their pages. This is a *torn tail*, and the log ends after record 7.
//! - If record 9 has `synced` = 8, then record 8 was durable. This is *damage*, which is an error.
//!
//! The header of a later segment file has the same field. If nothing follows the last record, the log simply ends.
//!
//! The walk changes no file. Recovery, `daybook log verify` and the fuzz target share it.

use std::path::PathBuf;

use daybook_types::Lsn;
use daybook_world::DiskError;

use crate::error::{Damage, DamageReason, OpenError};
use crate::format::{
    ALIGN, LogId, RECORD_HEADER_BYTES, RecordHeader, RecordType, SEGMENT_HEADER_BYTES, Seed, SegmentHeader, Seq, u64_at,
};
use crate::segment_reader::{Reader, Source};

/// A segment with a good header.
#[derive(Clone, Debug)]
pub(crate) struct FoundSegment<'a> {
    pub path: PathBuf,
    pub source: Source<'a>,
    pub header: SegmentHeader,
    pub seed: Seed,
}

impl<'a> FoundSegment<'a> {
    fn reader(&self) -> Reader<'a> {
        Reader::new(self.source.clone(), u64::from(self.header.capacity))
    }
}

/// What a walk finds next: a record at the byte `at` of a segment, a clean end, or a torn tail.
#[derive(Debug)]
pub(crate) enum WalkItem {
    Record { segment: usize, at: u64, header: RecordHeader },
    End,
    Torn(TornTail),
}

/// Fragments of writes that were never durable.
#[derive(Clone, Debug)]
pub(crate) struct TornTail {
    /// The segment with the last valid record; later segments are discarded.
    pub segment: usize,
    /// The position at which the valid records of that segment end.
    pub at: u64,
    /// The position at which the last fragment in that segment ends.
    pub end: u64,
}

/// A walk over segments that are sorted by their first record's number.
#[derive(Debug)]
pub(crate) struct Walk<'a> {
    segments: Vec<FoundSegment<'a>>,
    current: usize,
    reader: Reader<'a>,
    at: u64,
    next_seq: Seq,
    prev: u32,
    last: Option<LogId>,
    synced: Seq,
}

impl<'a> Walk<'a> {
    /// Starts at the first record. Returns `None` if there is no segment.
    pub(crate) fn new(segments: Vec<FoundSegment<'a>>) -> Option<Self> {
        let first = segments.first()?;
        let header = first.header;
        Some(Self {
            reader: first.reader(),
            segments,
            current: 0,
            at: SEGMENT_HEADER_BYTES,
            next_seq: header.first_seq,
            prev: header.prev,
            last: header.before,
            synced: header.synced,
        })
    }

    pub(crate) fn segments(&self) -> &[FoundSegment<'a>] {
        &self.segments
    }

    /// The last entry so far.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Number that the next record will have.
    pub(crate) fn next_seq(&self) -> Seq {
        self.next_seq
    }

    /// Checksum of the last record.
    pub(crate) fn prev(&self) -> u32 {
        self.prev
    }

    /// The highest sequence number that the records so far confirm as durable.
    pub(crate) fn synced(&self) -> Seq {
        self.synced
    }

    /// Reader of the segment of the last step.
    pub(crate) fn reader(&self) -> &Reader<'a> {
        &self.reader
    }

    pub(crate) fn step(&mut self) -> Result<WalkItem, OpenError> {
        loop {
            if let Some(header) = self.next_record()? {
                let step = WalkItem::Record { segment: self.current, at: self.at, header };
                self.last = self.log_end_after(&header)?;
                self.at += header.record_bytes();
                self.next_seq = self.next_seq.next();
                self.prev = header.crc;
                self.synced = self.synced.max(header.synced);
                return Ok(step);
            }
            match self.segments.get(self.current + 1) {
                Some(next) if next.header.first_seq == self.next_seq => {
                    if next.header.prev != self.prev || next.header.before != self.last {
                        let lsn = self.missing_lsn();
                        return Err(Damage::new(&next.path, 0, lsn, DamageReason::WrongPosition).into());
                    }
                    self.reader = next.reader();
                    self.synced = self.synced.max(next.header.synced);
                    self.current += 1;
                    self.at = SEGMENT_HEADER_BYTES;
                }
                _ => return self.classify_end(),
            }
        }
    }

    /// The record at this position, if it is intact and next in sequence.
    fn next_record(&mut self) -> Result<Option<RecordHeader>, DiskError> {
        let Some(header) = self.reader.header(self.at)? else { return Ok(None) };
        let follows = header.seq == self.next_seq && header.prev == self.prev && header.synced < header.seq;
        if follows && self.reader.is_whole(self.at, &header, &self.segments[self.current].seed)? {
            Ok(Some(header))
        } else {
            Ok(None)
        }
    }

    /// The log's last entry after this record. An intact record that is invalid at this position was written by a
    /// faulty program.
    fn log_end_after(&self, header: &RecordHeader) -> Result<Option<LogId>, Damage> {
        let last_lsn = self.last.map(|(_, lsn)| lsn);
        let fits = match (header.what, header.log_id) {
            (RecordType::Entry, Some((_, lsn))) => last_lsn.is_none_or(|last| last.next() == lsn),
            (RecordType::Truncate, to) => to.is_none_or(|(_, lsn)| last_lsn.is_some_and(|last| lsn <= last)),
            (RecordType::Purge, log_id) => log_id.is_some(),
            (RecordType::Mark, log_id) => log_id.is_none(),
            (RecordType::Entry, None) => false,
        };
        if !fits {
            let file = &self.segments[self.current].path;
            return Err(Damage::new(file, self.at, self.missing_lsn(), DamageReason::WrongPosition));
        }
        Ok(match header.what {
            RecordType::Entry | RecordType::Truncate => header.log_id,
            RecordType::Purge if last_lsn < header.log_id.map(|(_, lsn)| lsn) => header.log_id,
            RecordType::Purge | RecordType::Mark => self.last,
        })
    }

    /// LSN of the first missing entry if the log ends here.
    fn missing_lsn(&self) -> Option<Lsn> {
        let expected = self.segments[self.current].header.first_lsn;
        Some(self.last.map_or(expected, |(_, lsn)| lsn.next()))
    }

    /// Determines whether the records end cleanly, with a torn tail, or because of damage.
    fn classify_end(&mut self) -> Result<WalkItem, OpenError> {
        let here = &self.segments[self.current];
        let at = self.at;
        let lsn = self.missing_lsn();
        let damage = |reason| OpenError::from(Damage::new(&here.path, at, lsn, reason));
        let lost = |proof_file: &PathBuf, proof_byte| {
            damage(DamageReason::RecordLost { proof_file: proof_file.clone(), proof_byte })
        };

        let begun = self
            .reader
            .header(self.at)?
            .filter(|header| header.seq == self.next_seq && header.prev == self.prev && header.synced < header.seq);
        let found = search(&mut self.reader, here, self.at, self.next_seq)?;
        match found.verdict {
            SearchOutcome::Lost { proof_byte } => return Err(lost(&here.path, proof_byte)),
            SearchOutcome::Undecidable => return Err(damage(DamageReason::Undecidable)),
            SearchOutcome::NothingLost => {}
        }
        for later in &self.segments[self.current + 1..] {
            if later.header.synced >= self.next_seq {
                return Err(lost(&later.path, 0));
            }
            if later.header.first_seq < self.next_seq {
                return Err(Damage::new(&later.path, 0, self.missing_lsn(), DamageReason::SegmentTwice).into());
            }
            match search(&mut later.reader(), later, SEGMENT_HEADER_BYTES, self.next_seq)?.verdict {
                SearchOutcome::Lost { proof_byte } => return Err(lost(&later.path, proof_byte)),
                SearchOutcome::Undecidable => return Err(damage(DamageReason::Undecidable)),
                SearchOutcome::NothingLost => {}
            }
        }

        let is_last = self.current + 1 == self.segments.len();
        if begun.is_none() && found.end.is_none() && is_last {
            return Ok(WalkItem::End);
        }
        let begun_end = begun.map_or(self.at, |header| self.at + header.record_bytes());
        let end = found.end.unwrap_or(self.at).max(begun_end).min(self.reader.length());
        Ok(WalkItem::Torn(TornTail { segment: self.current, at: self.at, end }))
    }
}

#[derive(Debug)]
struct Search {
    verdict: SearchOutcome,
    /// Where the last whole record that was found ends.
    end: Option<u64>,
}

#[derive(Debug)]
enum SearchOutcome {
    NothingLost,
    Lost { proof_byte: u64 },
    Undecidable,
}

/// Searches a segment from the byte `from` on for intact records with the number `missing` or a higher one. Stops at
/// the first one which proves that record `missing` was durable.
fn search(reader: &mut Reader<'_>, segment: &FoundSegment<'_>, from: u64, missing: Seq) -> Result<Search, DiskError> {
    const HEADER: usize = RECORD_HEADER_BYTES as usize;
    const STEP: usize = ALIGN as usize;
    let length = reader.length();
    let records_max = length / RECORD_HEADER_BYTES;
    let least = missing.max(segment.header.first_seq);
    let most = Seq(segment.header.first_seq.0.saturating_add(records_max));
    // A crafted payload can contain many fake headers that each declare a long record, and checking them all would take
    // quadratic time. Real records do not overlap, so they total at most `length`.
    let mut bytes_to_check = length.saturating_mul(4).saturating_add(1 << 20);
    let mut end = None;
    let mut at = from;
    while at + RECORD_HEADER_BYTES <= length {
        let window = reader.from(at, HEADER)?;
        if window.len() < HEADER {
            break;
        }
        let candidate =
            window.windows(HEADER).step_by(STEP).position(|bytes| (least.0..=most.0).contains(&u64_at(bytes, 16)));
        let Some(steps) = candidate else {
            // The next position that had no whole header in this window.
            at += ((window.len() - HEADER) / STEP + 1) as u64 * ALIGN;
            continue;
        };
        at += steps as u64 * ALIGN;
        let plausible =
            reader.header(at)?.filter(|header| header.synced < header.seq && header.record_bytes() <= length - at);
        let Some(header) = plausible else {
            at += ALIGN;
            continue;
        };
        if reader.is_whole(at, &header, &segment.seed)? {
            if header.synced >= missing {
                return Ok(Search { verdict: SearchOutcome::Lost { proof_byte: at }, end });
            }
            at += header.record_bytes();
            end = Some(at);
        } else {
            at += ALIGN;
            match bytes_to_check.checked_sub(header.record_bytes()) {
                Some(left) => bytes_to_check = left,
                None => return Ok(Search { verdict: SearchOutcome::Undecidable, end }),
            }
        }
    }
    Ok(Search { verdict: SearchOutcome::NothingLost, end })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
